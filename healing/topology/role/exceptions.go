package role

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// ExceptionSource knows which writes on the local server a role change can lose despite semi-sync.
type ExceptionSource interface {
	// Last returns the latest result without querying the server.
	Last() state.Exceptions
	// Read queries the server, and returns Last if that fails.
	Read(ctx context.Context) state.Exceptions
}

// lastExceptions returns the kinds of writes on this server that a role change can lose despite semi-sync, as last
// read. It does not query the server.
func (r *Reconciler) lastExceptions() state.Exceptions {
	if r.opts.Exceptions == nil {
		return state.Exceptions{}
	}
	return r.opts.Exceptions.Last()
}

// exceptionsToRecord returns the exceptions to store in the primary lease. Exceptions are the kinds of writes that a
// failover can lose despite semi-sync. Normally it returns those last read from this server. It keeps alreadyRecorded
// if the sidecars run different releases. It also keeps a non-empty alreadyRecorded while the server's own exceptions
// are unknown.
func (r *Reconciler) exceptionsToRecord(alreadyRecorded state.Exceptions) state.Exceptions {
	current := r.lastExceptions()
	knowsLess := current.Unknown && alreadyRecorded != (state.Exceptions{}) // as after a restart of the sidecar
	if knowsLess || !r.allOfThisRelease() {
		return alreadyRecorded
	}
	return current
}

// exceptionWarnings returns a warning for each kind of write on this primary that a switchover can lose, because it may
// not reach the new primary. It queries the server for those kinds. A switchover with --force or for a shutdown is
// urgent, and uses the result of the last query instead.
func (r *Reconciler) exceptionWarnings(ctx context.Context, req model.SwitchoverRequest) []string {
	exceptions := r.lastExceptions()
	if r.opts.Exceptions != nil && !req.Force && !req.ForShutdown {
		exceptions = r.opts.Exceptions.Read(ctx)
	}

	var warnings []string
	for _, w := range exceptions.Warnings(r.opts.Node) {
		warnings = append(warnings, w.Text+". Fix: "+w.Fix+".")
	}
	return warnings
}
