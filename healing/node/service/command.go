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

// CommandOptions configures a [Command]. Each command is an argument list that begins with an absolute path. No shell is
// involved.
type CommandOptions struct {
	Start []string
	// Stop must return once mysqld is down, and keep it down.
	Stop []string
	// Status must exit with 0 if mysqld is running and with 3 if it is not, like LSB init scripts and systemctl is-active.
	// Any other exit status means that the state is unknown.
	Status []string
	// Timeout limits Status and Start. For Start, it counts from mysqld's last progress.
	Timeout time.Duration
	// StopTimeout limits Stop, and counts from mysqld's last progress.
	StopTimeout time.Duration
	// StartTimeout replaces Timeout for Start, if it is longer.
	StartTimeout time.Duration
	// ServerPID, if set, finds a mysqld that is starting. It returns 0 if there is none.
	ServerPID func(context.Context) int
	Logger    *slog.Logger
}

// Command is a [Service] that controls any service manager through configured commands. Such a manager cannot be told
// in advance not to restart mysqld, so it may do so between a kill and the stop command. That is harmless, because of
// the check that runs before each start of mysqld (the start guard) and resilver's lock on the datadir.
type Command struct {
	opts  CommandOptions
	oomMu sync.Mutex // serialises withNormalOOMScore
}

const (
	statusNotRunning = 3 // the exit status of the status command
	maxOutput        = 16 << 10
	// pipeDelay limits the wait for a command's output, which its children may keep open after it has exited.
	pipeDelay          = 500 * time.Millisecond
	statusPollInterval = 100 * time.Millisecond
)

// NewCommand validates the options, and returns a Command for them. It runs no command.
func NewCommand(opts CommandOptions) (*Command, error) {
	for name, argv := range map[string][]string{"start": opts.Start, "stop": opts.Stop, "status": opts.Status} {
		if err := checkCommand(argv); err != nil {
			return nil, fmt.Errorf("configure the service manager: %s: %w", name, err)
		}
	}
	if opts.Timeout <= 0 || opts.StopTimeout <= 0 {
		return nil, errors.New("configure the service manager: timeouts must be positive")
	}
	if opts.Logger == nil {
		return nil, errors.New("configure the service manager: no logger")
	}
	return &Command{opts: opts}, nil
}

// Status runs the status command, and reports from its exit status whether mysqld is running. Any exit status other
// than 0 (running) or 3 (not running) is an error.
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

// InhibitStart runs the configured stop command if mysqld is down, so that the service manager stops trying to restart
// mysqld. It does nothing if mysqld is running.
func (c *Command) InhibitStart(ctx context.Context) error {
	status, err := c.Status(ctx)
	if err != nil || status.Running {
		return err
	}
	return c.run(ctx, "stop", c.opts.Stop, c.opts.StopTimeout)
}

