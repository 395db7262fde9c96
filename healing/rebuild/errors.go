package rebuild

import (
	"errors"
	"fmt"
)

// These errors classify why a rebuild ended. See outcome.go for how they are recorded.
var (
	// ErrStopping means that the sidecar is exiting. If the rebuild is already committed, the next process
	// resumes it from the journal.
	ErrStopping = errors.New("the sidecar is stopping")
	// ErrShutdownRequested is [ErrStopping] for an orderly shutdown, such as a package upgrade or a reboot.
	// A rebuild that it cancels does not count against the budget.
	ErrShutdownRequested = fmt.Errorf("%w on request", ErrStopping)

	// errCancelled means that a guard or an operator ended the rebuild without replacing the datadir.
	// It is not a failure.
	errCancelled = errors.New("cancelled")
	// errInterrupted means that the transfer broke off for a reason that says nothing against this node, such as
	// the network. The same clone may well succeed if it starts again.
	errInterrupted = errors.New("the clone was interrupted")
	// errRolledBack means that the new server did not start and the old one was restored.
	errRolledBack = errors.New("rolled back")
	// errInUse means that someone already uses the new server. It must not be stopped, whatever is wrong with it.
	errInUse = errors.New("the new server is already in use")
	// errPrepareFailed means that the method could not make the clone startable. Another method may succeed.
	errPrepareFailed = errors.New("prepare failed")
	// errSidecarDied means that the previous sidecar process died during the job.
	errSidecarDied = errors.New("the sidecar exited during the operation")
	// errRollbackReverted means that a rollback failed because mysqld did not start on the old datadir.
	errRollbackReverted = errors.New("mysqld is back on the datadir that it used before the rollback")
	// errNoData means that the rebuild of a wiped node failed.
	errNoData = errors.New("the node still has no data")
	// errDrillNeverSwaps prevents a drill from touching the live server.
	errDrillNeverSwaps = errors.New("a drill's clone is never swapped in")
	// errCloneUnusable means that a finished clone can never be swapped in.
	errCloneUnusable = errors.New("the clone is no longer usable")
	// errClusterChanged means that the nodes' roles are no longer those that preflight saw.
	errClusterChanged = errors.New("the cluster has changed")
)

// outcomeError tags a cause with a sentinel error. Its message omits the sentinel, because the history shows
// the outcome separately.
type outcomeError struct {
	outcome error
	cause   error
}

// outcomef formats an error like [fmt.Errorf]. The error also matches the sentinel error outcome, such as errCancelled,
// in [errors.Is]. The sentinel's text is not part of the message.
func outcomef(outcome error, format string, args ...any) error {
	return outcomeError{outcome: outcome, cause: fmt.Errorf(format, args...)}
}

func (e outcomeError) Error() string   { return e.cause.Error() }
func (e outcomeError) Unwrap() []error { return []error{e.outcome, e.cause} }
