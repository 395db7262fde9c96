package service

import (
	"context"
	"errors"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"golang.org/x/sys/unix"
)

// ErrWouldSocketActivate is a server that is down, and that a connection would start.
var ErrWouldSocketActivate = errors.New("mysqld is stopped, and connecting to its socket would start it (socket activation)")

// MayConnect returns ErrWouldSocketActivate where a connection to the server's socket would
// start a server that the operator has stopped. Only systemd listens for one.
func MayConnect(ctx context.Context, s Service) error {
	if m, ok := s.(*Systemd); ok {
		return m.mayConnect(ctx)
	}
	return nil
}

// mayConnectTimeout is short: a server that answers must not seem to hang because
// systemd does.
const mayConnectTimeout = 300 * time.Millisecond

// mayConnect looks for an active socket unit (Debian enables mariadb.socket). A
// connection to a server that is about to end would start it again, too: the server
// accepts it no more, and systemd finds it waiting. Where systemd does not
// answer, as while it reads its units anew, what it said last must do.
func (s *Systemd) mayConnect(ctx context.Context) error {
	asleep := false
	err := withSystemd(ctx, mayConnectTimeout, "list socket units", func(ctx context.Context, c *dbus.Conn) error {
		u, err := queryUnit(ctx, c, s.opts.Unit)
		if err != nil {
			return err
		}
		s.lastUnit.Store(&u)
		if !u.isDownOrStopping() || s.stopIsDelayed(&u) {
			return nil
		}
		sockets, err := filterActiveUnits(ctx, c, u.triggers)
		asleep = len(sockets) > 0 || u.hidesSockets()
		return err
	})
	if err != nil {
		last := s.lastUnit.Load()
		asleep = last.mayBeSocketActivated() && !s.stopIsDelayed(last)
		s.opts.Logger.Debug("cannot determine whether a connection would start mysqld", "believed", asleep, "error", err)
	}
	if asleep {
		return ErrWouldSocketActivate
	}
	return nil
}

// AllowConnectionsDuringStop is for a caller that the unit's ExecStop command waits for. Until done is called,
// mysqld will not be signalled, so connecting to it is safe although the unit is stopping.
func (s *Systemd) AllowConnectionsDuringStop() (done func()) {
	s.stopDelays.Add(1)
	return func() { s.stopDelays.Add(-1) }
}

// stopIsDelayed reports whether mysqld still runs because ExecStop waits for this process. systemd also runs ExecStop
// after mysqld has exited.
func (s *Systemd) stopIsDelayed(u *unit) bool {
	return s.stopDelays.Load() > 0 && u.subState == subStop && u.pid != 0
}

// isDownOrStopping says that no server accepts a connection, or soon none will.
func (u unit) isDownOrStopping() bool { return u.isDown() || u.activeState == stateDeactivating }

// hidesSockets: a masked unit does not say which sockets start it once it is
// unmasked, and while that is done systemd calls it one in error.
func (u unit) hidesSockets() bool { return u.loadState == loadMasked || u.loadState == loadError }

// mayBeSocketActivated is what is believed where systemd does not say more: the unit had ended,
// or its process is gone.
func (u *unit) mayBeSocketActivated() bool {
	return u != nil && (len(u.triggers) > 0 || u.hidesSockets()) && (u.isDownOrStopping() || u.pid != 0 && errors.Is(unix.Kill(u.pid, 0), unix.ESRCH))
}
