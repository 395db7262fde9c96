package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
)

// Process is a handle on one process. It holds a pidfd, so it never refers to a later process with the same pid. Close it
// after use.
type Process struct {
	PID        int
	StartTicks uint64 // start time since boot in clock ticks (proc(5), stat)
	Args       []string
	UID, GID   uint32 // effective
	// Sockets are the Unix sockets on which the process listens. [Service.Stop] removes them if it leaves them behind.
	Sockets []string

	handle proc.Handle
}

// CommandLine is mysqld's command line, split after the server binary.
type CommandLine struct {
	Prefix []string `json:"prefix"` // up to and including mysqld or mariadbd, which a loader may precede
	Args   []string `json:"args"`
}

// openProcess opens a pidfd, and reads the process's details from /proc. They cannot belong to another process, because
// the pidfd is opened first and is checked again afterwards.
func openProcess(pid int) (*Process, error) {
	handle, err := proc.Open(pid)
	if err != nil {
		return nil, err
	}
	p := &Process{PID: pid, handle: handle}
	if err := p.readProcInfo(); err != nil {
		_ = p.Close()
		return nil, fmt.Errorf("read process %d: %w", pid, err)
	}
	return p, nil
}

// readProcInfo fills in p's start time, arguments and owner from /proc. It then checks that the process still exists,
// because its pid could otherwise have been reused meanwhile.
func (p *Process) readProcInfo() error {
	stat, err := proc.ReadStat(p.PID)
	if err != nil {
		return err
	}
	p.StartTicks = stat.StartTicks
	if p.Args, err = proc.Args(p.PID); err != nil {
		return err
	}
	if p.UID, p.GID, err = proc.Owner(p.PID); err != nil {
		return err
	}
	return p.handle.CheckExists()
}

// Close releases the pidfd. It does not affect the process.
func (p *Process) Close() error { return p.handle.Close() }

// CommandLine returns the process's command line, split into the server binary and its options; see [SplitCommandLine].
func (p *Process) CommandLine() (CommandLine, error) { return SplitCommandLine(p.Args) }

// SplitCommandLine splits a command line into a prefix and mysqld's options. The prefix ends with the first word whose
// base name is mysqld or mariadbd. The result omits readOnlyOption, because resilver adds that option only temporarily,
// to make mysqld start read-only.
func SplitCommandLine(args []string) (CommandLine, error) {
	binary := slices.IndexFunc(args, func(word string) bool {
		base := filepath.Base(word)
		return base == "mysqld" || base == "mariadbd"
	})
	if binary < 0 {
		return CommandLine{}, errors.New("find the server binary: the command line contains neither mysqld nor mariadbd")
	}

	options := slices.DeleteFunc(slices.Clone(args[binary+1:]), func(word string) bool { return word == readOnlyOption })
	return CommandLine{Prefix: slices.Clone(args[:binary+1]), Args: options}, nil
}

// sendStopSignal sends SIGTERM or SIGKILL. It is no error if the process has already exited.
func (p *Process) sendStopSignal(mode StopMode) error {
	sig := unix.SIGTERM
	if mode == Kill {
		sig = unix.SIGKILL
	}
	return p.handle.Signal(sig)
}

// WaitForExit waits until the process has exited and its parent has reaped it. A zombie still has its pid, and a new
// mysqld aborts if it finds that pid in a socket's lock file.
func (p *Process) WaitForExit(ctx context.Context) error {
	if err := p.handle.Wait(ctx); err != nil {
		return err
	}

	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for {
		stat, err := proc.ReadStat(p.PID)
		if proc.IsGone(err) || err == nil && stat.StartTicks != p.StartTicks {
			return nil
		}
		if err != nil {
			return fmt.Errorf("wait for process %d to be reaped: %w", p.PID, err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("process %d has exited, but its parent %d has not reaped it: %w", p.PID, stat.Parent, ctx.Err())
		case <-tick.C:
		}
	}
}

// Identity returns what distinguishes the process from a later one with the same PID.
func (p *Process) Identity() proc.Identity {
	return proc.Identity{BootID: proc.BootID(), PID: p.PID, StartTicks: p.StartTicks}
}

// removeSockets removes the sockets of an exited server, and their lock files. A lock file contains the old server's
// pid, and a new mysqld would abort if another process has that pid by then.
func (p *Process) removeSockets(ctx context.Context) error {
	var errs []error
	for _, path := range p.Sockets {
		if err := removeSocket(ctx, path, p.PID); err != nil {
			errs = append(errs, fmt.Errorf("remove socket %s of process %d: %w", path, p.PID, err))
		}
	}
	return errors.Join(errs...)
}

// removeSocket removes a socket on which no process listens, and its lock file if that contains pid.
func removeSocket(ctx context.Context, path string, pid int) error {
	// All steps go through the directory's descriptor, because the directory could be replaced between them.
	dir, err := os.OpenFile(filepath.Dir(path), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	path = proc.FDPath(dir.Fd()) + "/" + filepath.Base(path)

	if err := removeStaleSocket(ctx, path); err != nil {
		return err
	}
	return removeSocketLock(path+".lock", pid)
}

// removeStaleSocket removes path if it exists. It fails if path is not a socket, or if a process listens on it.
func removeStaleSocket(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return errors.New("it is not a socket")
	}

	conn, err := dialSocket(ctx, path)
	if err == nil {
		_ = conn.Close()
		return errors.New("a process is listening on it")
	}
	if !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// removeSocketLock removes the lock file that mysqld keeps next to its socket, if the file contains pid.
func removeSocketLock(path string, pid int) error {
	if info, err := os.Lstat(path); err == nil && (!info.Mode().IsRegular() || info.Size() > maxPIDFileBytes) {
		return nil // mysqld has not written this file
	}

	text, err := safefile.ReadFile(path, maxPIDFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if strings.TrimSpace(string(text)) != strconv.Itoa(pid) {
		return nil
	}
	return os.Remove(path)
}
