//go:build proof

package e2e

import (
	"bytes"
	"os"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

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
		async: true,
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
	},
	{
		name:  "primary-isolated-defaults",
		async: true,
		event: primaryIsIsolated,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
	},
	{
		name:    "primary-dies-then-host",
		managed: state.SemiSyncAuto,
		event:   primaryDiesThenItsHost,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "primary-dies-then-host-11.8", // its STOP SLAVE does not interrupt a connection attempt
		engines: []string{lab.MariaDB},
		series:  "11.8",
		managed: state.SemiSyncAuto,
		event:   primaryDiesThenItsHost,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "primary-isolated-11.8",
		engines: []string{lab.MariaDB},
		series:  "11.8",
		managed: state.SemiSyncAuto,
		event:   primaryIsIsolated,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:  "promotion-stale-replicas",
		async: true,
		before: func(r *incidentRun) {
			r.sql(r.db2, "STOP REPLICA IO_THREAD")
			r.sql(r.db3, "STOP REPLICA IO_THREAD")
			r.pause(20 * time.Second)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, command: "resilver switch --lose", mayLose: true},
		after: startStoppedReceivers,
	},
	{
		name:  "promotion-one-stale-replica",
		async: true,
		before: func(r *incidentRun) {
			r.sql(r.db2, "STOP REPLICA IO_THREAD")
			r.pause(15 * time.Second)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
		after: startStoppedReceivers,
	},
	{
		name:  "network-lossy-with-one-node-down",
		event: losePacketsWithBareQuorum,
		want:  outcome{downtime: degradeDowntime},
	},
}

func losePacketsWithBareQuorum(r *incidentRun) {
	must(r.t, r.db3.KillAll())
	leader := r.awaitRaftLeader([]*lab.Node{r.db1, r.db2})
	before, err := os.ReadFile(leader.SidecarLog())
	must(r.t, err)

	must(r.t, r.LosePackets(r.ctx, r.db2))
	r.pause(90 * time.Second)

	log, err := os.ReadFile(leader.SidecarLog())
	must(r.t, err)
	if count := bytes.Count(log[len(before):], []byte("entering follower state")); count > 0 {
		r.t.Errorf("the Raft leader %s stepped down %d times", leader.Name, count)
	}
}

// startStoppedReceivers undoes an operator's STOP, which resilver leaves alone.
func startStoppedReceivers(r *incidentRun) {
	for _, n := range []*lab.Node{r.db2, r.db3} {
		if !isWritable(r.ctx, n) {
			r.sql(n, "START REPLICA IO_THREAD")
		}
	}
}

func primaryDies(r *incidentRun) { must(r.t, r.db1.KillAll()) }

func primaryIsIsolated(r *incidentRun) { must(r.t, r.Isolate(r.ctx, r.db1)) }

// primaryDiesThenItsHost leaves the replicas' I/O threads in a connection attempt that gets no answer.
func primaryDiesThenItsHost(r *incidentRun) {
	primaryDies(r)
	r.pause(2 * time.Second)
	primaryIsIsolated(r)
}
