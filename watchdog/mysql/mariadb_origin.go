package mysql

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// MariaDB shows whether a statement has set read_only only in information_schema.SYSTEM_VARIABLES. Reading that
// table creates a temporary table on disk, which fails on a full disk and never returns on a hung one. The probe then
// does without it, so that resilver can still tell what is wrong.

// originWait is how long a probe waits for another probe's temporary table.
const originWait = 500 * time.Millisecond

var errOriginBusy = fmt.Errorf("%w: an earlier probe still waits for the disk", ErrStatementTimeout)

// readOnlyOrigin tracks whether MariaDB's read_only was set by a statement. It lets only one query at a time read
// information_schema.SYSTEM_VARIABLES, and remembers the last result.
type readOnlyOrigin struct {
	slot chan struct{} // semaphore, held until the statement has ended on the server

	mu          sync.Mutex
	busySince   time.Time
	startedAt   time.Time // of the mysqld that the remaining fields describe; zero if there is none
	readOnly    bool
	byStatement bool
}

func newReadOnlyOrigin() *readOnlyOrigin { return &readOnlyOrigin{slot: make(chan struct{}, 1)} }

// acquire takes the semaphore o.slot and reports whether it did. It gives up once the current holder has had the
// semaphore for longer than wait.
func (o *readOnlyOrigin) acquire(wait time.Duration) bool {
	select {
	case o.slot <- struct{}{}:
	default:
		o.mu.Lock()
		deadline := o.busySince.Add(wait)
		o.mu.Unlock()
		select {
		case o.slot <- struct{}{}:
		case <-time.After(time.Until(deadline)):
			return false
		}
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.busySince = time.Now()
	return true
}

// query runs a statement that reads information_schema.SYSTEM_VARIABLES, and returns its only row. It returns
// errOriginBusy if an earlier such statement is still running.
func (o *readOnlyOrigin) query(ctx context.Context, ss *session, what, text string) (*row, error) {
	wait := originWait
	if !o.hasLastResult() { // there is nothing to fall back on
		wait = ss.server.opts.Timeout
	}
	if ss.abandoned || !o.acquire(wait) {
		return nil, wrapError(what, errOriginBusy)
	}

	release := sync.OnceFunc(func() { <-o.slot })
	var rows resultSet
	err := ss.runWithDeadline(ctx, ss.server.opts.Timeout, 0, what, func(ctx context.Context) (err error) {
		defer release()
		rows, err = readRows(ctx, ss.conn, what, text, nil)
		return err
	})
	if !ss.abandoned {
		release() // in case the statement was never started
	}
	if err != nil {
		return nil, err
	}
	return rows.only(what)
}

// canProbeWithoutOrigin reports whether a probe's failed query should be repeated without the part that reads who has
// set read_only. That is so if an earlier such query still waits for the disk, or if the server has returned an error,
// as it does on a full disk.
func canProbeWithoutOrigin(err error) bool { return errors.Is(err, errOriginBusy) || errno(err) != 0 }

func (o *readOnlyOrigin) hasLastResult() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.startedAt.IsZero()
}

// remember stores whether a statement has set read_only, together with the observed value of read_only and mysqld's
// start time, for later calls of recall.
func (o *readOnlyOrigin) remember(obs *state.Observation, byStatement bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.startedAt = obs.StartedAt
	o.readOnly = obs.ReadOnly
	o.byStatement = byStatement
}

// recall infers whether a statement has set read_only, for a probe that could not ask the server. The answer is true if
// the remembered one was, or if read_only has changed since, because within one run of mysqld only a statement changes
// it. known is false if nothing is remembered, or mysqld has restarted since.
func (o *readOnlyOrigin) recall(obs *state.Observation) (byStatement, known bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.startedAt.IsZero() || !state.SameStart(o.startedAt, obs.StartedAt) {
		return false, false
	}
	o.byStatement = o.byStatement || o.readOnly != obs.ReadOnly
	return o.byStatement, true
}
