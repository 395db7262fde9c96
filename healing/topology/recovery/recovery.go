package recovery

import (
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// unreachableTimeout is how long after a crash the primary's data stays unverified while it waits for
// an unreachable node, whose data may be intact.
const unreachableTimeout = 10 * time.Minute

// Facts is the input of [UpdateCrash] and [Conditions].
type Facts struct {
	Now          time.Time
	View         state.View
	MaxReportAge time.Duration     // older gossip reports are stale
	Local        state.Observation // this node's server
	Accepted     *model.Acceptance // the last `resilver accept`, if any
	Scan         pass.RowComparison
}

func (f Facts) isPrimary() bool { return f.View.Primary != nil && f.View.Primary.Node == f.View.Self }

// CrashedPrimary returns the primary's [state.CrashUnverified] condition, which says that it has crashed and its rows
// have not been verified since. It returns the zero Condition if the primary reports none, or if this node is the
// primary.
func CrashedPrimary(view state.View) state.Condition {
	primary := view.Nodes[view.PrimaryElsewhere()]
	return primary.ReportedState().Get(state.CrashUnverified)
}

// UpdateCrash returns the record of this node's crash, with Verified and PossibleLoss updated from the current state of
// the cluster. After a crash, a server may lack rows of transactions in its GTID set. Verified means that this is no
// longer suspected. PossibleLoss means that this node is the primary, and may have lost writes. A replica is verified
// once its rows are found equal to the primary's, unless the primary has an unverified crash too. A primary is verified
// by `resilver accept`, or by an intact replica with equal rows. It also counts as verified when no replica is left
// that could confirm its rows.
func UpdateCrash(crash mysqld.Crash, f Facts) mysqld.Crash {
	if !f.isPrimary() {
		crash.PossibleLoss = false // the primary that replaced this node is authoritative
		// A comparison that is dated in the future is from before the clock was set back.
		if equal := f.Scan.EqualSince; equal.After(crash.DetectedAt.Time) && !equal.After(f.Now) && CrashedPrimary(f.View).ID == "" {
			crash.Verified = true
		}
		return crash
	}

	if f.acceptedSince(crash) {
		crash.Verified = true
		crash.PossibleLoss = false
		return crash
	}
	if crash.Verified || !f.Local.Writable() {
		return crash
	}

	confirmed, possible := f.replicasConfirm(crash)
	switch {
	case confirmed:
		// If only mysqld crashed, the binary log is complete and the replica has applied it.
		crash.Verified = true
		crash.PossibleLoss = crash.HostCrashed
	case possible:
		crash.PossibleLoss = true
	default:
		// No node has better data, and the replicas need a source of truth.
		crash.Verified = true
		crash.PossibleLoss = true
	}
	return crash
}

// acceptedSince reports whether an operator has declared this node the source of truth since its crash. That is so if
// the decision is about the mysqld that runs now.
func (f Facts) acceptedSince(crash mysqld.Crash) bool {
	if f.Accepted == nil || f.Accepted.Node != f.View.Self {
		return false
	}
	if f.Accepted.Position.RunID != "" && f.Local.RunID != "" {
		return f.Accepted.Position.RunID == f.Local.RunID
	}
	return f.Accepted.At.After(crash.DetectedAt.Time)
}

// replicasConfirm reports whether an intact replica has found its rows equal to this primary's since
// the crash, and whether such a confirmation is still possible.
func (f Facts) replicasConfirm(crash mysqld.Crash) (confirmed, possible bool) {
	sinceCrash := f.Now.Sub(crash.DetectedAt.Time)

	for name, node := range f.View.Nodes {
		if name == f.View.Self {
			continue
		}

		reported := node.ReportedState()
		switch {
		case !node.Fresh(f.MaxReportAge) || !node.Reachable:
			if reported.Has(state.CrashDispute) || sinceCrash < unreachableTimeout {
				possible = true
			}
		case reported.Has(state.CrashUnverified), reported.Has(state.Filtered), reported.Has(state.Delayed):
			// This replica's rows prove nothing about the primary's.
		default:
			possible = true
			if at := node.RowsVerifiedAt; !at.IsZero() && !at.After(node.Time.Time) && node.AgeOf(at) < sinceCrash {
				confirmed = true
			}
		}
	}
	return confirmed, possible
}

// Conditions returns the conditions for this node's status that result from a crash of this node or of the primary.
// crash is zero if this node has not crashed.
func Conditions(crash mysqld.Crash, f Facts) (conditions []state.Condition) {
	crashCondition := func(id state.ID) state.Condition {
		return state.Condition{ID: id, Since: crash.DetectedAt, Object: crash.Setting, Node: f.View.Self}
	}

	unverified := crash.DataID != "" && !crash.Verified
	if unverified {
		conditions = append(conditions, crashCondition(state.CrashUnverified))
	}
	if f.isPrimary() {
		if crash.PossibleLoss {
			conditions = append(conditions, crashCondition(state.CrashPossibleLoss))
		}
		return conditions
	}

	// If either this replica or the primary has crashed, but not both, different rows are blamed on the crashed one
	// (invariant 19).
	local := state.FromObservation(f.Local)
	primaryCrashed := CrashedPrimary(f.View).ID != ""
	switch {
	case unverified && !primaryCrashed:
		if f.Scan.Unrepairable || local.Is(state.Diverged) || local.Has(state.StoppedByErrant) {
			conditions = append(conditions, crashCondition(state.CrashDamaged))
		}
	case !unverified && primaryCrashed:
		if f.Scan.Differs || local.Is(state.NeedsCopy) {
			dispute := state.Condition{ID: state.CrashDispute, Node: f.View.Primary.Node, Object: f.View.Self}
			conditions = append(conditions, dispute)
		}
	}
	return conditions
}
