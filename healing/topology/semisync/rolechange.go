package semisync

import (
	"time"

	"resilver/watchdog/state"
)

// Promotion describes a replica that is about to be recorded as the primary.
type Promotion struct {
	Candidate string
	Flavor    string
	Nodes     int // the number of data nodes
	// Replicas are the nodes that are expected to connect to the candidate at once.
	Replicas []string
	// Demoted is the old primary in a switchover, which joins the acknowledgers.
	Demoted *state.Acknowledger
}

// AfterPromotion returns the semi-sync record that applies once the replica p.Candidate is the primary. It returns
// current unchanged if resilver does not manage semi-sync. Guaranteed, the number of replicas that have every
// acknowledged commit, is set without asking the replicas. That is safe because the server is configured to wait for
// that many acknowledgements before it becomes writable.
func AfterPromotion(current *state.ManagedSemiSync, p Promotion) *state.ManagedSemiSync {
	if !current.InUse() {
		return current
	}

	next := current.Clone()
	next.ForeignClient = false
	if entry := next.Find(p.Candidate); entry != nil {
		entry.Leaving = true // if the promotion fails, it is still a semi-sync replica
	}
	if p.Demoted != nil {
		next.Put(*p.Demoted)
	}

	expected := count(p.Replicas, next.MustAcknowledge)
	next.WaitFor = max(next.Mode.MinWaitFor(), min(expected, maxWaitFor(p.Flavor, p.Nodes)))
	next.Guaranteed = next.WaitFor
	return stampIfProtectionChanged(current, next)
}

// Lowered returns a copy of the semi-sync record in which commits wait for fewer acknowledgements if too few replicas
// have connected to a new primary. The parameter connected is the number of those replicas. In strict mode, commits
// still wait for one acknowledgement.
func Lowered(current *state.ManagedSemiSync, connected int) *state.ManagedSemiSync {
	next := current.Clone()
	next.WaitFor = min(next.WaitFor, max(connected, next.Mode.MinWaitFor()))
	next.Guaranteed = min(next.Guaranteed, next.WaitFor)
	return stampIfProtectionChanged(current, next)
}

// stampIfProtectionChanged sets next.Since to now if the two semi-sync records differ in whether every commit is
// guaranteed to be on a replica (Protected). It also does so if current is nil. It returns next, which may be nil.
func stampIfProtectionChanged(current, next *state.ManagedSemiSync) *state.ManagedSemiSync {
	if next != nil && (current == nil || current.Protected() != next.Protected()) {
		next.Since = state.StampOf(time.Now())
	}
	return next
}
