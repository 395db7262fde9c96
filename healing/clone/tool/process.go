package tool

import (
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
	// ExitTimeout is how long a tool may take to end after its last byte.
	ExitTimeout = 2 * time.Minute
	// pipeSize lets a program and its stream run apart a little: the system's
	// 64 KiB are slower than the line.
	pipeSize = 1 << 20
	// maxOpenFiles is how many files a tool may have open: it holds every table of a
	// server open at once, in a backup and when it prepares one.
	maxOpenFiles = 100_000
)

// Pipe is a large pipe between a program and its stream.
func Pipe() (r, w *os.File, err error) {
	if r, w, err = os.Pipe(); err != nil {
		return nil, nil, fmt.Errorf("create a pipe: %w", err)
	}
	if raw, err := w.SyscallConn(); err == nil { // not every system allows it
		_ = raw.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, pipeSize) })
	}
	return r, w, nil
}

// OpenFilesOption is the option that asks for as many open files as the system
// allows: told to have more than that, the tool stays at what it began with,
// which is 1024 on most machines (10.11).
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
	Stdin    *os.File  // nil: /dev/null
	Stdout   io.Writer // nil: /dev/null
}

// Process is a running program. It has a process group of its own, and dies
// with this process.
type Process struct {
	Record  proc.Record
	name    string
	stderr  *stderrBuffer
	child   *proc.Child
	exitErr error // how it ended; read after it is gone
}

// Start returns once the process exists. The caller waits for it.
func (o Command) Start() (*Process, error) {
	p := &Process{name: o.Argv[0], stderr: &stderrBuffer{}}
	cmd := exec.Command(o.Argv[0], o.Argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}
	if o.Stdin != nil {
		cmd.Stdin = o.Stdin
	}
	cmd.Stdout, cmd.Stderr = o.Stdout, p.stderr
	cmd.WaitDelay = proc.PipeGrace

	opts := proc.ChildOptions{
		OnStart: func(pid int) (err error) {
			p.Record, err = proc.RecordOf(pid)
			return err
		},
		OnExit: func(err error) { p.exitErr = err },
	}
	if os.Geteuid() == 0 {
		opts.Credential = &syscall.Credential{Uid: o.UID, Gid: o.GID}
	} else if uint32(os.Geteuid()) != o.UID {
		return nil, fmt.Errorf("start %s: only root can run it as uid %d", p.name, o.UID)
	}

	child, err := proc.Start(cmd, opts)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", p.name, err)
	}
	p.child = child
	return p, nil
}

// Output runs a program that answers soon, and returns its standard output.
func (o Command) Output(ctx context.Context, limit time.Duration) (string, error) {
	var out strings.Builder
	o.Stdout = &out
	_, err := o.run(ctx, limit)
	return out.String(), err
}

func (o Command) run(ctx context.Context, limit time.Duration) (*Process, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()
	p, err := o.Start()
	if err != nil {
		return nil, err
	}
	return p, p.Wait(ctx)
}

// Done is closed once the process is gone.
func (p *Process) Done() <-chan struct{} { return p.child.Done }

// Kill ends the program and its group at once: the tools ignore everything
// else (R23). It may be called at any time.
func (p *Process) Kill() { p.child.Signal(syscall.SIGKILL) }

// KillAndWait kills the program and returns when it is gone.
func (p *Process) KillAndWait() error {
	if err := p.child.Kill(); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	return nil
}

// Wait waits for the end and says how it was; when ctx ends first, the program
// is killed, and that is the error.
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

// successLine is the last line that both tools write to standard error when, as
// they think, all went well.
const successLine = "completed OK!"

// WaitForSuccess waits, and wants the tool's own word beside its exit status.
func (p *Process) WaitForSuccess(ctx context.Context) error {
	if err := p.Wait(ctx); err != nil {
		return err
	}
	if last := p.stderr.lastLine(); !strings.HasSuffix(last, successLine) {
		return p.WrapError(fmt.Errorf("exited with status 0 but did not print %q", successLine))
	}
	return nil
}

// ErrorOutput is why the program failed, in its own words and one line; empty
// where it said nothing.
func (p *Process) ErrorOutput() string { return p.stderr.failureReason() }

// WrapError adds the program's name and complaint to an error.
func (p *Process) WrapError(err error) error {
	if said := p.ErrorOutput(); said != "" {
		return fmt.Errorf("%s: %w: %s", p.name, err, said)
	}
	return fmt.Errorf("%s: %w", p.name, err)
}
