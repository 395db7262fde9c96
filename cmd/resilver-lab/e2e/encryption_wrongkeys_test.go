//go:build proof

package e2e

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestEncryptedWrongKeys checks that a rebuild with a wrong or missing key fails, names the key or table, and leaves the
// live server untouched. With the right keys, the same rebuild must succeed.
func TestEncryptedWrongKeys(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		if engine == lab.MySQL {
			wrongKeyring(t)
			return
		}
		// One after the other, to keep the load on the machine low.
		t.Run("encrypted-redo", func(t *testing.T) { wrongKeyFile(t, "innodb_encrypt_log=ON") })
		t.Run("plain-redo", func(t *testing.T) { wrongKeyFile(t, "innodb_encrypt_log=OFF") })
	})
}

// wrongKeyring removes or replaces the keyring of a running MySQL server, which still has its keys in memory.
func wrongKeyring(t *testing.T) {
	c := upEncrypted(t, lab.Options{Engine: lab.MySQL})
	donor, n := c.Node(2), c.Node(3)
	stopLoad := startClientLoad(t, c)
	named := regexp.MustCompile(regexp.QuoteMeta(n.KeyFile()) + `|INNODBKey-|lab[./](bulk|writes|faults)`)
	saved := n.KeyFile() + ".saved"
	must(t, os.Rename(n.KeyFile(), saved))

	t.Run("removed", func(t *testing.T) { requireRebuildFailsSafely(t, c, n, named) })
	t.Run("replaced", func(t *testing.T) {
		others, err := os.ReadFile(donor.KeyFile())
		must(t, err)
		must(t, os.WriteFile(n.KeyFile(), others, 0o600))
		must(t, c.ChownToServerUser(n.KeyFile()))
		requireRebuildFailsSafely(t, c, n, named)
	})
	runStep(t, "restored", func(t *testing.T) {
		must(t, os.Rename(saved, n.KeyFile()))
		requireRebuildHeals(t, c, n)
	})
	runStep(t, "nothing-stops-the-server", func(t *testing.T) {
		pid := n.PID(lab.Mysqld)
		must(t, os.Rename(n.KeyFile(), saved))
		for _, command := range []string{"rollback", "restart"} {
			if code, output := runResilver(t, n, command); code != exitRefused || !strings.Contains(output, n.KeyFile()) {
				t.Errorf("%s: exit code %d: %s", command, code, output)
			}
		}
		if now := n.PID(lab.Mysqld); now != pid || exists(n.KeyFile()) {
			t.Errorf("mysqld is process %d, it was %d; a keyring was created: %t", now, pid, exists(n.KeyFile()))
		}
		must(t, os.Rename(saved, n.KeyFile()))
	})
	stopLoad()
	requireEqualData(t, c)
}

// The clauses that encrypt a MariaDB table, or only its last partition, with the key that no other table uses.
var (
	withSpareKey       = fmt.Sprintf("ENCRYPTED=YES ENCRYPTION_KEY_ID=%d", lab.SpareKeyID)
	partlyWithSpareKey = "PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (1000), PARTITION high VALUES LESS THAN MAXVALUE " + withSpareKey + ")"
)

