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

// Rebuilds says that the record is of a rebuild or a rollback: what becomes of a node's data
// then is not told by a drill, nor by rows that were repaired.
func (r *Record) Rebuilds() bool {
	return !r.Drill() && r.Trigger != state.TriggerScan && r.Failover == nil
}

// Scan is how far all rows of a replica were compared with the primary's.
type Scan struct {
	// Off is why no rows are compared here at all; empty: they are.
	Off string `json:"off"`
	// Proven is when the comparison began by which each table was found equal, the earliest
	// of them: Oldest. Absent: some table was not compared yet.
	Proven state.Stamp `json:"proven"`
	Oldest string      `json:"oldest"`
	// Overdue says that Oldest was not compared for longer than scan.every.
	Overdue bool `json:"overdue"`
	// Tables can be compared, Todo of them are to be, now; Bytes are what those hold, about,
	// and Done how much of it was read.
	Tables int   `json:"tables"`
	Todo   int   `json:"todo"`
	Bytes  int64 `json:"bytes"`
	Done   int64 `json:"done"`
	// Table is the one that is being compared, and Waits why it does not go on now.
	Table string `json:"table"`
	Waits string `json:"waits"`
	// Asked are those that an operator waits for.
	Asked int `json:"asked"`
	// LeftOut are tables that are not compared: they cannot be, or verify.exclude names them.
	LeftOut []LeftOut     `json:"left_out"`
	Differ  []TableDiffer `json:"differ"`
	// Failed are tables that could be compared, and were not the last time.
	Failed []LeftOut `json:"failed"`
	// Repaired are tables whose rows were repaired a moment ago, with how they differed.
	Repaired []TableDiffer `json:"repaired"`
}

// TableDiffer is a table whose rows are not the primary's.
type TableDiffer struct {
	TableName
	RowsDiffer
	Since state.Stamp `json:"since"`
	// Also are other replicas that differ from the primary in the same rows.
	Also []string `json:"also"`
	Why  string   `json:"why"`  // they are not repaired by themselves; empty: they are about to be
	Cure string   `json:"cure"` // what ends that
	File string   `json:"file"` // has the rows of both
}

// RowsDiffer is how rows of a replica differ from the primary's.
type RowsDiffer struct {
	Missing int   `json:"missing"` // here
	Other   int   `json:"other"`   // with other values here
	Surplus int   `json:"surplus"` // that only the replica has
	More    bool  `json:"more"`    // than were counted
	Unread  int   `json:"-"`       // of these, which stand in no file
	Keys    []Key `json:"-"`       // of the first two,
	Rows    []Row `json:"-"`       // and these as the primary has them
}

func (r RowsDiffer) String() string {
	var parts []string
	for _, p := range []struct {
		n    int
		what string
	}{{r.Missing, "missing"}, {r.Other, "with different values"}, {r.Surplus, "extra"}} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", p.n, p.what))
		}
	}
	if r.More {
		parts = append(parts, "more not counted")
	}
	if len(parts) == 0 {
		return "not counted yet"
	}
	return strings.Join(parts, ", ")
}

// And adds two counts up, without the rows and their keys.
func (r RowsDiffer) And(o RowsDiffer) RowsDiffer {
	return RowsDiffer{Missing: r.Missing + o.Missing, Other: r.Other + o.Other, Surplus: r.Surplus + o.Surplus, Unread: r.Unread + o.Unread, More: r.More || o.More}
}

// Any says that rows differ.
func (r RowsDiffer) Any() bool { return r.count() > 0 || r.More }

// Over says that these are more rows than most.
func (r RowsDiffer) Over(most int) bool { return r.count() > most || r.More }

func (r RowsDiffer) count() int { return r.Missing + r.Other + r.Surplus }

func (t *TableDiffer) String() string { return t.TableName.String() + ": " + t.RowsDiffer.String() }
