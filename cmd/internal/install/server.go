package install

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"resilver/config/secret"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Server is the mysqld that runs on this machine, as an administrator sees it.
type Server struct {
	Process
	User                string   // that it runs as
	StartupOptions      []string // options of its option files and of its command line
	Persisted           []string // options from SET PERSIST, which override those
	Observation         state.Observation
	Paths               map[string]string
	Variables           map[string]string
	InactivePlugins     []string // plugins that it lacks
	datadirIsMountPoint bool     // its datadir is a mount point
	isNewReplica        bool     // it is empty, and to become a replica
	plannedServerID     uint32   // the server_id that it gets then, where it has that of its package
	advertise           string   // the node's address if the installation sets up replication on it, else empty
	sql                 *mysql.Server
	logger              *slog.Logger
}

// Process is a running mysqld.
type Process struct {
	PID     int
	Program service.CommandLine
	Socket  string
	Unit    string // of systemd; empty: something else runs it

	uid, gid uint32
}

// commandLine returns how the process was started.
func (p Process) commandLine() sandbox.CommandLine {
	return sandbox.CommandLine{Prefix: p.Program.Prefix, Args: p.Program.Args, UID: p.uid, GID: p.gid}
}

// flagListening marks a listening socket in /proc/net/unix.
const flagListening = 1 << 16

// Find returns the mysqld that listens on socket or, if socket is empty, the only mysqld on this host. In the second
// case it ignores processes that any user could have started. It returns nil if no mysqld is running and resilver is
// already installed.
func Find(ctx context.Context, socket string) (*Process, error) {
	p, err := findProcess(ctx, socket)
	if errors.Is(err, errNoServer) && (Machine{}).Installed() {
		return nil, nil //nolint:nilnil // it is not needed for all that install does
	}
	return &p, err
}

func findProcess(ctx context.Context, socket string) (Process, error) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return Process{}, err
	}
	all, err := fs.AllProcs()
	if err != nil {
		return Process{}, fmt.Errorf("look for mysqld: %w", err)
	}
	table, err := fs.NetUNIX()
	if err != nil {
		return Process{}, fmt.Errorf("look for mysqld's socket: %w", err)
	}
	listening := map[string]string{} // by their name among a process's files
	for _, row := range table.Rows {
		if row.Flags&flagListening != 0 && row.Path != "" {
			listening[fmt.Sprintf("socket:[%d]", row.Inode)] = row.Path
		}
	}
	var found []Process
	for _, proc := range all {
		p, ok := inspectProcess(proc, listening)
		if ok && (socket == "" || p.Socket == socket) {
			found = append(found, p)
		}
	}
	if socket != "" {
		return selectOnlyProcess(found, socket)
	}
	found, why := filterTrusted(ctx, found)
	p, err := selectOnlyProcess(found, "")
	if errors.Is(err, errNoServer) {
		err = errors.Join(err, why)
	}
	return p, err
}

var errNoServer = errors.New("no mysqld is running on this host: start it first with `systemctl start mysql` (or mariadb). If none is installed, run `sudo apt-get install mariadb-server mariadb-backup`, or install MySQL")

// selectOnlyProcess returns the only process found. If there are none or several, the error tells the operator what to
// do.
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

// inspectProcess reads one process; false where it is no server of a user's.
func inspectProcess(proc procfs.Proc, listening map[string]string) (Process, bool) {
	args, err := proc.CmdLine()
	if err != nil || len(args) == 0 {
		return Process{}, false
	}
	program, err := service.SplitCommandLine(args)
	files, fileErr := proc.FileDescriptorTargets()
	if err != nil || fileErr != nil || len(program.Prefix) > 4 { // a loader and its options at most
		return Process{}, false
	}
	var owner unix.Stat_t // the directory of a process belongs to its user
	if err := unix.Stat(fmt.Sprintf("/proc/%d", proc.PID), &owner); err != nil {
		return Process{}, false
	}
	p := Process{PID: proc.PID, Program: program, uid: owner.Uid, gid: owner.Gid}
	for _, file := range files {
		path := listening[file]
		if path == "" || strings.Contains(filepath.Base(path), "mysqlx") || strings.Contains(path, ".resilver/") {
			continue
		}
		p.Socket = path
	}
	groups, err := proc.Cgroups()
	if err != nil {
		return p, p.Socket != ""
	}
	for _, group := range groups {
		if name := filepath.Base(group.Path); strings.HasSuffix(name, ".service") && !strings.HasPrefix(group.Path, "/user.slice/") && (group.HierarchyID == 0 || strings.Contains(strings.Join(group.Controllers, ","), "systemd")) {
			p.Unit = name
		}
	}
	return p, p.Socket != ""
}

