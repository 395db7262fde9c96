//go:build simulation

package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	_ "resilver/watchdog/sys/privatefile" // its hook must exist before init runs
	"resilver/watchdog/sys/proc"
)

func init() {
	interceptExec()
	interceptSignals()
	interceptProcfs()
}

// exitStatuses holds the status of each child that has ended, because an os.ProcessState cannot be filled in from here.
var exitStatuses = map[*os.ProcessState]int{}

func interceptExec() {
	type start = func(*exec.Cmd, proc.ChildOptions) (*proc.Child, error)
	Intercept("resilver/watchdog/sys/proc.Start", func(start) start { return startChild })

	Intercept("os/exec.Cmd.Start", func(real func(*exec.Cmd) error) func(*exec.Cmd) error {
		return func(cmd *exec.Cmd) error {
			if Current() == nil {
				return real(cmd)
			}
			return fmt.Errorf("execute %s: the simulation starts programs only with proc.Start", cmd.Path)
		}
	})
	Intercept("os.ProcessState.ExitCode", func(real func(*os.ProcessState) int) func(*os.ProcessState) int {
		return func(state *os.ProcessState) int {
			if status, simulated := exitStatuses[state]; simulated {
				return status
			}
			return real(state)
		}
	})
	Intercept("os.ProcessState.String", func(real func(*os.ProcessState) string) func(*os.ProcessState) string {
		return func(state *os.ProcessState) string {
			switch status, simulated := exitStatuses[state]; {
			case !simulated:
				return real(state)
			case status < 0:
				return "signal: killed"
			default:
				return fmt.Sprint("exit status ", status)
			}
		}
	})

	// All processes share the real descriptor table, and no child inherits it.
	Intercept("resilver/watchdog/sys/privatefile.leaveSharedTable", func(func() error) func() error {
		return func() error { return nil }
	})

	// Which thread runs a goroutine differs from run to run.
	Intercept("golang.org/x/sys/unix.Gettid", func(func() int) func() int { return func() int { return -1 } })
}

// startChild is proc.Start. The child is not confined, and keeps the user of the test.
func startChild(cmd *exec.Cmd, opts proc.ChildOptions) (*proc.Child, error) {
	parent := Current()
	child, err := parent.Host.Exec(cmd.Args, writerOrDiscard(cmd.Stdout), writerOrDiscard(cmd.Stderr))
	if err != nil {
		return nil, err
	}
	child.parent = parent
	cmd.Process = &os.Process{Pid: child.PID}
	if opts.OnStart != nil {
		err = opts.OnStart(child.PID)
	}

	reaped := make(chan struct{})
	go func() {
		defer close(reaped)
		status := child.Wait()
		cmd.ProcessState = new(os.ProcessState)
		exitStatuses[cmd.ProcessState] = status
		var result error
		if status != 0 {
			result = &exec.ExitError{ProcessState: cmd.ProcessState}
		}
		if opts.OnExit != nil {
			opts.OnExit(result)
		}
	}()

	if err != nil {
		child.Kill()
		return nil, err
	}
	return &proc.Child{PID: child.PID, Done: reaped}, nil
}

func writerOrDiscard(w io.Writer) io.Writer {
	if file, isFile := w.(*os.File); isFile && file == nil {
		return io.Discard
	}
	return cmp.Or(w, io.Discard)
}

// kill sends a signal on the caller's host. A process group is its leader.
func kill(pid int, signal syscall.Signal) error {
	target := Current().find(max(pid, -pid))
	if target == nil {
		return syscall.ESRCH
	}
	target.signal(signal)
	Yield()
	return nil
}

