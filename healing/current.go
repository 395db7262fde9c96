package healing

import (
	"sync/atomic"

	"resilver/healing/rebuild"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Current holds the running rebuild. It exists before the [Healer], so that the components that a rebuild needs can keep
// out of its way. The zero value is ready for use.
type Current struct {
	running atomic.Pointer[rebuild.Rebuild] // changed only under Healer.mu
}

// Progress returns the progress of the running rebuild, or nil if none is running.
func (c *Current) Progress() *state.Progress {
	r := c.running.Load()
	if r == nil {
		return nil
	}
	return r.Progress()
}

// Running returns the history record of the running rebuild so far, or nil if none is running.
func (c *Current) Running() *model.Record {
	r := c.running.Load()
	if r == nil {
		return nil
	}
	return new(r.CurrentRecord())
}
