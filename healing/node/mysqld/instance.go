package mysqld

import (
	"cmp"
	"context"
	"log/slog"
	"os"

	"resilver/healing/node/service"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// Instance is this node's mysqld, whether it is running or down.
type Instance struct {
	StateDir       string
	Socket         string // the path of mysqld's Unix socket
	Server         Server
	Machine        Machine
	Service        service.Service // the service manager
	LastSeenReader LastSeenReader  // supplies the last known state, for when mysqld is down
	Logger         *slog.Logger
	// Files and ReadOnlyStart are shared by all copies of this Instance. They may be nil if there is only one caller.
	Files         *statedir.Dir
	ReadOnlyStart *ReadOnlyStart
}

// StateFiles returns the state files in m.StateDir.
func (m *Instance) StateFiles() *statedir.Dir {
	return cmp.Or(m.Files, &statedir.Dir{Path: m.StateDir, Logger: m.Logger})
}

// Identify finds the live server's process from its datadir, socket and pid file, and fails if there is any doubt.
// The caller must close the result.
func (m *Instance) Identify(ctx context.Context, obs state.Observation, pidFile string, paths map[string]string) (*service.Process, error) {
	return m.Machine.Find(ctx, service.ProcessLocator{
		Datadir:     obs.Datadir,
		DataHomeDir: service.DataHomeDir(obs.Datadir, paths),
		Socket:      m.Socket,
		PIDFile:     pidFile,
	})
}

// Find returns the live mysqld's process, and fails if there is any doubt which process that is. Unlike Identify, it
// queries the server for its paths and pid file. The caller must close the result.
func (m *Instance) Find(ctx context.Context, obs state.Observation) (*service.Process, error) {
	paths, err := m.Server.PathVariables(ctx)
	if err != nil {
		return nil, err
	}
	return m.Identify(ctx, obs, paths["pid_file"], paths)
}

// Arguments returns the options on the live server's command line.
func (m *Instance) Arguments(ctx context.Context, obs state.Observation) ([]string, error) {
	process, err := m.Find(ctx, obs)
	if err != nil {
		return nil, err
	}
	defer process.Close()

	command, err := process.CommandLine()
	return command.Args, err
}

// PID returns the live server's process id.
func (m *Instance) PID(ctx context.Context, obs state.Observation) (int, error) {
	process, err := m.Find(ctx, obs)
	if err != nil {
		return 0, err
	}
	defer process.Close()
	return process.PID, nil
}

// Process returns the identity of the live server's process.
func (m *Instance) Process(ctx context.Context, obs state.Observation) (proc.Identity, error) {
	process, err := m.Find(ctx, obs)
	if err != nil {
		return proc.Identity{}, err
	}
	defer process.Close()
	return process.Identity(), nil
}

// MayBeInOtherNetNamespace returns false only if mysqld is known to be in the sidecar's network namespace. From another
// namespace, mysqld may be able to log in to its replication source although the sidecar cannot. If mysqld is down, the
// answer comes from its last known state.
func (m *Instance) MayBeInOtherNetNamespace(ctx context.Context, obs state.Observation, isDown bool) bool {
	if isDown {
		last, err := m.LastSeen()
		return err != nil || !last.SameNetNamespace
	}

	pid, err := m.PID(ctx, obs)
	return err != nil || !sharesNetNamespace(pid)
}

// sharesNetNamespace reports whether a process is in this process's network namespace. Reading /proc/PID/ns/net would
// need CAP_SYS_PTRACE, so it compares /proc/PID/net/dev. All users may access that file, and there is one per
// namespace (tested on Linux 6.18).
func sharesNetNamespace(pid int) bool {
	theirs, err := os.Stat(proc.Path(pid, "net/dev"))
	if err != nil {
		return false
	}
	ours, err := os.Stat("/proc/self/net/dev")
	return err == nil && os.SameFile(theirs, ours)
}

// operatorDetector is a service manager that can tell whether an operator is working on mysqld, for example has
// stopped it on purpose.
type operatorDetector interface {
	OperatorActive(ctx context.Context) (active bool, reason string, err error)
}

// CanDetectOperatorStop reports whether the service manager can tell that an operator has stopped mysqld.
func (m *Instance) CanDetectOperatorStop() bool {
	_, ok := m.Service.(operatorDetector)
	return ok
}

// ServiceBlocker returns why the service manager's state forbids a rebuild, or "" if it does not. One reason is that an
// operator is working on mysqld. The other is that nothing would prevent mysqld from starting while its datadir is
// being replaced. Checks that the service manager does not support are skipped.
func (m *Instance) ServiceBlocker(ctx context.Context) (string, error) {
	if detector, ok := m.Service.(operatorDetector); ok {
		if active, reason, err := detector.OperatorActive(ctx); err != nil || active {
			return "an operator is working on mysqld: " + reason, err
		}
	}

	if checker, ok := m.Service.(interface{ Check(context.Context) error }); ok {
		if err := checker.Check(ctx); err != nil {
			return err.Error(), nil
		}
	}
	return "", nil
}
