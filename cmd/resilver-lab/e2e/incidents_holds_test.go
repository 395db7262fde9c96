//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/replication"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// holdIncidents test the owners of the read-only start and of the replication threads.
var holdIncidents = []incident{
	{
		name:   "hold-former-primary-starts-read-only",
		async:  true,
		policy: map[string]string{"policy.failover": "never"},
		event:  maintainFormerPrimary,
		want:   outcome{newPrimary: true, downtime: 10 * time.Second},
	},
	{
		name:  "hold-of-a-scan-yields-to-failover",
		event: primaryDiesDuringScan,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:   "hold-of-a-repair-outlasts-failover",
		policy: map[string]string{"policy.broken_for": "2s"},
		event:  primaryDiesDuringRowRepair,
		want:   outcome{newPrimary: true, downtime: failoverDowntime + 10*time.Second}, // it waits for db2 to acknowledge
	},
	{
		name:  "hold-with-full-state-dirs",
		event: primaryDiesWithFullStateDirs,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// maintainFormerPrimary runs each operation that has its own hold on the read-only start.
func maintainFormerPrimary(r *incidentRun) {
	r.command(r.db1, "switch", "db2")
	r.addOptions(r.db1, "loose-super_read_only=OFF", "read_only=OFF")

	for _, operation := range [][]string{{"drill", "--follow"}, {"rebuild", "--follow"}, {"restart", "db1"}} {
		r.awaitHealthyCluster()
		r.awaitRestartable(r.db1)
		r.command(r.db1, operation...)
		r.awaitHealthyCluster()

		// The sidecar would hide a writable start.
		must(r.t, r.db1.StopSidecar(r.ctx))
		must(r.t, r.db1.StopServer(r.ctx))
		must(r.t, r.db1.StartServer(r.ctx))
		if isWritable(r.ctx, r.db1) {
			r.t.Fatalf("db1 starts writable after a %s", operation[0])
		}
		must(r.t, r.db1.StartSidecar())
	}
}

// replicateTestRow inserts row 900000, and waits until the replicas have it.
func (r *incidentRun) replicateTestRow() {
	r.sql(r.db1, "INSERT INTO lab.faults (id, note) VALUES (900000, 'right')")
	executed, err := r.db1.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	for _, n := range r.Nodes[1:] {
		must(r.t, n.WaitExecuted(r.ctx, executed, time.Minute))
	}
}

// primaryDiesDuringScan lets the scan hang while it has the SQL thread stopped.
func primaryDiesDuringScan(r *incidentRun) {
	gate := r.gateAt(r.db2, "repair.mended")
	r.replicateTestRow()
	must(r.t, r.db2.ExecUnlogged(r.ctx, "UPDATE lab.faults SET note = 'wrong' WHERE id = 900000"))
	scanned := make(chan struct{})
	go func() {
		defer close(scanned)
		_, _, _, _ = r.db2.RunResilverOutput(r.ctx, "scan", "lab.faults")
	}()
	awaitGateReached(r.t, gate)
	r.requireApplier(r.db2, "No")
	awaitStatusText(r.t, r.db3, "held for a scan")

	primaryDies(r)
	r.awaitCommits(true)
	r.awaitReplicationBetweenSurvivors()

	must(r.t, os.WriteFile(gate, nil, 0o644))
	<-scanned
	r.awaitNoHolds(r.db2)
}

// primaryDiesDuringRowRepair lets the repair hang until db3 has been promoted.
func primaryDiesDuringRowRepair(r *incidentRun) {
	gate := r.gateAt(r.db2, "repair.restored")
	r.replicateTestRow()
	must(r.t, r.db2.ExecUnlogged(r.ctx, "DELETE FROM lab.faults WHERE id = 900000"))
	r.sql(r.db1, "UPDATE lab.faults SET note = 'updated' WHERE id = 900000")
	awaitGateReached(r.t, gate)

	// Otherwise db2's relay log could have the only copy of a commit, which rightly blocks the failover.
	r.clients.WhileSuspended(func() {
		executed, err := r.db1.ExecutedGTIDs(r.ctx)
		must(r.t, err)
		must(r.t, r.db3.WaitExecuted(r.ctx, executed, time.Minute))
		primaryDies(r)
	})
	r.awaitCommits(true)
	r.requirePrimary(r.db3)
	r.requireApplier(r.db2, "No")
	if self, err := r.db2.OwnStatus(r.ctx); err != nil || self.ThreadHolders.Applier != string(replication.Repair) {
		r.t.Errorf("the repair has lost its hold: %+v, %v", self, err)
	}

	must(r.t, os.WriteFile(gate, nil, 0o644))
	r.awaitReplicationBetweenSurvivors()
	r.awaitNoHolds(r.db2)
}

// primaryDiesWithFullStateDirs gives Raft its own disk. On the full one, Raft would free its reserve at some point, and
// other files could then be written again.
func primaryDiesWithFullStateDirs(r *incidentRun) {
	var disks []string
	for _, n := range r.Nodes[1:] {
		disk := mountSmallDisk(r.t, "128m")
		disks = append(disks, disk)
		must(r.t, n.StopSidecar(r.ctx))
		must(r.t, n.StopServer(r.ctx))
		moveToDisk(r.t, n.StateDir(), disk)
		moveToDisk(r.t, filepath.Join(n.StateDir(), "raft"), mountSmallDisk(r.t, "128m"))
		must(r.t, n.Start(r.ctx))
		r.awaitHealthyCluster()

		// The record is outdated until a Raft leader is elected, if this node was the leader.
		awaitSemiSyncClients(r.t, r.db1, semiSyncs[r.Engine()], "2")
		r.pause(5 * time.Second) // a replica that has just restarted cannot show what it had acknowledged
		r.awaitProtected()
	}

	r.began = time.Now()
	for _, disk := range disks {
		defer fillDisk(r.t, disk, 0)()
	}
	primaryDies(r)
	r.awaitCommits(true)
	r.awaitReplicationBetweenSurvivors()
}

// awaitReplicationBetweenSurvivors waits until db2 replicates from db3, or the reverse, while db1 is down.
func (r *incidentRun) awaitReplicationBetweenSurvivors() {
	r.t.Helper()
	replica := r.db2
	if isWritable(r.ctx, r.db2) {
		replica = r.db3
	}
	must(r.t, replica.WaitReplicating(r.ctx, 30*time.Second))
}

func (r *incidentRun) awaitNoHolds(n *lab.Node) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "the holds of "+n.Name+" to end", func(ctx context.Context) (bool, string) {
		records, _ := os.ReadFile(statedir.ThreadsFile.In(n.StateDir()))
		self, err := n.OwnStatus(ctx)
		ended := err == nil && self.ThreadHolders == state.ThreadHolders{} && len(records) == 0
		return ended, fmt.Sprintf("%s %+v, %v", records, self, err)
	}))
}
