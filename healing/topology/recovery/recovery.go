// Package recovery decides what a crash that may have cost rows means for a node and for its
// replicas: whose data are trusted, which comparison is due, and when the doubt ends.
//
// It changes no server. Package mysqld detects the crash, package scan compares and repairs, and
// package role keeps a restarted primary read-only.
package recovery

import (
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Facts are what one decision goes by.
type Facts struct {
	Now          time.Time
	View         state.View
	MaxReportAge time.Duration // how old a report may be
	Local        state.Observation
	Accepted     *model.Acceptance
	Scan         Comparison
}

// Comparison is what comparing this node's rows with the primary's has shown.
type Comparison struct {
	// EqualSince is when the comparison began that found all rows equal; zero if none has.
	EqualSince time.Time
	// Differs says that rows differ now, and Unrepairable that a repair in place will not end that.
	Differs, Unrepairable bool
}

func (f Facts) isPrimary() bool { return f.View.Primary != nil && f.View.Primary.Node == f.View.Self }

// CrashedPrimary is the condition in which another node that is the primary reports its own data
// as unverified; without an id if it does not.
func CrashedPrimary(v state.View) state.Condition {
	primary := v.Nodes[v.PrimaryElsewhere()]
	return primary.ReportedState().Get(state.CrashUnverified)
}

// Progress returns the crash with whatever the facts resolve of it.
func Progress(crash mysqld.Crash, f Facts) mysqld.Crash {
	if !f.isPrimary() {
		crash.PossibleLoss = false // the primary that replaced it is authoritative
		if f.Scan.EqualSince.After(crash.DetectedAt.Time) && CrashedPrimary(f.View).ID == "" {
			crash.Verified = true
		}
		return crash
	}

	if a := f.Accepted; a != nil && a.Node == f.View.Self && a.At.After(crash.DetectedAt.Time) {
		crash.Verified, crash.PossibleLoss = true, false
		return crash
	}
	if crash.Verified || !f.Local.Writable() {
		return crash
	}

	switch confirmed, possible := f.replicasConfirm(crash); {
	case confirmed:
		// After a crash of mysqld alone the binary log is complete, and the replica has applied it.
		crash.Verified, crash.PossibleLoss = true, crash.HostCrashed
	case possible:
		crash.PossibleLoss = true
	default: // no data are better than these, and the other nodes need a reference
		crash.Verified, crash.PossibleLoss = true, true
	}
	return crash
}

// unreachableTimeout is how long a primary's data stay unverified for a node that is down and may be sound.
const unreachableTimeout = 10 * time.Minute

// replicasConfirm says whether a sound replica has found its rows equal to this primary's since the
// crash, and whether one still could.
func (f Facts) replicasConfirm(crash mysqld.Crash) (confirmed, possible bool) {
	for name, n := range f.View.Nodes {
		told := n.ReportedState()
		switch {
		case name == f.View.Self:
		case !n.Fresh(f.MaxReportAge) || !n.Reachable:
			possible = possible || told.Has(state.CrashDispute) || f.Now.Sub(crash.DetectedAt.Time) < unreachableTimeout
		case told.Has(state.CrashUnverified), told.Has(state.Filtered), told.Has(state.Delayed):
		default:
			possible = true
			age := n.Age + n.Time.Sub(n.RowsVerifiedAt.Time) // as an age, because clocks differ
			confirmed = confirmed || !n.RowsVerifiedAt.IsZero() && age < f.Now.Sub(crash.DetectedAt.Time)
		}
	}
	return confirmed, possible
}

// Conditions are those of a node that had this crash; the zero Crash is none.
func Conditions(crash mysqld.Crash, f Facts) (conditions []state.Condition) {
	unverified := crash.DataID != "" && !crash.Verified
	about := func(id state.ID) state.Condition {
		return state.Condition{ID: id, Since: crash.DetectedAt, Object: crash.Setting, Node: f.View.Self}
	}
	if unverified {
		conditions = append(conditions, about(state.CrashUnverified))
	}
	if f.isPrimary() {
		if crash.PossibleLoss {
			conditions = append(conditions, about(state.CrashPossibleLoss))
		}
		return conditions
	}

	shown := state.FromObservation(f.Local)
	primaryCrashed := CrashedPrimary(f.View).ID != ""
	switch {
	case unverified && !primaryCrashed && (f.Scan.Unrepairable || shown.Is(state.Diverged) || shown.Has(state.StoppedByErrant)):
		conditions = append(conditions, about(state.CrashDamaged))
	case !unverified && primaryCrashed && (f.Scan.Differs || shown.Is(state.NeedsCopy)):
		conditions = append(conditions, state.Condition{ID: state.CrashDispute, Node: f.View.Primary.Node, Object: f.View.Self})
	}
	return conditions
}
