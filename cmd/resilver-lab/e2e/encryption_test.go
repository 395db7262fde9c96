//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestEncryptedClusterHeals checks that purged logs, a lost row and a failover with unacknowledged commits heal
// unattended under writes, before and after two key rotations. Rotations and restarts must still work afterwards.
func TestEncryptedClusterHeals(t *testing.T) { onEngines(t, encryptedClusterHeals) }

func encryptedClusterHeals(t *testing.T, engine string) {
	c := upEncrypted(t, lab.Options{Engine: engine, NetworkNamespaces: true, SidecarConfig: map[string]string{
		"policy.open_primary":    "auto",
		"policy.failover":        "auto",
		"policy.semi_sync":       string(state.SemiSyncStrict),
		"policy.errant":          "archive",
		"policy.systemic_window": "3s", // the faults are unrelated
	}})
	stopLoad := startClientLoad(t, c)

	runStep(t, "purged", func(t *testing.T) { requireFaultHeals(t, c, c.Node(3), "purged") })
	runStep(t, "lost-row", func(t *testing.T) { requireFaultHeals(t, c, c.Node(3), "row-missing") })
	var formerPrimary *lab.Node
	runStep(t, "failover", func(t *testing.T) { formerPrimary = requireFailoverHeals(t, c, true) })
	runStep(t, "two-rotations", func(t *testing.T) {
		rotateKeys(t, c)
		rotateKeys(t, c)
		restartAndReadAll(t, c, formerPrimary)
	})

	// On MySQL, the former primary's keyring has the keys of two server_uuids.
	replica := formerPrimary
	if replica == currentPrimary(t, c) { // MariaDB's restarts may have moved the role
		replica = otherThan(c, replica)
	}
	runStep(t, "rotated-purged", func(t *testing.T) { requireFaultHeals(t, c, replica, "purged") })
	runStep(t, "rotated-lost-row", func(t *testing.T) { requireFaultHeals(t, c, replica, "row-missing") })
	runStep(t, "rotated-failover", func(t *testing.T) { formerPrimary = requireFailoverHeals(t, c, false) })
	if engine == lab.MySQL {
		runStep(t, "last-rotation", func(t *testing.T) {
			rotateKeys(t, c)
			restartAndReadAll(t, c, formerPrimary)
		})
	}
	stopLoad()
	requireEqualData(t, c)
}

// requireFaultHeals injects a fault, and checks that the replica is healed automatically and uses no retired key.
func requireFaultHeals(t *testing.T, c *lab.Cluster, n *lab.Node, fault string) {
	t.Helper()
	retired, ended := retiredMasterKeys(t, n), recordCount(t, c, n)
	injectFault(t, c, n, fault)
	r := awaitHealedUnattended(t, n, ended)[0]
	awaitSettled(t, n)
	if r.Trigger != state.TriggerAuto || (fault == "purged" && r.Bytes == 0) {
		t.Errorf("%s was healed by %s, trigger %s, with %d bytes copied", n.Name, r.Method, r.Trigger, r.Bytes)
	}
	requireNoRetiredKey(t, n, retired)
	requireEqualData(t, c)
}

