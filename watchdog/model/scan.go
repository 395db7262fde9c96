package model

import (
	"fmt"
	"strings"

	"resilver/watchdog/state"
)

// ScanStatus is the progress of comparing all rows of a replica with the primary.
type ScanStatus struct {
	// DisabledReason is why this node is not scanned; empty if it is.
	DisabledReason string `json:"off"`
	// VerifiedAt is when the last successful comparison of Oldest started. It is zero if some table has not been
	// compared yet.
	VerifiedAt state.Stamp `json:"proven"`
	// Oldest is the least recently verified table.
	Oldest string `json:"oldest"`
	// Overdue means that Oldest has not been compared within scan.every.
	Overdue    bool   `json:"overdue"`
	Tables     int    `json:"tables"` // tables that can be compared
	Todo       int    `json:"todo"`   // tables that are due now
	Bytes      int64  `json:"bytes"`  // approximate size of the due tables
	Done       int64  `json:"done"`   // bytes read so far
	Table      string `json:"table"`  // the table being compared
	WaitReason string `json:"waits"`  // why the scan is waiting
	// Requested counts the tables that an operator is waiting for.
	Requested int `json:"asked"`
	// Skipped lists the tables that cannot be compared or that match verify.exclude.
	Skipped []SkippedTable `json:"left_out"`
	Diffs   []TableDiff    `json:"differ"`
	// Failed lists the comparable tables whose last comparison did not complete.
	Failed []SkippedTable `json:"failed"`
	// Repaired lists the recently repaired tables and how they differed.
	Repaired []TableDiff `json:"repaired"`
}

// TableDiff is a table whose rows differ from the primary's.
type TableDiff struct {
	TableName
	RowDiff
	Since state.Stamp `json:"since"`
	// AlsoOn lists other replicas that differ from the primary in the same rows.
	AlsoOn []string `json:"also"`
	Reason string   `json:"why"`  // why the rows are not repaired automatically; empty if they are about to be
	Hint   string   `json:"cure"` // how to fix Reason
	File   string   `json:"file"` // stores the rows of both servers
}

func (t *TableDiff) String() string { return t.TableName.String() + ": " + t.RowDiff.String() }

// RowDiff describes how a replica's rows differ from the primary's.
type RowDiff struct {
	Missing   int   `json:"missing"` // rows that the replica lacks
	Changed   int   `json:"other"`   // rows with different values
	Extra     int   `json:"surplus"` // rows that only the replica has
	Truncated bool  `json:"more"`    // more rows differ than were counted
	Unsaved   int   `json:"-"`       // extra rows that are not saved in a file
	Keys      []Key `json:"-"`       // keys of the missing and changed rows
	Rows      []Row `json:"-"`       // the primary's version of those rows
}

func (r RowDiff) String() string {
	var parts []string
	add := func(count int, label string) {
		if count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", count, label))
		}
	}

	add(r.Missing, "missing")
	add(r.Changed, "with different values")
	add(r.Extra, "extra")
	if r.Truncated {
		parts = append(parts, "more not counted")
	}

	if len(parts) == 0 {
		return "not counted yet"
	}

	return strings.Join(parts, ", ")
}

// Add returns the sums of the missing, changed, extra and unsaved rows of r and other. The result has no Keys and no
// Rows.
func (r RowDiff) Add(other RowDiff) RowDiff {
	return RowDiff{
		Missing:   r.Missing + other.Missing,
		Changed:   r.Changed + other.Changed,
		Extra:     r.Extra + other.Extra,
		Unsaved:   r.Unsaved + other.Unsaved,
		Truncated: r.Truncated || other.Truncated,
	}
}

// Any reports whether any row differs.
func (r RowDiff) Any() bool { return r.count() > 0 || r.Truncated }

// Exceeds reports whether more than limit rows differ. A truncated count exceeds any limit.
func (r RowDiff) Exceeds(limit int) bool { return r.count() > limit || r.Truncated }

func (r RowDiff) count() int { return r.Missing + r.Changed + r.Extra }
