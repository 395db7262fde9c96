//go:build proof

package e2e

// failoverIncidents are the failures of a primary whose replicas are healthy, or stale.
var failoverIncidents = []incident{
	{
		name:     "primary-dies-semi-sync",
		semiSync: true,
		event:    primaryDies,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:  "primary-dies-defaults",
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
	},
	{
		name:  "primary-isolated-defaults",
		event: primaryIsIsolated,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
	},
}

func primaryDies(r *incidentRun) { must(r.t, r.db1.Die()) }

func primaryIsIsolated(r *incidentRun) { must(r.t, r.CutOff(r.ctx, r.db1)) }
