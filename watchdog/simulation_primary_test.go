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

// agree does what the group's leader does, and holds the record against the truth: it
// never names a node that nobody has made the primary.
func (s *simulation) agree() {
	members := make([]string, 0, simNodes)
	for _, n := range s.nodes {
		members = append(members, n.name)
	}
	if next := state.NextPrimary(s.view(""), members, simPolicy.MaxReportAge); next != nil {
		if s.write(next); next.Node != s.primary.name {
			s.t.Errorf("%s: the group takes %s for the primary, which is %s:%s", s.now, next.Node, s.primary.name, s.picture())
		}
		s.count["recorded"]++
	}
	if s.unproven() && s.asked != s.primary {
		s.asked = s.primary
		s.later(s.between(time.Minute, time.Hour), func() {
			if s.asked = nil; s.unproven() {
				s.write(&state.PrimaryRecord{Node: s.primary.name, ServerUUID: "uuid-" + s.primary.name})
				s.count["accepted"]++
			}
		})
	}
	switch {
	case s.record == nil || s.record.Node == s.primary.name || !s.followed():
		s.due = time.Time{}
	case s.due.IsZero():
		s.due = s.now
	case s.now.Sub(s.due) > 2*time.Second:
		s.t.Errorf("%s: the group still takes %s for the primary, and %s was promoted:%s", s.now, s.record.Node, s.primary.name, s.picture())
	}
	if serving := s.view("").NamesWhere(func(name string, n state.NodeView) bool {
		return n.Writable && state.RoleOf(s.view(name), name, simPolicy.MaxReportAge).Role == state.RolePrimary
	}); len(serving) > 1 {
		s.t.Errorf("%s: writes go to %s", s.now, serving)
	}
}

func (s *simulation) write(next *state.PrimaryRecord) {
	if s.record != nil {
		s.former = append(s.former, s.record.ServerUUID)
	}
	s.former = slices.DeleteFunc(s.former, func(id string) bool { return id == next.ServerUUID })
	s.record = next
}

// unproven: the primary was started again before anybody could see that it was promoted. An
// operator has to say so.
func (s *simulation) unproven() bool {
	return s.record != nil && s.record.Node != s.primary.name && !s.primary.opened
}

// picture is what the reports say of who follows whom.
func (s *simulation) picture() (out string) {
	for _, name := range s.view("").Names() {
		n := s.reports[name]
		out += fmt.Sprintf("\n%s follows %q (halted %t), writable %t, opened %t, reachable %t, age %s", name, n.SourceAddress, n.BothStopped, n.Writable, n.Promoted, n.Reachable, n.Age)
	}
	return out
}

// followed says that the sidecars can see that the primary was promoted: another server
// follows it, and none the one that was it before, or that one is gone.
func (s *simulation) followed() bool {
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
	return seen(s.primary) && s.primary.opened && !s.rests() && followers > 0 && (left == 0 || !there)
}

// rests says that the primary looks like a replica that is looked after: its source is left
// configured, and lives on, and no other server has come to follow it.
func (s *simulation) rests() bool {
	return s.record != nil && s.record.Node != s.primary.name && s.primary.source != nil && !s.reports[s.primary.name].Promoted && s.view("").PrimaryAvailable(simPolicy.MaxReportAge)
}
