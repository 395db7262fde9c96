package rebuild

import (
	"errors"
	"fmt"
)

// Ends of a rebuild to branch on.
var (
	// errCancelled is a rebuild given up before the live server was ended,
	// by a guard or an operator: nothing is wrong here.
	errCancelled = errors.New("cancelled")
	// errRolledBack is a new server that would not come up, and the old one
	// that is back.
	errRolledBack = errors.New("rolled back")
	// errTaken is a new server that is in use already: it is never
	// ended again, whatever it lacks.
	errTaken = errors.New("the new server is in use already")
	// errUnprepared is a copy that its method could not make bootable: another
	// method may.
	errUnprepared = errors.New("not prepared")
	// ErrStopping is the end of the process: what is past stop waits in the
	// journal for the next one.
	ErrStopping = errors.New("the sidecar stops")
	// ErrTold is ErrStopping of a process that was told to end, as for a package or with
	// the machine: what it gives up for that is no attempt.
	ErrTold = fmt.Errorf("%w, as it was told to", ErrStopping)
	// errDied is the end of a copy whose sidecar went away under it.
	errDied = errors.New("the sidecar ended in the middle of it")
	// errForward is an old server that would not come up, and the one before it
	// that is back: the rollback has failed.
	errForward = errors.New("the server that was in service is back")
	// errBare is a node without data that a rebuild has not brought back.
	errBare = errors.New("there are still no data here")
	// errNeverLive keeps a drill from going on where a rebuild would.
	errNeverLive = errors.New("the copy of a drill never goes live")
	// errUseless is a finished copy that can never be put in place.
	errUseless = errors.New("the copy is of no use any more")
	// errChanged is a cluster that is not what preflight saw.
	errChanged = errors.New("the cluster has changed")
)

// ended is why a rebuild has come to an outcome, which its record says beside that.
type ended struct{ outcome, why error }

func endf(outcome error, format string, args ...any) error {
	return ended{outcome, fmt.Errorf(format, args...)}
}

func (e ended) Error() string   { return e.why.Error() }
func (e ended) Unwrap() []error { return []error{e.outcome, e.why} }
