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
	run         state.Run // the mysqld that the remaining fields describe; zero if there is none
	readOnly    bool
	byStatement bool
}

func newReadOnlyOrigin() *readOnlyOrigin { return &readOnlyOrigin{slot: make(chan struct{}, 1)} }

// acquire takes the semaphore o.slot and reports whether it succeeded. If the semaphore is taken, it waits for at most
// the given duration, counted from when the current holder took it.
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

// query runs the SQL in text and returns its only row. The SQL asks information_schema.SYSTEM_VARIABLES whether
// read_only was set by a statement or by an option file. Only one such query may run at a time. The error is
// errOriginBusy if the previous one does not end in time.
func (o *readOnlyOrigin) query(ctx context.Context, ss *session, what, text string) (*row, error) {
	wait := originWait
	if !o.hasLastResult() { // no earlier result could stand in for this one, so wait longer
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

// shouldRetryWithoutDiskAccess reports whether a failed probe query should be repeated in a form that needs no disk.
// The full query also asks whether a statement or an option file set read_only, and the server needs its disk to answer
// that. A retry helps if the server has returned an error, as it does on a full disk. It also helps if an earlier full
// query is still running (errOriginBusy).
func shouldRetryWithoutDiskAccess(err error) bool {
	return errors.Is(err, errOriginBusy) || errno(err) != 0
}

// hasLastResult reports whether an earlier probe has stored who set read_only: a statement or the option files.
func (o *readOnlyOrigin) hasLastResult() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.run.Known()
}

// remember stores a probe's value of read_only, and which mysqld has answered. It also stores byStatement, which is true
// if read_only was set by a statement and not by an option file. The recall method uses these values if a later probe
// cannot ask the server how read_only was set.
func (o *readOnlyOrigin) remember(obs *state.Observation, byStatement bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.run = obs.Run()
	o.readOnly = obs.ReadOnly
	o.byStatement = byStatement
}

// recall infers whether read_only was set by a statement, for a probe that could not ask the server. The result
// byStatement is true if an earlier probe has found so. It is also true if read_only has changed since the previous
// probe, because only a statement changes it while mysqld runs. The result known is false if no earlier probe is
// stored, or if mysqld has restarted since.
func (o *readOnlyOrigin) recall(obs *state.Observation) (byStatement, known bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.run.Known() || !o.run.Same(obs.Run()) {
		return false, false
	}
	o.byStatement = o.byStatement || o.readOnly != obs.ReadOnly
	return o.byStatement, true
}
