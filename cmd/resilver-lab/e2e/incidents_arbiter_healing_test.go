//go:build proof

package e2e

import (
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// switchoverDowntime is a switchover's write downtime, with room for a busy machine.
const switchoverDowntime = 5 * time.Second

// arbiterHealingIncidents have no second replica that could be a donor or acknowledge commits. The automatic
// repairs wait for the default policy.broken_for.
var arbiterHealingIncidents = []incident{
	{
		name:  "arbiter-row-repair",
		event: onlyReplicaIsRepaired,
		want:  outcome{downtime: noStall},
	},
	{
		name:  "arbiter-rebuild-automatic",
		event: onlyReplicaIsRebuilt,
		want:  outcome{downtime: degradeDowntime},
	},
	{
		name: "arbiter-rebuild-on-command",
		event: func(r *incidentRun) {
			r.command(r.db2, "rebuild", "--follow")
			r.requireCloneOfThePrimary()
		},
		want: outcome{downtime: noStall},
	},
	{
		name:  "arbiter-switchover-and-back",
		event: switchOverAndBack,
		want:  outcome{downtime: switchoverDowntime},
	},
	{
		name:  "arbiter-rejoin-unacknowledged-tail",
		event: isolateAmidGroupCommits,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) { r.requireUnattendedRejoin(true) },
	},
	{
		name:  "arbiter-rejoin-unacknowledged-ddl", // it cannot be rolled back, so the new primary is cloned
		event: primaryDiesWithWaitingDDL,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) { r.requireUnattendedRejoin(false) },
	},
}

func onlyReplicaIsRepaired(r *incidentRun) {
	injectFault(r.t, r.Cluster, r.db2, "row-missing")
	awaitRepair(r.t, r.db2, 1)
}

// onlyReplicaIsRebuilt has db1 purge binary logs that db2 needs. Commits wait until db1 stops counting on db2.
func onlyReplicaIsRebuilt(r *incidentRun) {
	injectFault(r.t, r.Cluster, r.db2, "purged")
	r.awaitSemiSyncOn(r.db1, admin.SemiSyncUnprotected)
	r.requireCloneOfThePrimary()
}

func (r *incidentRun) requireCloneOfThePrimary() {
	r.t.Helper()
	record := awaitHealed(r.t, r.db2, 1)
	if record.Donor != r.db1.Name || record.Method == model.MethodRepair {
		r.t.Errorf("db2 was healed by %s from %s, want a clone of db1", record.Method, record.Donor)
	}
}

func switchOverAndBack(r *incidentRun) {
	r.command(r.db1, "switch")
	r.checkRows(r.awaitCommits(true), outcome{})
	r.awaitFullProtection()

	r.command(r.db2, "switch", r.db1.Name)
	if writer := r.awaitCommits(false); writer != r.db1 {
		r.t.Errorf("%s acknowledges commits after the switchover to db1", writer.Name)
	}
}
