//go:build proof

package e2e

import (
	"context"
	"fmt"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// arbiterPartitionIncidents are all partitions of three machines. The clients reach both servers throughout.
var arbiterPartitionIncidents = []incident{
	{
		name:  "arbiter-partition-primary-isolated",
		event: isolateAmidGroupCommits,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:  "arbiter-partition-replica-isolated",
		event: func(r *incidentRun) { must(r.t, r.Isolate(r.ctx, r.db2)) },
		want:  outcome{downtime: degradeDowntime},
		after: continuesUnprotected,
	},
	{
		name:   "arbiter-partition-arbiter-isolated",
		before: arbiterLeads,
		event:  func(r *incidentRun) { must(r.t, r.Isolate(r.ctx, r.Arbiter)) },
		want:   outcome{downtime: noStall},
		after:  continuesProtected,
	},

	// Only the primary's SQL port is affected.
	{
		name:   "arbiter-sql-port-blocked",
		policy: shortStall,
		event:  sqlPortIsBlocked,
		want:   outcome{newPrimary: true, downtime: stallDowntime},
		after:  func(r *incidentRun) { r.wantCause(state.SQLPortUnreachable); r.wantLossless(true) },
	},
	{
		name:   "arbiter-sql-port-blocked-for-the-replica",
		policy: shortStall,
		before: func(r *incidentRun) { must(r.t, r.AllowArbiterSQL(r.ctx)) },
		event:  func(r *incidentRun) { must(r.t, r.BlockSQLPortFor(r.ctx, r.db1, r.db2)) },
		want:   outcome{downtime: degradeDowntime},
		after:  continuesUnprotected,
	},

	// If one link is cut, the third machine still reaches both ends. The outcome must not depend on the Raft
	// leader. The hardest case is a leader that the primary cannot reach.
	{
		name:   "arbiter-partition-primary-replica-primary-leads",
		before: primaryLeads,
		event:  serversAreSeparated,
		want:   outcome{downtime: degradeDowntime},
		after:  continuesUnprotected,
	},
	{
		name:   "arbiter-partition-primary-replica-replica-leads",
		before: replicaLeads,
		event:  serversAreSeparated,
		want:   outcome{downtime: degradeDowntime},
		after:  continuesUnprotected,
	},
	{
		name:   "arbiter-partition-primary-replica-arbiter-leads",
		before: arbiterLeads,
		event:  serversAreSeparated,
		want:   outcome{downtime: degradeDowntime},
		after:  continuesUnprotected,
	},
	{
		name:   "arbiter-partition-primary-arbiter",
		before: arbiterLeads,
		event:  func(r *incidentRun) { must(r.t, r.Partition(r.ctx, r.db1, r.Arbiter)) },
		want:   outcome{downtime: noStall},
		after:  continuesProtected,
	},
	{
		name:   "arbiter-partition-replica-arbiter",
		before: replicaLeads,
		event:  func(r *incidentRun) { must(r.t, r.Partition(r.ctx, r.db2, r.Arbiter)) },
		want:   outcome{downtime: noStall},
		after:  continuesProtected,
	},

	{
		name:  "arbiter-partition-all-apart",
		event: allMachinesAreSeparatedAndRejoined,
		want:  outcome{downtime: separation + failoverDowntime},
	},
}

// separation is how long all three machines stay apart.
const separation = 20 * time.Second

func serversAreSeparated(r *incidentRun) { must(r.t, r.Partition(r.ctx, r.db1, r.db2)) }

// allMachinesAreSeparatedAndRejoined leaves no quorum, so nobody may commit. Either server may be the primary
// afterwards.
func allMachinesAreSeparatedAndRejoined(r *incidentRun) {
	primaryIsIsolated(r)
	must(r.t, r.Isolate(r.ctx, r.db2))

	r.pause(time.Second) // for acknowledgements that were already sent
	r.requireNoCommits(separation - time.Second)
	if isWritable(r.ctx, r.db1) || isWritable(r.ctx, r.db2) {
		r.t.Error("a server is writable without quorum")
	}

	must(r.t, r.RestoreNetwork(r.ctx))
	r.startStoppedPrograms() // fencing kills MariaDB
}

func arbiterLeads(r *incidentRun) { r.makeRaftLeader(r.Arbiter) }

func primaryLeads(r *incidentRun) { r.makeRaftLeader(r.db1) }

func replicaLeads(r *incidentRun) { r.makeRaftLeader(r.db2) }

// makeRaftLeader restarts the leader's sidecar until an election has this result. No command chooses the leader.
func (r *incidentRun) makeRaftLeader(want *lab.Node) {
	r.t.Helper()
	const maxElections = 30

	for range maxElections {
		leader := r.awaitRaftLeader(r.Members())
		if leader == want {
			r.awaitHealthyCluster()
			if r.managed != "" {
				r.awaitFullProtection()
			}
			r.awaitCommits(false)
			return
		}

		var others []*lab.Node
		for _, n := range r.Members() {
			if n != leader {
				others = append(others, n)
			}
		}
		must(r.t, leader.StopSidecar(r.ctx))
		r.awaitRaftLeader(others)
		must(r.t, leader.StartSidecar())
	}
	r.t.Fatalf("%s won none of %d elections", want.Name, maxElections)
}

// awaitRaftLeader waits until these nodes agree that one of them is the Raft leader.
func (r *incidentRun) awaitRaftLeader(nodes []*lab.Node) (leader *lab.Node) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "a Raft leader", func(ctx context.Context) (bool, string) {
		leader = nil
		named := map[string]bool{}
		for _, n := range nodes {
			status, err := n.Status(ctx)
			if err != nil {
				return false, err.Error()
			}

			named[status.Leader] = true
			if status.Leader == n.Name {
				leader = n
			}
		}
		return leader != nil && len(named) == 1, fmt.Sprint("the nodes name ", named)
	}))
	return leader
}
