package tool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

const (
	// ExitTimeout is how long a tool may take to exit after its last byte.
	ExitTimeout = 2 * time.Minute
	// pipeSize is the buffer between a tool and its stream. With the default of 64 KiB, the pipe is slower than the
	// network.
	pipeSize = 1 << 20
	// maxOpenFiles is the highest open file limit that a tool is given. It keeps every table open at once, both during
	// a backup and while it prepares one.
	maxOpenFiles = 100_000
)

// Pipe returns a pipe with a large buffer, to connect a tool to its stream.
func Pipe() (r, w *os.File, err error) {
	r, w, err = os.Pipe()
	if err != nil {
		return nil, nil, fmt.Errorf("create a pipe: %w", err)
	}

	// Not every system allows a larger buffer, so errors are ignored.
	if raw, err := w.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, pipeSize) })
	}
	return r, w, nil
}

// OpenFilesOption returns the option that raises a backup tool's open file limit. The value never exceeds the hard
// limit. With a higher value the tool would keep its initial limit, which is 1024 on most machines (seen with MariaDB
// 10.11).
func OpenFilesOption() string {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		limit.Max = maxOpenFiles
	}
	return "--open-files-limit=" + strconv.FormatUint(min(maxOpenFiles, limit.Max), 10)
}

// Command is a program to be run without a shell.
type Command struct {
	Argv     []string
	UID, GID uint32
	Dir      string    // the working directory; "": /
	Stdin    *os.File  // nil: /dev/null
	Stdout   io.Writer // nil: /dev/null
}

// Process is a running program. It has its own process group, and dies with the sidecar.
type Process struct {
	Record  proc.Record
	name    string
	stderr  *stderrBuffer
	child   *proc.Child
	exitErr error // valid only after the process has exited
}

// Start starts the program. The caller must wait for the process, or kill it.
func (c Command) Start() (*Process, error) {
	p := &Process{name: c.Argv[0], stderr: &stderrBuffer{}}

	cmd := exec.Command(c.Argv[0], c.Argv[1:]...)
	cmd.Dir = cmp.Or(c.Dir, "/")
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}
	if c.Stdin != nil {
		cmd.Stdin = c.Stdin
	}
	cmd.Stdout = c.Stdout
	cmd.Stderr = p.stderr
	cmd.WaitDelay = proc.PipeGrace

	opts := proc.ChildOptions{
		OnStart: func(pid int) (err error) {
			p.Record, err = proc.RecordOf(pid)
			return err
		},
		OnExit: func(err error) { p.exitErr = err },
	}
	if os.Geteuid() == 0 {
		opts.Credential = &syscall.Credential{Uid: c.UID, Gid: c.GID}
	} else if uint32(os.Geteuid()) != c.UID {
		return nil, fmt.Errorf("start %s: only root can run it as uid %d", p.name, c.UID)
	}

	child, err := proc.Start(cmd, opts)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", p.name, err)
	}
	p.child = child
	return p, nil
}

// Output runs a short-lived program, and returns its standard output.
func (c Command) Output(ctx context.Context, timeout time.Duration) (string, error) {
	var out strings.Builder
	c.Stdout = &out
	_, err := c.run(ctx, timeout)
	return out.String(), err
}

// run starts the program and waits for it to exit. It kills the program after timeout.
func (c Command) run(ctx context.Context, timeout time.Duration) (*Process, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer cancel()

	p, err := c.Start()
	if err != nil {
		return nil, err
	}
	return p, p.Wait(ctx)
}

// Done returns a channel that is closed once the process has exited.
func (p *Process) Done() <-chan struct{} { return p.child.Done }

// Kill sends SIGKILL to the process group, because the tools ignore other signals. It may be called at any time.
func (p *Process) Kill() { p.child.Signal(syscall.SIGKILL) }

// KillAndWait kills the program, and waits for it to exit.
func (p *Process) KillAndWait() error {
	if err := p.child.Kill(); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	return nil
}

// Wait waits for the program to exit, and returns an error if it failed. If ctx is cancelled first, Wait kills the
// program and returns the cause.
func (p *Process) Wait(ctx context.Context) error {
	select {
	case <-p.child.Done:
	case <-ctx.Done():
		return errors.Join(context.Cause(ctx), p.KillAndWait())
	}
	if p.exitErr == nil {
		return nil
	}
	return p.WrapError(p.exitErr)
}

// successLine ends the last line that both tools write to standard error if they consider a run successful.
const successLine = "completed OK!"

// WaitForSuccess is like Wait, but also requires the tool's success message as the last line of standard error.
func (p *Process) WaitForSuccess(ctx context.Context) error {
	if err := p.Wait(ctx); err != nil {
		return err
	}
	if !strings.HasSuffix(p.stderr.lastLine(), successLine) {
		return p.WrapError(fmt.Errorf("exited with status 0 but did not print %q", successLine))
	}
	return nil
}

// ErrorOutput returns the program's own explanation of a failure as one line, or "" if it printed none.
func (p *Process) ErrorOutput() string { return p.stderr.failureReason() }

// WrapError adds the program's name and its error output to err.
func (p *Process) WrapError(err error) error {
	if output := p.ErrorOutput(); output != "" {
		return fmt.Errorf("%s: %w: %s", p.name, err, output)
	}
	return fmt.Errorf("%s: %w", p.name, err)
}
