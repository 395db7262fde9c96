package policy

import (
	"fmt"
	"strings"

	"resilver/watchdog/model"
)

// OfflineBlockers is what would keep this node's server from being closed, or be cut off
// with it.
type OfflineBlockers struct {
	CheckResult
	SessionIDs []uint64 // the sessions whose end would end it, as far as they are known
}

// checkOfflineBlockers: the old server serves until nothing is in the way, and no copy is
// made for nothing.
func (g *evaluator) checkOfflineBlockers() {
	c := g.in.Facts.OfflineBlockers
	guard := g.fromResult("closable", c.CheckResult)
	if guard.Verdict != model.Fail {
		return
	}
	if len(c.SessionIDs) == 0 {
		guard.Hint = "wait for the backup on " + g.node() + " to finish, or stop it; mysqld does not report which session holds the lock, so do not kill sessions by guessing"
		return
	}
	kills := make([]string, len(c.SessionIDs))
	for i, id := range c.SessionIDs {
		kills[i] = fmt.Sprintf("`KILL %d`", id)
	}
	guard.Hint = "wait for it to finish, or run " + strings.Join(kills, ", ") + " on " + g.node()
}
