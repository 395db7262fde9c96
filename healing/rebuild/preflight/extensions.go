package preflight

import (
	"resilver/watchdog/policy"
)

// extensions asks whether the copy can be given what schema mysql says of this node
// alone.
func (g *factCollector) extensions() {
	var err error
	switch {
	case g.f.Self.Reachable:
		_, err = g.s.Server.Extensions(g.ctx)
	case g.last == nil:
		return // nothing is known of it, and it is not rebuilt
	default:
		_, err = g.last.KnownExtensions()
	}
	g.f.Extensions = policy.CheckResultOf("", err)
}