// requireFailoverHeals kills the primary while a commit waits for a replica, and returns that node. It must archive the
// commit and rejoin automatically. With mustClone the commit is DDL, which cannot be rolled back.
func requireFailoverHeals(t *testing.T, c *lab.Cluster, mustClone bool) *lab.Node {
	t.Helper()
	ctx, old := t.Context(), currentPrimary(t, c)
	must(t, old.WaitReadyForLosslessFailover(ctx, 2*time.Minute))
	before, retired, ended := identityOf(t, old), retiredMasterKeys(t, old), recordCount(t, c, old)

	statement := "INSERT INTO lab.faults (note) VALUES ('unacknowledged')"
	if mustClone {
		statement = "CREATE TABLE lab.unacknowledged (id INT PRIMARY KEY)"
	}
	killWithWaitingCommit(t, c, old, statement)
	must(t, lab.WaitFor(ctx, 2*time.Minute, "a failover", func(ctx context.Context) (bool, string) {
		_, err := c.Primary(ctx)
		return err == nil, fmt.Sprint(err)
	}))
	must(t, c.RestoreNetwork(ctx))
	if old.Engine() == lab.MySQL && !mustClone {
		bootWithUnwritableKeyring(t, old)
	} else {
		bootHost(t, old)
	}

	r := awaitHealedUnattended(t, old, ended)[0]
	awaitSettled(t, old)
	if r.Archive == nil || r.Archive.Transactions == 0 || !r.Archive.Unacknowledged {
		t.Fatalf("%s rejoined by %s, with the archive %+v", old.Name, r.Method, r.Archive)
	}
	if mustClone && (r.Bytes == 0 || (old.Engine() == lab.MySQL && identityOf(t, old).uuid == before.uuid)) {
		t.Errorf("%s rejoined by %s, want a clone and on MySQL a new server_uuid", old.Name, r.Method)
	}
	requireNoRetiredKey(t, old, retired)
	must(t, c.WaitAllHealthy(ctx, 2*time.Minute))
	requireEqualData(t, c)
	return old
}

// bootWithUnwritableKeyring checks that a former primary is not restarted for a flashback while it could not add the key
// for its new server_uuid. It then corrects the keyring's mode.
func bootWithUnwritableKeyring(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, os.Chmod(n.KeyFile(), 0o400))
	bootHost(t, n)
	awaitRefusalReason(t, n, "service", n.KeyFile(), time.Minute)
	must(t, os.Chmod(n.KeyFile(), 0o600))
}

// killWithWaitingCommit isolates a semi-sync primary, and kills its programs once it has logged the statement.
func killWithWaitingCommit(t *testing.T, c *lab.Cluster, primary *lab.Node, statement string) {
	t.Helper()
	ctx := t.Context()
	db, err := lab.OpenSocket(primary.Socket, rootOf(t, primary))
	must(t, err)
	defer db.Close() //nolint:errcheck // its server is dead by then
	lock, err := db.Conn(ctx)
	must(t, err)
	defer lock.Close() //nolint:errcheck // likewise

	// Hold the load back. A waiting commit of its own could keep the statement out of the binary log.
	_, err = lock.ExecContext(ctx, "LOCK TABLES lab.writes READ, lab.bulk READ")
	must(t, err)
	must(t, c.Isolate(ctx, primary))
	result := make(chan error, 1)
	go func() { result <- primary.ExecSQL(ctx, statement) }()

	const query = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO = ? AND STATE LIKE 'Waiting for semi-sync ACK%'"
	must(t, lab.WaitFor(ctx, 10*time.Second, "the commit to wait for a replica", func(ctx context.Context) (bool, string) {
		waiting, err := primary.QueryValue(ctx, query, statement)
		return waiting == "1", fmt.Sprint(waiting, err)
	}))
	killAllPrograms(t, primary)
	if <-result == nil {
		t.Fatal("the commit was acknowledged without a replica")
	}
}

// TestEncryptedOperations runs a drill, a backup, a rebuild, a rollback and a provisioning under writes, after a key
// rotation. Nothing may change the node's key file while its server is live. The backup must start with that key file.
func TestEncryptedOperations(t *testing.T) { onEngines(t, encryptedOperations) }

