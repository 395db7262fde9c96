package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"golang.org/x/sys/unix"
)

// SystemdOptions configures a [Systemd].
type SystemdOptions struct {
	// Unit is the name or an alias of mysqld's service unit, such as mysql.service.
	Unit string
	// HoldFile is the file in the state directory that tells the start guard not to let mysqld start; see [StartInhibited].
	HoldFile string
	Logger   *slog.Logger
}

// Systemd is a [Service] for a mysqld that runs as a systemd unit. It needs the privilege to stop and start units, which
// root has.
//
// systemd cannot be told to leave a unit stopped, so three measures keep mysqld down while resilver needs it stopped:
//   - A stop job is pending while the process dies, which prevents an automatic restart.
//   - The unit's ExecCondition, the start guard, refuses a start while the hold file says so.
//   - The socket units that would start mysqld on the first connection are stopped too.
type Systemd struct {
	opts       SystemdOptions
	lastUnit   atomic.Pointer[unit] // the unit's state when mayConnect last read it
	stopDelays atomic.Int32         // callers of AllowConnectionsDuringStop that are not done
}

const (
	// startTimeout is how long a unit may take until its process exists. Its dependencies and ExecStartPre run first.
	startTimeout    = 2 * time.Minute
	jobPollInterval = 20 * time.Millisecond
	// stopJobMode keeps a start of the unit from cancelling a pending stop job.
	stopJobMode = "replace-irreversibly"
)

var serviceNamePattern = regexp.MustCompile(`^[A-Za-z0-9:_.@\\-]+\.service$`)

// NewSystemd validates the options, and returns a Systemd for them. It does not contact systemd.
func NewSystemd(opts SystemdOptions) (*Systemd, error) {
	switch {
	case !serviceNamePattern.MatchString(opts.Unit):
		return nil, fmt.Errorf("configure the service manager: %q is not the name of a service unit", opts.Unit)
	case !filepath.IsAbs(opts.HoldFile):
		return nil, errors.New("configure the service manager: the hold file's path is not absolute")
	case opts.Logger == nil:
		return nil, errors.New("configure the service manager: no logger")
	}
	return &Systemd{opts: opts}, nil
}

