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

// SupervisorOptions make a Supervisor.
type SupervisorOptions struct {
	Command         []string            // mysqld by its absolute path, and its arguments; it must not detach itself
	Env             []string            // of mysqld; MYSQLD_PARENT_PID is added, so that RESTART works
	Credential      *syscall.Credential // of mysqld, see RunAs; nil: as this process
	Socket          string              // path of the API's unix socket
	ReadOnlyEnvFile string              // ReadOnlyEnvPath; empty: mysqld is never started closed
	// Guard is asked before every start and has ten seconds. An error refuses:
	// it is asked again every second, and nothing is started.
	Guard func(context.Context) error
	// Stdin is called after Guard for what mysqld can read once, also as /dev/stdin, and
	// nobody after it. It must fit into a pipe. nil: nothing.
	Stdin func() string
	// BeforeStop is called before mysqld is shut down because the supervisor ends. It must
	// return within a few seconds, and may be nil.
	BeforeStop  func()
	Stdout      *os.File // of mysqld; nil: nowhere
	Stderr      *os.File
	StopTimeout time.Duration // how long mysqld's shutdown may stall before it is killed, when the supervisor ends
	Logger      *slog.Logger
}

// Supervisor owns one mysqld as its child: it starts it, restarts it when it
// dies or asks for it (exit status 16), and ends it when asked to. A mysqld
// that another process shut down cleanly stays down until Start. It
// outlives the sidecar, which talks to it through Supervised.
//
// When the supervisor itself is killed, its mysqld is killed with it by the
// kernel: no mysqld is ever left without a manager, or started without asking
// the start guard. InnoDB recovers from that like from any crash.
type Supervisor struct {
	opts     SupervisorOptions
	requests chan request
	closed   chan struct{} // closed when the loop no longer takes requests

	// Times that tests shorten.
	stableUptime, backoffMin, backoffMax, guardRetryInterval time.Duration

	// Owned by the loop.
	child        *child
	desired      desiredState
	crashes      int
	lastExit     string
	guardRefusal string
	stopping     bool         // asked to end the child
	restarting   bool         // asked to restart the child
	exitWaiters  []chan reply // answered when the child is reaped
	startTimer   *time.Timer  // the next attempt to start
}

// desiredState is what the loop is to do about a child that does not run.
type desiredState string

const (
	wantRun  desiredState = "run"
	wantHeld desiredState = "held" // by a request
	wantDown desiredState = "down" // it shut down without a request: the operator did it
)

// request is one call of the API, reply its answer.
type request struct {
	op     string // status | hold | stop | start | restart | wake
	target stopRequest
	reply  chan reply
}

type reply struct {
	status Status
	err    error
}

// stopRequest names the process to be ended as the caller identified it.
type stopRequest struct {
	PID        int      `json:"pid"`
	StartTicks uint64   `json:"ticks"`
	Mode       StopMode `json:"how"`
}

const (
	guardTimeout = 10 * time.Second
	killTimeout  = 30 * time.Second // for the kernel to end a killed process
)

var errSupervisorStopping = errors.New("the supervisor is shutting down")

// NewSupervisor checks the options; Run does the work.
func NewSupervisor(o SupervisorOptions) (*Supervisor, error) {
	switch {
	case checkCommand(o.Command) != nil:
		return nil, fmt.Errorf("create supervisor: %w", checkCommand(o.Command))
	case o.Socket == "":
		return nil, errors.New("create supervisor: no socket")
	case o.Guard == nil:
		return nil, errors.New("create supervisor: no start guard")
	case o.StopTimeout <= 0:
		return nil, errors.New("create supervisor: the stop timeout must be positive")
	case o.Logger == nil:
		return nil, errors.New("create supervisor: no logger")
	}
	return &Supervisor{
		opts: o, requests: make(chan request), closed: make(chan struct{}), desired: wantRun,
		stableUptime: time.Minute, backoffMin: time.Second, backoffMax: 30 * time.Second, guardRetryInterval: time.Second,
	}, nil
}

// Run serves the API and keeps mysqld running until ctx ends; then it shuts
// mysqld down, waits until it is reaped, and returns nil. It runs once.
func (s *Supervisor) Run(ctx context.Context) error {
	api, err := s.listen()
	if err != nil {
		return fmt.Errorf("supervise: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	served := make(chan error, 1)
	go func() {
		defer cancel() // without its API the supervisor is of no use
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

// loop owns the child and all state.
func (s *Supervisor) loop(ctx context.Context) error {
	s.startTimer = time.NewTimer(0)
	defer s.startTimer.Stop()
	for {
		var done chan childExit
		if s.child != nil {
			done = s.child.done
		}
		select {
		case <-ctx.Done():
			return s.shutdown(ctx)
		case r := <-s.requests:
			s.handleRequest(ctx, r)
		case d := <-done:
			s.handleExit(ctx, d)
		case <-s.startTimer.C:
			if s.desired == wantRun && s.child == nil {
				_ = s.start(ctx) // logged, counted, and tried again
			}
		}
	}
}
