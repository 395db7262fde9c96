package model

import (
	"fmt"
	"strings"

	"resilver/watchdog/state"
)

// Result is how it ended, for people.
func (r *Record) Result() Result {
	if r.Trigger == state.TriggerScan && r.Outcome == Passed {
		return Healed
	}
	return r.Outcome
}

// ReplacesData says that the record is of a rebuild or a rollback: what becomes of a node's data
// then is not told by a drill, nor by rows that were repaired.
func (r *Record) ReplacesData() bool {
	return !r.IsDrill() && r.Trigger != state.TriggerScan && r.Failover == nil
}

// ScanStatus is how far all rows of a replica were compared with the primary's.
type ScanStatus struct {
	// DisabledReason is why no rows are compared here at all; empty: they are.
	DisabledReason string `json:"off"`
	// VerifiedAt is when the comparison began by which each table was found equal, the earliest
	// of them: Oldest. Absent: some table was not compared yet.
	VerifiedAt state.Stamp `json:"proven"`
	Oldest     string      `json:"oldest"`
	// Overdue says that Oldest was not compared for longer than scan.every.
	Overdue bool `json:"overdue"`
	// Tables can be compared, Todo of them are to be, now; Bytes are what those hold, about,
	// and Done how much of it was read.
	Tables int   `json:"tables"`
	Todo   int   `json:"todo"`
	Bytes  int64 `json:"bytes"`
	Done   int64 `json:"done"`
	// Table is the one that is being compared, and WaitReason why it does not go on now.
	Table      string `json:"table"`
	WaitReason string `json:"waits"`
	// Requested are those that an operator waits for.
	Requested int `json:"asked"`
	// Skipped are tables that are not compared: they cannot be, or verify.exclude names them.
	Skipped []SkippedTable `json:"left_out"`
	Diffs   []TableDiff    `json:"differ"`
	// Failed are tables that could be compared, and were not the last time.
	Failed []SkippedTable `json:"failed"`
	// Repaired are tables whose rows were repaired a moment ago, with how they differed.
	Repaired []TableDiff `json:"repaired"`
}

// TableDiff is a table whose rows are not the primary's.
type TableDiff struct {
	TableName
	RowDiff
	Since state.Stamp `json:"since"`
	// AlsoOn are other replicas that differ from the primary in the same rows.
	AlsoOn []string `json:"also"`
	Reason string   `json:"why"`  // they are not repaired by themselves; empty: they are about to be
	Hint   string   `json:"cure"` // what ends that
	File   string   `json:"file"` // has the rows of both
}

// RowDiff is how rows of a replica differ from the primary's.
type RowDiff struct {
	Missing   int   `json:"missing"` // here
	Changed   int   `json:"other"`   // with other values here
	Extra     int   `json:"surplus"` // that only the replica has
	Truncated bool  `json:"more"`    // than were counted
	Unsaved   int   `json:"-"`       // of these, which stand in no file
	Keys      []Key `json:"-"`       // of the first two,
	Rows      []Row `json:"-"`       // and these as the primary has them
}

func (r RowDiff) String() string {
	var parts []string
	for _, p := range []struct {
		n    int
		what string
	}{{r.Missing, "missing"}, {r.Changed, "with different values"}, {r.Extra, "extra"}} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", p.n, p.what))
		}
	}
	if r.Truncated {
		parts = append(parts, "more not counted")
	}
	if len(parts) == 0 {
		return "not counted yet"
	}
	return strings.Join(parts, ", ")
}

// Add adds two counts up, without the rows and their keys.
func (r RowDiff) Add(o RowDiff) RowDiff {
	return RowDiff{Missing: r.Missing + o.Missing, Changed: r.Changed + o.Changed, Extra: r.Extra + o.Extra, Unsaved: r.Unsaved + o.Unsaved, Truncated: r.Truncated || o.Truncated}
}

// Any says that rows differ.
func (r RowDiff) Any() bool { return r.count() > 0 || r.Truncated }

// Exceeds says that these are more rows than most.
func (r RowDiff) Exceeds(most int) bool { return r.count() > most || r.Truncated }

func (r RowDiff) count() int { return r.Missing + r.Changed + r.Extra }

func (t *TableDiff) String() string { return t.TableName.String() + ": " + t.RowDiff.String() }
