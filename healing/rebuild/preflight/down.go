package preflight

import (
	"errors"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// A server that is dead is rebuilt by what was seen of it while it ran (Last)
// and by what its logs hold, compared by a peer's server.

// defaultExitWait is how long a mysqld that runs and does not answer is waited
// for before it is given up for unknown: between two deaths it is on its way
// to the next one.
const defaultExitWait = 5 * time.Second

// checkDownServer finds out whether a server that does not answer is dead, and takes what
// was last seen of it for the facts.
func (g *factCollector) checkDownServer() {
	last, err := g.checker.LastSeen()
	d := &policy.DownServer{Since: last.Observation.At}
	g.facts.Down = d
	switch {
	case g.facts.Self.Failure != state.FailureDown:
		err = errors.New(g.facts.Self.Err)
	case err != nil:
	default:
		err = last.CheckComplete()
	}
	if err == nil {
		err = g.checker.AwaitExit(g.ctx, &last, g.exitWait())
	}
	d.Dead = policy.CheckResultOf("", err)
	if err != nil {
		return
	}
	if d.Dead.Problem = last.IneligibleReason(); d.Dead.Problem != "" {
		return
	}
	d.StopCauseUnknown = !g.checker.DetectsOperator()
	g.lastSeen = &last
	self := last.Observation
	self.Reachable, self.Err, self.Failure = false, g.facts.Self.Err, g.facts.Self.Failure
	self.SemiSync = state.SemiSync{} // it acknowledges nothing now
	g.facts.Self = self
}

// exitWait is longer for an operator who asks for a rebuild: not to be
// turned away because a server that keeps dying is being started just now.
func (g *factCollector) exitWait() time.Duration {
	status, err := g.checker.Service.Status(g.ctx)
	if g.manual && err == nil && (status.Crashes > 0 || status.LastExit != "") {
		return mysqld.ExitTimeout
	}
	return defaultExitWait
}
