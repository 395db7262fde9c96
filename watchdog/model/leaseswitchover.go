package model

import "resilver/watchdog/state"

// YieldsToShutdown reports whether a switchover may ignore this rebuild lease because the primary is being stopped
// (forShutdown). Such a switchover cannot wait. It ignores the lease of any operation that replaces no data: a drill (a
// test rebuild), a backup or a restart.
func (l *LeaseInfo) YieldsToShutdown(forShutdown bool) bool { return forShutdown && !l.ReplacesData() }

// SwitchoverBlocker returns why this rebuild lease keeps a switchover from starting, or "" if it does not. A result of
// "" does not allow the lease's holder to become the new primary. forShutdown says that the switchover is needed
// because the primary is being stopped. The Raft leader and the switchover's own safety check both use this method.
func (l *LeaseInfo) SwitchoverBlocker(forShutdown bool) string {
	switch {
	case l.YieldsToShutdown(forShutdown):
		return ""
	case l.Kind() == state.KindRestart:
		return l.Holder + " is being restarted"
	case l.Kind() == state.KindRollback:
		return l.Holder + " is restoring its old datadir"
	case l.Phase == PhaseCritical:
		return l.Holder + " is in the critical phase of its rebuild"
	case l.Repair:
		return l.Holder + " is repairing rows"
	case l.Flashback:
		return l.Holder + " is rolling back errant transactions"
	case !l.CopyOnly:
		return l.Holder + " is being rebuilt with --wipe-first, or by a sidecar of an older release"
	}
	return ""
}
