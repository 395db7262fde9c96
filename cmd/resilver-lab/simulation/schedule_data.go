//go:build simulation

package simulation

import (
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// This file has the faults that call for healing, or run beside it.

// healing gives a replica a cause for healing, and injects faults at the steps of whatever takes the rebuild lease next.
func (s *schedule) healing() {
	replicas := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return n == s.Primary() })
	n := pick(s.rand, replicas...)
	rebuild := func(s *schedule, n *Node, _ time.Duration) { s.operate(func() { _, _ = n.Resilver("rebuild") }) }
	missPurge := func(s *schedule, n *Node, d time.Duration) {
		n.PowerCycle(s.lasting(d))
		s.purge(n, d)
	}
	pick(s.rand, rebuild, missPurge, missPurge, onOneReplica((*schedule).deleteRow), onOneReplica((*schedule).insertRow),
		onOneReplica((*schedule).commitErrant))(s, n, s.between(5*time.Second, 20*time.Second))

	s.OnStep = func(step *Step) {
		if step.Name == "reaches preflight.begin" {
			s.disturbSteps(pick(s.rand, 0.05, 0.15, 0.4), 1+s.rand.IntN(3))
		}
	}
	s.waitFor(100*time.Second, func() string {
		if n.status == nil || n.status.Lease == nil {
			return "nobody has the lease"
		}
		return ""
	})
	s.Sleep(s.between(10*time.Second, 30*time.Second))
}

// purge deletes the primary's binary logs after half of d, so that it can meet the other faults of the episode. It spares
// a running rebuild, because one that cannot catch up afterwards opens the circuit breaker.
func (s *schedule) purge(_ *Node, d time.Duration) {
	s.operate(func() {
		s.Sleep(d / 2)
		if !s.isLeaseHeld() {
			s.hasPurged = true
			_ = s.Primary().PurgeBinaryLogs()
		}
	})
}

// isLeaseHeld reports whether a rebuild may be running. It goes by the newest status.
func (s *schedule) isLeaseHeld() bool {
	newest := slices.MaxFunc(s.Members, func(a, b *Node) int { return a.statusAt.Compare(b.statusAt) })
	return newest.status == nil || newest.status.Lease != nil
}

// onOneReplica makes a fault change one row of one replica in a run. Invariant 7 leaves several to an operator. Like
// purge, it spares a running rebuild.
func onOneReplica(change func(s *schedule, n *Node, id int64)) func(*schedule, *Node, time.Duration) {
	return func(s *schedule, n *Node, _ time.Duration) {
		if n != s.Primary() && s.strayRow == 0 && !s.isLeaseHeld() {
			s.clients.lastID++
			id := s.clients.lastID
			s.strayRow = id
			s.operate(func() { change(s, n, id) })
		}
	}
}

// deleteRow stops a replica with a missing row.
func (s *schedule) deleteRow(n *Node, id int64) {
	_ = s.Primary().SQL(insertStatement(id, 0))
	s.Sleep(time.Second)
	if n != s.Primary() && n.DeleteRow(id) == nil {
		_ = s.Primary().SQL(fmt.Sprint("UPDATE shop.t SET v = 1 WHERE id = ", id))
	}
}

// insertRow stops a replica with a duplicate key.
func (s *schedule) insertRow(n *Node, id int64) {
	if n.InsertRow(id) == nil {
		_ = s.Primary().SQL(insertStatement(id, 0))
	}
}

func (s *schedule) commitErrant(n *Node, id int64) { _ = n.CommitErrant(id) }

func (s *schedule) backUp(n *Node, _ time.Duration) {
	if s.Backups {
		s.operate(func() { _, _ = n.Resilver("backup") })
	}
}

// removeStrayRow waits until all servers agree on the row that a fault has changed. resilver must heal a replica that
// has stopped. One that keeps replicating is an operator's task, as docs/errant.md and docs/scan.md say.
func (s *schedule) removeStrayRow() {
	const patience = time.Minute
	differsSince := map[*Node]time.Time{}
	s.Await("the servers agree on the stray row", recoveryTimeout, func() (reason string) {
		for _, n := range s.Nodes {
			if n.lastServer.HasRow(s.strayRow) == s.Primary().lastServer.HasRow(s.strayRow) {
				continue
			}
			reason = n.Name + " differs"
			if differsSince[n].IsZero() || !n.servedSince(machine.Now().Add(-time.Second)) {
				differsSince[n] = machine.Now()
			}
			if machine.Now().Sub(differsSince[n]) > patience {
				delete(differsSince, n)
				s.heal(n, n.healingCommand())
			}
		}
		return reason
	})
}
