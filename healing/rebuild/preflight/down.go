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

// bootPatience is how long a mysqld that runs and does not answer is waited
// for before it is given up for unknown: between two deaths it is on its way
// to the next one.
const bootPatience = 5 * time.Second

// down finds out whether a server that does not answer is dead, and takes what
// was last seen of it for the facts.
func (g *factCollector) down() {
	last, err := g.s.LastSeen()
	d := &policy.DownServer{Since: last.Observation.At}
	g.f.Down = d
	switch {
	case g.f.Self.Failure != state.FailureDown:
		err = errors.New(g.f.Self.Err)
	case err != nil:
	default:
		err = last.CheckComplete()
	}
	if err == nil {
		err = g.s.AwaitExit(g.ctx, &last, g.deathPatience())
	}
	d.Dead = policy.CheckResultOf("", err)
	if err != nil {
		return
	}
	if d.Dead.Problem = last.IneligibleReason(); d.Dead.Problem != "" {
		return
	}
	d.StopCauseUnknown = !g.s.DetectsOperator()
	g.last = &last
	self := last.Observation
	self.Reachable, self.Err, self.Failure = false, g.f.Self.Err, g.f.Self.Failure
	self.SemiSync = state.SemiSync{} // it acknowledges nothing now
	g.f.Self = self
}

// deathPatience is longer for an operator who asks for a rebuild: not to be
// turned away because a server that keeps dying is being started just now.
func (g *factCollector) deathPatience() time.Duration {
	status, err := g.s.Service.Status(g.ctx)
	if g.manual && err == nil && (status.Crashes > 0 || status.LastExit != "") {
		return mysqld.ExitTimeout
	}
	return bootPatience
}
