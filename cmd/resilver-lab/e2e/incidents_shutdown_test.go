//go:build proof

package e2e

import (
	"os"

	"resilver/watchdog/state"
)

// shutdownIncidents stop the primary's supervisor. The maintenance suites do the same under systemd and Docker.
var shutdownIncidents = []incident{
	{
		name:     "maintenance-shutdown-own-semi-sync",
		semiSync: true,
		event:    stopPrimary,
		want:     outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:    "maintenance-shutdown-with-a-dead-replica",
		managed: state.SemiSyncAuto,
		event: func(r *incidentRun) {
			must(r.t, r.db2.StopServer(r.ctx))
			stopPrimary(r)
		},
		want: outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:    "maintenance-shutdown-during-a-drill",
		managed: state.SemiSyncAuto,
		arbiter: true,
		event: func(r *incidentRun) {
			gate := r.gateAt(r.db2, string(state.StepTestStart)+".begin")
			r.awaitProtected()
			r.command(r.db2, "drill")
			awaitGateReached(r.t, gate)
			stopPrimary(r)
			must(r.t, os.WriteFile(gate, nil, 0o644))
		},
		want: outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:    "shutdown-during-a-rebuild",
		managed: state.SemiSyncAuto,
		event: func(r *incidentRun) {
			gate := r.gateAt(r.db2, string(state.StepPrepare)+".begin")
			r.awaitProtected()
			r.command(r.db2, "rebuild", "--from", "db3")
			awaitGateReached(r.t, gate)
			self, err := r.db2.OwnStatus(r.ctx)
			must(r.t, err)

			stopPrimary(r)
			must(r.t, os.WriteFile(gate, nil, 0o644))
			requireHealedBy(r.t, r.db2, 1, self.Rebuild.ID, r.db3)
		},
		want: outcome{newPrimary: true, downtime: degradeDowntime},
		after: func(r *incidentRun) {
			awaitCommand(r.t, r.db3, 0, "switchover from db1", "events")
		},
	},
}

func stopPrimary(r *incidentRun) { must(r.t, r.db1.StopServer(r.ctx)) }