// wrongKeyFile gives a MariaDB node a key file in which the spare key is missing or differs from the donor's.
func wrongKeyFile(t *testing.T, redoOption string) {
	c := upEncrypted(t, lab.Options{Engine: lab.MariaDB, MysqldOptions: []string{redoOption}})
	n := c.Node(3)
	stopLoad := startClientLoad(t, c)
	named := regexp.MustCompile(fmt.Sprintf(`(?i)\bkey(.id)?[ =:]*%d\b|lab\W{1,3}secret`, lab.SpareKeyID))

	t.Run("missing", func(t *testing.T) {
		recreateSecretTable(t, c, withSpareKey)
		must(t, n.WriteKeys(lab.Keys{1: c.Keys()[1]})) // the running server still has the key
		requireRebuildFailsSafely(t, c, n, named)
	})

	// Replication does not depend on equal keys, so the node is healthy with its own.
	runStep(t, "different", func(t *testing.T) {
		keys := c.Keys()
		keys[lab.SpareKeyID] = lab.NewKey()
		restartWithKeys(t, c, n, keys)
		recreateSecretTable(t, c, withSpareKey)
		requireRebuildFailsSafely(t, c, n, named)
	})
	t.Run("different-and-written", func(t *testing.T) { // the clone's redo log changes pages that need the key
		defer keepUpdating(t, c, "lab.secret")()
		requireRebuildFailsSafely(t, c, n, named)
	})
	t.Run("different-in-one-partition", func(t *testing.T) {
		recreateSecretTable(t, c, partlyWithSpareKey)
		requireRebuildFailsSafely(t, c, n, named)
	})

	runStep(t, "restored", func(t *testing.T) {
		restartWithKeys(t, c, n, c.Keys())
		recreateSecretTable(t, c, partlyWithSpareKey)
		requireRebuildHeals(t, c, n)
	})
	stopLoad()
	requireEqualData(t, c)
}

// restartWithKeys restarts a MariaDB node with other keys, after dropping the table that needs the spare one.
func restartWithKeys(t *testing.T, c *lab.Cluster, n *lab.Node, keys lab.Keys) {
	t.Helper()
	must(t, c.Node(1).ExecSQL(t.Context(), "DROP TABLE lab.secret"))
	awaitCaughtUpWith(t, n, c.Node(1))
	must(t, n.WriteKeys(keys))
	must(t, n.RestartInRole(t.Context()))
}

// recreateSecretTable creates lab.secret so that exactly one tablespace uses the spare key, and restarts the donor.
// Otherwise a clone could recreate all of its pages from the redo log, without the donor's key.
func recreateSecretTable(t *testing.T, c *lab.Cluster, options string) {
	t.Helper()
	donor := c.Node(2)
	must(t, c.Node(1).ExecSQL(t.Context(), "DROP TABLE IF EXISTS lab.secret"))
	createMarkerTable(t, c, "lab.secret", options, secretMarker)
	must(t, donor.RestartInRole(t.Context()))

	must(t, donor.ExecSQL(t.Context(), "CHECKSUM TABLE lab.secret")) // only open tablespaces are listed
	spaces, err := donor.QueryRows(t.Context(), "SELECT NAME FROM information_schema.INNODB_TABLESPACES_ENCRYPTION WHERE CURRENT_KEY_ID = ?", lab.SpareKeyID)
	must(t, err)
	if len(spaces) != 1 {
		t.Fatalf("want one tablespace with the spare key, got %v", spaces)
	}
}

// requireRebuildFailsSafely checks that a rebuild is refused or fails with a message that matches named. The same
// process must keep replicating, with the same datadir, key file and rows.
func requireRebuildFailsSafely(t *testing.T, c *lab.Cluster, n *lab.Node, named *regexp.Regexp) {
	t.Helper()
	before, pid, ended := identityOf(t, n), n.PID(lab.Mysqld), recordCount(t, c, n)
	requireSameKeyFile := watchKeyFile(t, n)

	code, reason := rebuildFromDB2(t, n, "--follow")
	if code != exitRefused {
		r := awaitRebuildEnd(t, n, ended+1, time.Minute)
		if code == 0 || r.Outcome != model.Failed || r.OutageSeconds != nil {
			t.Fatalf("rebuild: exit code %d, outcome %s, downtime %.1f s: %s", code, r.Outcome, outageSeconds(r), reason)
		}
		reason = r.Error
	}
	t.Logf("exit code %d: %s", code, reason)
	if !named.MatchString(reason) {
		t.Errorf("the error names neither the key nor the table: %s", reason)
	}

	awaitSettled(t, n)
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	before.requireUntouched(t, n)
	requireSameKeyFile()
	requireEqualData(t, c)
}
