//go:build proof

package e2e

import (
	"os"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// slowClones keeps a clone running until the test cancels it.
var slowClones = map[string]string{"policy.broken_for": "2s", "donor.max_rate": "100K"}

// limitIncidents test that rate limits and the rebuild lease delay no cheap remedy.
var limitIncidents = []incident{
	{
		name:    "limit-rejoin-after-repair",
		arbiter: true,
		policy:  map[string]string{"policy.broken_for": "2s"},
		before:  repairFuturePrimary,
		event:   isolateAmidGroupCommits,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   func(r *incidentRun) { r.requireUnattendedRejoin(true) },
	},
	{
		name:   "limit-repair-beside-clone",
		policy: slowClones,
		event:  repairBesideClone,
		want:   outcome{downtime: degradeDowntime},
	},
	{
		name:   "limit-repair-of-the-donor",
		policy: slowClones,
		event:  repairDonor,
		want:   outcome{downtime: degradeDowntime},
	},
	{
		name:   "limit-failed-repair-waits-for-clone",
		policy: map[string]string{"policy.broken_for": "2s", "repair.max_rows": "1"},
		event:  failRepairBesideClone,
		want:   outcome{downtime: degradeDowntime},
	},
	{
		name: "limit-failover-with-both-leases",
		// A clone that has begun waits for its donor as long as the lease lasts.
		policy: map[string]string{"policy.broken_for": "2s", "donor.max_rate": "100K", "lease.ttl": "30s"},
		event:  failOverWithBothLeases,
		want:   outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// failOverWithBothLeases kills the primary, which is also the donor, and then the sidecar that is repairing rows.
func failOverWithBothLeases(r *incidentRun) {
	gate := r.gateAt(r.db2, "repair.restored")
	r.loseRowDuringClone(r.db1)
	awaitGateReached(r.t, gate)
	awaitStatusText(r.t, r.db1, "repair lease: db2")

	primaryDies(r)
	must(r.t, r.db2.Kill(r.ctx, lab.Sidecar))
	must(r.t, r.db2.StartSidecar())
	r.awaitCommits(true)
	awaitStatusText(r.t, r.db2, "rebuild lease: free")
}

func repairFuturePrimary(r *incidentRun) {
	r.replicateTestRow()
	r.command(r.db1, "switch", "db2")
	r.awaitFullProtection()
	r.loseTestRow(r.db1, r.db2)
	awaitRepair(r.t, r.db1, 1)
	r.awaitFullProtection()
	r.command(r.db2, "switch", "db1")
	r.awaitLease(r.db1)
	r.awaitFullProtection()
	r.awaitCommits(false)
	r.pause(3 * time.Second) // all clients reconnect
}

// loseTestRow stops the replica with error 1032.
func (r *incidentRun) loseTestRow(replica, primary *lab.Node) {
	must(r.t, replica.ExecUnlogged(r.ctx, "DELETE FROM lab.faults WHERE id = 900000"))
	r.sql(primary, "UPDATE lab.faults SET note = 'updated' WHERE id = 900000")
}

// loseRowDuringClone breaks db2 while db3 clones the donor.
func (r *incidentRun) loseRowDuringClone(donor *lab.Node) {
	r.replicateTestRow()
	r.command(r.db3, "rebuild", "--from", donor.Name)
	awaitStep(r.t, r.db3, state.StepStage, time.Minute)
	r.loseTestRow(r.db2, r.db1)
}

func repairBesideClone(r *incidentRun) {
	gate := r.gateAt(r.db2, "repair.restored")
	r.loseRowDuringClone(r.db1)
	awaitGateReached(r.t, gate)
	awaitStatusText(r.t, r.db1, "repair lease: db2")
	must(r.t, os.WriteFile(gate, nil, 0o644))

	awaitRepair(r.t, r.db2, 1)
	awaitStep(r.t, r.db3, state.StepStage, time.Second)
	r.command(r.db3, "cancel")
}

func repairDonor(r *incidentRun) {
	r.loseRowDuringClone(r.db2)
	r.requireUncharged(r.db3, "db2 needs a row repair")
	awaitRepair(r.t, r.db2, 1)
}

// failRepairBesideClone loses more rows than repair.max_rows allows.
func failRepairBesideClone(r *incidentRun) {
	gate := r.gateAt(r.db3, "stage.begin")
	r.sql(r.db1, "INSERT INTO lab.faults (id, note) VALUES (900001, 'right'), (900002, 'right')")
	r.replicateTestRow()
	r.command(r.db3, "rebuild", "--from", "db1")
	awaitGateReached(r.t, gate)

	must(r.t, r.db2.ExecUnlogged(r.ctx, "DELETE FROM lab.faults WHERE id >= 900000"))
	r.sql(r.db1, "UPDATE lab.faults SET note = 'updated' WHERE id >= 900000")
	r.requireUncharged(r.db2, "a clone needs the rebuild lease")

	must(r.t, os.WriteFile(gate, nil, 0o644))
	awaitHealed(r.t, r.db3, 1)
	if record := awaitHealed(r.t, r.db2, 2); record.ClonesNothing() {
		r.t.Errorf("db2 was healed by %s, want a clone", record.Method)
	}
}

// requireUncharged waits until the node's first rebuild is cancelled for the given reason.
func (r *incidentRun) requireUncharged(n *lab.Node, reason string) {
	r.t.Helper()
	record := awaitRebuildEnd(r.t, n, 1, time.Minute)
	if record.Outcome != model.Cancelled || !record.NotAttempted || !strings.Contains(record.Error, reason) {
		r.t.Fatalf("the rebuild of %s is %s, uncharged: %t: %s", n.Name, record.Outcome, record.NotAttempted, record.Error)
	}
}
