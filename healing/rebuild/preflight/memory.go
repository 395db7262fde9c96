package preflight

import (
	"fmt"

	"resilver/config/size"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/policy"
)

// checkMemory: the private servers that receive and try out a copy run beside the live one, and where
// both take more than they may, the kernel kills one of them, mostly the larger.
func (g *factCollector) checkMemory() {
	left, limit, err := sandbox.MemoryAvailable()
	g.facts.Memory = policy.CheckResultOf(describeMemoryShortage(left, limit, sandbox.MemoryRequired(g.facts.Self.Flavor)), err)
}

// describeMemoryShortage says what is missing, empty where nothing is.
func describeMemoryShortage(left, limit, need int64) string {
	if limit == 0 || left >= need {
		return ""
	}
	return fmt.Sprintf("the container or unit has a memory limit of %s with %s left, but a temporary mysqld needs up to %s", size.Text(limit), size.Text(left), size.Text(need))
}
