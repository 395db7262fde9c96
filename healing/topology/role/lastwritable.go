package role

import (
	"cmp"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file determines what the primary had before it failed or restarted.

// lastWritable returns when any node last saw the primary writable, with the newest GTIDs that were seen on it while
// writable. It ignores reports from before the primary's promotion, and returns the zero value if there are no others.
func (p *failoverPlan) lastWritable() (last model.LastWritable) {
	answers := p.witnesses()
	if p.oldPrimary != nil {
		answers[p.record.Node] = p.oldPrimary
	}

	var withGTIDs model.LastWritable
	for _, status := range answers {
		if status.History == nil {
			continue
		}
		seen := status.History.LastWritable
		if seen.ServerUUID != p.record.ServerUUID || !p.record.SincePromotion(seen.Epoch, seen.At) {
			continue
		}
		if seen.At.After(last.At.Time) {
			last = seen
		}
		if seen.Executed != "" && seen.At.After(withGTIDs.At.Time) { // gossip omits a long set
			withGTIDs = seen
		}
	}
	last.Executed = withGTIDs.Executed
	return last
}

// startPosition returns the GTIDs that the primary had when it was promoted, or when an operator later declared it the
// source of truth with `resilver accept`. It returns "" if they are unknown.
func (p *failoverPlan) startPosition() string {
	if accepted := p.consensus.Accepted; accepted.AppliesTo(p.record) {
		return accepted.Position.Executed
	}
	if failover := p.record.LastFailover(); p.record.PromotedGTIDs == "" && failover != nil { // from an older release
		return failover.PromotedGTIDs
	}
	return p.record.PromotedGTIDs
}

// primaryHad returns GTIDs that the primary is known to have had before it failed or restarted, whichever server wrote
// them. So a replica that has these GTIDs has them rightfully: they are neither errant nor discarded. It uses the
// newest of three sets: the primary's GTIDs when it was last seen writable, at its promotion, or at a later `resilver
// accept`. An older set could be wrong. The primary may have lost transactions since, as in a reset of its binary logs,
// and then continued to take writes.
func (p *failoverPlan) primaryHad() string {
	last := p.lastWritable()
	if accepted := p.consensus.Accepted; accepted.AppliesTo(p.record) && last.At.Before(accepted.Position.At.Time) {
		return p.startPosition()
	}
	return cmp.Or(last.Executed, p.startPosition())
}

// joinGTIDs returns the union of two sets, without merging their intervals.
func joinGTIDs(a, b string) string { return strings.Trim(a+","+b, ",") }

// downtimeStart returns when the write downtime of this restarted primary began. That is when this sidecar last saw the
// server writable or, if it never did, when another sidecar did. If none did, it is when mysqld started.
func (r *Reconciler) downtimeStart(check *restartCheck) state.Stamp {
	return state.StampOf(cmp.Or(r.lastWritableObs.At, check.lastWritable().At.Time, check.primary.StartedAt))
}
