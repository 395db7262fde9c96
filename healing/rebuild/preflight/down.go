package preflight

import (
	"errors"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// A server that is down is rebuilt on the basis of its last known state (mysqld.LastSeen) and its logs.

// defaultExitWait is how long to wait for an unresponsive mysqld to exit, as one in a crash loop will. After that, its
// state counts as unknown.
const defaultExitWait = 5 * time.Second

// checkDownServer determines whether an unreachable mysqld is really down, and records the result in c.facts.Down. If
// mysqld is down and its last known state allows a rebuild, that state replaces the failed observation in c.facts.Self.
func (c *factCollector) checkDownServer() {
	lastSeen, err := c.checker.LastSeen()
	down := &policy.DownServer{Since: lastSeen.Observation.At}
	c.facts.Down = down

	if c.facts.Self.Failure != state.FailureDown {
		err = errors.New(c.facts.Self.Err)
	}
	if err == nil {
		err = c.confirmDown(&lastSeen)
	}
	down.Dead = policy.CheckResultOf("", err)
	if err != nil {
		return
	}
	down.Dead.Problem = lastSeen.IneligibleReason()
	if down.Dead.Problem != "" {
		return
	}

	down.StopCauseUnknown = !c.checker.CanDetectOperatorStop()
	c.lastSeen = &lastSeen

	self := lastSeen.Observation
	self.Reachable = false
	self.Err = c.facts.Self.Err
	self.Failure = c.facts.Self.Failure
	self.SemiSync = state.SemiSync{} // a server that is down acknowledges nothing
	c.facts.Self = self
}

// confirmDown waits until no mysqld runs on the datadir. The parameter lastSeen is the server's state as it was
// recorded while mysqld ran. confirmDown fails at once if that record lacks something that a rebuild needs, or no
// longer describes the datadir.
func (c *factCollector) confirmDown(lastSeen *mysqld.LastSeen) error {
	if err := lastSeen.CheckComplete(); err != nil {
		return err
	}
	return c.checker.AwaitExit(c.ctx, lastSeen, c.exitWait())
}

// exitWait returns how long to wait for an unresponsive mysqld to exit. A manual rebuild waits longer, so that it is
// not refused merely because a crash-looping server is starting at that moment.
func (c *factCollector) exitWait() time.Duration {
	status, err := c.checker.Service.Status(c.ctx)
	if c.manual && err == nil && (status.Crashes > 0 || status.LastExit != "") {
		return mysqld.ExitTimeout
	}
	return defaultExitWait
}
