//go:build proof

package e2e

import "time"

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
	{
		name: "L6-stale-replicas",
		before: func(r *incidentRun) {
			r.sql(r.db2, "STOP REPLICA IO_THREAD")
			r.sql(r.db3, "STOP REPLICA IO_THREAD")
			r.pause(20 * time.Second)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, command: "resilver switch --lose", mayLose: true},
	},
	{
		name: "L6-one-stale-replica",
		before: func(r *incidentRun) {
			r.sql(r.db2, "STOP REPLICA IO_THREAD")
			r.pause(15 * time.Second)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
	},
}

func primaryDies(r *incidentRun) { must(r.t, r.db1.Die()) }

func primaryIsIsolated(r *incidentRun) { must(r.t, r.CutOff(r.ctx, r.db1)) }
