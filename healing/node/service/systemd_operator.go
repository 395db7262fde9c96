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
	err = withSystemd(ctx, requestTimeout, "check for operator activity", func(ctx context.Context, c *dbus.Conn) error {
		u, err := queryUnit(ctx, c, s.opts.Unit)
		if err != nil {
			return err
		}
		held, err := StartInhibited(s.opts.HoldFile)
		if err != nil {
			return err
		}
		if reason = u.operatorActivity(held); reason == "" {
			reason, err = packageManagerActivity(packageLocks)
		}
		return err
	})
	return reason != "", reason, err
}

// operatorActivity is what the unit itself shows of an operator at work on it.
func (u unit) operatorActivity(held bool) string {
	switch {
	case u.loadState == loadMasked, strings.HasPrefix(u.fileState, loadMasked): // seen from an alias only the second
		return u.id + " is masked"
	case held || u.isRunning() && u.activeState != stateDeactivating || u.activeState == stateActivating:
		return ""
	case u.needsReload:
		return u.id + " has changed on disk since systemd loaded it, possibly in an upgrade"
	case u.activeState == stateDeactivating:
		return u.id + " is being stopped"
	case u.activeState == stateInactive && u.result == resultSuccess && u.hasJob:
		return ""
	case u.activeState == stateInactive && u.result == resultSuccess && u.wasActive:
		return u.id + " was stopped"
	case u.activeState == stateInactive && u.result == resultSuccess:
		return u.id + " has not been started since boot"
	}
	return ""
}

// packageManagerActivity says which package manager holds its lock.
func packageManagerActivity(locks []string) (string, error) {
	for _, path := range locks {
		pid, held, err := readFileLock(path)
		if err != nil {
			return "", err
		}
		if held {
			return fmt.Sprintf("a package manager is running: process %d holds %s", pid, path), nil
		}
	}
	return "", nil
}