func encryptedOperations(t *testing.T, engine string) {
	c := upEncrypted(t, lab.Options{Engine: engine})
	n := c.Node(3)
	createMarkerTable(t, c, "lab.secret", "", secretMarker)
	rotateKeys(t, c)
	stopLoad := startClientLoad(t, c)

	runStep(t, "drill", func(t *testing.T) {
		defer watchKeyFile(t, n)()
		requireOperation(t, c, n, model.Passed, "drill")
	})
	var backup string
	runStep(t, "backup", func(t *testing.T) {
		defer watchKeyFile(t, n)()
		backup = takeBackup(t, c, n)
	})

	old := identityOf(t, n)
	runStep(t, "rebuild", func(t *testing.T) {
		retired := retiredMasterKeys(t, n)
		rebuildWithPauses(t, c, n, watchKeyFile(t, n), "stop.begin")
		old.requirePreserved(t, n)
		requireNoRetiredKey(t, n, retired)
	})
	runStep(t, "rollback", func(t *testing.T) {
		requireOperation(t, c, n, model.RolledBack, "rollback")
		old.requireUntouched(t, n)
		requireExitCode(t, n, 0, "ack") // a rollback opens the circuit breaker
		requireEqualData(t, c)
	})
	runStep(t, "provision", func(t *testing.T) { provisionEncrypted(t, c, c.Node(2)) })
	stopLoad()
	requireEqualData(t, c)

	runStep(t, "restore", func(t *testing.T) {
		must(t, n.StopSidecar(t.Context()))
		must(t, n.StopServer(t.Context())) // two servers must not share a keyring
		query := startRestoredServer(t, c, backup, n)
		if got := query("SELECT COUNT(*) FROM lab.secret WHERE note = '" + secretMarker + "'"); got != fmt.Sprint(markerRows) {
			t.Errorf("the restored server has %s marker rows, want %d", got, markerRows)
		}
		query("SELECT COUNT(*) FROM lab.bulk UNION ALL SELECT COUNT(*) FROM lab.writes")
	})
}

// provisionEncrypted replaces a node with an empty server, which on MySQL has a new keyring, and provisions it.
func provisionEncrypted(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.ResetToEmptyServer(t.Context()))
	awaitProvisionable(t, n)
	before := identityOf(t, n)
	requireOperation(t, c, n, model.Healed, provisionArgs...)
	requireProvisionedReplica(t, n, before)
	requireNoRetiredKey(t, n, nil)
	restartAndReadAll(t, c, n)
}

// TestEncryptedLocalManifest rebuilds a MySQL node whose manifest and keyring configuration are in its datadir. The node
// must keep its own files, and not get the donor's.
func TestEncryptedLocalManifest(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	c := upEncrypted(t, lab.Options{Engine: lab.MySQL, LocalManifest: true})
	n := c.Node(3)
	stopLoad := startClientLoad(t, c)
	rotateKeys(t, c)

	readFiles := func() string {
		return readFileOrError(filepath.Join(n.Datadir, "mysqld.my")) + readFileOrError(filepath.Join(n.Datadir, "component_keyring_file.cnf"))
	}
	want := readFiles()
	requireFaultHeals(t, c, n, "purged")
	if got := readFiles(); got != want {
		t.Errorf("the manifest and configuration are\n%s\nwant\n%s", got, want)
	}

	rotateKeys(t, c)
	restartAndReadAll(t, c, n)
	stopLoad()
	requireEqualData(t, c)
}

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

// TestEncryptedCopiesLeakNothing searches clones and backups for the rows of an encrypted table, and for keys. No key may
// be left behind, even if the sidecar was killed.
func TestEncryptedCopiesLeakNothing(t *testing.T) { onEngines(t, encryptedCopiesLeakNothing) }

func encryptedCopiesLeakNothing(t *testing.T, engine string) {
	c := upEncrypted(t, lab.Options{Engine: engine})
	donor, n := c.Node(2), c.Node(3)
	createMarkerTable(t, c, "lab.secret", "", secretMarker)
	createMarkerTable(t, c, "lab.plain", map[string]string{lab.MySQL: "ENCRYPTION='N'", lab.MariaDB: "ENCRYPTED=NO"}[engine], plainMarker)
	for _, node := range c.Nodes {
		flushTables(t, node, "lab.secret, lab.plain")
	}
	stopLoad := startClientLoad(t, c)
	stopUpdates := keepUpdating(t, c, "lab.secret") // puts the marker into the redo, undo and binary logs

	runStep(t, "live-server", func(t *testing.T) { requireOnlyPlainMarker(t, n.Datadir) })
	runStep(t, "backup", func(t *testing.T) {
		backup := takeBackup(t, c, n)
		requireOnlyPlainMarker(t, backup)
		requireNoKeys(t, c, filepath.Dir(backup), stagingArea(t, n), n.StateDir())
	})
	runStep(t, "killed-during-clone", func(t *testing.T) {
		setCloneRate(t, c, donor, "4MiB")
		killSidecarDuringClone(t, c, n)
		requireNoKeys(t, c, stagingArea(t, n), n.StateDir())
		setCloneRate(t, c, donor, `""`)
	})
	runStep(t, "rebuild", func(t *testing.T) {
		rebuildWithPauses(t, c, n, func() { requireOnlyPlainMarker(t, stagingArea(t, n)) }, "stage.end", "rehearse.end")
		requireOnlyPlainMarker(t, n.Datadir)
		requireNoKeys(t, c, stagingArea(t, n), n.Datadir, n.StateDir())
	})
	stopUpdates()
	stopLoad()
	requireEqualData(t, c)
}

