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

// dialTimeout limits a connection attempt that checks which process listens on a socket.
const dialTimeout = 2 * time.Second

// ProcessLocator names the files by which a running mysqld is identified. Datadir is required, and so is at least one of
// Socket and PIDFile.
type ProcessLocator struct {
	Datadir string
	// DataHomeDir is the directory of the system tablespace (innodb_data_home_dir). It defaults to Datadir.
	DataHomeDir string
	Socket      string
	PIDFile     string
	// Listener, if set, returns the process that listens on Socket. Otherwise a new connection is made to find that out,
	// which mysqld reports in its error log, and which starts a socket-activated server.
	Listener func(context.Context) (int, error)
}

// DataHomeDir returns the directory of the system tablespace, given a server's datadir and variables.
func DataHomeDir(datadir string, variables map[string]string) string {
	home := variables["innodb_data_home_dir"]
	if !filepath.IsAbs(home) {
		home = filepath.Join(datadir, home)
	}
	return filepath.Clean(home)
}

// pidEvidence is what one source, such as the pid file, shows about mysqld's process.
type pidEvidence struct {
	source pidSource
	pid    int   // 0 if the source shows no process
	err    error // set if the source cannot be read
}

// FindProcess identifies the running mysqld from three sources: the pid file, the socket and the datadir lock. At least
// two must name the same process, and none may name another. It fails with [ErrNotRunning] if all show that there is no
// server. It fails with [ErrAmbiguousProcess] if they leave any doubt.
func FindProcess(ctx context.Context, locator ProcessLocator) (*Process, error) {
	if locator.Datadir == "" || locator.Socket == "" && locator.PIDFile == "" {
		return nil, errors.New("find mysqld: the datadir and either the socket or the pid file are required")
	}

	pid, err := identifyPID(ctx, locator)
	if err != nil {
		return nil, fmt.Errorf("find mysqld: %w", err)
	}
	process, err := openProcess(pid)
	if err != nil {
		return nil, fmt.Errorf("find mysqld: %w: %w", ErrAmbiguousProcess, err)
	}

	// The pid may have been reused before the pidfd was opened, so the check is repeated.
	if pidNow, err := identifyPID(ctx, locator); err != nil || pidNow != pid {
		_ = process.Close()
		return nil, fmt.Errorf("find mysqld: %w: the process changed during the check", ErrAmbiguousProcess)
	}

	if locator.Socket != "" {
		process.Sockets = []string{locator.Socket}
	}
	return process, nil
}

// identifyPID reads mysqld's pid from the datadir lock, the socket and the pid file, and returns it if they agree.
func identifyPID(ctx context.Context, locator ProcessLocator) (int, error) {
	pid, err := findTablespaceLockHolder(cmp.Or(locator.DataHomeDir, locator.Datadir))
	evidence := []pidEvidence{{"lock on the datadir", pid, err}}
	if locator.Socket != "" {
		pid, err := findSocketListener(ctx, locator)
		evidence = append(evidence, pidEvidence{"socket", pid, err})
	}
	if locator.PIDFile != "" {
		pid, err := readPIDFile(locator.PIDFile)
		evidence = append(evidence, pidEvidence{sourcePIDFile, pid, err})
	}

	return agreedPID(evidence, func(pid int) bool { return mayHaveWorkingDir(pid, locator.Datadir) })
}

// agreedPID returns mysqld's pid from the evidence of up to three sources: the datadir lock, the socket and the pid
// file. At least two must name the same pid, and none may name another. It fails with [ErrNotRunning] if no source
// shows a server, and with [ErrAmbiguousProcess] if the evidence leaves any doubt. A stale pid file may name an
// unrelated process. So a pid that appears only in the pid file is ignored, unless runsInDatadir returns true for it.
func agreedPID(evidence []pidEvidence, runsInDatadir func(pid int) bool) (int, error) {
	var found, unreadable []pidEvidence
	for _, item := range evidence {
		switch {
		case item.err != nil:
			unreadable = append(unreadable, item)
		case item.pid != 0:
			found = append(found, item)
		}
	}

	for i := 1; i < len(found); i++ {
		if found[i].pid != found[0].pid {
			return 0, fmt.Errorf("%w: the %s points to process %d, but the %s points to process %d", ErrAmbiguousProcess,
				found[0].source, found[0].pid, found[i].source, found[i].pid)
		}
	}
	if len(found) >= 2 {
		return found[0].pid, nil
	}

	if len(unreadable) > 0 {
		return 0, fmt.Errorf("%w: cannot get a process id from the %s: %w", ErrAmbiguousProcess,
			unreadable[0].source, unreadable[0].err)
	}
	if len(found) == 1 && (found[0].source != sourcePIDFile || runsInDatadir(found[0].pid)) {
		return 0, fmt.Errorf("%w: only the %s points to a process (%d)", ErrAmbiguousProcess, found[0].source, found[0].pid)
	}
	return 0, ErrNotRunning
}

