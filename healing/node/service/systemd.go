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

// SystemdOptions make a Systemd.
type SystemdOptions struct {
	// Unit is the server's service, by its name or an alias of it, as
	// mysql.service.
	Unit string
	// HoldFile says, to the start guard too, that mysqld is not to be started;
	// see StartInhibited. It lies in the state directory.
	HoldFile string
	Logger   *slog.Logger
}

// Systemd is a mysqld that is a unit of the system's service manager. It needs
// the right to stop and start units, which root has.
//
// systemd cannot be told to leave a unit alone, so three things keep a held
// server down: a stop job that is pending while the process dies (no restart
// follows), the hold file that the unit's start guard reads, and the sockets
// that would start the unit again on the first connection, which are stopped
// with it.
type Systemd struct {
	opts       SystemdOptions
	lastUnit   atomic.Pointer[unit] // as mayConnect read it last
	stopDelays atomic.Int32         // callers of AllowConnectionsDuringStop that are not done
}

const (
	// startTimeout is how long a unit may take until the process exists: what
	// it requires, and its ExecStartPre, come first.
	startTimeout    = 2 * time.Minute
	jobPollInterval = 20 * time.Millisecond
	// stopJobMode keeps others from taking the job back by starting the unit
	// while it is being stopped.
	stopJobMode = "replace-irreversibly"
)

var serviceNamePattern = regexp.MustCompile(`^[A-Za-z0-9:_.@\\-]+\.service$`)

// NewSystemd checks the options; it does not ask systemd.
func NewSystemd(o SystemdOptions) (*Systemd, error) {
	switch {
	case !serviceNamePattern.MatchString(o.Unit):
		return nil, fmt.Errorf("configure the service manager: %q is not the name of a service unit", o.Unit)
	case !filepath.IsAbs(o.HoldFile):
		return nil, errors.New("configure the service manager: the hold file's path is not absolute")
	case o.Logger == nil:
		return nil, errors.New("configure the service manager: no logger")
	}
	return &Systemd{opts: o}, nil
}

