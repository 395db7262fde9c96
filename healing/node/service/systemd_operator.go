package service

import (
	"context"
	"fmt"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"
)

// packageLocks are held by package managers while they work: dpkg and apt
// (dpkg(1)), rpm.
var packageLocks = []string{"/var/lib/dpkg/lock", "/var/lib/dpkg/lock-frontend", "/var/lib/rpm/.rpm.lock", "/usr/lib/sysimage/rpm/.rpm.lock"}

// OperatorActive says whether an operator or a package manager is at work on the server,
// and what shows it: then resilver leaves it alone. What resilver holds itself
// does not count.
func (s *Systemd) OperatorActive(ctx context.Context) (at bool, reason string, err error) {
	err = withSystemd(ctx, askTimeout, "check for operator activity", func(ctx context.Context, c *dbus.Conn) error {
		u, err := unitOf(ctx, c, s.o.Unit)
		if err != nil {
			return err
		}
		held, err := StartInhibited(s.o.HoldFile)
		if err != nil {
			return err
		}
		if reason = u.operator(held); reason == "" {
			reason, err = packagesChange(packageLocks)
		}
		return err
	})
	return reason != "", reason, err
}

// operator is what the unit itself shows of an operator at work on it.
func (u unit) operator(held bool) string {
	switch {
	case u.load == loadMasked, strings.HasPrefix(u.file, loadMasked): // seen from an alias only the second
		return u.id + " is masked"
	case held || u.running() && u.active != stateDeactivating || u.active == stateActivating:
		return ""
	case u.stale:
		return u.id + " has changed on disk since systemd loaded it, possibly in an upgrade"
	case u.active == stateDeactivating:
		return u.id + " is being stopped"
	case u.active == stateInactive && u.result == resultSuccess && u.job:
		return ""
	case u.active == stateInactive && u.result == resultSuccess && u.up:
		return u.id + " was stopped"
	case u.active == stateInactive && u.result == resultSuccess:
		return u.id + " has not been started since boot"
	}
	return ""
}

// packagesChange says which package manager holds its lock.
func packagesChange(locks []string) (string, error) {
	for _, path := range locks {
		pid, held, err := lockOn(path)
		if err != nil {
			return "", err
		}
		if held {
			return fmt.Sprintf("a package manager is running: process %d holds %s", pid, path), nil
		}
	}
	return "", nil
}
