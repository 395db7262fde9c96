package policy

import "fmt"

// checkSemiSync: the primary's commits must not wait for this node's acknowledgements.
// Who acknowledges now counts, not who is configured to: a replica whose receiver
// has stopped takes nothing away, nor does any where the primary goes on alone.
func (g *evaluator) checkSemiSync() {
	const id = "semi-sync"
	p := g.in.Facts.Primary
	if p == nil {
		g.unknown(id, "the primary was not queried")
		return
	}
	s, value := p.Observation.SemiSync, ""
	left := s.Clients - 1
	switch {
	case !s.On:
		value = "off on the primary"
	case s.FellBackToAsync:
		value = "the primary has fallen back to asynchronous replication"
	case !g.in.Facts.Self.SemiSync.Replica:
		value = g.node() + " is not an active semi-sync replica"
	case left >= s.RequiredAcks:
		value = fmt.Sprintf("%d other semi-sync replicas", left)
	}
	if value != "" {
		g.pass(id, value)
		return
	}
	guard := g.require(id, false, fmt.Sprintf("%d other semi-sync replicas", left), "without "+g.node()+", commits on the primary would block until the semi-sync timeout")
	guard.Want = fmt.Sprintf("at least %d", s.RequiredAcks)
}
