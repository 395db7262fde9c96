package preflight

import (
	"resilver/watchdog/policy"
)

// checkExtensions asks whether the copy can be given what schema mysql says of this node
// alone.
func (g *factCollector) checkExtensions() {
	var err error
	switch {
	case g.facts.Self.Reachable:
		_, err = g.checker.Server.Extensions(g.ctx)
	case g.lastSeen == nil:
		return // nothing is known of it, and it is not rebuilt
	default:
		_, err = g.lastSeen.KnownExtensions()
	}
	g.facts.Extensions = policy.CheckResultOf("", err)
}
