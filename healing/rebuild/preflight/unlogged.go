package preflight

import (
	"resilver/watchdog/gtidset"
	"resilver/watchdog/policy"
)

// checkUnlogged: what the primary has purged, or never had in a binary log, and this node has neither
// executed nor received.
func (g *factCollector) checkUnlogged() {
	source := g.facts.Self.Source()
	if !g.facts.Self.Reachable || source == nil || g.facts.Primary == nil || !g.facts.Primary.Observation.Reachable {
		return
	}
	lacks, err := g.purgedWithData()
	if err == nil && lacks != "" {
		lacks, err = gtidset.Subtract(lacks, source.Retrieved)
	}
	g.facts.Unlogged = policy.CheckResultOf(lacks, err)
}
