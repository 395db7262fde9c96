package consensus

import "resilver/watchdog/state"

// A switchover may run while the holder of the rebuild lease only copies. It excludes the lease's critical phase:
// whichever of the two is committed first makes the leader refuse the other.

// switchoverBlocker returns the reason why this switchover must not start now, or "" if it may. It considers only work
// that runs under a lease, such as a rebuild or a row repair.
func (s *clusterState) switchoverBlocker(change *state.RoleChange) string {
	switch {
	case s.RecoverySerial != 0: // just after a quorum recovery, an earlier lease may still be valid
		return "a rebuild may be in progress"
	case s.RepairLease != nil:
		return s.RepairLease.Holder + " is repairing rows"
	case s.Lease == nil:
		return ""
	}

	forShutdown := change.By == state.ByShutdown
	if s.Lease.Holder == change.To && !s.Lease.YieldsToShutdown(forShutdown) {
		return change.To + " holds the rebuild lease"
	}
	return s.Lease.SwitchoverBlocker(forShutdown)
}

// switchoverInProgress reports whether a switchover, as opposed to a failover or a restore, has begun and not ended.
func (s *clusterState) switchoverInProgress() bool {
	return s.Primary != nil && s.Primary.ChangeInProgress() && s.Primary.LastFailover() == nil && s.Primary.RoleChange.Restore == nil
}
