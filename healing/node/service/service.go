package service

import (
	"context"
	"errors"
)

// StopMode a server is ended.
type StopMode string

// The ways. A killed server recovers when it is started again; its datadir is
// set aside and need not be flushed.
const (
	Kill     StopMode = "kill"     // SIGKILL
	Shutdown StopMode = "shutdown" // SIGTERM, or the manager's own stop
)

// Errors to branch on.
var (
	// ErrNotRunning means that no witness knows of a running server.
	ErrNotRunning = errors.New("mysqld is not running")
	// ErrAmbiguousProcess means that the witnesses disagree, are too few or cannot tell.
	ErrAmbiguousProcess = errors.New("mysqld cannot be identified")
	// ErrRefused means that the start guard does not let mysqld start.
	ErrRefused = errors.New("blocked by the start guard")
	// ErrOtherProcess means that the manager runs another process than the
	// one that was to be ended; nothing was ended.
	ErrOtherProcess = errors.New("the service manager is running a different process")
	// ErrUnreachable means that no supervisor answers at its socket.
	ErrUnreachable = errors.New("the supervisor is unreachable")
	// ErrHostShuttingDown means that the machine is shutting down: its manager ends
	// mysqld and starts nothing any more.
	ErrHostShuttingDown = errors.New("the host is shutting down")
)

// Status is what the manager says of its server.
type Status struct {
	Managed string `json:"managed"` // supervise | command | systemd
	Running bool   `json:"running"`
	PID     int    `json:"pid"` // 0: not running, or the manager does not say
	// StartInhibited says that the manager will not start mysqld until Start is called.
	StartInhibited bool `json:"held"`
	// StoppedByOperator says that the operator shut mysqld down, so that it stays down until
	// Start; only a supervisor can tell, and nil is one too old to.
	StoppedByOperator *bool `json:"left"`
	// StartRefusal is why the start guard keeps mysqld from starting now.
	StartRefusal string `json:"refused"`
	// Crashes counts, since Start, how often in a row mysqld died before it had
	// run for a minute.
	Crashes int `json:"deaths"`
	// LastExit says how the last process ended.
	LastExit string `json:"last_exit"`
	// OutOfMemory says that the kernel killed the last process for want of memory; only
	// systemd can tell.
	OutOfMemory bool `json:"out_of_memory,omitempty"`
	// Log is the file that mysqld's standard error goes to; only a supervisor can
	// tell.
	Log string `json:"log,omitempty"`
	// SupportsReadOnlyStart says that the manager starts mysqld closed to writers while the file at
	// ReadOnlyEnvPath is there.
	SupportsReadOnlyStart bool `json:"closes,omitempty"`
	// SupportsRenamePlan says that a supervisor's start guard reads journals that have a list of renames.
	SupportsRenamePlan bool `json:"renames,omitempty"`
	// SupportsRestart says that a supervisor takes a restart request.
	SupportsRestart bool `json:"restarts,omitempty"`
	// Outdated says that it does not: once this sidecar has ended mysqld, it would start none.
	Outdated bool `json:"-"`
	// GaveUp says that mysqld died and its manager will not start it again by
	// itself. A supervisor never gives up.
	GaveUp bool `json:"gave_up"`
}

// Service is the manager of this node's mysqld.
type Service interface {
	// Status fails with ErrHostShuttingDown where the manager says so. SupportsReadOnlyStart is then still valid.
	Status(ctx context.Context) (Status, error)
	// InhibitStart makes sure that mysqld, once it has ended, is not started again
	// before Start. It does not end a running one.
	InhibitStart(ctx context.Context) error
	// Stop holds, ends exactly process p, and returns when it is gone and
	// reaped and its sockets are removed. On an error it may still run; then
	// the hold stays, and Start lifts it.
	Stop(ctx context.Context, p *Process, how StopMode) error
	// Start lifts the hold and returns when the process exists, which is long
	// before it answers. It does nothing more where mysqld runs already.
	Start(ctx context.Context) error
}