// withSystemd calls fn with a new D-Bus connection to systemd, and closes it afterwards. Errors are prefixed with action.
func withSystemd(ctx context.Context, timeout time.Duration, action string, fn func(context.Context, *dbus.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	conn, err := dbus.NewWithContext(ctx)
	if err != nil {
		return fmt.Errorf("%s: connect to systemd: %w", action, err)
	}
	defer conn.Close()

	if err := fn(ctx, conn); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}

// Status returns the state of mysqld's unit, and whether resilver is blocking its start. While the host is shutting
// down, it fails with [ErrHostShuttingDown], and only SupportsReadOnlyStart is valid in the result.
func (s *Systemd) Status(ctx context.Context) (status Status, err error) {
	err = withSystemd(ctx, requestTimeout, "query systemd", func(ctx context.Context, conn *dbus.Conn) error {
		systemState, err := conn.SystemStateContext(ctx)
		if err != nil {
			return err
		}

		// A host shutdown takes precedence over a failed query, and its caller still needs SupportsReadOnlyStart.
		unit, err := queryUnit(ctx, conn, s.opts.Unit)
		supportsReadOnlyStart := unit.supportsReadOnlyStart(ReadOnlyEnvPath(filepath.Dir(s.opts.HoldFile)))
		status.SupportsReadOnlyStart = supportsReadOnlyStart
		if systemState.Value.Value() == "stopping" {
			return ErrHostShuttingDown
		}
		if err != nil {
			return err
		}

		held, err := StartInhibited(s.opts.HoldFile)
		if err != nil {
			return err
		}
		now, err := monotonicNow()
		if err != nil {
			return err
		}

		status = unit.status(now)
		status.StartInhibited = held
		status.SupportsReadOnlyStart = supportsReadOnlyStart
		return nil
	})
	return status, err
}

// InhibitStart keeps mysqld from being started until Start is called. It writes a file that blocks starts (the hold
// file), which mysqld's unit checks before each start. It also stops the socket units that could start mysqld, and
// cancels a pending start. It does not stop a running server.
func (s *Systemd) InhibitStart(ctx context.Context) error {
	return withSystemd(ctx, requestTimeout, "block mysqld restarts", func(ctx context.Context, conn *dbus.Conn) error {
		unit, err := s.blockStarts(ctx, conn)
		if err != nil || unit.pid != 0 || unit.isDown() {
			return err
		}

		// The unit has no process yet, but is starting or waits for an automatic restart.
		return stopUnitAndWait(ctx, conn, unit.id)
	})
}

// blockStarts keeps systemd from starting mysqld. It writes the hold file, which mysqld's unit checks before each
// start, and stops the socket units that could start mysqld. It returns the state of mysqld's unit afterwards.
func (s *Systemd) blockStarts(ctx context.Context, conn *dbus.Conn) (unit, error) {
	server, err := queryUnit(ctx, conn, s.opts.Unit)
	if err != nil {
		return server, err
	}
	sockets, err := filterActiveUnits(ctx, conn, server.triggers)
	if err != nil {
		return server, err
	}
	dependents, err := findActiveDependents(ctx, conn, server)
	if err != nil {
		return server, err
	}

	if err := writeHoldFile(s.opts.HoldFile, sockets, dependents); err != nil {
		return server, err
	}
	for _, name := range sockets {
		s.opts.Logger.Info("stopping a unit that could start mysqld", "unit", name)
		if err := stopUnitAndWait(ctx, conn, name); err != nil {
			return server, err
		}
	}

	return queryUnit(ctx, conn, s.opts.Unit)
}

// Stop stops mysqld's process p, and keeps mysqld from being started until Start is called. It returns once p has
// exited and its sockets are removed. It fails if the shutdown stalls, and with [ErrOtherProcess] unless p belongs to
// mysqld's unit.
func (s *Systemd) Stop(ctx context.Context, p *Process, mode StopMode) error {
	return watchShutdown(ctx, p, ShutdownStallTimeout, func(ctx context.Context) error { return s.stop(ctx, p, mode) })
}

// stop stops mysqld's process p, by a shutdown or a kill as mode says. It blocks starts of mysqld, stops mysqld's unit,
// and verifies that the unit is down. It then removes p's socket files. It fails with [ErrOtherProcess] unless p
// belongs to the unit.
func (s *Systemd) stop(ctx context.Context, p *Process, mode StopMode) error {
	return withSystemd(ctx, maxWaitTimeout, "stop mysqld", func(ctx context.Context, conn *dbus.Conn) error {
		if err := s.checkOwnsProcess(ctx, conn, p); err != nil {
			return err
		}
		unit, err := s.blockStarts(ctx, conn)
		if err != nil {
			return err
		}
		// Until starts were blocked, another mysqld could have replaced p, so the check is repeated.
		if err := s.checkOwnsProcess(ctx, conn, p); err != nil {
			return err
		}

		if err := s.stopProcess(ctx, conn, unit.id, p, mode); err != nil {
			return err
		}

		unit, err = queryUnit(ctx, conn, unit.id)
		if err != nil {
			return err
		}
		if unit.pid != 0 || !unit.isDown() {
			return fmt.Errorf("process %d exited, but %s is %s", p.PID, unit.id, unit)
		}
		return p.removeSockets(ctx)
	})
}

// stopProcess stops the unit, and waits until p has been reaped. In mode [Kill], it queues the stop job before it kills p,
// because systemd does not restart a unit while that job is pending, whatever Restart= says.
func (s *Systemd) stopProcess(ctx context.Context, conn *dbus.Conn, unitName string, p *Process, mode StopMode) error {
	waitForStop, err := stopUnit(ctx, conn, unitName)
	if err != nil {
		return err
	}

	if mode == Kill {
		if err := conn.KillUnitWithTarget(ctx, unitName, dbus.All, int32(unix.SIGKILL)); err != nil {
			s.opts.Logger.Debug("cannot kill all processes of the unit", "unit", unitName, "error", err)
		}
		if err := p.sendStopSignal(Kill); err != nil {
			return err
		}
	}

	if err := waitForStop(ctx); err != nil {
		return err
	}
	return p.WaitForExit(ctx)
}

// checkOwnsProcess returns nil if p belongs to mysqld's unit, or if p has exited and the unit runs no other process.
func (s *Systemd) checkOwnsProcess(ctx context.Context, conn *dbus.Conn, p *Process) error {
	unit, err := queryUnit(ctx, conn, s.opts.Unit)
	if err != nil {
		return err
	}

	if err := p.handle.CheckExists(); errors.Is(err, unix.ESRCH) {
		if unit.pid != 0 && unit.pid != p.PID {
			return fmt.Errorf("%w: asked to stop process %d, but %s runs process %d", ErrOtherProcess, p.PID, unit.id, unit.pid)
		}
		return nil
	}
	if unit.pid == p.PID {
		return nil
	}

	// The unit's main process may be a wrapper script that runs mysqld.
	owner, err := conn.GetUnitNameByPID(ctx, uint32(p.PID))
	if err != nil {
		return fmt.Errorf("%w: asked to stop process %d, but %s runs process %d: %w",
			ErrOtherProcess, p.PID, unit.id, unit.pid, err)
	}
	if owner != unit.id {
		return fmt.Errorf("%w: asked to stop process %d, which belongs to %s and not to %s",
			ErrOtherProcess, p.PID, owner, unit.id)
	}
	return nil
}
