package model

import (
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Limits on what Raft records about one node's drift.
const (
	maxDrifts      = 8
	maxDriftTables = 20
)

// Drift is a period in which a node's data may have differed from the primary's. A backup that was cloned from the node
// in that period may have the same wrong rows.
type Drift struct {
	// Since is when the data was last known to be equal, or zero. Until is when it was last known to differ.
	Since state.Stamp `json:"since,omitzero"`
	Until state.Stamp `json:"until"`
	// Tables are the first of those that are known to differ, sorted. A stopped replication thread names none.
	Tables []string `json:"tables,omitempty"`
}

// Overlaps reports whether the drift may have existed at some time between from and until.
func (d Drift) Overlaps(from, until time.Time) bool {
	return !d.Since.After(until) && !d.Until.Before(from)
}

// Equal reports whether two drifts are the same.
func (d Drift) Equal(other Drift) bool {
	return d.Since.Equal(other.Since.Time) && d.Until.Equal(other.Until.Time) && slices.Equal(d.Tables, other.Tables)
}

// DriftsOf returns the periods in which the node has drifted, oldest first. To those that Raft has, it adds what the
// node's scans have found, its present state, and the faults in its history, which may have been fixed too quickly to be
// seen. The result is the same once Raft has it.
func DriftsOf(node string, cluster ConsensusState, current state.State, scanned []Drift) []Drift {
	drifts := slices.Clone(cluster.Backups.Drifts[node])
	add := func(d Drift) {
		d.Since = later(d.Since, lastClone(cluster.History, node, d.Until))
		drifts = mergeDrift(drifts, d)
	}
	// A fault says nothing about when the drift began, but a scan may have said so already.
	addFault := func(noticed, until state.Stamp, tables []string) {
		d := Drift{Until: later(noticed, until), Tables: tables}
		if i := slices.IndexFunc(drifts, func(known Drift) bool { return known.Overlaps(noticed.Time, d.Until.Time) }); i >= 0 {
			d.Since = drifts[i].Since
		}
		add(d)
	}

	for _, d := range scanned {
		add(d)
	}
	for _, c := range current.Conditions {
		if c.Is(state.Drifted) && !c.Is(state.ChecksumMismatch) && !c.Since.IsZero() {
			addFault(c.Since, c.Since, nil)
		}
	}
	for _, r := range slices.Backward(cluster.History) {
		if r.Node != node || !r.Cause.Reason.Is(state.Drifted) {
			continue
		}
		var tables []string
		if r.Repaired != nil {
			tables = r.Repaired.Tables
		}
		addFault(r.Cause.Since, r.Started, tables)
	}
	return drifts[max(0, len(drifts)-maxDrifts):]
}

// lastClone returns when a clone last replaced the node's data before a time, or zero.
func lastClone(history []Record, node string, before state.Stamp) state.Stamp {
	for _, r := range history {
		if r.Node == node && r.Outcome == Healed && r.Kind().Reseeds() && !r.ClonesNothing() && r.Ended.Before(before.Time) {
			return r.Ended
		}
	}
	return state.Stamp{}
}

// mergeDrift adds d to drifts, which are sorted and do not overlap, and keeps them so.
func mergeDrift(drifts []Drift, d Drift) []Drift {
	drifts = slices.DeleteFunc(drifts, func(other Drift) bool {
		if !other.Overlaps(d.Since.Time, d.Until.Time) {
			return false
		}
		if other.Since.Before(d.Since.Time) {
			d.Since = other.Since
		}
		d.Until, d.Tables = later(d.Until, other.Until), slices.Concat(d.Tables, other.Tables)
		return true
	})
	d.Tables = slices.Compact(slices.Sorted(slices.Values(d.Tables)))
	d.Tables = d.Tables[:min(len(d.Tables), maxDriftTables)]
	return slices.SortedFunc(slices.Values(append(drifts, d)), func(a, b Drift) int { return a.Until.Compare(b.Until.Time) })
}

func later(a, b state.Stamp) state.Stamp {
	if b.After(a.Time) {
		return b
	}
	return a
}
