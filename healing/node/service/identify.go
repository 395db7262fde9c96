package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
	"resilver/watchdog/sys/unixhttp"
)

// dialTimeout bounds the question who listens on a socket.
const dialTimeout = 2 * time.Second

// ProcessLocator says where a server leaves its traces. Datadir must be given, and
// at least one of the others.
type ProcessLocator struct {
	Datadir string
	Home    string // where the system tablespace lies, innodb_data_home_dir; empty: in Datadir
	Socket  string
	PIDFile string
	// Listener says which process listens on the socket. Without one the socket is
	// connected to, which a server writes into its error log, and which starts one
	// that its manager listens for.
	Listener func(context.Context) (int, error)
}

// DataHomeDir is the Home of a server on that datadir with these variables.
func DataHomeDir(datadir string, variables map[string]string) string {
	home := variables["innodb_data_home_dir"]
	if !filepath.IsAbs(home) {
		home = filepath.Join(datadir, home)
	}
	return filepath.Clean(home)
}

// pidEvidence is one trace: the process it names, none, or why it cannot tell.
type pidEvidence struct {
	source pidSource
	pid    int // 0: none
	err    error
}

// FindProcess identifies the running server. At least two of pid file, socket
// and lock on the datadir must name the same process and none another one;
// ErrNotRunning means that all say that there is no server, everything else is
// ErrAmbiguousProcess with the reason.
func FindProcess(ctx context.Context, id ProcessLocator) (*Process, error) {
	if id.Datadir == "" || id.Socket == "" && id.PIDFile == "" {
		return nil, errors.New("find mysqld: the datadir and either the socket or the pid file are required")
	}
	pid, err := identifyPID(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("find mysqld: %w", err)
	}
	p, err := openProcess(pid)
	if err != nil {
		return nil, fmt.Errorf("find mysqld: %w: %w", ErrAmbiguousProcess, err)
	}
	// Once more, now that the pidfd holds the process and not just its number.
	if again, err := identifyPID(ctx, id); err != nil || again != pid {
		_ = p.Close()
		return nil, fmt.Errorf("find mysqld: %w: the process changed during the check", ErrAmbiguousProcess)
	}
	if id.Socket != "" {
		p.Sockets = []string{id.Socket}
	}
	return p, nil
}

func identifyPID(ctx context.Context, id ProcessLocator) (int, error) {
	pid, err := findTablespaceLockHolder(cmp.Or(id.Home, id.Datadir))
	all := []pidEvidence{{"lock on the datadir", pid, err}}
	if id.Socket != "" {
		pid, err := findSocketListener(ctx, id)
		all = append(all, pidEvidence{"socket", pid, err})
	}
	if id.PIDFile != "" {
		pid, err := readPIDFile(id.PIDFile)
		all = append(all, pidEvidence{sourcePIDFile, pid, err})
	}
	return agreedPID(all, func(pid int) bool { return mayHaveWorkingDir(pid, id.Datadir) })
}

// agreedPID is the verdict over the witnesses. A pid file that outlived its server
// may name an unrelated process: when no other trace shows a server, it is
// believed only if that process works in the datadir.
func agreedPID(all []pidEvidence, worksIn func(pid int) bool) (int, error) {
	var named, unknown []pidEvidence
	for _, w := range all {
		switch {
		case w.err != nil:
			unknown = append(unknown, w)
		case w.pid != 0:
			named = append(named, w)
		}
	}
	for i := 1; i < len(named); i++ {
		if named[i].pid != named[0].pid {
			return 0, fmt.Errorf("%w: the %s points to process %d, but the %s points to process %d", ErrAmbiguousProcess,
				named[0].source, named[0].pid, named[i].source, named[i].pid)
		}
	}
	if len(named) >= 2 {
		return named[0].pid, nil
	}
	if len(unknown) > 0 {
		return 0, fmt.Errorf("%w: cannot get a process id from the %s: %w", ErrAmbiguousProcess, unknown[0].source, unknown[0].err)
	}
	if len(named) == 1 && (named[0].source != sourcePIDFile || worksIn(named[0].pid)) {
		return 0, fmt.Errorf("%w: only the %s points to a process (%d)", ErrAmbiguousProcess, named[0].source, named[0].pid)
	}
	return 0, ErrNotRunning
}

// pidSource says which of them it is.
type pidSource string

const sourcePIDFile pidSource = "pid file"

