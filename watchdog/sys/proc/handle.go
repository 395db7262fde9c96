package proc

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// Handle is a pidfd. It keeps referring to one process even after that process's PID has been reused.
type Handle struct {
	pid int
	fd  int
}

// Open returns a handle of the process that has this PID now. The caller must close it.
func Open(pid int) (Handle, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return Handle{}, fmt.Errorf("open process %d: %w", pid, err)
	}
	return Handle{pid: pid, fd: fd}, nil
}

// Close releases the handle and leaves the process alone. Closing a zero or closed handle does nothing.
func (h *Handle) Close() error {
	if h.fd <= 0 { // the Go runtime keeps 0 to 2 open, so 0 is never a pidfd
		return nil
	}

	err := unix.Close(h.fd)
	h.fd = -1
	return err
}

// CheckExists returns nil if the process still exists, even as a zombie, and unix.ESRCH once it has been reaped.
func (h *Handle) CheckExists() error {
	return unix.PidfdSendSignal(h.fd, 0, nil, 0)
}

// Signal sends a signal. It is not an error if the process has already exited.
func (h *Handle) Signal(sig unix.Signal) error {
	err := unix.PidfdSendSignal(h.fd, sig, nil, 0)
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("send %s to process %d: %w", unix.SignalName(sig), h.pid, err)
	}
	return nil
}

// Wait waits until all threads of the process have exited. It may still be a zombie then.
func (h *Handle) Wait(ctx context.Context) error {
	const pollMilliseconds = 100

	for {
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(h.fd), Events: unix.POLLIN}}, pollMilliseconds)
		switch {
		case err != nil && !errors.Is(err, unix.EINTR):
			return fmt.Errorf("wait for process %d: %w", h.pid, err)
		case ready > 0:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("wait for process %d to exit: %w", h.pid, ctx.Err())
		}
	}
}

// WaitForDying waits until a process that has been killed, or is already exiting, has exited. It returns an error if
// the process still exists after killTimeout.
func (h *Handle) WaitForDying() error {
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()

	err := h.Wait(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("process %d still exists after %s", h.pid, killTimeout)
	}
	return err
}

// KillAndWait kills the process and waits until it has exited.
func (h *Handle) KillAndWait() error {
	if err := h.Signal(unix.SIGKILL); err != nil {
		return err
	}
	return h.WaitForDying()
}
