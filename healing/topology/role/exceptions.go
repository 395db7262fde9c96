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

func (r *Reconciler) lastExceptions() state.Exceptions {
	if r.opts.Exceptions == nil {
		return state.Exceptions{}
	}
	return r.opts.Exceptions.Last()
}

// exceptionsToRecord returns the exceptions for the lease, from which a failover takes them.
func (r *Reconciler) exceptionsToRecord(recorded state.Exceptions) state.Exceptions {
	current := r.lastExceptions()
	knowsLess := current.Unknown && recorded != (state.Exceptions{}) // as after a restart of the sidecar
	if knowsLess || !r.allOfThisRelease() {
		return recorded
	}
	return current
}

// exceptionWarnings names the writes that a switchover can leave behind. An urgent one does not wait for the server.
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
