package liveness

import (
	"context"
	"sync/atomic"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// PortWitness is an arbiter's second opinion on the primary's SQL port. With a single replica, the primary could not
// otherwise tell its own blocked port from a fault of that replica. All exported fields are required.
//
// An arbiter has no account, so each test adds a line to the primary's error log. It therefore tests only while a
// replica cannot connect.
type PortWitness struct {
	View func() state.View
	// Connect is [mysql.ProbeTCP].
	Connect func(ctx context.Context, address string) error

	testedAt time.Time // belongs to Run
	reached  atomic.Pointer[string]
}

// Reached returns the primary's name if a replica reports that it cannot connect to the primary's SQL port, but this
// node could connect at its last test. Otherwise it returns "".
func (w *PortWitness) Reached() string {
	if name := w.reached.Load(); name != nil {
		return *name
	}
	return ""
}

// Run tests the primary's SQL port whenever a replica reports that it cannot connect there, until ctx is cancelled.
func (w *PortWitness) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		w.test(ctx)
	}
	return nil
}

// test tries to connect to the primary's SQL port while any replica reports that it cannot. It does so at most every
// quietInterval, and stores the outcome for [PortWitness.Reached].
func (w *PortWitness) test(ctx context.Context) {
	view := w.View()
	reporters := view.NamesWhere(func(_ string, n state.NodeView) bool {
		return n.Alive && view.Primary != nil && n.CannotConnectTo == view.Primary.Node
	})
	if len(reporters) == 0 {
		w.reached.Store(nil)
		return
	}
	if time.Since(w.testedAt) < quietInterval {
		return
	}

	w.testedAt = time.Now()
	if primary := view.Nodes[view.Primary.Node]; w.Connect(ctx, primary.SQLAddress) == nil {
		w.reached.Store(&primary.Node)
	} else {
		w.reached.Store(nil)
	}
}
