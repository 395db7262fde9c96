package service

import (
	"context"
	"fmt"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"
)

// packageLocks are the files that dpkg, apt and rpm lock while they run; see dpkg(1).
var packageLocks = []string{
	"/var/lib/dpkg/lock",
	"/var/lib/dpkg/lock-frontend",
	"/var/lib/rpm/.rpm.lock",
	"/usr/lib/sysimage/rpm/.rpm.lock",
}

// OperatorActive reports whether an operator or a package manager is working on mysqld. If so, reason describes that
// work for the user, and resilver leaves the server alone. A unit that resilver itself keeps stopped does not count.
func (s *Systemd) OperatorActive(ctx context.Context) (active bool, reason string, err error) {
	err = withSystemd(ctx, requestTimeout, "check for operator activity", func(ctx context.Context, conn *dbus.Conn) error {
		unit, err := queryUnit(ctx, conn, s.opts.Unit)
		if err != nil {
			return err
		}
		held, err := StartInhibited(s.opts.HoldFile)
		if err != nil {
			return err
		}

		reason = unit.operatorActivity(held)
		if reason == "" {
			reason, err = packageManagerActivity(packageLocks)
		}
		return err
	})
	return reason != "", reason, err
}

// operatorActivity describes how the unit's state shows that an operator is working on it, for example that it is
// masked or was stopped. It returns "" if nothing shows that. startInhibited is true if resilver itself keeps the unit
// stopped.
func (u unit) operatorActivity(startInhibited bool) string {
	// If the unit is queried by an alias, only the file state shows that it is masked.
	masked := u.loadState == loadMasked || strings.HasPrefix(u.fileState, loadMasked)
	stoppedCleanly := u.activeState == stateInactive && u.result == resultSuccess

	switch {
	case masked:
		return u.id + " is masked"
	case startInhibited || u.isRunningAndNotStopping() || u.activeState == stateActivating:
		return ""
	case u.needsReload:
		return u.id + " has changed on disk since systemd loaded it, possibly in an upgrade"
	case u.activeState == stateDeactivating:
		return u.id + " is being stopped"
	case stoppedCleanly && u.hasJob:
		return "" // it is about to be started
	case stoppedCleanly && u.wasActive:
		return u.id + " was stopped"
	case stoppedCleanly:
		return u.id + " has not been started since boot"
	}
	return ""
}

// packageManagerActivity returns a message if a package manager is running, and otherwise "". It tests whether a
// process holds one of locks, which are the paths of the package managers' lock files.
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
