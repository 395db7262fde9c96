package state

import (
	"cmp"
	"strconv"
	"time"
)

// PrimaryLease holds the terms under which a primary is writable with policy.failover: auto. The primary
// records them once it enforces them, and only such a primary is failed over. They include everything that
// the other nodes need to know and cannot ask a failed primary.
type PrimaryLease struct {
	// FailoverAfter is policy.failover_after.
	FailoverAfter time.Duration `json:"after"`
	// Members lists all nodes. A quorum of them renews the lease.
	Members []string `json:"members"`
	// Arbiters are the members without mysqld. Raft no longer knows that of a node that has been removed.
	Arbiters []string `json:"arbiters,omitempty" api:"-"`
	// Events and SemiSync have the same meaning as in [RoleChange].
	Events   []Event           `json:"events,omitempty"`
	SemiSync map[string]string `json:"semi_sync,omitempty"`
	// Scheduler is true if the next primary must start its event scheduler.
	Scheduler bool `json:"scheduler,omitempty"`
	// Exceptions are the writes on this primary that semi-sync does not protect.
	Exceptions Exceptions `json:"exceptions,omitzero" api:"-"`
	// UnmanagedReplicas lists this primary's replicas that have no sidecar, for display.
	UnmanagedReplicas string `json:"unmanaged_replicas,omitempty" api:"-"`
	// DegradedSince is the time of the last failover, until all nodes replicate from the new primary or the
	// cooldown has passed. Then it is zero.
	DegradedSince Stamp `json:"unwhole,omitzero"`
}

// TTL returns how long the primary may stay writable after a renewal of its lease. That is 70% of FailoverAfter, the
// delay before a failover. The rest of that delay leaves time to compare the replicas before one is promoted.
func (l *PrimaryLease) TTL() time.Duration { return l.FailoverAfter * 7 / 10 }

// RequiredAcks returns how many replicas must acknowledge a commit if semi-sync is on.
func (l *PrimaryLease) RequiredAcks() int { return requiredAcks(l.SemiSync) }

// SemiSyncOutlasts reports whether commits on a network-partitioned primary keep waiting for semi-sync until its lease
// expires. For that, the semi-sync timeout must be long enough, and the primary must wait even if no replica is
// connected. Otherwise it may fall back to asynchronous replication, and confirm commits that no replica has. The
// parameter waited is how much of the timeout a commit has already used up.
func (l *PrimaryLease) SemiSyncOutlasts(waited time.Duration) bool {
	return semiSyncWaitsLongerThan(l.SemiSync, l.TTL()+waited)
}

// semiSyncWaitsLongerThan reports whether, under these settings, a commit waits longer than d if no replica is connected.
func semiSyncWaitsLongerThan(settings map[string]string, d time.Duration) bool {
	timeoutMillis, _ := strconv.ParseFloat(settings["timeout"], 64)
	return timeoutMillis > float64(d.Milliseconds()) && settings["wait_no_replica"] != "OFF"
}

// ExposesWaitingCommits reports whether other sessions see a commit before a replica has it. A client that
// retries an idempotent write then receives an OK at once, for a row that a failover can lose.
func (l *PrimaryLease) ExposesWaitingCommits() bool {
	return l.SemiSync["wait_point"] == "AFTER_COMMIT"
}

// CurrentLease returns the primary's lease, or nil. p may be nil.
func (p *PrimaryRecord) CurrentLease() *PrimaryLease {
	if p == nil {
		return nil
	}
	return p.Lease
}

// Failover holds the details of a role change in which the old primary took no part.
type Failover struct {
	// Cause is the old primary's condition, and [Failover.LastAliveAt] its last sign of life.
	Cause       ID    `json:"cause" api:"public"`
	LastAliveAt Stamp `json:"died"`
	// StalledAt is when commits stopped, if that was before LastAliveAt; otherwise zero.
	StalledAt Stamp `json:"stalled,omitzero" api:"-"`
	// Lossless is true if the new primary has every acknowledged write. Otherwise [Failover.MissingGTIDs] holds the
	// GTIDs known to be missing. Any others are found when the old primary returns.
	Lossless     bool   `json:"lossless"`
	MissingGTIDs string `json:"lacks" api:"always,public"`
	// Exceptions are those of the old primary. Lossless and Missing do not cover them.
	Exceptions Exceptions `json:"exceptions,omitzero" api:"-"`
	// UnmanagedWarning tells operators how to repoint the old primary's replicas that have no sidecar.
	UnmanagedWarning string `json:"unmanaged_warning,omitempty" api:"-"`
	// SchemaWarning is set if the new primary was promoted although the schema check had failed on it.
	SchemaWarning string `json:"schema_warning,omitempty" api:"-"`
	// ManagedSemiSync is true if resilver managed semi-sync on the old primary.
	ManagedSemiSync bool `json:"managed_semi_sync,omitempty" api:"-"`
	// WritableAt is when the new primary became writable, and zero until then.
	WritableAt Stamp `json:"opened"`
	// LastAliveOffset and WritableOffset convert LastAliveAt and WritableAt to the old primary's clock, which has dated its
	// commits.
	LastAliveOffset ClockOffset `json:"died_offset,omitempty" api:"-"`
	WritableOffset  ClockOffset `json:"opened_offset,omitempty" api:"-"`
	// PromotedGTIDs is the GTID set of the new primary when it was promoted; empty from older releases.
	PromotedGTIDs string `json:"promoted_at,omitempty" api:"-"`
	// Missing starts as a count of [Failover.MissingGTIDs], and is replaced when the former primary returns.
	Missing Missing `json:"missing,omitzero" api:"public"`
	// AckedBy is the operator who has acknowledged the data loss.
	AckedBy string `json:"acked_by,omitempty" api:"public"`
}

