package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"syscall"
	"time"
)

// SupervisorOptions configures a [Supervisor].
type SupervisorOptions struct {
	// Command is mysqld's absolute path and its arguments. mysqld must not daemonize.
	Command []string
	// Env is mysqld's environment. MYSQLD_PARENT_PID is added, so that the RESTART statement works.
	Env []string
	// Credential is the user that mysqld runs as; see [CredentialFromUserOption]. If it is nil, that is the supervisor's user.
	Credential *syscall.Credential
	// Socket is the path of the API's Unix socket.
	Socket string
	// ReadOnlyEnvFile is from [ReadOnlyEnvPath]. If it is empty, the supervisor never forces a read-only start.
	ReadOnlyEnvFile string
	// Guard is the start guard. It is called before every start, with a timeout of ten seconds. While it returns an error,
	// mysqld is not started, and Guard is called again every second.
	Guard func(context.Context) error
	// Stdin, if set, is called after Guard and returns mysqld's standard input, which must fit into a pipe. The text can be
	// read only once, also through /dev/stdin.
	Stdin func() string
	// BeforeStop, if set, is called before an exiting supervisor shuts mysqld down. It must return within a few seconds.
	BeforeStop func()
	// Stdout and Stderr receive mysqld's output. nil discards it.
	Stdout *os.File
	Stderr *os.File
	// StopTimeout is how long an exiting supervisor lets mysqld's shutdown stall before it kills mysqld.
	StopTimeout time.Duration
	Logger      *slog.Logger
}

// Supervisor runs one mysqld as its child. It restarts mysqld after a crash or a RESTART statement, and stops it on
// request. A mysqld that another process has shut down cleanly stays down until a start request. The supervisor outlives
// the sidecar, which controls it through [Supervised].
//
// If the supervisor is killed, the kernel kills mysqld too. So mysqld never runs without a manager, and never starts
// without the start guard's consent. InnoDB recovers from that as from any crash.
type Supervisor struct {
	opts     SupervisorOptions
	requests chan request
	closed   chan struct{} // closed when the loop no longer takes requests

	// Tests shorten these durations.
	stableUptime       time.Duration // how long mysqld must run to reset the crash count
	backoffMin         time.Duration
	backoffMax         time.Duration
	guardRetryInterval time.Duration

	// Only the loop's goroutine uses these fields.
	child        *child // nil if mysqld is not running
	desired      desiredState
	crashes      int
	lastExit     string
	guardRefusal string
	stopping     bool         // a stop request is in progress
	restarting   bool         // a restart request is in progress
	exitWaiters  []chan reply // the requests to answer once the child is reaped
	startTimer   *time.Timer  // fires for the next start attempt
}

// desiredState tells the loop whether to start mysqld when it is not running.
type desiredState string

const (
	wantRun  desiredState = "run"
	wantHeld desiredState = "held" // the sidecar has requested a hold
	wantDown desiredState = "down" // mysqld shut down cleanly without a request, so an operator did it
)

// request is an API call that the loop handles.
type request struct {
	op     string      // status, hold, stop, start, restart or wake (a start by an operator)
	target stopRequest // only for stop and restart
	reply  chan reply
}

type reply struct {
	status Status
	err    error
}

// stopRequest identifies the process that the caller wants to stop.
type stopRequest struct {
	PID        int      `json:"pid"`
	StartTicks uint64   `json:"ticks"`
	Mode       StopMode `json:"how"`
}

const (
	guardTimeout = 10 * time.Second
	killTimeout  = 30 * time.Second // how long a process may take to exit after SIGKILL
)

var errSupervisorStopping = errors.New("the supervisor is shutting down")

// NewSupervisor validates the options, and returns a Supervisor for them. mysqld is not started until [Supervisor.Run].
func NewSupervisor(opts SupervisorOptions) (*Supervisor, error) {
	if err := checkCommand(opts.Command); err != nil {
		return nil, fmt.Errorf("create supervisor: %w", err)
	}
	switch {
	case opts.Socket == "":
		return nil, errors.New("create supervisor: no socket")
	case opts.Guard == nil:
		return nil, errors.New("create supervisor: no start guard")
	case opts.StopTimeout <= 0:
		return nil, errors.New("create supervisor: the stop timeout must be positive")
	case opts.Logger == nil:
		return nil, errors.New("create supervisor: no logger")
	}

	return &Supervisor{
		opts:               opts,
		requests:           make(chan request),
		closed:             make(chan struct{}),
		desired:            wantRun,
		stableUptime:       time.Minute,
		backoffMin:         time.Second,
		backoffMax:         30 * time.Second,
		guardRetryInterval: time.Second,
	}, nil
}

// Run serves the API and keeps mysqld running until ctx is cancelled. It then shuts mysqld down, waits until it is reaped,
// and returns nil. Run may be called only once.
func (s *Supervisor) Run(ctx context.Context) error {
	api, err := s.listen()
	if err != nil {
		return fmt.Errorf("supervise: %w", err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	served := make(chan error, 1)
	go func() {
		defer cancel() // the supervisor is useless without its API
		served <- api.server.Serve(api.listener)
	}()

	err = s.loop(ctx)

	close(s.closed)
	api.close()
	if serveErr := <-served; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, fmt.Errorf("supervise: serve: %w", serveErr))
	}
	return err
}