// withSystemd runs do on a connection to systemd that lives for this call only. An
// error says what was to be done.
func withSystemd(ctx context.Context, timeout time.Duration, what string, do func(context.Context, *dbus.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := dbus.NewWithContext(ctx)
	if err != nil {
		return fmt.Errorf("%s: connect to systemd: %w", what, err)
	}
	defer c.Close()
	if err := do(ctx, c); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// Status asks systemd.
func (s *Systemd) Status(ctx context.Context) (st Status, err error) {
	err = withSystemd(ctx, requestTimeout, "query systemd", func(ctx context.Context, c *dbus.Conn) error {
		state, err := c.SystemStateContext(ctx)
		if err != nil {
			return err
		}
		u, err := queryUnit(ctx, c, s.opts.Unit)
		st.SupportsReadOnlyStart = u.supportsReadOnlyStart(ReadOnlyEnvPath(filepath.Dir(s.opts.HoldFile)))
		if state.Value.Value() == "stopping" {
			return ErrHostShuttingDown
		}
		if err != nil {
			return err
		}
		held, err := StartInhibited(s.opts.HoldFile)
		if err != nil {
			return err
		}
		clock, err := monotonicNow()
		if err != nil {
			return err
		}
		st = u.status(clock)
		st.StartInhibited, st.SupportsReadOnlyStart = held, u.supportsReadOnlyStart(ReadOnlyEnvPath(filepath.Dir(s.opts.HoldFile)))
		return nil
	})
	return st, err
}

// InhibitStart writes the hold file, stops the sockets that would start the server,
// and ends a restart that is pending. A running server is left to End.
func (s *Systemd) InhibitStart(ctx context.Context) error {
	return withSystemd(ctx, requestTimeout, "block mysqld restarts", func(ctx context.Context, c *dbus.Conn) error {
		u, err := s.hold(ctx, c)
		if err != nil || u.pid != 0 || u.isDown() {
			return err
		}
		// Between two starts, or on the way to the first: no server yet.
		wait, err := stopUnit(ctx, c, u.id)
		if err != nil {
			return err
		}
		return wait(ctx)
	})
}

// hold returns the unit as it was found after everything that could start it
// was shut off.
func (s *Systemd) hold(ctx context.Context, c *dbus.Conn) (unit, error) {
	u, err := queryUnit(ctx, c, s.opts.Unit)
	if err != nil {
		return u, err
	}
	active, err := filterActiveUnits(ctx, c, u.triggers)
	if err != nil {
		return u, err
	}
	dependents, err := findActiveDependents(ctx, c, u)
	if err != nil {
		return u, err
	}
	if err := writeHoldFile(s.opts.HoldFile, active, dependents); err != nil {
		return u, err
	}
	for _, name := range active {
		s.opts.Logger.Info("stopping a unit that could start mysqld", "unit", name)
		wait, err := stopUnit(ctx, c, name)
		if err == nil {
			err = wait(ctx)
		}
		if err != nil {
			return u, err
		}
	}
	return queryUnit(ctx, c, s.opts.Unit)
}

// Stop ends p, if the unit runs it. To kill, it asks for the stop first and
// does not wait for it: while that job is pending no restart follows, whatever
// Restart= says; the kill then makes it short.
func (s *Systemd) Stop(ctx context.Context, p *Process, how StopMode) error {
	return watchShutdown(ctx, p, ShutdownStallTimeout, func(ctx context.Context) error { return s.stop(ctx, p, how) })
}

func (s *Systemd) stop(ctx context.Context, p *Process, how StopMode) error {
	return withSystemd(ctx, maxWaitTimeout, "stop mysqld", func(ctx context.Context, c *dbus.Conn) error {
		if err := s.checkOwnsProcess(ctx, c, p); err != nil {
			return err
		}
		u, err := s.hold(ctx, c)
		if err != nil {
			return err
		}
		// Once more: from here on nothing starts another one.
		if err := s.checkOwnsProcess(ctx, c, p); err != nil {
			return err
		}
		wait, err := stopUnit(ctx, c, u.id)
		if err != nil {
			return err
		}
		if how == Kill {
			if err := c.KillUnitWithTarget(ctx, u.id, dbus.All, int32(unix.SIGKILL)); err != nil {
				s.opts.Logger.Debug("cannot kill all processes of the unit", "unit", u.id, "error", err)
			}
			if err := p.sendStopSignal(Kill); err != nil {
				return err
			}
		}
		if err := wait(ctx); err != nil {
			return err
		}
		if err := p.WaitForExit(ctx); err != nil {
			return err
		}
		if u, err = queryUnit(ctx, c, u.id); err != nil {
			return err
		}
		if u.pid != 0 || !u.isDown() {
			return fmt.Errorf("process %d exited, but %s is %s", p.PID, u.id, u)
		}
		return p.removeSockets(ctx)
	})
}

// checkOwnsProcess says that p is a process of the unit, or has ended and the unit runs
// no other.
func (s *Systemd) checkOwnsProcess(ctx context.Context, c *dbus.Conn, p *Process) error {
	u, err := queryUnit(ctx, c, s.opts.Unit)
	if err != nil {
		return err
	}
	if err := p.handle.CheckExists(); errors.Is(err, unix.ESRCH) {
		if u.pid != 0 && u.pid != p.PID {
			return fmt.Errorf("%w: asked to stop process %d, but %s runs process %d", ErrOtherProcess, p.PID, u.id, u.pid)
		}
		return nil
	}
	if u.pid == p.PID {
		return nil
	}
	// Not the main process: that may be a script around mysqld.
	name, err := c.GetUnitNameByPID(ctx, uint32(p.PID))
	if err != nil {
		return fmt.Errorf("%w: asked to stop process %d, but %s runs process %d: %w", ErrOtherProcess, p.PID, u.id, u.pid, err)
	}
	if name != u.id {
		return fmt.Errorf("%w: asked to stop process %d, which belongs to %s and not to %s", ErrOtherProcess, p.PID, name, u.id)
	}
	return nil
}