func setCloneRate(t *testing.T, c *lab.Cluster, donor *lab.Node, rate string) {
	t.Helper()
	must(t, donor.SetConfig(map[string]string{"donor.max_rate": rate}))
	restartSidecarAndRescan(t, donor)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
}

// killSidecarDuringClone kills the sidecar while it receives a clone, and waits until the next one has cleaned up.
func killSidecarDuringClone(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := recordCount(t, c, n)
	startRebuildFromDB2(t, n)
	awaitBytesCopied(t, n)
	must(t, n.Kill(t.Context(), lab.Sidecar))
	requireNoOrphans(t, n)

	must(t, n.StartSidecar())
	if r := awaitRebuildEnd(t, n, ended+1, 2*time.Minute); r.Outcome != model.Cancelled && r.Outcome != model.Failed {
		t.Fatalf("the killed rebuild is recorded as %s", r.Outcome)
	}
	awaitSettled(t, n)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
}

const exitRefused = 3

// rebuildFromDB2 requests a rebuild regardless of earlier ones. It repeats the request while db2 is behind the node, as
// happens now and then if both replicate under writes.
func rebuildFromDB2(t *testing.T, n *lab.Node, flags ...string) (code int, output string) {
	t.Helper()
	args := append([]string{"rebuild", "--from", "db2", "--override", "cooldown", "--override", "breaker"}, flags...)
	must(t, lab.WaitFor(t.Context(), 5*time.Minute, "db2 to catch up with "+n.Name, func(context.Context) (bool, string) {
		code, output = runResilver(t, n, args...)
		return code != exitRefused || !strings.Contains(output, "refused by donor, donor-not-backuping\n"), output
	}))
	return code, output
}

func startRebuildFromDB2(t *testing.T, n *lab.Node) {
	t.Helper()
	if code, output := rebuildFromDB2(t, n); code != 0 {
		t.Fatalf("rebuild: exit code %d: %s", code, output)
	}
}

func requireRebuildHeals(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := recordCount(t, c, n)
	startRebuildFromDB2(t, n)
	awaitOutcome(t, n, ended+1, model.Healed)
}

// upEncrypted starts a cluster that encrypts everything at rest, and whose nodes may be rebuilt in quick succession.
func upEncrypted(t *testing.T, o lab.Options) *lab.Cluster {
	t.Helper()
	config := map[string]string{
		"policy.cooldown": "1s",
		// Row repair is on by default. It must give way to a clone if it cannot read the logs. With it, `resilver grants`
		// also includes the SELECT privilege that the test-start needs.
		"repair.max_rows": "1000",
	}
	maps.Copy(config, o.SidecarConfig)
	o.Encrypted, o.SidecarConfig = true, config
	return upWith(t, o)
}

// runStep runs a subtest that later ones depend on, and ends the test if it fails.
func runStep(t *testing.T, name string, step func(*testing.T)) {
	t.Helper()
	if !t.Run(name, step) {
		t.FailNow()
	}
}

// startClientLoad is like startLoad, with an account that cannot write to a read-only server.
func startClientLoad(t *testing.T, c *lab.Cluster) (stop func()) {
	t.Helper()
	load, err := c.StartClientLoad(t.Context(), 50, c.Addresses()...)
	must(t, err)
	return stopLoadAtEnd(t, load)
}