// Login holds the credentials of a MySQL account.
type Login struct {
	User     string
	Password secret.Secret
}

// Read reads all that install must know of a server. It changes nothing.
func Read(ctx context.Context, p Process, login Login) (*Server, error) {
	s := &Server{Process: p, logger: slog.New(slog.DiscardHandler)}
	var err error
	if s.sql, err = mysql.Open(mysql.Options{Socket: p.Socket, User: login.User, Password: login.Password, Timeout: 10 * time.Second, Logger: s.logger, VerifyPID: p.socketOwnerCheck(ctx)}); err != nil {
		return nil, err
	}
	if s.Observation = s.sql.Observe(ctx); !s.Observation.Reachable {
		return nil, errors.Join(&LoginError{Login: login, Failure: s.Observation.Failure, Reason: s.Observation.Err}, s.sql.Disconnect())
	}
	// One for monitoring may be in a client's option file.
	if err := s.sql.CheckAdminPrivileges(ctx); err != nil {
		return nil, errors.Join(&LoginError{Login: login, Failure: state.FailureDenied, Reason: err.Error()}, s.sql.Disconnect())
	}
	if err := s.readSettings(ctx); err != nil {
		return nil, errors.Join(err, s.sql.Disconnect())
	}
	return s, nil
}

// LoginError means that the administrator cannot log in to the server or inspect it.
type LoginError struct {
	Login
	Failure state.ProbeFailure
	Reason  string
}

func (e *LoginError) Error() string {
	if e.Failure == state.FailureUnsupported {
		return e.Reason
	}
	return fmt.Sprintf("cannot connect to mysqld as %s: %s", e.User, e.Reason)
}

func (s *Server) readSettings(ctx context.Context) (err error) {
	if s.Paths, err = s.sql.Paths(ctx); err != nil {
		return err
	}
	dir, _ := datadir.Inspect(s.Observation.Datadir) // refuseLayout reports the error
	s.datadirIsMountPoint = dir.MountPoint
	if s.Variables, err = s.sql.Variables(ctx, "gtid_mode", "enforce_gtid_consistency", "server_id", "binlog_format", "sync_binlog", "master_info_repository",
		"bind_address", "report_host", "skip_networking", "port"); err != nil {
		return err
	}
	if s.InactivePlugins, err = s.sql.InactivePlugins(ctx); err != nil {
		return err
	}
	owner, err := user.LookupId(strconv.FormatUint(uint64(s.uid), 10))
	if err != nil {
		return fmt.Errorf("find the user that mysqld runs as: %w", err)
	}
	s.User = owner.Username

	options, err := mysqld.ReadStartOptions(ctx, mysqld.Host{}, s.commandLine(), dir.Ref)
	s.StartupOptions, s.Persisted = slices.Concat(options.Files, options.Args), options.Persisted
	return err
}

// Close closes the connections to the server.
func (s *Server) Close() error { return s.sql.Disconnect() }

// IsReplica reports whether the server has a replication source.
func (s *Server) IsReplica() bool { return len(s.Observation.Sources) > 0 }

func (s *Server) isMariaDB() bool { return s.Observation.Flavor == "mariadb" }

// engineName returns the product name for messages.
func (s *Server) engineName() string {
	if s.isMariaDB() {
		return "MariaDB"
	}
	return "MySQL"
}

// ReplicaCount returns the number of connected replicas, or 0 if the server is itself a replica.
func (s *Server) ReplicaCount() int {
	if s.Observation.Source() != nil {
		return 0
	}
	return len(s.Observation.Attached)
}

// String says in a line what it is.
func (s *Server) String() string {
	role := "no replication source"
	if source := s.Observation.Source(); source != nil {
		role = "replica of " + source.Host
	} else if s.ReplicaCount() > 0 {
		role = fmt.Sprintf("primary of %d replicas", s.ReplicaCount())
	}
	run := "not managed by systemd"
	if s.Unit != "" {
		run = "managed by " + s.Unit
	}
	return fmt.Sprintf("%s %s, %s, data in %s, %s", s.engineName(), s.Observation.Version, role, s.Observation.Datadir, run)
}
