package mysql

import (
	"errors"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// checkExtensionsAreUnreplicated runs statements that change the mysql schema, each mapped to whether it stays out of
// the binary log. Exactly those that stay out must change the server's Extensions.
func checkExtensionsAreUnreplicated(t *testing.T, n *node, list map[string]bool) {
	t.Helper()
	for statement, unlogged := range list {
		before, err := n.server.ExecutedGTIDs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		own, err := n.server.Extensions(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		n.mustExec(t, "SET SESSION sql_log_bin = 1", statement)
		after, err := n.server.ExecutedGTIDs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		now, err := n.server.Extensions(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, differing := own.Compare(now); unlogged != (before == after) || unlogged != (len(differing) == 1) {
			t.Errorf("%s: executed %s, then %s; changed %v; want this server alone %v", statement, before, after, differing, unlogged)
		}
	}
}

func TestExtensionsAreWhatIsNotReplicated(t *testing.T) {
	testtier.Integration(t)
	n := rootNode(t, "own", 3)
	if err := errors.Join(copyTree(lab.dir+"/template", n.datadir), n.start("--skip-networking")); err != nil {
		t.Fatal(err)
	}
	checkExtensionsAreUnreplicated(t, n, map[string]bool{
		"CREATE FUNCTION service_get_read_locks RETURNS INTEGER SONAME 'locking_service.so'":              false,
		"INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'":                               true,
		"INSTALL COMPONENT 'file://component_validate_password'":                                          true,
		"CREATE SERVER far FOREIGN DATA WRAPPER mysql OPTIONS (USER 'u', PASSWORD 'p', HOST '127.0.0.1')": true,
		"CREATE USER u@localhost IDENTIFIED BY 'Long-enough-1'":                                           false,
	})
}

func TestMariaDBExtensionsAreWhatIsNotReplicated(t *testing.T) {
	n := mariaNode(t, "own", 3, "skip_networking=ON")
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	checkExtensionsAreUnreplicated(t, n, map[string]bool{
		"CREATE FUNCTION ed25519_password RETURNS STRING SONAME 'auth_ed25519.so'":                        false,
		"INSTALL SONAME 'simple_password_check'":                                                          true,
		"CREATE SERVER far FOREIGN DATA WRAPPER mysql OPTIONS (USER 'u', PASSWORD 'p', HOST '127.0.0.1')": true,
		"CREATE USER u@localhost IDENTIFIED BY 'Long-enough-1'":                                           false,
	})
}
