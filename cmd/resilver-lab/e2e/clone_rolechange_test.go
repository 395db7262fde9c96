//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// upForManualClones starts a lab in which only the test starts rebuilds, as often as it likes.
func upForManualClones(t *testing.T, engine string, nodes int, set map[string]string) *lab.Cluster {
	t.Helper()
	all := map[string]string{
		"policy.mode":                    "observe",
		"policy.cooldown":                "1s",
		"policy.budget.node_per_day":     "10",
		"policy.budget.cluster_per_hour": "10",
	}
	maps.Copy(all, set)

	c := upWith(t, lab.Options{Engine: engine, Nodes: nodes, PoolMB: 32, SidecarConfig: all})
	must(t, c.WaitRecordedAsPrimary(t.Context(), c.Node(1), time.Minute))
	return c
}

// awaitCommand repeats a command until it exits with code and prints words.
func awaitCommand(t *testing.T, n *lab.Node, code int, words string, args ...string) {
	t.Helper()
	what := fmt.Sprintf("resilver %s to exit with %d and say %q", strings.Join(args, " "), code, words)
	must(t, lab.WaitFor(t.Context(), time.Minute, what, func(context.Context) (bool, string) {
		got, said := runResilver(t, n, args...)
		return got == code && strings.Contains(said, words), said
	}))
}

// startClone starts a rebuild of n, waits until data flows, and returns the rebuild's id.
func startClone(t *testing.T, n, donor *lab.Node) string {
	t.Helper()
	var started admin.RebuildResponse
	must(t, lab.WaitFor(t.Context(), time.Minute, "the rebuild to start", func(ctx context.Context) (bool, string) {
		err := n.RunResilverJSON(ctx, &started, "rebuild", "--from", donor.Name)
		return err == nil, fmt.Sprint(err)
	}))

	// For up to one probe interval, the status may still show the previous rebuild.
	must(t, lab.WaitFor(t.Context(), time.Minute, "data to flow", func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		return err == nil && self.Rebuild != nil && self.Rebuild.ID == started.ID && self.Rebuild.Bytes > 1<<20, describeNode(ctx, n)
	}))
	return started.ID
}

func cloneInProgress(t *testing.T, n *lab.Node) string {
	t.Helper()
	self, err := n.OwnStatus(t.Context())
	must(t, err)
	if self.Rebuild == nil || self.Rebuild.Step != state.StepStage {
		t.Fatalf("%s is not cloning: %+v", n.Name, self.Rebuild)
	}
	return self.Rebuild.ID
}

// requireHealedBy checks that n's count-th rebuild is the one with this id, and has attached it to the primary.
func requireHealedBy(t *testing.T, n *lab.Node, count int, id string, primary *lab.Node) model.Record {
	t.Helper()
	record := awaitHealed(t, n, count)
	clones := 0
	for _, step := range record.Steps {
		if step.Name == state.StepStage {
			clones++
		}
	}
	if record.ID != id || clones != 1 {
		t.Errorf("rebuild %s healed %s with %d clones, want %s with one", record.ID, n.Name, clones, id)
	}

	status, err := n.ReplicaStatus(t.Context())
	must(t, err)
	if status["Source_Host"] != primary.Address {
		t.Errorf("%s replicates from %s, want %s", n.Name, status["Source_Host"], primary.Address)
	}
	return record
}

// TestSwitchoverDuringClone switches over during throttled clones under writes. The donor is in turn a replica that
// is repointed, the primary that is demoted, and the candidate.
func TestSwitchoverDuringClone(t *testing.T) { onEngines(t, switchoverDuringClone) }

func switchoverDuringClone(t *testing.T, engine string) {
	c := upForManualClones(t, engine, 4, map[string]string{"donor.max_rate": "4MiB"})
	db1, db2, db3, db4 := c.Node(1), c.Node(2), c.Node(3), c.Node(4)
	client, err := c.StartClientLoad(t.Context(), 20, c.Addresses()...)
	must(t, err)
	t.Cleanup(func() { _, _ = client.Stop() })

	switchTo := func(candidate *lab.Node, count int, id string) {
		t.Helper()
		awaitCommand(t, db1, 0, candidate.Name+" is now the primary", "switch", candidate.Name)
		if current := cloneInProgress(t, db2); current != id {
			t.Fatalf("the switchover replaced rebuild %s with %s", id, current)
		}
		requireHealedBy(t, db2, count, id, candidate)
	}

	injectFault(t, c, db2, "row-missing")
	id := startClone(t, db2, db3)
	awaitCommand(t, db1, 3, "db2 holds the rebuild lease", "switch", "db2")
	switchTo(db4, 1, id)

	// A stopped I/O thread is not repointed, so db2 still points at the former primary when the clone is finished.
	must(t, db2.ExecSQL(t.Context(), "STOP REPLICA"))
	switchTo(db1, 2, startClone(t, db2, db4))

	id = startClone(t, db2, db3)
	count := 3
	if engine == lab.MariaDB {
		awaitCommand(t, db1, 3, "db3 holds a backup lock, because it is the donor of db2", "switch", "db3")
		awaitCommand(t, db1, 3, "`resilver rebuild --from db1`", "switch", "db3")
		awaitCommand(t, db2, 0, "", "cancel")
		awaitRebuildEnd(t, db2, count, time.Minute)
		id = startClone(t, db2, db1)
		count++
	}
	switchTo(db3, count, id)

	_, err = client.LongestGap(t.Context(), time.Minute)
	must(t, err)
	_, err = client.Stop()
	must(t, err)
	requireEqualData(t, c)
}

