package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/stall"
)

// CommandOptions make a Command. Each command is a list of arguments whose
// first word is an absolute path; no shell is involved.
type CommandOptions struct {
	Start []string
	// Stop must return when mysqld is down, and keep it down.
	Stop []string
	// Status ends with 0 where mysqld runs and with 3 where it does not, as
	// init scripts (LSB) and systemctl is-active do; all else is unknown.
	Status []string
	// StopTimeout bounds Stop, Timeout the others. For Start and Stop they count from mysqld's last progress.
	Timeout     time.Duration
	StopTimeout time.Duration
	// StartTimeout replaces Timeout for Start, if it is longer.
	StartTimeout time.Duration
	// ServerPID, if set, finds a mysqld that is starting. It returns 0 if there is none.
	ServerPID func(context.Context) int
	Logger    *slog.Logger
}

// Command drives a foreign manager of mysqld by its commands. Such a manager
// cannot be told to leave a running server alone once it dies; between the
// kill and the manager's stop it may start mysqld again, which the start guard
// and the lock on the datadir keep from doing harm.
type Command struct {
	opts  CommandOptions
	oomMu sync.Mutex // see spared
}

const (
	statusNotRunning   = 3
	maxOutput          = 16 << 10
	pipeDelay          = 500 * time.Millisecond // for grandchildren that keep the output open
	statusPollInterval = 100 * time.Millisecond
)

// NewCommand checks the options.
func NewCommand(o CommandOptions) (*Command, error) {
	for name, argv := range map[string][]string{"start": o.Start, "stop": o.Stop, "status": o.Status} {
		if err := checkCommand(argv); err != nil {
			return nil, fmt.Errorf("configure the service manager: %s: %w", name, err)
		}
	}
	if o.Timeout <= 0 || o.StopTimeout <= 0 {
		return nil, errors.New("configure the service manager: timeouts must be positive")
	}
	if o.Logger == nil {
		return nil, errors.New("configure the service manager: no logger")
	}
	return &Command{opts: o}, nil
}

// Status asks the manager.
func (c *Command) Status(ctx context.Context) (Status, error) {
	err := c.run(ctx, "status", c.opts.Status, c.opts.Timeout)
	var exit *exec.ExitError
	switch {
	case err == nil:
		return Status{Managed: "command", Running: true}, nil
	case errors.As(err, &exit) && exit.ExitCode() == statusNotRunning:
		return Status{Managed: "command"}, nil
	}
	return Status{}, fmt.Errorf("query the service manager: %w", err)
}

// InhibitStart stops the service where the manager does not run mysqld now, so that it
// gives up restarting it. A running server is left to End.
func (c *Command) InhibitStart(ctx context.Context) error {
	st, err := c.Status(ctx)
	if err != nil || st.Running {
		return err
	}
	return c.run(ctx, "stop", c.opts.Stop, c.opts.StopTimeout)
}

// Stop kills p, if that is how, and then lets the manager stop the service, so
// that it knows. It fails where the manager says afterwards that mysqld runs.
func (c *Command) Stop(ctx context.Context, p *Process, how StopMode) error {
	if how == Kill {
		if err := p.sendStopSignal(Kill); err != nil {
			return fmt.Errorf("stop mysqld: %w", err)
		}
	}
	err := watchShutdown(ctx, p, c.opts.StopTimeout, func(ctx context.Context) error {
		if err := c.run(ctx, "stop", c.opts.Stop, maxWaitTimeout); err != nil {
			return err
		}
		return p.WaitForExit(ctx)
	})
	if err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	st, err := c.Status(ctx)
	if err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	if st.Running {
		return fmt.Errorf("stop mysqld: process %d exited, but the service manager is running another mysqld", p.PID)
	}
	if err := p.removeSockets(ctx); err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	return nil
}

