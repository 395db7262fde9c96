//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestPrimaryOnOldData restarts a primary on a datadir that lacks only what another primary wrote.
func TestPrimaryOnOldData(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		r := startWithBackup(t, engine)
		r.command(r.db1, "switch", "db2")
		r.awaitHealthyCluster()
		r.awaitProtected()
		r.sql(r.db2, "INSERT INTO lab.kept VALUES (2)")
		r.command(r.db2, "switch", "db1")
		r.awaitHealthyCluster()
		r.awaitProtected()

		r.whileStopped(r.restoreBackup)
		r.awaitBehind()
		r.pause(2 * gtidSampleInterval)
		r.awaitBehind()

		r.command(r.db2, "resume")
		r.requireKeptRows(r.awaitHealthyClusterWithin(recoveryLimit), "2")
		requireEqualData(t, r.Cluster)
	})
}

// TestAcceptedRestore undoes a DROP TABLE by restoring the primary. No failover may bring the DROP back.
func TestAcceptedRestore(t *testing.T) {
	t.Parallel()
	t.Run("accepted-while-read-only", func(t *testing.T) {
		onEngines(t, func(t *testing.T, engine string) {
			r := startWithBackup(t, engine)
			r.dropTable()
			r.whileStopped(r.restoreBackup)
			r.awaitBehind()

			// db3 returns only after the primary has reused the GTID of the DROP.
			must(t, r.db3.StopSidecar(r.ctx))
			must(t, r.db3.StopServer(r.ctx))
			r.acceptRestore("db2: 1 transaction", "db3 could not be compared")
			r.command(r.db2, "resume")
			awaitHealed(t, r.db2, 1)
			insertRows(t, r.db1, 5)
			r.startStoppedPrograms()
			r.requireRestoreSurvives()
		})
	})

	t.Run("made-writable-first", func(t *testing.T) {
		onEngines(t, func(t *testing.T, engine string) {
			r := startWithBackup(t, engine)
			r.dropTable()
			r.whileStopped(func() {
				r.restoreBackup()
				must(t, os.RemoveAll(filepath.Join(r.db1.Datadir, "auto.cnf"))) // as in a backup of MySQL
			})
			r.pause(2 * gtidSampleInterval)
			r.sql(r.db1, "SET GLOBAL read_only=OFF")

			r.command(r.db2, "accept", "--role-only", "db1")
			r.pause(gtidSampleInterval)
			if status := statusText(r.ctx, r.Cluster); strings.Contains(status, string(state.DiscardedHistory)) {
				t.Fatalf("--role-only has discarded transactions: %s", status)
			}

			r.acceptRestore("db2: 1 transaction", "db3: 1 transaction")
			awaitReportedReason(t, r.db1, r.db3, state.DiscardedHistory, "")
			r.command(r.db2, "resume")
			r.requireRestoreSurvives()
		})
	})
}

// startWithBackup returns an idle cluster with a copy of db1's datadir, in which lab.kept has one row.
func startWithBackup(t *testing.T, engine string) *incidentRun {
	noLimits := map[string]string{"policy.cooldown": "0s", "policy.broken_for": "3s", "policy.errant": "refuse"}
	r := incident{managed: "auto", clients: 1, policy: noLimits}.start(t, engine)
	r.clients.Stop()
	r.sql(r.db1, "CREATE TABLE lab.kept (id INT PRIMARY KEY)", "INSERT INTO lab.kept VALUES (1)")
	awaitReplicasCaughtUp(t, r.Cluster)

	r.whileStopped(func() {
		must(t, exec.CommandContext(r.ctx, "cp", "-a", r.db1.Datadir, r.db1.Datadir+".backup").Run())
	})
	r.awaitHealthyCluster()
	r.command(r.db1, "resume")
	r.awaitProtected()
	return r
}

// whileStopped pauses resilver, and calls do while all sidecars and servers are stopped.
func (r *incidentRun) whileStopped(do func()) {
	r.command(r.db1, "pause", "--reason", "restore")
	must(r.t, r.Stop(r.ctx))
	do()
	r.startStoppedPrograms()
}

func (r *incidentRun) dropTable() {
	r.sql(r.db1, "DROP TABLE lab.kept")
	awaitReplicasCaughtUp(r.t, r.Cluster)
}

// restoreBackup also removes what the sidecars last saw of the primary, which is saved only periodically.
func (r *incidentRun) restoreBackup() {
	must(r.t, os.RemoveAll(r.db1.Datadir))
	must(r.t, os.Rename(r.db1.Datadir+".backup", r.db1.Datadir))
	for _, n := range r.Nodes {
		must(r.t, os.RemoveAll(filepath.Join(n.StateDir(), "witness.json")))
	}
}

// awaitBehind waits until db1 is kept read-only because it has lost transactions.
func (r *incidentRun) awaitBehind() {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "db1 to stay read-only", func(ctx context.Context) (bool, string) {
		self, err := r.db1.OwnStatus(ctx)
		return err == nil && state.State{Conditions: self.Conditions}.Has(state.PrimaryBehind), statusText(ctx, r.Cluster)
	}))
	r.t.Log(statusText(r.ctx, r.Cluster))
}

func (r *incidentRun) acceptRestore(listed ...string) {
	r.t.Helper()
	out := r.command(r.db2, "accept", "db1")
	r.t.Log(out)
	for _, want := range listed {
		if !strings.Contains(out, want) {
			r.t.Errorf("accept does not list %q", want)
		}
	}
	awaitReportedReason(r.t, r.db1, r.db2, state.DiscardedHistory, "")
}

// requireRestoreSurvives waits for both replicas to be rebuilt, and then fails the primary.
func (r *incidentRun) requireRestoreSurvives() {
	for _, n := range r.Nodes[1:] {
		if rebuild := awaitHealed(r.t, n, 1); rebuild.Cause.Reason != state.DiscardedHistory {
			r.t.Errorf("%s was rebuilt for %v", n.Name, rebuild.Cause)
		}
	}
	r.awaitHealthyCluster()
	r.awaitProtected()
	r.awaitLease(r.db1)

	must(r.t, r.db1.KillAll())
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "a failover", func(ctx context.Context) (bool, string) {
		status, err := r.db2.Status(ctx)
		return err == nil && status.Writes.Node != "" && status.Writes.Node != "db1", fmt.Sprintf("%+v", status.Writes)
	}))
	r.requireKeptRows(r.db2, "1")
	r.requireKeptRows(r.db3, "1")
}

func (r *incidentRun) requireKeptRows(n *lab.Node, want string) {
	r.t.Helper()
	if rows, err := n.QueryValue(r.ctx, "SELECT COUNT(*) FROM lab.kept"); err != nil || rows != want {
		r.t.Fatalf("%s has %s rows, want %s: %v", n.Name, rows, want, err)
	}
}
