//go:build proof

package e2e

import (
	"context"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestAuthenticationUnknownToTheDriver uses replication logins that the sidecar's driver does not support. After a
// repoint, a rejoin and a wipe, each node must connect as the replicas did before.
func TestAuthenticationUnknownToTheDriver(t *testing.T) {
	t.Parallel()
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		c := upWith(t, lab.Options{Engine: lab.MariaDB, Series: "11.8", MysqldOptions: []string{"plugin_dir=" + pluginsWithParsec(t), "plugin_load_add=auth_parsec"}})
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		want := tlsColumns(t, db3)
		if want["Source_SSL_Verify_Server_Cert"] != "Yes" || want["Source_SSL_CA_File"] != "" {
			t.Fatalf("by default it verifies without a CA: %v", want)
		}
		checkRepointAndRejoinLogins(t, c, want, db1, db2, db3)

		// Of two accounts that the driver cannot try, the replica's own is refused at the next primary.
		must(t, db2.ExecSQL(t.Context(), "ALTER USER repl@'%' IDENTIFIED VIA parsec USING PASSWORD('"+replicationPassword(t, c)+"')"))
		salted, err := db2.QueryValue(t.Context(), "SELECT authentication_string FROM mysql.user WHERE user='repl'")
		must(t, err)
		alike := "VIA parsec USING '" + salted + "'" // of a password each server makes another hash
		must(t, db2.ExecSQL(t.Context(), "ALTER USER repl@'%' IDENTIFIED "+alike,
			"CREATE USER own@'%' IDENTIFIED VIA parsec USING PASSWORD('own')", "GRANT REPLICATION SLAVE ON *.* TO own@'%'"))
		must(t, db3.SetConfig(map[string]string{"mysql.replication.user": "repl", "mysql.replication.password_file": filepath.Join(c.Dir, "repl.password")}))
		restartSidecar(t, c, db3)
		awaitCaughtUpWith(t, db1, db2)
		awaitCaughtUpWith(t, db3, db2)
		must(t, db3.ExecSQL(t.Context(), "STOP REPLICA", "CHANGE MASTER TO MASTER_USER='own', MASTER_PASSWORD='own'", "START REPLICA"))
		must(t, db1.ExecSQL(t.Context(), "SET SESSION sql_log_bin=0", "ALTER USER own@'%' IDENTIFIED VIA parsec USING PASSWORD('another')"))
		checkRepointAndRejoinLogins(t, c, want, db2, db1, db3)
		must(t, db1.ExecSQL(t.Context(), "DROP USER own@'%'"))
		checkWipeVerifiesLogin(t, c, want, db1, db3, "VIA parsec USING PASSWORD('another')", alike)
	})
	t.Run("mysql", func(t *testing.T) {
		t.Parallel()
		c := upOn(t, lab.MySQL, nil)
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		for _, n := range []*lab.Node{db2, db3} {
			must(t, n.ExecSQL(t.Context(), "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_SSL=1, SOURCE_SSL_CA='ca.pem', SOURCE_TLS_VERSION='TLSv1.3'", "START REPLICA"))
			must(t, n.WaitReplicating(t.Context(), time.Minute))
		}
		want := tlsColumns(t, db3)
		checkRepointAndRejoinLogins(t, c, want, db1, db2, db3)
		checkWipeVerifiesLogin(t, c, want, db2, db3, "BY 'another'", "BY '"+replicationPassword(t, c)+"'")
	})
}

// checkRepointAndRejoinLogins kills and restarts a primary, and leaves one replica pointing at it.
func checkRepointAndRejoinLogins(t *testing.T, c *lab.Cluster, want map[string]string, old, next, left *lab.Node) {
	t.Helper()
	must(t, c.WaitRecordedAsPrimary(t.Context(), old, time.Minute))
	ofOld, ofLeft := endedRebuildCount(t, old), endedRebuildCount(t, left)
	stopLoad := failOverManually(t, c, old, next)
	requireRemedy(t, left, ofLeft+1, string(state.RemedyRepoint))
	requireConnectionSettings(t, left, want)
	bootHost(t, old)
	requireRemedy(t, old, ofOld+1, string(state.RemedyRepoint))
	requireConnectionSettings(t, old, want)
	stopLoad()
}

