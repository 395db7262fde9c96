//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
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
