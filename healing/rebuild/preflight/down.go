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
func (g *gathering) down() {
	last, err := g.s.Last()
	d := &policy.Down{Since: last.Observation.At}
	g.f.Down = d
	switch {
	case g.f.Self.Trouble != state.TroubleDown:
		err = errors.New(g.f.Self.Err)
	case err != nil:
	default:
		err = last.Enough()
	}
	if err == nil {
		err = g.s.AwaitDeath(g.ctx, &last, g.deathPatience())
	}
	d.Dead = policy.AnswerOf("", err)
	if err != nil {
		return
	}
	if d.Dead.Text = last.Unfit(); d.Dead.Text != "" {
		return
	}
	d.Untold = !g.s.TellsWork()
	g.last = &last
	self := last.Observation
	self.Reachable, self.Err, self.Trouble = false, g.f.Self.Err, g.f.Self.Trouble
	self.SemiSync = state.SemiSync{} // it acknowledges nothing now
	g.f.Self = self
}

// deathPatience is longer for an operator who asks for a rebuild: not to be
// turned away because a server that keeps dying is being started just now.
func (g *gathering) deathPatience() time.Duration {
	status, err := g.s.Service.Status(g.ctx)
	if g.manual && err == nil && (status.Deaths > 0 || status.LastExit != "") {
		return mysqld.DeathPatience
	}
	return bootPatience
}
