package sandbox

import (
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// reapTimeout is how long a killed process gets to be gone. One in
	// uninterruptible sleep may take longer.
	reapTimeout = 30 * time.Second
	// PipeGrace is how long output is still read from grandchildren that
	// outlive their parent; they are killed anyway.
	PipeGrace = 2 * time.Second
)

// Child is a process that this one starts, in a process group of its own.
type Child struct {
	PID  int
	Done chan struct{} // closed by its owner once the process is reaped

	mu   sync.Mutex
	gone bool // ended; its number may be another process's soon
}

// Reap waits for the end, kills what is left of the group while its number is
// still ours, and returns how the process ended.
func (c *Child) Reap(cmd *exec.Cmd) error {
	awaitExit(c.PID)
	c.mu.Lock()
	c.gone = true
	_ = syscall.Kill(-c.PID, syscall.SIGKILL)
	c.mu.Unlock()
	return cmd.Wait()
}

// awaitExit waits until a child has ended, and leaves it to be reaped.
func awaitExit(pid int) {
	for {
		err := unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// Signal may be called at any time. SIGKILL goes to the whole group.
func (c *Child) Signal(sig syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gone {
		return
	}
	if sig == syscall.SIGKILL {
		_ = syscall.Kill(-c.PID, sig)
	}
	_ = syscall.Kill(c.PID, sig)
}

// Kill ends the process at once, and returns when it is gone. It may be called
// at any time, and more than once.
func (c *Child) Kill() error {
	c.Signal(syscall.SIGKILL)
	select {
	case <-c.Done:
		return nil
	case <-time.After(reapTimeout):
		return fmt.Errorf("process %d still exists %s after it was killed", c.PID, reapTimeout)
	}
}
