package service

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/sys/stall"
)

// StopMode selects how mysqld is stopped.
type StopMode string

// The stop modes. A datadir that is about to be replaced need not be flushed, and a killed server runs crash recovery if
// it is started again.
const (
	Kill     StopMode = "kill"     // SIGKILL
	Shutdown StopMode = "shutdown" // SIGTERM, or the manager's own stop
)

// Errors that callers can test for.
var (
	// ErrNotRunning means that neither the pid file, the socket nor the datadir lock shows a running server.
	ErrNotRunning = errors.New("mysqld is not running")
	// ErrAmbiguousProcess means that those sources disagree or cannot be read, or that only one of them names a process.
	ErrAmbiguousProcess = errors.New("mysqld cannot be identified")
	// ErrRefused means that the start guard does not let mysqld start.
	ErrRefused = errors.New("blocked by the start guard")
	// ErrOtherProcess means that the process to be stopped is not the one that the service manager runs. Nothing was
	// stopped.
	ErrOtherProcess = errors.New("the service manager is running a different process")
	// ErrUnreachable means that no supervisor answers on its socket.
	ErrUnreachable = errors.New("the supervisor is unreachable")
	// ErrHostShuttingDown means that the host is shutting down, so the service manager stops mysqld and starts nothing.
	ErrHostShuttingDown = errors.New("the host is shutting down")
)

// Status is the state of mysqld as its service manager reports it.
type Status struct {
	// Managed names the kind of service manager: supervise, command or systemd.
	Managed string `json:"managed"`
	Running bool   `json:"running"`
	// PID is 0 if mysqld is not running, or if the manager does not report it.
	PID int `json:"pid"`
	// StartInhibited is set if the manager will not start mysqld until Start is called.
	StartInhibited bool `json:"held"`
	// StoppedByOperator is true if an operator has shut mysqld down, so that it stays down until Start. Only a supervisor
	// reports it, and an old one leaves it nil.
	StoppedByOperator *bool `json:"left"`
	// StartRefusal is the reason why the start guard currently keeps mysqld from starting.
	StartRefusal string `json:"refused"`
	// Crashes counts how many times in a row, since Start, mysqld has died within a minute of starting.
	Crashes int `json:"deaths"`
	// LastExit describes how the last process exited, such as "exit status 1".
	LastExit string `json:"last_exit"`
	// OutOfMemory is set if the OOM killer has killed the last process. Only systemd reports it.
	OutOfMemory bool `json:"out_of_memory,omitempty"`
	// Log is the file that receives mysqld's standard error. Only a supervisor reports it.
	Log string `json:"log,omitempty"`
	// SupportsReadOnlyStart is set if the manager starts mysqld read-only while the file at [ReadOnlyEnvPath] exists.
	SupportsReadOnlyStart bool `json:"closes,omitempty"`
	// SupportsRenamePlan is set if a supervisor's start guard can read rebuild journals that contain a list of renames.
	SupportsRenamePlan bool `json:"renames,omitempty"`
	// SupportsRestart is set if a supervisor accepts restart requests.
	SupportsRestart bool `json:"restarts,omitempty"`
	// Outdated is set for a supervisor without SupportsRenamePlan. It would not start mysqld again after this sidecar has
	// stopped it for a rebuild.
	Outdated bool `json:"-"`
	// GaveUp is set if mysqld has died and the manager will not restart it automatically. A supervisor never gives up.
	GaveUp bool `json:"gave_up"`
}

// Service is the service manager of this node's mysqld. A hold is the state in which it does not start mysqld.
type Service interface {
	// Status returns the state of mysqld. If it fails with [ErrHostShuttingDown], SupportsReadOnlyStart is still valid.
	Status(ctx context.Context) (Status, error)
	// InhibitStart sets the hold: once mysqld has exited, it is not started again until Start. A running server is not
	// stopped.
	InhibitStart(ctx context.Context) error
	// Stop sets the hold and stops exactly process p. It returns once p has been reaped and its sockets are removed. After
	// an error p may still be running, and the hold remains until Start.
	Stop(ctx context.Context, p *Process, mode StopMode) error
	// Start releases the hold, and starts mysqld unless it is running. It returns once the process exists, which is long
	// before it accepts connections.
	Start(ctx context.Context) error
}

// These limits apply whatever the caller's deadline is.
const (
	// requestTimeout limits a request to the service manager that does not wait for mysqld.
	requestTimeout = 30 * time.Second
	// maxWaitTimeout limits the wait for a server that keeps making progress but never finishes; see [watchShutdown].
	maxWaitTimeout = 24 * time.Hour
)

// Killed reports whether the last mysqld process was killed with SIGKILL. It parses the text in LastExit, because a
// supervisor of an older release sends no other information about the exit. This package formats that text.
func (s Status) Killed() bool {
	return strings.HasPrefix(s.LastExit, "signal: "+syscall.SIGKILL.String())
}

// ShutdownStallTimeout is how long the live mysqld's shutdown may make no progress. It is generous, because a
// shutdown also waits idly for clients, replicas and a switchover, but below the default lease.critical_max.
const ShutdownStallTimeout = 10 * time.Minute

// watchShutdown calls wait with a context that is cancelled if p makes no progress for timeout. The shutdown as a whole
// may take much longer, for example to flush a large buffer pool.
func watchShutdown(ctx context.Context, p *Process, timeout time.Duration, wait func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, maxWaitTimeout)
	defer cancel()

	return stall.Run(ctx, stall.Options{Activity: "shutdown", PID: stall.Process(p.PID), Timeout: timeout}, wait)
}