// checkWipeVerifiesLogin checks that data is wiped only after a new login has succeeded, because an existing connection
// does not prove the password. The account is first IDENTIFIED by wrong, and then by right.
func checkWipeVerifiesLogin(t *testing.T, c *lab.Cluster, want map[string]string, primary, n *lab.Node, wrong, right string) {
	t.Helper()
	requireEqualData(t, c)
	must(t, lab.WaitFor(t.Context(), time.Minute, "the others to be relied on", func(context.Context) (bool, string) {
		_, said := runResilver(t, n, "plan", "--wipe-first")
		return !strings.Contains(said, "fewer than two other nodes"), said
	}))
	before, cures := identityOf(t, n), endedRebuildCount(t, n)
	must(t, primary.ExecSQL(t.Context(), "SET SESSION sql_log_bin=0", "ALTER USER repl@'%' IDENTIFIED "+wrong))
	if code, said := runResilver(t, n, slices.Concat(wipeArgs, []string{"--follow"})...); code == 0 || !strings.Contains(said, "Access denied") {
		t.Fatalf("wiped with a password that is refused: exit code %d: %s", code, said)
	}
	awaitRebuildEnd(t, n, cures+1, time.Minute)
	awaitSettled(t, n)
	before.requireUntouched(t, n)

	must(t, primary.ExecSQL(t.Context(), "ALTER USER repl@'%' IDENTIFIED "+right))
	must(t, n.ExecSQL(t.Context(), "STOP REPLICA", "START REPLICA"))
	awaitHealthyStatus(t, n)
	if code, said := runResilver(t, n, slices.Concat(wipeArgs, []string{"--follow"})...); code != 0 {
		t.Fatalf("rebuild --wipe-first: exit code %d: %s", code, said)
	}
	requireConnectionSettings(t, n, want)
	requireEqualData(t, c)
}

// tlsColumns returns the TLS columns of a replica's status.
func tlsColumns(t *testing.T, n *lab.Node) map[string]string {
	t.Helper()
	status, err := n.ReplicaStatus(t.Context())
	must(t, err)
	maps.DeleteFunc(status, func(column, _ string) bool {
		return !strings.Contains(column, "_SSL_") && !strings.Contains(column, "_TLS_")
	})
	return status
}

func requireConnectionSettings(t *testing.T, n *lab.Node, want map[string]string) {
	t.Helper()
	if got := tlsColumns(t, n); !maps.Equal(got, want) {
		t.Errorf("%s connects with\n%v, the replicas did with\n%v", n.Name, got, want)
	}
}

func replicationPassword(t *testing.T, c *lab.Cluster) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(c.Dir, "repl.password"))
	must(t, err)
	return strings.TrimSpace(string(text))
}

// pluginsWithParsec returns a plugin_dir with the server and client plugins for PARSEC. Debian installs the client
// plugin where a replica does not look for it.
func pluginsWithParsec(t *testing.T) string {
	t.Helper()
	s, err := lab.FindOrDownloadServer(t.Context(), lab.MariaDB, "11.8", io.Discard)
	must(t, err)
	dir, err := lab.NewDir("plugins")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	for _, pattern := range []string{"/usr/lib/mysql/plugin/auth_parsec.so", "/usr/lib/*/libmariadb3/plugin/parsec.so"} {
		found, _ := filepath.Glob(s.Root + pattern)
		if len(found) == 0 {
			t.Fatalf("%s has no %s", s.Mysqld, pattern)
		}
		must(t, os.Symlink(found[0], filepath.Join(dir, filepath.Base(found[0]))))
	}
	return dir
}