// Start has the manager start mysqld and waits until it says that it runs: a
// start that a condition refuses can return success (systemctl does). One that
// runs is not started: many start commands fail then.
func (c *Command) Start(ctx context.Context) error {
	if st, err := c.Status(ctx); err == nil && st.Running {
		return nil
	}
	if err := c.runStartCommand(ctx); err != nil {
		return fmt.Errorf("start mysqld: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	tick := time.NewTicker(statusPollInterval)
	defer tick.Stop()
	for {
		st, err := c.Status(ctx)
		if err == nil && st.Running {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("start mysqld: the start command succeeded, but mysqld is not running: %w", errors.Join(err, ctx.Err()))
		case <-tick.C:
		}
	}
}

// runStartCommand runs the start command. Many wait until mysqld has recovered, and killing one may kill mysqld.
func (c *Command) runStartCommand(ctx context.Context) error {
	if c.opts.ServerPID == nil {
		return c.run(ctx, "start", c.opts.Start, c.opts.Timeout)
	}

	opts := stall.Options{Activity: "startup and recovery", PID: c.opts.ServerPID, Timeout: max(c.opts.Timeout, c.opts.StartTimeout)}
	return stall.Run(ctx, opts, func(ctx context.Context) error { return c.run(ctx, "start", c.opts.Start, maxWaitTimeout) })
}

// run runs one of the three. What it leaves running in the background after it succeeded is meant
// to stay: that is mysqld.
func (c *Command) run(ctx context.Context, name string, argv []string, timeout time.Duration) error {
	start := func(cmd *exec.Cmd) error { return cmd.Start() }
	if name == "start" {
		start = func(cmd *exec.Cmd) error { return c.withNormalOOMScore(cmd.Start) }
	}
	begun := time.Now()
	err := runWithTimeout(ctx, argv, nil, timeout, start)
	c.opts.Logger.Debug("service command", "name", name, "program", filepath.Base(argv[0]),
		"took", time.Since(begun).Round(time.Millisecond), "error", err)
	if err != nil {
		return fmt.Errorf("%s command %w", name, err)
	}
	return nil
}

// Run runs an operator's program with a deadline, and a minimal environment beside env, in a process
// group of its own that is killed at the deadline and with this process. Its error has the last
// line that it wrote.
func Run(ctx context.Context, argv, env []string, timeout time.Duration) error {
	return runWithTimeout(ctx, argv, env, timeout, (*exec.Cmd).Start)
}

func runWithTimeout(ctx context.Context, argv, env []string, timeout time.Duration, start func(*exec.Cmd) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	cmd := proc.Command(ctx, argv)
	cmd.Env = append([]string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}, env...)
	cmd.Dir = "/"
	cmd.WaitDelay = pipeDelay
	var out tailBuffer
	cmd.Stdout, cmd.Stderr = &out, &out

	err := proc.Run(cmd, start)
	if err == nil || errors.Is(err, exec.ErrWaitDelay) && ctx.Err() == nil { // it has left a server that holds its output
		return nil
	}
	if ctx.Err() != nil {
		err = errors.Join(err, ctx.Err())
	}
	if line := out.lastLine(); line != "" {
		return fmt.Errorf("%s: %w: %s", argv[0], err, line)
	}
	return fmt.Errorf("%s: %w", argv[0], err)
}

// tailBuffer keeps the end of a command's output.
type tailBuffer struct{ buf []byte }

func (c *tailBuffer) Write(p []byte) (int, error) {
	c.buf = append(c.buf, p...)
	if over := len(c.buf) - maxOutput; over > 0 {
		c.buf = append(c.buf[:0], c.buf[over:]...)
	}
	return len(p), nil
}

func (c *tailBuffer) lastLine() string {
	text := strings.TrimSpace(string(bytes.ToValidUTF8(c.buf, []byte("?"))))
	if i := strings.LastIndexByte(text, '\n'); i >= 0 {
		text = text[i+1:]
	}
	return text
}

// checkCommand wants an absolute path and its arguments.
func checkCommand(argv []string) error {
	if len(argv) == 0 || argv[0] == "" {
		return errors.New("the command is empty")
	}
	if !filepath.IsAbs(argv[0]) {
		return fmt.Errorf("the command %q is not an absolute path", argv[0])
	}
	return nil
}