// Stop runs the stop command, and waits until p has exited. In mode [Kill] it kills p first, and the command only informs
// the manager. It fails if the manager still reports a running mysqld afterwards.
func (c *Command) Stop(ctx context.Context, p *Process, mode StopMode) error {
	if mode == Kill {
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

	status, err := c.Status(ctx)
	if err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	if status.Running {
		return fmt.Errorf("stop mysqld: process %d exited, but the service manager is running another mysqld", p.PID)
	}

	if err := p.removeSockets(ctx); err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	return nil
}

// Start runs the start command, and waits until the manager reports that mysqld is running. The command alone proves
// nothing: systemctl, for example, succeeds even if a condition blocks the start. Start does nothing if mysqld is already
// running, because many start commands fail then.
func (c *Command) Start(ctx context.Context) error {
	if status, err := c.Status(ctx); err == nil && status.Running {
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
		status, err := c.Status(ctx)
		if err == nil && status.Running {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("start mysqld: the start command succeeded, but mysqld is not running: %w", errors.Join(err, ctx.Err()))
		case <-tick.C:
		}
	}
}

// runStartCommand runs the command that starts mysqld. If ServerPID is set, the command may run for as long as mysqld
// makes progress. Otherwise it has a fixed timeout. Many start commands wait until crash recovery has finished, and
// killing the command may kill mysqld.
func (c *Command) runStartCommand(ctx context.Context) error {
	if c.opts.ServerPID == nil {
		return c.run(ctx, "start", c.opts.Start, c.opts.Timeout)
	}

	watch := stall.Options{
		Activity: "startup and recovery",
		PID:      c.opts.ServerPID,
		Timeout:  max(c.opts.Timeout, c.opts.StartTimeout),
	}
	return stall.Run(ctx, watch, func(ctx context.Context) error { return c.run(ctx, "start", c.opts.Start, maxWaitTimeout) })
}

// run runs argv, which is the configured start, stop or status command; name says which. If the command succeeds and
// leaves a process in the background, that process is mysqld, and is not killed. The start command does not inherit the
// sidecar's raised OOM score.
func (c *Command) run(ctx context.Context, name string, argv []string, timeout time.Duration) error {
	start := func(cmd *exec.Cmd) error { return cmd.Start() }
	if name == "start" {
		start = func(cmd *exec.Cmd) error { return c.withNormalOOMScore(cmd.Start) }
	}

	startedAt := time.Now()
	err := runWithTimeout(ctx, argv, nil, timeout, start)
	c.opts.Logger.Debug("service command", "name", name, "program", filepath.Base(argv[0]),
		"took", time.Since(startedAt).Round(time.Millisecond), "error", err)
	if err != nil {
		return fmt.Errorf("%s command %w", name, err)
	}
	return nil
}

// RunProgram runs a program that the operator has configured, with env added to a minimal environment. The program gets its own
// process group, which is killed at the timeout or if this process dies. An error includes the last line of its output.
func RunProgram(ctx context.Context, argv, env []string, timeout time.Duration) error {
	return runWithTimeout(ctx, argv, env, timeout, (*exec.Cmd).Start)
}

// runWithTimeout runs argv in its own process group, with env added to a minimal environment, and kills the group at
// the timeout. It calls start to start the process. An error includes the last line of the program's output.
func runWithTimeout(ctx context.Context, argv, env []string, timeout time.Duration, start func(*exec.Cmd) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	cmd := proc.Command(ctx, argv)
	cmd.Env = append([]string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}, env...)
	cmd.Dir = "/"
	cmd.WaitDelay = pipeDelay
	var output tailBuffer
	cmd.Stdout, cmd.Stderr = &output, &output

	err := proc.Run(cmd, start)
	// ErrWaitDelay means that the command has succeeded, and has left a server running that keeps its output open.
	if err == nil || errors.Is(err, exec.ErrWaitDelay) && ctx.Err() == nil {
		return nil
	}

	if ctx.Err() != nil {
		err = errors.Join(err, ctx.Err())
	}
	if line := output.lastLine(); line != "" {
		return fmt.Errorf("%s: %w: %s", argv[0], err, line)
	}
	return fmt.Errorf("%s: %w", argv[0], err)
}

// tailBuffer keeps the end of a command's output.
type tailBuffer struct{ buf []byte }

// Write appends p to the buffer, and keeps only the last maxOutput bytes.
func (t *tailBuffer) Write(p []byte) (int, error) {
	t.buf = append(t.buf, p...)
	if excess := len(t.buf) - maxOutput; excess > 0 {
		t.buf = append(t.buf[:0], t.buf[excess:]...)
	}
	return len(p), nil
}

func (t *tailBuffer) lastLine() string {
	text := strings.TrimSpace(string(bytes.ToValidUTF8(t.buf, []byte("?"))))
	if i := strings.LastIndexByte(text, '\n'); i >= 0 {
		text = text[i+1:]
	}
	return text
}

// checkCommand fails unless argv begins with an absolute path.
func checkCommand(argv []string) error {
	if len(argv) == 0 || argv[0] == "" {
		return errors.New("the command is empty")
	}
	if !filepath.IsAbs(argv[0]) {
		return fmt.Errorf("the command %q is not an absolute path", argv[0])
	}
	return nil
}
