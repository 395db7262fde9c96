package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// Process is a running mysqld.
type Process struct {
	PID     int
	Program service.CommandLine
	Socket  string
	Unit    string // its systemd unit; empty if systemd does not manage it

	uid uint32
	gid uint32
}

// commandLine returns how the process was started.
func (p Process) commandLine() sandbox.CommandLine {
	return sandbox.CommandLine{Prefix: p.Program.Prefix, Args: p.Program.Args, UID: p.uid, GID: p.gid}
}

// flagListening marks a listening socket in /proc/net/unix.
const flagListening = 1 << 16

// FindProcess returns the mysqld that listens on socket or, if socket is empty, the only mysqld on this host. In the second
// case it ignores processes that any user could have started. It returns nil if no mysqld is running and resilver is
// already installed.
func FindProcess(ctx context.Context, socket string) (*Process, error) {
	p, err := findProcess(ctx, socket)
	if errors.Is(err, errNoServer) && (Machine{}).Installed() {
		return nil, nil //nolint:nilnil // an installed node can be updated without mysqld
	}
	return &p, err
}

// findProcess returns the mysqld that listens on socket. If socket is empty, it returns the host's only mysqld that no
// ordinary user can control, or errNoServer if there is none.
func findProcess(ctx context.Context, socket string) (Process, error) {
	servers, unreadable, err := listServerProcesses(procfs.DefaultMountPoint)
	if err != nil {
		return Process{}, err
	}

	var rejections error
	if socket != "" {
		servers = slices.DeleteFunc(servers, func(p Process) bool { return p.Socket != socket })
	} else {
		servers, rejections = filterTrusted(ctx, servers)
	}
	if len(servers) == 0 && unreadable != nil {
		return Process{}, errors.Join(unreadable, rejections)
	}

	p, err := selectOnlyProcess(servers, socket)
	if errors.Is(err, errNoServer) {
		err = errors.Join(err, rejections)
	}
	return p, err
}

// listServerProcesses returns the mysqld processes on this host that listen on a Unix socket. unreadable names those
// whose sockets cannot be determined. procRoot is the mount point of procfs.
func listServerProcesses(procRoot string) (servers []Process, unreadable, err error) {
	procFS, err := procfs.NewFS(procRoot)
	if err != nil {
		return nil, nil, err
	}
	procs, err := procFS.AllProcs()
	if err != nil {
		return nil, nil, fmt.Errorf("look for mysqld: %w", err)
	}
	sockets, err := procFS.NetUNIX()
	if err != nil {
		return nil, nil, fmt.Errorf("look for mysqld's socket: %w", err)
	}

	listeningPaths := map[string]string{}
	for _, row := range sockets.Rows {
		if row.Flags&flagListening != 0 && row.Path != "" {
			listeningPaths[fmt.Sprintf("socket:[%d]", row.Inode)] = row.Path
		}
	}

	for _, proc := range procs {
		p, err := inspectProcess(proc, filepath.Join(procRoot, strconv.Itoa(proc.PID)), listeningPaths)
		if err != nil {
			unreadable = errors.Join(unreadable, fmt.Errorf("mysqld is running as process %d, but its socket cannot be determined: %w. "+
				"Run this command as root, with the capability CAP_SYS_PTRACE (in a container: `--cap-add SYS_PTRACE`)", proc.PID, err))
		} else if p.Socket != "" {
			servers = append(servers, p)
		}
	}
	return servers, unreadable, nil
}

var errNoServer = errors.New("no mysqld is running on this host: start it first with `systemctl start mysql` (or mariadb). If none is installed, run `sudo apt-get install mariadb-server mariadb-backup`, or install MySQL")

// selectOnlyProcess returns the single element of the list found. If the list is empty or has several processes, the
// error tells the operator what to do. socket is the path that the operator asked for, or "".
func selectOnlyProcess(found []Process, socket string) (Process, error) {
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		var sockets []string
		for _, p := range found {
			sockets = append(sockets, p.Socket)
		}
		return Process{}, fmt.Errorf("%d mysqld instances are running on this host: choose one with --mysql-socket: %s", len(found), strings.Join(sockets, ", "))
	case socket != "":
		return Process{}, fmt.Errorf("no mysqld listens on %s", socket)
	}
	return Process{}, errNoServer
}

// inspectProcess reads the command line, unit, user and socket of a process. The socket is set only for a mysqld that
// serves clients on a Unix socket, and not for a temporary mysqld that resilver runs for a clone. An error means that the
// open files of a mysqld cannot be read. dir is the directory of the process in procfs. listeningPaths maps the target of
// a file descriptor, such as socket:[123], to the path of that listening socket.
func inspectProcess(proc procfs.Proc, dir string, listeningPaths map[string]string) (Process, error) {
	const maxPrefixWords = 4 // the binary, and at most a dynamic loader with its options

	args, err := proc.CmdLine()
	if err != nil || len(args) == 0 {
		return Process{}, nil //nolint:nilerr // it has exited, or is a kernel thread
	}
	program, err := service.SplitCommandLine(args)
	if err != nil || len(program.Prefix) > maxPrefixWords {
		return Process{}, nil //nolint:nilerr // it is not mysqld
	}
	openFiles, err := openFilesIn(dir)
	if err != nil {
		return Process{}, unlessGone(err)
	}
	var procDir unix.Stat_t // it belongs to the user that runs the process
	if err := unix.Stat(dir, &procDir); err != nil {
		return Process{}, unlessGone(err)
	}

	p := Process{
		PID:     proc.PID,
		Program: program,
		Unit:    systemUnitOf(proc),
		uid:     procDir.Uid,
		gid:     procDir.Gid,
	}
	for _, target := range openFiles {
		path := listeningPaths[target]
		isXProtocol := strings.Contains(filepath.Base(path), "mysqlx")
		inStagingArea := strings.Contains(path, ".resilver/")
		if path != "" && !isXProtocol && !inStagingArea {
			p.Socket = path
		}
	}
	return p, nil
}

// openFilesIn returns the targets of the file descriptors of the process with this directory in procfs. Package procfs
// would hide that they cannot be read, as happens to root without CAP_SYS_PTRACE.
func openFilesIn(dir string) (targets []string, err error) {
	entries, err := os.ReadDir(filepath.Join(dir, "fd"))
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		target, err := os.Readlink(filepath.Join(dir, "fd", entry.Name()))
		if unlessGone(err) != nil {
			return nil, err
		}
		targets = append(targets, target)
	}
	return targets, nil
}

// unlessGone returns err, or nil if it only says that a process has exited or has closed a file.
func unlessGone(err error) error {
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}

// systemUnitOf returns the systemd service that the process belongs to, or "" if it has none. Users' services do not count.
func systemUnitOf(proc procfs.Proc) (unit string) {
	groups, err := proc.Cgroups()
	if err != nil {
		return ""
	}

	for _, group := range groups {
		name := filepath.Base(group.Path)
		isSystemService := strings.HasSuffix(name, ".service") && !strings.HasPrefix(group.Path, "/user.slice/")
		isSystemdHierarchy := group.HierarchyID == 0 || strings.Contains(strings.Join(group.Controllers, ","), "systemd")
		if isSystemService && isSystemdHierarchy {
			unit = name
		}
	}
	return unit
}
