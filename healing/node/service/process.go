package service

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

// Process is one process that cannot be mistaken for another: it holds a
// pidfd. Close it after use.
type Process struct {
	PID        int
	StartTicks uint64 // start time since boot in clock ticks (proc(5), stat)
	Args       []string
	UID, GID   uint32 // effective
	// Sockets are the paths that it listens on; End removes what it leaves of
	// them.
	Sockets []string

	handle proc.Handle
}

// CommandLine is a command line cut after the word that names the server.
type CommandLine struct {
	Prefix []string `json:"prefix"` // through mysqld or mariadbd, with a loader before it where there is one
	Args   []string `json:"args"`
}

// openProcess opens process pid. What is read from /proc is its own, because
// the pidfd is opened first and still leads to a process afterwards.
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

// Close releases the pidfd and leaves the process alone.
func (p *Process) Close() error { return p.handle.Close() }

// CommandLine cuts the command line after the server's own word.
func (p *Process) CommandLine() (CommandLine, error) { return SplitCommandLine(p.Args) }

// SplitCommandLine cuts a command line after the first word whose base name is
// mysqld or mariadbd.
func SplitCommandLine(args []string) (CommandLine, error) {
	i := slices.IndexFunc(args, func(word string) bool {
		base := filepath.Base(word)
		return base == "mysqld" || base == "mariadbd"
	})
	if i < 0 {
		return CommandLine{}, errors.New("find the server binary: the command line contains neither mysqld nor mariadbd")
	}
	own := slices.DeleteFunc(slices.Clone(args[i+1:]), func(word string) bool { return word == readOnlyOption }) // which was for that start alone
	return CommandLine{Prefix: slices.Clone(args[:i+1]), Args: own}, nil
}

// sendStopSignal sends the signal of how; a process that has ended already is fine.
func (p *Process) sendStopSignal(how StopMode) error {
	sig := unix.SIGTERM
	if how == Kill {
		sig = unix.SIGKILL
	}
	return p.handle.Signal(sig)
}

// WaitForExit waits until the process has ended and its parent has reaped it. While
// it is a zombie, its pid is taken, and a new mysqld aborts when it finds that
// pid in a socket's lock file.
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