// TestCloneWaitsForSwitchover finishes a clone in the middle of a switchover, and then compares one by checksum with
// a new primary.
func TestCloneWaitsForSwitchover(t *testing.T) { onEngines(t, cloneWaitsForSwitchover) }

func cloneWaitsForSwitchover(t *testing.T, engine string) {
	c := upForManualClones(t, engine, 3, map[string]string{"verify.checksum": "full"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	dir := t.TempDir()
	finished, begun, cloned := filepath.Join(dir, "finished"), filepath.Join(dir, "begun"), filepath.Join(dir, "cloned")
	must(t, os.WriteFile(cloned, nil, 0o644))
	restartWithFailpoint(t, db1, "switch-begun=wait:"+begun)
	restartWithFailpoint(t, db2, "rehearse.end=wait:"+finished+",rehearse.begin=wait:"+cloned)
	awaitMembership(t, c)

	pid := db2.PID(lab.Mysqld)
	awaitCommand(t, db2, 0, "", "rebuild", "--from", "db3")
	awaitGateReached(t, finished)
	self, err := db2.OwnStatus(t.Context())
	must(t, err)

	switched := make(chan error, 1)
	go func() { switched <- db3.RunResilver(t.Context(), "switch", "db3") }()
	awaitGateReached(t, begun)
	must(t, os.WriteFile(finished, nil, 0o644))
	must(t, lab.WaitFor(t.Context(), time.Minute, "the clone to wait", func(ctx context.Context) (bool, string) {
		self, err := db2.OwnStatus(ctx)
		return err == nil && self.Rebuild != nil && self.Rebuild.WaitingFor != "", describeNode(ctx, db2)
	}))
	if db2.PID(lab.Mysqld) != pid {
		t.Error("db2 was stopped during the switchover")
	}
	must(t, os.WriteFile(begun, nil, 0o644))
	must(t, <-switched)
	requireHealedBy(t, db2, 1, self.Rebuild.ID, db3)

	must(t, os.Remove(cloned))
	must(t, os.RemoveAll(cloned+".reached"))
	awaitCommand(t, db2, 0, "", "rebuild", "--from", "db3")
	awaitGateReached(t, cloned)
	self, err = db2.OwnStatus(t.Context())
	must(t, err)
	awaitCommand(t, db3, 0, "db1 is now the primary", "switch", "db1")
	must(t, os.WriteFile(cloned, nil, 0o644))
	if record := requireHealedBy(t, db2, 2, self.Rebuild.ID, db1); record.Checksum == nil || record.Checksum.Rows == 0 {
		t.Errorf("the clone was not compared: %+v", record.Checksum)
	}
	requireEqualData(t, c)
}

// TestFailoverAfterClone replaces a dead primary while its clone is about to be swapped in. The clone is used only if
// the new primary has all of its transactions.
func TestFailoverAfterClone(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		t.Run("nothing lost", func(t *testing.T) { failoverAfterClone(t, engine, false) })
		t.Run("transaction lost", func(t *testing.T) { failoverAfterClone(t, engine, true) })
	})
}

func failoverAfterClone(t *testing.T, engine string, lose bool) {
	c, ctx := upForManualClones(t, engine, 3, nil), t.Context()
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db2, "rehearse.end=wait:"+gate)
	awaitMembership(t, c)
	oldServerID, err := db1.QueryValue(ctx, "SELECT @@server_id")
	must(t, err)

	// The live server does not receive the transaction, so only a check of the clone can find it.
	const write = "INSERT INTO lab.faults (note) VALUES ('written')"
	must(t, db2.ExecSQL(ctx, "STOP REPLICA"))
	if lose {
		must(t, db3.ExecSQL(ctx, "STOP REPLICA"))
	}
	must(t, db1.ExecSQL(ctx, write))
	data := dataIdentity(t, db2)
	awaitCommand(t, db2, 0, "", "rebuild", "--from", "db1")
	awaitGateReached(t, gate)
	self, err := db2.OwnStatus(ctx)
	must(t, err)

	if !lose { // the primary's last GTID is then not the clone's
		must(t, db1.ExecSQL(ctx, write))
		written, err := db1.ExecutedGTIDs(ctx)
		must(t, err)
		must(t, db3.WaitExecuted(ctx, written, time.Minute))
	}
	must(t, db1.StopServer(ctx))
	must(t, db3.PromoteExternally(ctx))
	must(t, c.WaitRecordedAsPrimary(ctx, db3, time.Minute))
	must(t, db3.ExecSQL(ctx, "FLUSH BINARY LOGS", write, write, write)) // the clone's last GTID is in an older log
	if lose && engine == lab.MariaDB {
		// As if db1 had been the primary again: a later GTID with its server_id hides the lost one.
		must(t, db3.ExecSQL(ctx, "SET SESSION server_id = "+oldServerID, write))
	}
	must(t, os.WriteFile(gate, nil, 0o644))

	if !lose {
		requireHealedBy(t, db2, 1, self.Rebuild.ID, db3)
		return
	}
	record := awaitRebuildEnd(t, db2, 1, 3*time.Minute)
	discarded := record.Outcome == model.Cancelled && strings.Contains(record.Error, "the clone has transactions that the primary lacks")
	if !discarded || !record.NotAttempted {
		t.Errorf("outcome %s, uncharged %t: %s", record.Outcome, record.NotAttempted, record.Error)
	}
	if dataIdentity(t, db2) != data {
		t.Error("the clone was swapped in")
	}
}
