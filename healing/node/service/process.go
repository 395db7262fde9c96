package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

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

	pidfd int
}

// CommandLine is a command line cut after the word that names the server.
type CommandLine struct {
	Prefix []string `json:"prefix"` // through mysqld or mariadbd, with a loader before it where there is one
	Args   []string `json:"args"`
}

// openProcess opens process pid. What is read from /proc is its own, because
// the pidfd is opened first and still leads to a process afterwards.
func openProcess(pid int) (*Process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	p := &Process{PID: pid, pidfd: fd}
	if err := p.read(); err != nil {
		_ = p.Close()
		return nil, fmt.Errorf("read process %d: %w", pid, err)
	}
	return p, nil
}

func (p *Process) read() error {
	stat, err := readStat(p.PID)
	if err != nil {
		return err
	}
	p.StartTicks = stat.ticks
	if p.Args, err = argsOf(p.PID); err != nil {
		return err
	}
	if p.UID, p.GID, err = readOwner(p.PID); err != nil {
		return err
	}
	return p.signal(0)
}

// argsOf is the command line of process pid.
func argsOf(pid int) ([]string, error) {
	cmdline, err := os.ReadFile(procFile(pid, "cmdline"))
	return strings.Split(strings.TrimSuffix(string(cmdline), "\x00"), "\x00"), err
}

// Close gives the pidfd back. The process is left alone.
func (p *Process) Close() error {
	if p.pidfd <= 0 { // the runtime keeps 0 to 2 open
		return nil
	}
	err := unix.Close(p.pidfd)
	p.pidfd = -1
	return err
}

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
	own := slices.DeleteFunc(slices.Clone(args[i+1:]), func(word string) bool { return word == closedOption }) // which was for that start alone
	return CommandLine{Prefix: slices.Clone(args[:i+1]), Args: own}, nil
}

func (p *Process) signal(sig unix.Signal) error {
	return unix.PidfdSendSignal(p.pidfd, sig, nil, 0)
}

// end sends the signal of how; a process that has ended already is fine.
func (p *Process) end(how StopMode) error {
	sig := unix.SIGTERM
	if how == Kill {
		sig = unix.SIGKILL
	}
	if err := p.signal(sig); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("send %s to process %d: %w", unix.SignalName(sig), p.PID, err)
	}
	return nil
}

// WaitForExit waits until the process has ended and its parent has reaped it. While
// it is a zombie, its pid is taken, and a new mysqld aborts when it finds that
// pid in a socket's lock file.
func (p *Process) WaitForExit(ctx context.Context) error {
	for {
		fds := []unix.PollFd{{Fd: int32(p.pidfd), Events: unix.POLLIN}}
		n, err := unix.Poll(fds, 100)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("wait for process %d: %w", p.PID, err)
		}
		if n > 0 {
			break
		}
		if ctx.Err() != nil {
			return fmt.Errorf("wait for process %d to exit: %w", p.PID, ctx.Err())
		}
	}
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for {
		stat, err := readStat(p.PID)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) || err == nil && stat.ticks != p.StartTicks {
			return nil
		}
		if err != nil {
			return fmt.Errorf("wait for process %d to be reaped: %w", p.PID, err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("process %d has exited, but its parent %d has not reaped it: %w", p.PID, stat.parent, ctx.Err())
		case <-tick.C:
		}
	}
}

type procStat struct {
	state  byte
	parent int
	ticks  uint64
}

// readStat reads /proc/PID/stat. The process's name is in parentheses and may
// hold anything, so the fields are counted from the last one.
func readStat(pid int) (procStat, error) {
	data, err := os.ReadFile(procFile(pid, "stat"))
	if err != nil {
		return procStat{}, err
	}
	_, rest, _ := strings.Cut(string(data[bytes.LastIndexByte(data, ')')+1:]), " ")
	fields := strings.Fields(rest)
	if len(fields) < 20 {
		return procStat{}, fmt.Errorf("%s is too short", procFile(pid, "stat"))
	}
	parent, err := strconv.Atoi(fields[1])
	if err != nil {
		return procStat{}, err
	}
	ticks, err := strconv.ParseUint(fields[19], 10, 64)
	if err != nil {
		return procStat{}, err
	}
	return procStat{state: fields[0][0], parent: parent, ticks: ticks}, nil
}

// readOwner reads effective uid and gid from /proc/PID/status.
func readOwner(pid int) (uid, gid uint32, err error) {
	data, err := os.ReadFile(procFile(pid, "status"))
	if err != nil {
		return 0, 0, err
	}
	found := 0
	for line := range strings.Lines(string(data)) {
		fields := strings.Fields(line)
		if len(fields) < 3 || fields[0] != "Uid:" && fields[0] != "Gid:" {
			continue
		}
		n, err := strconv.ParseUint(fields[2], 10, 32)
		if err != nil {
			return 0, 0, err
		}
		if fields[0] == "Uid:" {
			uid = uint32(n)
		} else {
			gid = uint32(n)
		}
		found++
	}
	if found != 2 {
		return 0, 0, fmt.Errorf("%s lists no owner", procFile(pid, "status"))
	}
	return uid, gid, nil
}

func procFile(pid int, name string) string {
	return filepath.Join("/proc", strconv.Itoa(pid), name)
}

// Identity tells a process from all others that this machine has run, and will.
type Identity struct {
	BootID     string `json:"boot"`
	PID        int    `json:"pid"`
	StartTicks uint64 `json:"ticks"`
}

// Identity is that of the process.
func (p *Process) Identity() Identity {
	return Identity{BootID: BootID(), PID: p.PID, StartTicks: p.StartTicks}
}

// BootID tells this start of the machine from others; empty where the kernel does not.
func BootID() string { return boot() }

var boot = sync.OnceValue(func() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
})

// Exited says that the process runs no more.
func (i Identity) Exited() bool {
	stat, err := readStat(i.PID)
	return i.BootID != BootID() || errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) || err == nil && (stat.ticks != i.StartTicks || stat.state == 'Z')
}

// Kill ends it past its manager, who takes that for a crash. One that is gone is fine.
func (i Identity) Kill() error {
	fd, err := unix.PidfdOpen(i.PID, 0)
	if err == nil {
		defer func() { _ = unix.Close(fd) }()
	}
	if i.Exited() { // asked afterwards: the number may be another's by now
		return nil
	}
	if err != nil {
		return fmt.Errorf("open process %d: %w", i.PID, err)
	}
	return (&Process{PID: i.PID, pidfd: fd}).end(Kill)
}