// readPIDFile is the process that a pid file names, if it lives.
func readPIDFile(path string) (int, error) {
	data, err := safefile.ReadFile(path, maxPIDFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(data)))
	if err != nil || pid <= 1 {
		return 0, fmt.Errorf("%s contains no process id", path)
	}
	if _, err := proc.ReadStat(pid); proc.IsGone(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return pid, nil
}

// maxPIDFileBytes bounds a file that holds a process id, in bytes.
const maxPIDFileBytes = 32

// findSocketListener is who called listen(2) on the socket. One that must not be
// connected to has no server behind it.
func findSocketListener(ctx context.Context, id ProcessLocator) (int, error) {
	ask := id.Listener
	if ask == nil {
		ask = func(ctx context.Context) (int, error) { return socketPeerPID(ctx, id.Socket) }
	}
	pid, err := ask(ctx)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, ErrWouldSocketActivate) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return checkListenerPID(pid)
}

// socketPeerPID connects to a socket only to ask who listens.
func socketPeerPID(ctx context.Context, socket string) (int, error) {
	conn, err := dialSocket(ctx, socket)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	server, err := unixhttp.Peer(conn)
	if err != nil {
		return 0, err
	}
	return int(server.Pid), nil
}

// checkListenerPID refuses what the kernel says of a process of another namespace, and of
// a socket that was not opened by its server.
func checkListenerPID(pid int) (int, error) {
	switch {
	case pid <= 0:
		return 0, errors.New("its process is not visible to the sidecar")
	case pid == 1 && !isMysqld(1):
		return 0, errors.New("the service manager opened it for the server (socket activation)")
	}
	return pid, nil
}

// isMysqld says whether process pid is a mysqld by its command line, as process
// 1 of a container may be.
func isMysqld(pid int) bool {
	args, err := proc.Args(pid)
	if err == nil {
		_, err = SplitCommandLine(args)
	}
	return err == nil
}

func dialSocket(ctx context.Context, path string) (*net.UnixConn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UnixConn), nil
}

// LockHolder returns the process that has opened the system tablespace in home, or 0 if there is none or it is unknown.
// It finds a mysqld that is still recovering, but is not enough evidence to signal one.
func LockHolder(home string) int {
	pid, _ := findTablespaceLockHolder(home)
	return pid
}

// findTablespaceLockHolder asks who holds InnoDB's lock on the system tablespace.
func findTablespaceLockHolder(home string) (int, error) {
	path := filepath.Join(home, "ibdata1")
	pid, held, err := readFileLock(path)
	if held && pid <= 0 {
		err = fmt.Errorf("the process that locks %s is not visible to the sidecar", path)
	}
	return pid, err
}

// readFileLock asks who holds a lock on a file, which may be missing; pid is 0 where
// that process cannot be seen from here.
func readFileLock(path string) (pid int, held bool, err error) {
	f, err := safefile.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock); err != nil {
		return 0, false, fmt.Errorf("read the lock on %s: %w", path, err)
	}
	return max(0, int(lock.Pid)), lock.Type != unix.F_UNLCK, nil
}

// mayHaveWorkingDir says whether the working directory of process pid is the datadir,
// which mysqld makes it. Where that cannot be read, it says yes.
func mayHaveWorkingDir(pid int, datadir string) bool {
	cwd, err := os.Stat(proc.Path(pid, "cwd"))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	dir, err := os.Stat(datadir)
	return err != nil || os.SameFile(cwd, dir)
}

// FindBooting takes the manager's word for which process is the server where
// it has neither socket nor pid file yet: its child must hold the lock on the
// datadir, or work in it, and no other process may hold the lock. Home is as
// Identify has it.
func FindBooting(pid int, datadir, home string) (*Process, error) {
	switch holder, err := findTablespaceLockHolder(home); {
	case err != nil:
		return nil, fmt.Errorf("find mysqld: %w: cannot get a process id from the lock on the datadir: %w", ErrAmbiguousProcess, err)
	case holder != 0 && holder != pid:
		return nil, fmt.Errorf("find mysqld: %w: process %d locks the datadir, but the service manager reports process %d", ErrAmbiguousProcess, holder, pid)
	case holder == 0 && !mayHaveWorkingDir(pid, datadir):
		return nil, fmt.Errorf("find mysqld: %w: the working directory of process %d is not %s", ErrAmbiguousProcess, pid, datadir)
	}
	p, err := openProcess(pid)
	if err != nil {
		return nil, fmt.Errorf("find mysqld: %w: %w", ErrAmbiguousProcess, err)
	}
	return p, nil
}
