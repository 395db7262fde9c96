package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"golang.org/x/sys/unix"
)

// ErrWouldSocketActivate means that mysqld is down, and that a connection to its socket would make systemd start it.
var ErrWouldSocketActivate = errors.New("mysqld is stopped, and connecting to its socket would start it (socket activation)")

// MayConnect returns nil if it is safe to connect to mysqld's socket. It returns [ErrWouldSocketActivate] if the
// connection would make systemd start a server that an operator has stopped (socket activation). Other service managers
// never do that.
func MayConnect(ctx context.Context, manager Service) error {
	if systemd, ok := manager.(*Systemd); ok {
		return systemd.mayConnect(ctx)
	}
	return nil
}

// mayConnectTimeout is short, so that a hung systemd does not make a healthy mysqld appear hung.
const mayConnectTimeout = 300 * time.Millisecond

// mayConnect returns [ErrWouldSocketActivate] if a connection to mysqld's socket would make systemd start mysqld. That
// is the case if mysqld is down or stopping and has an active socket unit, such as Debian's mariadb.socket. A stopping
// server no longer accepts connections, so systemd would find one waiting and start mysqld again. If systemd does not
// answer, as during a daemon-reload, mayConnect uses the unit's last known state.
func (s *Systemd) mayConnect(ctx context.Context) error {
	wouldActivate := false
	err := withSystemd(ctx, mayConnectTimeout, "list socket units", func(ctx context.Context, conn *dbus.Conn) error {
		unit, err := queryUnit(ctx, conn, s.opts.Unit)
		// Once a unit is masked, an alias of it becomes a unit of its own, which is down even while mysqld runs.
		if last := s.lastUnit.Load(); err == nil && unit.hidesSockets() && last != nil && last.id != unit.id {
			unit, err = queryUnit(ctx, conn, last.id)
		}
		if err != nil {
			return err
		}
		s.lastUnit.Store(&unit)
		if !unit.isDownOrStopping() || s.stopIsDelayed(&unit) {
			return nil
		}

		sockets, err := filterActiveUnits(ctx, conn, unit.triggers)
		wouldActivate = len(sockets) > 0 || unit.hidesSockets()
		return err
	})
	if err != nil {
		last := s.lastUnit.Load()
		wouldActivate = last.mayBeSocketActivated() && !s.stopIsDelayed(last)
		s.opts.Logger.Debug("cannot determine whether a connection would start mysqld", "believed", wouldActivate, "error", err)
	}

	if wouldActivate {
		return ErrWouldSocketActivate
	}
	return nil
}

// AllowConnectionsDuringStop lets the sidecar connect to mysqld although mysqld's unit is stopping, until done is
// called. Normally [MayConnect] forbids that, because the connection could make systemd start mysqld again. Call it
// only while the unit's ExecStop command is waiting for the sidecar. systemd does not signal mysqld during that wait,
// so connecting is safe.
func (s *Systemd) AllowConnectionsDuringStop() (done func()) {
	s.stopDelays.Add(1)
	return func() { s.stopDelays.Add(-1) }
}

// stopIsDelayed reports whether mysqld still runs although its unit u is stopping, because the unit's ExecStop command
// is waiting for the sidecar. s.stopDelays counts such waits. u.pid is checked because systemd also runs ExecStop after
// mysqld has exited.
func (s *Systemd) stopIsDelayed(u *unit) bool {
	return s.stopDelays.Load() > 0 && u.subState == subStop && u.pid != 0
}

// isDownOrStopping reports whether mysqld accepts no connections, or soon will not.
func (u unit) isDownOrStopping() bool { return u.isDown() || u.activeState == stateDeactivating }

// hidesSockets reports whether the unit may have socket units that systemd does not list. That is the case while the unit
// is masked, and while it is being unmasked, when its load state is "error".
func (u unit) hidesSockets() bool { return u.loadState == loadMasked || u.loadState == loadError }

// mayBeSocketActivated estimates whether a connection would make systemd start mysqld. u is the last known state of
// mysqld's unit, and may be outdated. The result is false if u is nil or the unit has no socket units. Otherwise it is
// true if u shows mysqld as down or stopping, or if u's process has exited since.
func (u *unit) mayBeSocketActivated() bool {
	if u == nil {
		return false
	}
	mayHaveSockets := len(u.triggers) > 0 || u.hidesSockets()
	if !mayHaveSockets {
		return false
	}
	return u.isDownOrStopping() || u.pid != 0 && errors.Is(unix.Kill(u.pid, 0), unix.ESRCH)
}

// RestartLoopSockets returns the active socket units that would endlessly restart a mysqld that fails during startup.
// systemd keeps a connection that was waiting when mysqld died, and starts mysqld again for it.
func (s *Systemd) RestartLoopSockets(ctx context.Context) (sockets []string, err error) {
	err = withSystemd(ctx, requestTimeout, "list socket units", func(ctx context.Context, conn *dbus.Conn) error {
		unit, err := queryUnit(ctx, conn, s.opts.Unit)
		if err != nil {
			return err
		}

		for _, name := range unit.triggers {
			properties, err := conn.GetAllPropertiesContext(ctx, name)
			if err != nil {
				return fmt.Errorf("read %s: %w", name, err)
			}
			if keepsPendingConnections(properties) {
				sockets = append(sockets, name)
			}
		}
		return nil
	})
	return sockets, err
}

// keepsPendingConnections reports whether a socket unit is active, and would keep the connections that are waiting when
// its service exits. It does so unless FlushPending= is set, which exists since systemd 247; see systemd.socket(5).
func keepsPendingConnections(properties map[string]any) bool {
	return parseUnit(properties).isActiveOrStarting() && !property[bool](properties, "FlushPending")
}
