package proc

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// killTimeout is how long a killed process gets to exit. One in uninterruptible sleep may take longer.
	killTimeout = 30 * time.Second
	// PipeGrace is the usual exec.Cmd.WaitDelay: how long output is still read from grandchildren that
	// outlive their parent.
	PipeGrace = 2 * time.Second
)

// ChildOptions configures Start. All fields are optional.
type ChildOptions struct {
	// Credential is the child's user. A child that changes its user itself loses the parent-death
	// signal (prctl(2)).
	Credential *syscall.Credential
	// PrepareThread restricts the thread that forks, and so the child. The thread is not used again.
	PrepareThread func() error
	// OnStart runs before the child can be reaped, so its PID is valid even if it has already exited.
	// If OnStart fails, the child is killed.
	OnStart func(pid int) error
	// OnExit receives the result of exec.Cmd.Wait before Done is closed. It may run before Start returns.
	OnExit func(err error)
}

// Child is a process in its own process group. It is killed when this process dies, and the rest of its
// group is killed when it exits.
type Child struct {
	PID  int
	Done <-chan struct{} // closed once the process has been reaped

	mu     sync.Mutex
	exited bool // the PID may be reused from now on
}

// Start starts cmd in its own process group, and reaps it in the background when it exits. The kernel kills the child
// if the calling process dies.
func Start(cmd *exec.Cmd, opts ChildOptions) (*Child, error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: opts.Credential}
	exited, err := fork(cmd, opts.PrepareThread)
	if err != nil {
		return nil, err
	}

	done := make(chan struct{})
	child := &Child{PID: cmd.Process.Pid, Done: done}
	if opts.OnStart != nil {
		err = opts.OnStart(child.PID)
	}

	go func() {
		defer close(done)

		<-exited
		result := child.reap(cmd)
		if opts.OnExit != nil {
			opts.OnExit(result)
		}
	}()

	if err != nil {
		return nil, errors.Join(err, child.Kill())
	}
	return child, nil
}

// fork starts cmd, and returns a channel that is closed once the child has exited. It does not reap the child.
// prepareThread, if not nil, first runs on the thread that forks. That thread is kept alive until the child exits,
// because the kernel sends the parent-death signal as soon as the forking thread ends, even if its process lives on.
func fork(cmd *exec.Cmd, prepareThread func() error) (<-chan struct{}, error) {
	started := make(chan error, 1)
	exited := make(chan struct{})

	onThread := onLockedThread
	if prepareThread != nil {
		onThread = OnDisposableThread
	}

	go func() {
		defer close(exited)

		err := onThread(func() error {
			if prepareThread != nil {
				if err := prepareThread(); err != nil {
					return err
				}
			}
			if err := cmd.Start(); err != nil {
				return err
			}

			started <- nil
			waitWithoutReaping(cmd.Process.Pid)
			return nil
		})
		if err != nil {
			started <- err
		}
	}()
	return exited, <-started
}

// waitWithoutReaping waits until the child process pid has exited, and leaves it a zombie, so that its PID is not
// reused yet.
func waitWithoutReaping(pid int) {
	for {
		err := unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// reap kills the rest of the exited child's process group, then reaps the child and returns the result of cmd.Wait. The
// order matters: until the child is reaped, its PID, which is also the group's ID, cannot be reused.
func (c *Child) reap(cmd *exec.Cmd) error {
	c.mu.Lock()
	c.exited = true
	_ = syscall.Kill(-c.PID, syscall.SIGKILL)
	c.mu.Unlock()

	return cmd.Wait()
}

// Signal sends sig to the child. If sig is SIGKILL, it also goes to the child's whole process group. Signal does
// nothing once the child has exited, so it may be called at any time.
func (c *Child) Signal(sig syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.exited {
		return
	}
	if sig == syscall.SIGKILL {
		_ = syscall.Kill(-c.PID, sig)
	}
	_ = syscall.Kill(c.PID, sig)
}

// Kill kills the child and its process group, and waits until the child has been reaped. It returns an error if that
// takes longer than killTimeout. It may be called more than once.
func (c *Child) Kill() error {
	c.Signal(syscall.SIGKILL)

	select {
	case <-c.Done:
		return nil
	case <-time.After(killTimeout):
		return fmt.Errorf("process %d still exists %s after it was killed", c.PID, killTimeout)
	}
}

// Command returns a command for a short-lived program, which will run in its own process group. The whole group is
// killed if ctx ends while the program runs. If the program exits by itself, the other processes in its group are not
// killed. That differs from a [Child], and is needed because an operator's start script leaves mysqld running in the
// group.
func Command(ctx context.Context, argv []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = PipeGrace
	return cmd
}

// Run starts cmd, which must come from [Command], and waits for it to exit. The kernel kills the command if the calling
// process dies. start is exec.Cmd.Start, or a function that wraps it.
func Run(cmd *exec.Cmd, start func(*exec.Cmd) error) error {
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL

	return onLockedThread(func() error {
		if err := start(cmd); err != nil {
			return err
		}
		return cmd.Wait()
	})
}

// onLockedThread runs f while the calling goroutine is locked to its OS thread. That thread therefore cannot end before
// f returns.
func onLockedThread(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	return f()
}

// OnDisposableThread runs f on an OS thread that is destroyed when f returns, so that f may change the thread's user or
// namespaces. It never uses the main thread, because /proc shows the user and mounts of that thread as those of the
// whole process.
func OnDisposableThread(f func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // a goroutine that ends locked ends its thread
		if unix.Gettid() != unix.Getpid() {
			result <- f()
			return
		}

		// Occupy the main thread, so that the next goroutine gets another.
		err := OnDisposableThread(f)
		runtime.UnlockOSThread()
		result <- err
	}()
	return <-result
}
