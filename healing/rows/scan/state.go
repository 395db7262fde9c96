package scan

import (
	"path/filepath"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

const (
	stateVersion = 1
	fileName     = "scan.json"
)

// persistentState is the content of scan.json, from which a restarted sidecar continues.
type persistentState struct {
	Version int                  `json:"version"`
	DataID  string               `json:"data"`   // the data that these results are for
	Since   state.Stamp          `json:"since"`  // when that data was first seen
	Tables  []*tableState        `json:"tables"` // in the primary's order
	Skipped []model.SkippedTable `json:"left_out"`
	// Exclude is the last value of verify.exclude. Excluded are the tables that it matches, which are not in Tables.
	Exclude     []string          `json:"exclude"`
	Excluded    []model.TableSize `json:"excluded"`
	Differences []*difference     `json:"differ"`
	// Repaired has the repaired rows by rowID. If one differs again, something is writing to this replica.
	Repaired map[string]repairedRow `json:"mended"`
	// Unverified are the current names of the tables that a repair has left to be compared. Moved is when these names
	// last changed.
	Unverified []model.TableName `json:"unproven"`
	Moved      state.Stamp       `json:"moved"`
	// Repairing is set while a row repair may have turned super_read_only off.
	Repairing bool `json:"repairing,omitempty"`
	// ApplierStopped was set by earlier releases in place of Repairing and a hold on the threads.
	ApplierStopped bool `json:"stands"`

	byName map[model.TableName]*tableState // index of Tables
}

// tableState is the progress of one table's comparison.
type tableState struct {
	model.TableName
	Bytes int64 `json:"bytes"`
	// VerifiedAt is the start of the last complete comparison, or zero if there was none.
	VerifiedAt state.Stamp `json:"proven"`
	// Began is the start of the running comparison, and After the last key that it has reached.
	Began state.Stamp `json:"began"`
	After model.Key   `json:"after"`
	// SkipReason is why the last comparison skipped the table.
	SkipReason string `json:"left,omitempty"`
	// Failed is why the table could not be compared, and DeferredSince when it was postponed for that.
	Failed        string      `json:"failed,omitempty"`
	DeferredSince state.Stamp `json:"aside"`

	consecutiveFailures int
	incompleteReason    string // why the running or the last comparison is inconclusive for some rows
	definitionDiffers   bool   // this replica lacks the table, or has it with other columns
}

// repairedRow is when a row was repaired.
type repairedRow struct {
	Table model.TableName `json:"table"`
	At    state.Stamp     `json:"at"`
}

// loadState reads the scanner's saved state. If the file is missing, unreadable or of another version, it returns an
// empty state, so that the scan starts from scratch. The state is usable even if there is an error.
func loadState(stateDir string) (*persistentState, error) {
	s := new(persistentState)
	exists, err := statedir.Load(filepath.Join(stateDir, fileName), s)
	if err != nil || !exists || s.Version != stateVersion {
		s = new(persistentState)
	}

	s.Version = stateVersion
	if s.Repaired == nil {
		s.Repaired = map[string]repairedRow{}
	}
	s.indexTablesByName()
	return s, err
}

// setTables replaces s.Tables with the tables that the primary has listed, and keeps the progress of those it already
// knows. Tables that match s.Exclude go to s.Excluded instead. A new table has a zero VerifiedAt, so it is the first to
// be due for a comparison.
func (s *persistentState) setTables(listed []model.TableSize, skipped []model.SkippedTable) {
	s.Tables, s.Excluded = nil, nil
	for _, table := range listed {
		if table.ExcludedBy(s.Exclude) != "" {
			s.Excluded = append(s.Excluded, table)
			continue
		}

		t := s.find(table.TableName)
		if t == nil {
			t = &tableState{TableName: table.TableName}
		}
		t.Bytes = table.Bytes
		s.Tables = append(s.Tables, t)
	}
	s.Skipped = skipped
	s.indexTablesByName()

	for _, d := range s.Differences {
		if s.find(d.TableName) == nil { // its rows may be in another table now
			d.CheckedAt = state.Stamp{}
		}
	}
}

// setExclude applies the table patterns of the configuration key verify.exclude, and reports whether they have changed.
// Newly excluded tables lose their results. Tables that are no longer excluded are compared from scratch.
func (s *persistentState) setExclude(patterns []string) bool {
	if slices.Equal(s.Exclude, patterns) {
		return false
	}

	var all []model.TableSize
	for _, t := range s.Tables {
		all = append(all, model.TableSize{TableName: t.TableName, Bytes: t.Bytes})
	}
	all = append(all, s.Excluded...)

	s.Exclude = patterns
	s.setTables(all, s.Skipped)
	return true
}

// skippedTables returns the tables that are not scanned, each with the reason. Either the primary has reported that it
// cannot compare the table, or the configuration key verify.exclude matches it.
func (s *persistentState) skippedTables() []model.SkippedTable {
	skipped := slices.Clone(s.Skipped)
	for _, t := range s.Excluded {
		skipped = append(skipped, t.Exclusion(t.ExcludedBy(s.Exclude)))
	}
	return skipped
}

// indexTablesByName rebuilds s.byName from s.Tables.
func (s *persistentState) indexTablesByName() {
	s.byName = make(map[model.TableName]*tableState, len(s.Tables))
	for _, t := range s.Tables {
		s.byName[t.TableName] = t
	}
}

// find returns a table's state, or nil.
func (s *persistentState) find(name model.TableName) *tableState { return s.byName[name] }

// failedTableDelay is how long a table that could not be compared is postponed.
const failedTableDelay = time.Hour

// due reports whether the table should be compared now. It is due if it was last compared before cutoff, unless a
// recent failure has postponed it.
func (t *tableState) due(cutoff time.Time) bool {
	stale := t.VerifiedAt.Before(cutoff) || inFuture(t.VerifiedAt)
	retryAllowed := time.Since(t.DeferredSince.Time) > failedTableDelay || inFuture(t.DeferredSince)
	return stale && retryAllowed
}

// inFuture reports whether a timestamp is more than a minute in the future. The clock has then been set back since it
// was taken, which makes the timestamp meaningless.
func inFuture(s state.Stamp) bool { return s.After(time.Now().Add(time.Minute)) }

// anyDue reports whether any table should be compared with the primary's now. A table is due if it was last compared
// before cutoff, unless a recent failure has postponed it.
func (s *persistentState) anyDue(cutoff time.Time) bool {
	return slices.ContainsFunc(s.Tables, func(t *tableState) bool { return t.due(cutoff) })
}

// dueTables returns the tables that were last compared before cutoff and are not postponed. The table with the oldest
// comparison comes first.
func (s *persistentState) dueTables(cutoff time.Time) (due []*tableState) {
	for _, t := range s.Tables {
		if t.due(cutoff) {
			due = append(due, t)
		}
	}
	slices.SortStableFunc(due, func(a, b *tableState) int { return a.VerifiedAt.Compare(b.VerifiedAt.Time) })
	return due
}
