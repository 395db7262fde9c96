package preflight

import (
	"resilver/watchdog/gtidset"
	"resilver/watchdog/policy"
)

// unlogged: what the primary has purged, or never had in a binary log, and this node has neither
// executed nor received.
func (g *factCollector) unlogged() {
	source := g.f.Self.Source()
	if !g.f.Self.Reachable || source == nil || g.f.Primary == nil || !g.f.Primary.Observation.Reachable {
		return
	}
	lacks, err := g.purgedWithData()
	if err == nil && lacks != "" {
		lacks, err = gtidset.Subtract(lacks, source.Retrieved)
	}
	g.f.Unlogged = policy.CheckResultOf(lacks, err)
}
