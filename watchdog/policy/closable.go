package policy

import (
	"fmt"
	"strings"

	"resilver/watchdog/model"
)

// Closable is what would keep this node's server from being closed, or be cut off
// with it.
type Closable struct {
	Answer
	Kill []uint64 // the sessions whose end would end it, as far as they are known
}

// closable: the old server serves until nothing is in the way, and no copy is
// made for nothing.
func (g *guards) closable() {
	c := g.in.Facts.Closable
	guard := g.answer("closable", c.Answer)
	if guard.Verdict != model.Fail {
		return
	}
	if len(c.Kill) == 0 {
		guard.Cure = "wait for the backup on " + g.node() + " to finish, or stop it; mysqld does not report which session holds the lock, so do not kill sessions by guessing"
		return
	}
	kills := make([]string, len(c.Kill))
	for i, id := range c.Kill {
		kills[i] = fmt.Sprintf("`KILL %d`", id)
	}
	guard.Cure = "wait for it to finish, or run " + strings.Join(kills, ", ") + " on " + g.node()
}