// keepUpdating changes a row of a marker table until stop is called or the test ends.
func keepUpdating(t *testing.T, c *lab.Cluster, table string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		c.WriteRepeatedly(ctx, 20, "UPDATE "+table+" SET note = CONCAT(LEFT(note, 30), RAND()) WHERE id = 1")
	})
	stop = func() {
		cancel()
		writer.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func currentPrimary(t *testing.T, c *lab.Cluster) *lab.Node {
	t.Helper()
	primary, err := c.Primary(t.Context())
	must(t, err)
	return primary
}

func otherThan(c *lab.Cluster, n *lab.Node) *lab.Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(other *lab.Node) bool { return other != n })]
}

// restartAndReadAll checks that a node can read all of its tables with the keys that are on its disk.
func restartAndReadAll(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.RestartInRole(t.Context()))
	requireEqualData(t, c)
}

// recordCount returns how many operations on a node have ended. It asks all sidecars, because one that has just started
// may not know the whole history yet.
func recordCount(t *testing.T, c *lab.Cluster, n *lab.Node) (count int) {
	t.Helper()
	for _, via := range c.Nodes {
		records, err := endedRebuilds(t.Context(), via, n.Name)
		must(t, err)
		count = max(count, len(records))
	}
	return count
}

// requireOperation runs a command that takes the rebuild lease, and checks its outcome and that the node replicates.
func requireOperation(t *testing.T, c *lab.Cluster, n *lab.Node, want model.Result, args ...string) model.Record {
	t.Helper()
	ended := recordCount(t, c, n)
	requireExitCode(t, n, 0, args...)
	return awaitOutcome(t, n, ended+1, want)
}

func awaitOutcome(t *testing.T, n *lab.Node, nth int, want model.Result) model.Record {
	t.Helper()
	r := awaitRebuildEnd(t, n, nth, 3*time.Minute)
	if r.Outcome != want {
		t.Fatalf("%s: outcome %s, want %s: %s", n.Name, r.Outcome, want, r.Error)
	}
	awaitSettled(t, n)
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	awaitHealthyStatus(t, n)
	return r
}

// takeBackup has the node write a backup, and returns its directory.
func takeBackup(t *testing.T, c *lab.Cluster, n *lab.Node) string {
	t.Helper()
	dir := filepath.Join(c.Dir, "backups")
	must(t, os.Mkdir(dir, 0o755))
	must(t, n.SetConfig(map[string]string{"backup.dirs": "[" + dir + "]"}))
	restartSidecarAndRescan(t, n)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	return requireOperation(t, c, n, model.Passed, "backup", "--to", dir).Backup
}

// rebuildWithPauses rebuilds a node, and calls check while the rebuild waits at each of the failpoints.
func rebuildWithPauses(t *testing.T, c *lab.Cluster, n *lab.Node, check func(), points ...string) {
	t.Helper()
	gates := t.TempDir()
	var failpoints []string
	for _, point := range points {
		failpoints = append(failpoints, point+"=wait:"+filepath.Join(gates, point))
	}
	restartWithFailpoint(t, n, strings.Join(failpoints, ","))
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))

	ended := recordCount(t, c, n)
	startRebuildFromDB2(t, n)
	for _, point := range points {
		gate := filepath.Join(gates, point)
		must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the rebuild to reach "+point+" or end", func(ctx context.Context) (bool, string) {
			records, err := endedRebuilds(ctx, n, n.Name)
			return exists(gate+".reached") || len(records) > ended, fmt.Sprint(describeNode(ctx, n), err)
		}))
		if !exists(gate + ".reached") {
			t.Fatalf("the rebuild ended before %s: %s", point, awaitRebuildEnd(t, n, ended+1, time.Second).Error)
		}
		check()
		must(t, os.WriteFile(gate, nil, 0o644))
	}
	awaitOutcome(t, n, ended+1, model.Healed)

	n.SetSidecarEnv()
	restartSidecarAndRescan(t, n)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
}
