package mysql

import (
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/sys/testtier"
)

// TestHasPasswordIgnoresOtherLoginFailures checks that a login that fails for another reason is not mistaken for a
// wrong password, or the reverse. An expired password counts as wrong, because it must be set again.
func TestHasPasswordIgnoresOtherLoginFailures(t *testing.T) {
	testtier.Integration(t)
	password := secret.New("it's kept")
	for _, p := range []*pair{&lab.pair, mariaPair(t)} {
		n, flavor := p.replica, flavorMySQL
		if n.isMariaDB {
			flavor = flavorMariaDB
		}
		check := func(when string, want bool) {
			t.Helper()
			a, err := n.server.ReplicationAccount(t.Context(), "kept")
			if err != nil {
				t.Fatal(err)
			}
			for tried, want := range map[secret.Secret]bool{password: want, secret.New("another"): false} {
				if has, err := n.server.HasPassword(t.Context(), a, tried); has != want || err != nil {
					t.Errorf("%s, %s: has %q: %t, %v", flavor, when, tried.Reveal(), has, err)
				}
			}
		}
		check("missing", false)
		n.execUnlogged(t, CreateReplicationAccountSQL(flavor, "kept", password)...)
		check("made", true)
		if !n.isMariaDB {
			n.mustExec(t, "SET GLOBAL offline_mode = ON")
			check("offline", true)
			n.mustExec(t, "SET GLOBAL offline_mode = OFF")
		}
		n.execUnlogged(t, "ALTER USER kept ACCOUNT LOCK")
		check("locked", true)
		n.execUnlogged(t, "ALTER USER kept ACCOUNT UNLOCK", "ALTER USER kept PASSWORD EXPIRE")
		check("expired", false)
		n.execUnlogged(t, CreateReplicationAccountSQL(flavor, "kept", password)...)
		check("made again", true)
		n.execUnlogged(t, "DROP USER kept")
		if err := n.server.WriteReplicationAccount(t.Context(), "kept", password); err == nil || errno(err) != 0 {
			t.Errorf("%s: a replica was told to write the account: %v", flavor, err)
		}
	}
}
