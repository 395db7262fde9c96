package watchdog

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/state"
)

func (s *simulation) view(self string) state.View {
	return state.View{Self: self, Nodes: s.reports, Primary: s.record}
}

// updatePrimaryRecord simulates the Raft leader. It fails the test if the record names a node that was not promoted,
// lags behind a visible promotion, or lets two nodes take writes.
func (s *simulation) updatePrimaryRecord() {
	members := make([]string, 0, simNodes)
	for _, n := range s.nodes {
		members = append(members, n.name)
	}
	if next := state.NextPrimary(s.view(""), members, simPolicy.MaxReportAge); next != nil {
		if s.setRecord(next); next.Node != s.primary.name {
			s.t.Errorf("%s: the group takes %s for the primary, which is %s:%s", s.now, next.Node, s.primary.name, s.describeTopology())
		}
		s.count["recorded"]++
	}
	if s.promotionUnobserved() && s.awaitingAccept != s.primary {
		s.awaitingAccept = s.primary
		s.schedule(s.randomDuration(time.Minute, time.Hour), func() {
			if s.awaitingAccept = nil; s.promotionUnobserved() {
				s.setRecord(&state.PrimaryRecord{Node: s.primary.name, ServerUUID: "uuid-" + s.primary.name})
				s.count["accepted"]++
			}
		})
	}
	switch {
	case s.record == nil || s.record.Node == s.primary.name || !s.promotionVisible():
		s.recordStaleSince = time.Time{}
	case s.recordStaleSince.IsZero():
		s.recordStaleSince = s.now
	case s.now.Sub(s.recordStaleSince) > 2*time.Second:
		s.t.Errorf("%s: the group still takes %s for the primary, and %s was promoted:%s", s.now, s.record.Node, s.primary.name, s.describeTopology())
	}
	if serving := s.view("").NamesWhere(func(name string, n state.NodeView) bool {
		return n.Writable && state.RoleOf(s.view(name), name, simPolicy.MaxReportAge).Role == state.RolePrimary
	}); len(serving) > 1 {
		s.t.Errorf("%s: writes go to %s", s.now, serving)
	}
}

func (s *simulation) setRecord(next *state.PrimaryRecord) {
	if s.record != nil {
		s.former = append(s.former, s.record.ServerUUID)
	}
	s.former = slices.DeleteFunc(s.former, func(id string) bool { return id == next.ServerUUID })
	s.record = next
}

// promotionUnobserved reports whether the primary restarted before any sidecar saw its promotion. An operator must then
// accept it.
func (s *simulation) promotionUnobserved() bool {
	return s.record != nil && s.record.Node != s.primary.name && !s.primary.madeWritable
}

// describeTopology formats the nodes' reports for a failure message.
func (s *simulation) describeTopology() (out string) {
	for _, name := range s.view("").Names() {
		n := s.reports[name]
		out += fmt.Sprintf("\n%s follows %q (halted %t), writable %t, opened %t, reachable %t, age %s", name, n.SourceAddress, n.BothStopped, n.Writable, n.Promoted, n.Reachable, n.Age)
	}
	return out
}

// promotionVisible reports whether the sidecars can see the promotion: a server replicates from the new primary, and
// the old one is gone or has no replicas left.
func (s *simulation) promotionVisible() bool {
	seen := func(n *simServer) bool { return !n.has(simDown) && !n.has(simHung) && !n.has(simLate) }
	followers, left := 0, 0
	for _, n := range s.nodes {
		if n.has(simDown) || n.has(simHung) || n.has(simLate) || n.source == nil || n.isPrimary() {
			continue
		}
		if n.source.isPrimary() {
			followers++
		} else if n.source.name == s.record.Node {
			left++
		}
	}
	old := s.reports[s.record.Node]
	there := old.Writable || old.ProbeInconclusive(simPolicy.MaxReportAge)
	return seen(s.primary) && s.primary.madeWritable && !s.looksLikeMaintenance() && followers > 0 && (left == 0 || !there)
}

// looksLikeMaintenance reports whether the new primary cannot be told from a replica under maintenance: its source is
// still configured and alive, and it has no replicas.
func (s *simulation) looksLikeMaintenance() bool {
	return s.record != nil && s.record.Node != s.primary.name && s.primary.source != nil && !s.reports[s.primary.name].Promoted && s.view("").PrimaryAvailable(simPolicy.MaxReportAge)
}
