package mysql

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// onBothPairs runs a test with the source and replica of each engine.
func onBothPairs(t *testing.T, test func(t *testing.T, p *pair, flavor string)) {
	t.Helper()
	testtier.Integration(t)
	for flavor, p := range map[string]*pair{flavorMySQL: &lab.pair, flavorMariaDB: mariaPair(t)} {
		t.Run(flavor, func(t *testing.T) {
			p.waitHealthy(t)
			test(t, p, flavor)
			p.waitHealthy(t)
		})
	}
}

// loginAs returns a Server for an account of the node, until the test ends.
func (n *node) loginAs(t *testing.T, user string, password secret.Secret) *Server {
	t.Helper()
	s, err := Open(Options{Socket: n.socket, User: user, Password: password, Timeout: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Disconnect() })
	return s
}

// agePasswords sets a lifetime of 90 days, and dates the passwords of the accounts named aged* back to 2020.
func (n *node) agePasswords(t *testing.T) {
	t.Helper()
	backdate := "UPDATE mysql.user SET password_last_changed = FROM_UNIXTIME(1577880000) WHERE User LIKE 'aged%'"
	if n.isMariaDB {
		backdate = "UPDATE mysql.global_priv SET Priv = JSON_SET(Priv, '$.password_last_changed', 1577880000) WHERE User LIKE 'aged%'"
	}
	n.execUnlogged(t, "ALTER USER root@localhost PASSWORD EXPIRE NEVER", backdate, "FLUSH PRIVILEGES", "SET GLOBAL default_password_lifetime = 90")
	t.Cleanup(func() { _, _ = n.root.Exec("SET GLOBAL default_password_lifetime = 0") })
}

func TestOwnAccountsNeverExpire(t *testing.T) {
	onBothPairs(t, func(t *testing.T, p *pair, flavor string) {
		ctx, password := t.Context(), pw("first")
		root := p.source.loginAs(t, "root", secret.Secret{})
		sidecar, err := Grants(GrantsOptions{Flavor: flavor, Version: p.source.version, Account: AccountSidecar, Name: "aged", Password: password, ManageAccounts: true})
		if err != nil {
			t.Fatal(err)
		}
		p.source.mustExec(t, sidecar...)
		defer p.source.mustExec(t, "DROP USER IF EXISTS aged@localhost, aged_host@'10.%', aged_container@'%'")

		for _, password := range []secret.Secret{password, pw("second")} {
			if err := root.CreateReplicationAccounts(ctx, "aged_host", password, []string{"10.%"}); err != nil {
				t.Fatal(err)
			}
			if err := root.WriteReplicationAccount(ctx, "aged_container", password); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.source.loginAs(t, "aged", password).SetOwnPassword(ctx, pw("second")); err != nil {
			t.Fatal(err)
		}

		p.waitHealthy(t)
		p.replica.agePasswords(t)
		for _, n := range []*node{p.source, p.replica} {
			if found, err := n.server.PasswordExpiries(ctx, "aged", "aged_host", "aged_container"); len(found) > 0 || err != nil {
				t.Errorf("can expire: %v, %v", found, err)
			}
		}
		if obs := p.replica.loginAs(t, "aged", password).Observe(ctx); !obs.Reachable {
			t.Errorf("an old password: %s", obs.Err)
		}
	})
}

func TestExpiredPasswordIsReportedAndFixed(t *testing.T) {
	onBothPairs(t, func(t *testing.T, p *pair, flavor string) {
		ctx, n := t.Context(), p.replica
		root := n.loginAs(t, "root", secret.Secret{})
		account := GrantsOptions{Flavor: flavor, Account: AccountSidecar, Name: "aged", Password: pw("old")}
		install := func(e Installation) {
			before := p.waitHealthy(t)
			if err := root.Install(ctx, e); err != nil {
				t.Fatal(err)
			}
			if after := p.waitHealthy(t); after.Executed != before.Executed || after.Writable() {
				t.Errorf("install changed the GTIDs from %s to %s, or left the replica writable", before.Executed, after.Executed)
			}
		}
		install(Installation{Accounts: []GrantsOptions{account}})
		defer n.execUnlogged(t, "DROP USER aged@localhost")
		if err := p.source.loginAs(t, "root", secret.Secret{}).Install(ctx, Installation{Accounts: []GrantsOptions{account}}); err != nil {
			t.Fatal(err)
		}
		defer p.source.mustExec(t, "SET sql_log_bin = 0", "DROP USER aged@localhost", "SET sql_log_bin = 1")

		fixes := map[string]func(PasswordExpiry){
			"install recreates it": func(PasswordExpiry) { install(Installation{Accounts: []GrantsOptions{account}}) },
			"install exempts it":   func(e PasswordExpiry) { install(Installation{NeverExpire: []PasswordExpiry{e}}) },
			"doctor's statement":   func(e PasswordExpiry) { p.source.mustExec(t, e.NeverExpireSQL()); p.waitHealthy(t) },
		}
		for name, fix := range fixes {
			n.execUnlogged(t, "SET GLOBAL default_password_lifetime = 0", "ALTER USER aged@localhost PASSWORD EXPIRE DEFAULT")
			if found, err := n.server.PasswordExpiries(ctx, "aged"); err != nil || len(found) != 1 || !found[0].At.IsZero() {
				t.Fatalf("without a policy: %v, %v", found, err)
			}

			n.agePasswords(t)
			found, err := n.server.PasswordExpiries(ctx, "aged")
			if err != nil || len(found) != 1 || found[0].At.Format(time.DateOnly) != "2020-03-31" {
				t.Fatalf("with a policy: %#v, %v", found, err)
			}
			sidecar := n.loginAs(t, "aged", account.Password)
			obs := sidecar.Observe(ctx)
			if obs.Failure != state.FailureDenied || !strings.Contains(obs.Err, "the password of the account aged has expired") {
				t.Errorf("the probe failed with %q: %s", obs.Failure, obs.Err)
			}

			fix(found[0])
			if obs := sidecar.Observe(ctx); !obs.Reachable {
				t.Errorf("%s: %s", name, obs.Err)
			}
		}
	})
}
