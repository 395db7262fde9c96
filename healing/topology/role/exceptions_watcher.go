package role

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

const (
	exceptionsInterval = 15 * time.Second
	exceptionsTimeout  = 2 * time.Second
)

// ExceptionWatcher tracks the writes on the local server that a switchover or failover can lose despite semi-sync
// ([state.Exceptions]): those to schemas that are not in the binary log, and those by routines that bypass read_only.
// It reads them in the background, because the queries need the disk, and renewals of the primary lease must not wait
// for a disk. It also runs on replicas, so that the result is ready at a promotion.
type ExceptionWatcher struct {
	Server *mysql.Server
	Latest *pass.Latest
	Logger *slog.Logger

	readAt time.Time // belongs to Poll
	last   atomic.Pointer[exceptionReading]
}

type exceptionReading struct {
	state.Exceptions
	filters mysql.BinlogFilters
	run     state.Run // the mysqld that has these filters
}

// Poll calls Read every exceptionsInterval, while mysqld is reachable.
func (w *ExceptionWatcher) Poll(ctx context.Context, r *pass.Result) {
	if time.Since(w.readAt) >= exceptionsInterval && r.Local.Reachable {
		w.Read(ctx)
		w.readAt = time.Now()
	}
}

// Last returns the server's unlogged schemas and the routines that bypass read_only, as last read. It does not query
// the server. Before the first successful read, the result is marked Unknown.
func (w *ExceptionWatcher) Last() state.Exceptions {
	if last := w.last.Load(); last != nil {
		return last.Exceptions
	}
	return state.Exceptions{Unknown: true}
}

// LogsEverything reports whether the server is known to have no binary log filters.
func (w *ExceptionWatcher) LogsEverything() bool {
	last := w.last.Load()
	return last != nil && len(last.filters.Do) == 0 && len(last.filters.Ignore) == 0
}

// Read queries the server for its unlogged schemas and the routines that bypass read_only, and returns them. It returns
// the previous result if the query fails, the server is unreachable or the host has a fault.
func (w *ExceptionWatcher) Read(ctx context.Context) state.Exceptions {
	// On a failed disk the queries could hang, and use up the sidecar's sessions.
	obs := w.Latest.Observation()
	if !obs.Reachable || w.Latest.State().Is(state.HostFault) {
		return w.Last()
	}

	if err := w.refresh(ctx, obs.Run()); err != nil && ctx.Err() == nil {
		w.Logger.Warn("cannot check for unlogged schemas and for routines that bypass read_only", "error", err)
	}
	return w.Last()
}

// refresh queries the server for its unlogged schemas and the routines that bypass read_only, and caches the result. It
// reads the binary log filters only once per mysqld process.
func (w *ExceptionWatcher) refresh(ctx context.Context, run state.Run) (err error) {
	ctx, cancel := context.WithTimeout(ctx, exceptionsTimeout)
	defer cancel()

	next := exceptionReading{run: run}
	if last := w.last.Load(); last != nil && last.run.Same(run) {
		next.filters = last.filters
	} else if next.filters, err = w.Server.BinlogFilters(ctx); err != nil {
		return err
	}

	if next.Exceptions, err = w.Server.FindUnprotectedWrites(ctx, next.filters); err != nil {
		return err
	}
	w.last.Store(&next)
	return nil
}