// pidSource names a source of mysqld's pid in error messages.
type pidSource string

const sourcePIDFile pidSource = "pid file"

// readPIDFile returns the pid in a pid file, or 0 if the file or that process does not exist.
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

	_, err = proc.ReadStat(pid)
	if proc.IsGone(err) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return pid, nil
}

// maxPIDFileBytes limits the size of a file that holds a process id.
const maxPIDFileBytes = 32

// findSocketListener returns the process that has called listen(2) on mysqld's socket, or 0 if there is none. It also
// returns 0 if systemd is listening in order to start mysqld on the first connection (socket activation).
func findSocketListener(ctx context.Context, locator ProcessLocator) (int, error) {
	listenerPID := locator.Listener
	if listenerPID == nil {
		listenerPID = func(ctx context.Context) (int, error) { return socketPeerPID(ctx, locator.Socket) }
	}

	pid, err := listenerPID(ctx)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, ErrWouldSocketActivate) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return checkListenerPID(pid)
}

// socketPeerPID connects to a Unix socket, and returns the listener's pid from the peer credentials.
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

// checkListenerPID checks that pid, the process that listens on mysqld's socket, can be mysqld, and returns pid if so.
// It fails if the process is in another pid namespace. It also fails if the process is the service manager, which may
// open the socket on mysqld's behalf.
func checkListenerPID(pid int) (int, error) {
	switch {
	case pid <= 0:
		return 0, errors.New("its process is not visible to the sidecar")
	case pid == 1 && !isMysqld(1):
		return 0, errors.New("the service manager opened it for the server (socket activation)")
	}
	return pid, nil
}

// isMysqld reports whether the command line of a process names mysqld or mariadbd. In a container, even process 1 may
// be mysqld.
func isMysqld(pid int) bool {
	args, err := proc.Args(pid)
	if err != nil {
		return false
	}
	_, err = SplitCommandLine(args)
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

// LockHolder returns the pid of the process that has locked the system tablespace in dataHomeDir. It returns 0 if there
// is no such process, or if its pid is unknown. The lock also reveals a mysqld that is still in crash recovery. The
// lock alone is not enough evidence to send that process a signal.
func LockHolder(dataHomeDir string) int {
	pid, _ := findTablespaceLockHolder(dataHomeDir)
	return pid
}

// findTablespaceLockHolder returns the pid of the process that holds InnoDB's lock on the system tablespace in
// dataHomeDir. It returns 0 if the file is not locked.
func findTablespaceLockHolder(dataHomeDir string) (int, error) {
	path := filepath.Join(dataHomeDir, "ibdata1")
	pid, held, err := readFileLock(path)
	if held && pid <= 0 {
		err = fmt.Errorf("the process that locks %s is not visible to the sidecar", path)
	}
	return pid, err
}

// readFileLock reports whether a file has a POSIX lock, and which process holds it. pid is 0 if that process is not
// visible to the sidecar. A missing file counts as unlocked.
func readFileLock(path string) (pid int, held bool, err error) {
	file, err := safefile.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer file.Close()

	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock); err != nil {
		return 0, false, fmt.Errorf("read the lock on %s: %w", path, err)
	}
	return max(0, int(lock.Pid)), lock.Type != unix.F_UNLCK, nil
}

// mayHaveWorkingDir reports whether datadir is the working directory of process pid, as it is for mysqld. It also
// returns true if the process exists but the two directories cannot be compared.
func mayHaveWorkingDir(pid int, datadir string) bool {
	cwd, err := os.Stat(proc.Path(pid, "cwd"))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	dir, err := os.Stat(datadir)
	return err != nil || os.SameFile(cwd, dir)
}

// FindBooting opens process pid, which the service manager reports as mysqld. It is for a server that is still
// starting, and has no socket or pid file yet. It fails if another process has locked the system tablespace in
// dataHomeDir. If no process has, it fails unless the working directory of pid is datadir.
func FindBooting(pid int, datadir, dataHomeDir string) (*Process, error) {
	holder, err := findTablespaceLockHolder(dataHomeDir)
	switch {
	case err != nil:
		return nil, fmt.Errorf("find mysqld: %w: cannot get a process id from the lock on the datadir: %w",
			ErrAmbiguousProcess, err)
	case holder != 0 && holder != pid:
		return nil, fmt.Errorf("find mysqld: %w: process %d locks the datadir, but the service manager reports process %d",
			ErrAmbiguousProcess, holder, pid)
	case holder == 0 && !mayHaveWorkingDir(pid, datadir):
		return nil, fmt.Errorf("find mysqld: %w: the working directory of process %d is not %s",
			ErrAmbiguousProcess, pid, datadir)
	}

	process, err := openProcess(pid)
	if err != nil {
		return nil, fmt.Errorf("find mysqld: %w: %w", ErrAmbiguousProcess, err)
	}
	return process, nil
}
