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

// exceptionWatcher tracks the writes on the local server that a switchover or failover can lose despite semi-sync
// ([state.Exceptions]): those to schemas that are not in the binary log, and those by routines that bypass read_only.
// It reads them in the background, because the queries need the disk, and renewals of the primary lease must not wait
// for a disk. It also runs on replicas, so that the result is ready at a promotion.
type exceptionWatcher struct {
	sidecar *Sidecar
	last    atomic.Pointer[exceptionReading]
}

type exceptionReading struct {
	state.Exceptions
	filters mysql.BinlogFilters
	run     state.Run // the mysqld that has these filters
}

// run periodically asks mysqld which schemas are not written to the binary log, and which routines bypass read_only. It
// skips that while mysqld is unreachable, and returns when ctx is cancelled.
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

// Last returns the server's unlogged schemas and the routines that bypass read_only, as last read. It does not query
// the server. Before the first successful read, the result is marked Unknown.
func (w *exceptionWatcher) Last() state.Exceptions {
	if last := w.last.Load(); last != nil {
		return last.Exceptions
	}
	return state.Exceptions{Unknown: true}
}

// logsEverything reports whether the server is known to have no binary log filters.
func (w *exceptionWatcher) logsEverything() bool {
	last := w.last.Load()
	return last != nil && len(last.filters.Do) == 0 && len(last.filters.Ignore) == 0
}

// Read queries the server for its unlogged schemas and the routines that bypass read_only, and returns them. It returns
// the previous result if the query fails, the server is unreachable or the host has a fault.
func (w *exceptionWatcher) Read(ctx context.Context) state.Exceptions {
	// On a failed disk the queries could hang, and use up the sidecar's sessions.
	obs := w.sidecar.lastObservation()
	if !obs.Reachable || w.sidecar.loop.State().Is(state.HostFault) {
		return w.Last()
	}

	if err := w.refresh(ctx, obs.Run()); err != nil && ctx.Err() == nil {
		w.sidecar.opts.Logger.Warn("cannot check for unlogged schemas and for routines that bypass read_only", "error", err)
	}
	return w.Last()
}

// refresh queries the server for its unlogged schemas and the routines that bypass read_only, and caches the result. It
// reads the binary log filters only once per mysqld process.
func (w *exceptionWatcher) refresh(ctx context.Context, run state.Run) (err error) {
	ctx, cancel := context.WithTimeout(ctx, exceptionsTimeout)
	defer cancel()

	next := exceptionReading{run: run}
	if last := w.last.Load(); last != nil && last.run.Same(run) {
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
