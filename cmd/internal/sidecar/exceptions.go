package sidecar

import (
	"context"
	"sync/atomic"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	exceptionsInterval = 15 * time.Second
	exceptionsTimeout  = 2 * time.Second
)

// exceptionWatcher tracks the local server's unlogged schemas and routines that bypass read_only ([state.Exceptions]).
// It reads them in the background, because the queries need the disk, and the primary lease must not wait for that.
// Replicas do so too, to be ready for a promotion.
type exceptionWatcher struct {
	sidecar *Sidecar
	last    atomic.Pointer[exceptionReading]
}

type exceptionReading struct {
	state.Exceptions
	filters     mysql.BinlogFilters
	serverStart time.Time // of the mysqld that has these filters
}

// run refreshes the exceptions periodically while mysqld is reachable, until ctx is cancelled.
func (w *exceptionWatcher) run(ctx context.Context) error {
	var readAt time.Time
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		if time.Since(readAt) >= exceptionsInterval && w.sidecar.lastObservation().Reachable {
			w.Read(ctx)
			readAt = time.Now()
		}
	}
	return nil
}

// Last implements [role.ExceptionSource].
func (w *exceptionWatcher) Last() state.Exceptions {
	if last := w.last.Load(); last != nil {
		return last.Exceptions
	}
	return state.Exceptions{Unknown: true}
}

// Read implements [role.ExceptionSource].
func (w *exceptionWatcher) Read(ctx context.Context) state.Exceptions {
	// On a failed disk the queries could hang, and use up the sidecar's sessions.
	obs := w.sidecar.lastObservation()
	if !obs.Reachable || w.sidecar.loop.State().Is(state.HostFault) {
		return w.Last()
	}

	if err := w.refresh(ctx, obs.StartedAt); err != nil && ctx.Err() == nil {
		w.sidecar.opts.Logger.Warn("cannot check for unlogged schemas and for routines that bypass read_only", "error", err)
	}
	return w.Last()
}

// refresh queries the server's exceptions and caches them. It reads the binary log filters only once per mysqld
// process.
func (w *exceptionWatcher) refresh(ctx context.Context, serverStart time.Time) (err error) {
	ctx, cancel := context.WithTimeout(ctx, exceptionsTimeout)
	defer cancel()

	next := exceptionReading{serverStart: serverStart}
	if last := w.last.Load(); last != nil && state.SameStart(last.serverStart, serverStart) {
		next.filters = last.filters
	} else if next.filters, err = w.sidecar.server.BinlogFilters(ctx); err != nil {
		return err
	}

	if next.Exceptions, err = w.sidecar.server.FindUnprotectedWrites(ctx, next.filters); err != nil {
		return err
	}
	w.last.Store(&next)
	return nil
}
