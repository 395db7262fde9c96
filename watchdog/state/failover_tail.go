package state

import (
	"slices"
	"time"
)

// WriteSpan is a set of transactions, with the earliest and the latest of their timestamps.
type WriteSpan struct {
	GTIDs       string
	First, Last time.Time
}

// LeftOnlyUnacknowledged reports whether managed semi-sync shows that no client received an OK for a commit that the
// failover left behind. f may be nil.
func (f *Failover) LeftOnlyUnacknowledged() bool { return f != nil && f.ManagedSemiSync && f.Lossless }

// TailEvidence is what a node knows about the commits that failed primaries left waiting.
type TailEvidence struct {
	Failovers     []RoleChange // the newest first
	FailoverAfter time.Duration
	// Self is the node's own server, and FencedAt when it was last fenced; zero if that is unknown.
	Self     Observation
	FencedAt time.Time
}

// NeverAcknowledged reports whether errant transactions are commits that were still waiting when their primary failed.
// Anything written on that server afterwards, by an account that bypasses read_only, did succeed.
func (e TailEvidence) NeverAcknowledged(span WriteSpan) bool {
	if span.GTIDs == "" {
		return false
	}

	// A MariaDB server keeps its identity, and may have failed more than once.
	for _, change := range slices.Backward(e.Failovers) {
		end := e.lastWaitingCommit(change)
		if AllWrittenBy(span.GTIDs, change.FromServer) && !span.First.After(end) {
			return change.Failover.LeftOnlyUnacknowledged() && !span.Last.After(end)
		}
	}
	return false
}

// lastWaitingCommit returns the latest time at which the failed primary may have begun a commit with semi-sync on.
func (e TailEvidence) lastWaitingCommit(change RoleChange) time.Time {
	failed := change.Failover.LastAliveAt.Time
	end := failed.Add((&PrimaryLease{FailoverAfter: e.FailoverAfter}).TTL())
	if e.Self.ServerUUID != change.FromServer {
		return end
	}

	// A suspended host is fenced only when it resumes.
	latest := change.StartEpoch == e.Failovers[0].StartEpoch
	if latest && e.FencedAt.After(end) {
		end = e.FencedAt
	}

	// A restart turns semi-sync off.
	if started := e.Self.StartedAt; started.After(failed) && started.Before(end) {
		return started
	}
	return end
}