func interceptSignals() {
	Intercept("syscall.Kill", func(real func(int, syscall.Signal) error) func(int, syscall.Signal) error {
		return func(pid int, signal syscall.Signal) error {
			if Current() == nil {
				return real(pid, signal)
			}
			return kill(pid, signal)
		}
	})
	Intercept("os.Process.Signal", func(real func(*os.Process, os.Signal) error) func(*os.Process, os.Signal) error {
		return func(target *os.Process, signal os.Signal) error {
			if Current() == nil {
				return real(target, signal)
			}
			if errors.Is(kill(target.Pid, signal.(syscall.Signal)), syscall.ESRCH) {
				return os.ErrProcessDone
			}
			return nil
		}
	})

	// A simulated process gets only SIGTERM, through its context.
	Intercept("os/signal.Notify", func(real func(chan<- os.Signal, ...os.Signal)) func(chan<- os.Signal, ...os.Signal) {
		return func(c chan<- os.Signal, signals ...os.Signal) {
			if Current() == nil {
				real(c, signals...)
			}
		}
	})

	// A pidfd is the pid itself, because pids are never reused here. No real descriptor is that high.
	Intercept("golang.org/x/sys/unix.PidfdOpen", func(func(int, int) (int, error)) func(int, int) (int, error) {
		return func(pid, _ int) (int, error) {
			if Current().find(pid) == nil {
				return -1, unix.ESRCH
			}
			return pid, nil
		}
	})
	Intercept("golang.org/x/sys/unix.Close", func(real func(int) error) func(int) error {
		return func(descriptor int) error {
			if descriptor > firstPID {
				return nil
			}
			return real(descriptor)
		}
	})
	type sendSignal = func(int, unix.Signal, *unix.Siginfo, int) error
	Intercept("golang.org/x/sys/unix.PidfdSendSignal", func(sendSignal) sendSignal {
		return func(pid int, signal unix.Signal, _ *unix.Siginfo, _ int) error { return kill(pid, signal) }
	})
	type poll = func([]unix.PollFd, int) (int, error)
	Intercept("golang.org/x/sys/unix.Poll", func(poll) poll {
		return func(pidfds []unix.PollFd, milliseconds int) (int, error) {
			target := Current().find(int(pidfds[0].Fd))
			if target == nil {
				return 1, nil
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(milliseconds)*time.Millisecond)
			defer cancel()
			select {
			case <-target.done:
				return 1, nil
			case <-ctx.Done():
				return 0, nil
			}
		}
	})
}

// interceptProcfs answers for the caller's host in place of /proc.
func interceptProcfs() {
	Intercept("resilver/watchdog/sys/proc.BootID", func(func() string) func() string {
		return func() string { return Current().Host.bootID() }
	})
	Intercept("resilver/watchdog/sys/proc.readBootID", func(func() (string, error)) func() (string, error) {
		return func() (string, error) { return Current().Host.bootID(), nil }
	})
	Intercept("resilver/watchdog/sys/proc.ReadStat", func(func(int) (proc.Stat, error)) func(int) (proc.Stat, error) {
		return func(pid int) (proc.Stat, error) {
			if pid == 1 {
				return proc.Stat{State: 'S'}, nil
			}
			if p := Current().find(pid); p != nil {
				return proc.Stat{State: 'S', Parent: cmp.Or(p.parent, &Process{PID: 1}).PID, StartTicks: p.startTicks}, nil
			}
			return proc.Stat{}, fs.ErrNotExist
		}
	})
	Intercept("resilver/watchdog/sys/proc.Args", func(func(int) ([]string, error)) func(int) ([]string, error) {
		return func(pid int) ([]string, error) {
			if p := Current().find(pid); p != nil {
				return slices.Clone(p.Args), nil
			}
			return []string{""}, fs.ErrNotExist
		}
	})
	Intercept("resilver/watchdog/sys/proc.Owner", func(real func(int) (uint32, uint32, error)) func(int) (uint32, uint32, error) {
		return func(int) (uid, gid uint32, err error) { return uint32(os.Geteuid()), uint32(os.Getegid()), nil }
	})
	Intercept("resilver/watchdog/sys/proc.Path", func(real func(int, string) string) func(int, string) string {
		return func(pid int, name string) string {
			if Current().find(pid) != nil { // its files and namespaces are those of the test
				return filepath.Join("/proc/self", name)
			}
			return real(pid, name)
		}
	})

	type clockGettime = func(int32, *unix.Timespec) error
	Intercept("golang.org/x/sys/unix.ClockGettime", func(clockGettime) clockGettime {
		return func(id int32, result *unix.Timespec) error {
			if id != unix.CLOCK_BOOTTIME {
				return unix.EINVAL
			}
			*result = unix.NsecToTimespec(int64(Current().Host.sinceBoot()))
			return nil
		}
	})
}
