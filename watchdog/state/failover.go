package state

import (
	"strconv"
	"time"
)

// WriteLease is the terms on which a primary is open under policy.failover: auto. The primary has them
// recorded itself, once it keeps to them: no other is ever failed over. They hold all that the others
// cannot ask it any more then.
type WriteLease struct {
	// FailoverAfter is policy.failover_after, and Members are all nodes, a majority of which renews the lease.
	FailoverAfter time.Duration `json:"after"`
	Members       []string      `json:"members"`
	// Events and SemiSync are as in Switch.
	Events   []Event           `json:"events,omitempty"`
	SemiSync map[string]string `json:"semi_sync,omitempty"`
	// Scheduler says that the primary's event scheduler runs those events.
	Scheduler bool `json:"scheduler,omitempty"`
	// DegradedSince is when the failover was after which not all nodes have followed yet; absent: they have.
	DegradedSince Stamp `json:"unwhole,omitzero"`
}

// TTL is how long a renewal lasts. What is left of After is for comparing the replicas.
func (l *WriteLease) TTL() time.Duration { return l.FailoverAfter * 7 / 10 }

// RequiredAcks is how many replicas have to acknowledge a commit, where semi-sync is on.
func (l *WriteLease) RequiredAcks() int { return wants(l.SemiSync) }

// SemiSyncOutlasts says that semi-sync keeps a primary that is cut off from acknowledging anything by itself until
// its lease has ended, though a commit has waited so long before.
func (l *WriteLease) SemiSyncOutlasts(waited time.Duration) bool {
	ms, _ := strconv.ParseFloat(l.SemiSync["timeout"], 64)
	return ms > float64((l.TTL()+waited).Milliseconds()) && l.SemiSync["wait_no_replica"] != "OFF"
}

// ExposesWaitingCommits says that other sessions see a commit before a replica has it. A client that
// retries an idempotent write then receives an OK at once, for a row that a failover can lose.
func (l *WriteLease) ExposesWaitingCommits() bool { return l.SemiSync["wait_point"] == "AFTER_COMMIT" }

// CurrentLease is the record's lease, nil without one or without a record.
func (p *PrimaryRecord) CurrentLease() *WriteLease {
	if p == nil {
		return nil
	}
	return p.Lease
}

// Failover is what a switch tells beyond a planned one, where the old primary has had no part in it.
type Failover struct {
	// Cause is the condition that it was in, and LastAliveAt its last sign of life.
	Cause       ID    `json:"cause" tell:"all"`
	LastAliveAt Stamp `json:"died"`
	// Lossless says that the next primary has all that was acknowledged. Else MissingGTIDs is what it is
	// known to lack; what else the old one had not sent shows when that is back.
	Lossless     bool   `json:"lossless"`
	MissingGTIDs string `json:"lacks" tell:"always,all"`
	// WritableAt is when the next primary took writes; absent before.
	WritableAt Stamp `json:"opened"`
	// PromotedAt is the GTID set of the new primary when it was promoted; empty from older releases.
	PromotedAt string `json:"promoted_at,omitempty" tell:"-"`
	// Missing starts as a count of Lacks, and is replaced when the former primary returns.
	Missing Missing `json:"missing,omitzero" tell:"all"`
	// AckedBy is the operator who has acknowledged the data loss.
	AckedBy string `json:"acked_by,omitempty" tell:"all"`
}

// LastFailover is what the last switch tells as a failover, nil where it is none.
func (p *PrimaryRecord) LastFailover() *Failover {
	if p.Stage() == "" {
		return nil
	}
	return p.RoleChange.Failover
}

// WriteDowntime is how long it was from the last sign of life to the opening.
func (f *Failover) WriteDowntime() time.Duration { return max(0, f.WritableAt.Sub(f.LastAliveAt.Time)) }

// CauseMessage says what became of the old primary.
func (f *Failover) CauseMessage(node string) string {
	switch f.Cause {
	case ShutDown:
		return node + " was shut down (run `resilver switch` first to avoid the downtime)"
	case SidecarUnreachable:
		return node + " became unreachable (host down or network partition)"
	case PrimaryBehind:
		return "mysqld on " + node + " crashed and may have lacked rows after its restart"
	case ProbeTimedOut:
		return "mysqld on " + node + " hung"
	}
	return "mysqld on " + node + " crashed"
}

// FailoverBlocker is the gravest condition that keeps a node from taking a dead primary's place; one
// without an id where there is none. That it has no source any more, and is behind, goes without
// saying then, and what it has of its own is asked anew.
func (s State) FailoverBlocker() Condition {
	for _, c := range s.Blockers(Promote | PromoteFirst) {
		ofTheDeath := c.Thread == receiver || c.ID == ReceiverStopped || c.ID == NotReplicating || c.ID == NoSource || c.Is(cutOff) || c.Is(between) && !c.Is(NeedsReadOnly)
		if !ofTheDeath {
			return c
		}
	}
	return s.first(func(c Condition) bool { return c.Is(HostFault) })
}

// whyNoFailover is what a node says of a dead primary that is not replaced; without an id where none does.
func (v View) whyNoFailover(fresh time.Duration) Condition {
	for _, name := range append([]string{v.Self}, v.Names()...) {
		n := v.Nodes[name]
		if c := n.ReportedState().Get(FailoverBlocked); c.ID != "" && n.Fresh(fresh) && c.Source == v.Primary.Node {
			return c
		}
	}
	return Condition{}
}

// TriggerFailover is of the history's record of one. It has held no lease, and is in no budget.
const TriggerFailover = "failover"

// StartFenceHint says how to start the fence process on a node.
func StartFenceHint(node string) string {
	return "on " + node + ", run `systemctl start resilver-fence`; without systemd, restart `resilver supervise` or run `resilver fence` beside the sidecar"
}