// LastFailover returns the details of the last role change if it was a failover, or nil.
func (p *PrimaryRecord) LastFailover() *Failover {
	if p.Stage() == "" {
		return nil
	}
	return p.RoleChange.Failover
}

// LastAliveByOldClock returns LastAliveAt by the old primary's clock.
func (f *Failover) LastAliveByOldClock() time.Time {
	return f.LastAliveOffset.Convert(f.LastAliveAt.Time)
}

// WritableByOldClock returns WritableAt by the old primary's clock.
func (f *Failover) WritableByOldClock() time.Time { return f.WritableOffset.Convert(f.WritableAt.Time) }

// SetWritable records when the new primary became writable, by the clock of the node whose view this is.
func (f *Failover) SetWritable(at time.Time, view View, oldPrimary string) {
	f.WritableAt = StampOf(at)
	f.WritableOffset, _ = view.ClockOffset(oldPrimary, view.Self)
}

// WriteDowntime returns the write downtime, from the old primary's stall or last sign of life until the new one became
// writable.
func (f *Failover) WriteDowntime() time.Duration {
	began := f.LastAliveOffset.Convert(cmp.Or(f.StalledAt, f.LastAliveAt).Time)
	return max(0, f.WritableByOldClock().Sub(began))
}

// CauseMessage describes how the old primary failed.
func (f *Failover) CauseMessage(node string) string {
	switch f.Cause {
	case ShutDown:
		return node + " was shut down without a switchover"
	case SidecarUnreachable:
		return node + " became unreachable (host down or network partition)"
	case PrimaryBehind:
		return "mysqld on " + node + " crashed and may have lacked rows after its restart"
	case ProbeTimedOut:
		return "mysqld on " + node + " hung"
	case Fenced:
		return node + " fenced itself, because it could not reach the other sidecars"
	case DiskHung, DiskUnresponsive, DiskReadOnly:
		return "the disk of " + node + " completed no writes"
	case DiskFull, NoInodes:
		return "the disk of " + node + " was full"
	case SQLPortUnreachable:
		return "the SQL port of " + node + " was unreachable"
	case CommitsStalled:
		return "commits on " + node + " did not complete"
	case CrashLoop:
		return "mysqld on " + node + " kept crashing"
	}
	return "mysqld on " + node + " crashed"
}

// FailoverBlocker returns the most severe condition that disqualifies the node from replacing a failed primary, or the
// zero Condition. Lag, a lost source and a need for repointing do not disqualify it, because they are expected once the
// primary has failed. A host fault, such as a full disk, always does. Errant transactions are not considered here,
// because the failover queries the servers for them.
func (s State) FailoverBlocker() Condition {
	for _, c := range s.Blockers(Promote | PromoteFirst) {
		notReceiving := c.Thread == receiver || c.ID == ReceiverStopped || c.Is(sourceLost)
		notReplicating := c.ID == NotReplicating || c.ID == NoSource
		misplaced := c.Is(betweenRoles) && !c.Is(NeedsReadOnly)
		if !notReceiving && !notReplicating && !misplaced {
			return c
		}
	}
	return s.Find(HostFault)
}

// whyNoFailover returns the [FailoverBlocked] condition that says why the failed primary is not being replaced. It
// takes the first one in a fresh report, trying this node's report first. It returns the zero Condition if no node
// reports one.
func (v View) whyNoFailover(maxAge time.Duration) Condition {
	for _, name := range append([]string{v.Self}, v.Names()...) {
		n := v.Nodes[name]
		if c := n.ReportedState().Get(FailoverBlocked); c.ID != "" && n.Fresh(maxAge) && c.Source == v.Primary.Node {
			return c
		}
	}
	return Condition{}
}

// StartFenceHint returns instructions for starting `resilver fence` on a node. If the sidecar crashes or hangs, that
// process renews the primary's lease or stops its writes.
func StartFenceHint(node string) string {
	return "on " + node + ", run `systemctl start resilver-fence`; without systemd, restart `resilver supervise` or run `resilver fence` beside the sidecar"
}
