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

// persistentState is what a later process goes on from.
type persistentState struct {
	Version int                  `json:"version"`
	DataID  string               `json:"data"`   // that were compared: a rebuild brings others
	Since   state.Stamp          `json:"since"`  // when they were first looked at
	Tables  []*tableState        `json:"tables"` // in the primary's order
	Skipped []model.SkippedTable `json:"left_out"`
	// Exclude is what an operator has named last, and Excluded are the tables that it keeps from
	// being compared; they are not among Tables.
	Exclude     []string          `json:"exclude"`
	Excluded    []model.TableSize `json:"excluded"`
	Differences []*difference     `json:"differ"`
	// Repaired are rows that were repaired: one that differs again has a writer of its own.
	Repaired map[string]repairedRow `json:"mended"`
	// Unverified are the tables that have the rows now which a repair has left to be compared, and
	// Moved is since when.
	Unverified []model.TableName `json:"unproven"`
	Moved      state.Stamp       `json:"moved"`
	// Repairing is set while a row repair may have turned super_read_only off.
	Repairing bool `json:"repairing,omitempty"`
	// ApplierStopped was set by earlier releases in place of Repairing and a hold on the threads.
	ApplierStopped bool `json:"stands"`

	byName map[model.TableName]*tableState // index of Tables
}

// tableState is how far the comparison of one came.
type tableState struct {
	model.TableName
	Bytes int64 `json:"bytes"`
	// VerifiedAt is when the last comparison from end to end began; absent: there was none.
	VerifiedAt state.Stamp `json:"proven"`
	// Began and After are of the one that is under way.
	Began state.Stamp `json:"began"`
	After model.Key   `json:"after"`
	// SkipReason is why it cannot be compared, by its last comparison.
	SkipReason string `json:"left,omitempty"`
	// Failed is why it could not be compared, and DeferredSince since when it is left alone for that.
	Failed              string      `json:"failed,omitempty"`
	DeferredSince       state.Stamp `json:"aside"`
	consecutiveFailures int         // in a row
	// incompleteReason is why the comparison that is under way, or the last one, says nothing of some rows.
	incompleteReason string
	// definitionDiffers says that this replica does not have it, or with other columns.
	definitionDiffers bool
}

// repairedRow is when a row was repaired.
type repairedRow struct {
	Table model.TableName `json:"table"`
	At    state.Stamp     `json:"at"`
}

func loadState(stateDir string) (*persistentState, error) {
	s := new(persistentState)
	there, err := statedir.Load(filepath.Join(stateDir, fileName), s)
	if err != nil || !there || s.Version != stateVersion {
		s = new(persistentState) // it begins anew, which costs time alone
	}
	s.Version = stateVersion
	if s.Repaired == nil {
		s.Repaired = map[string]repairedRow{}
	}
	s.index()
	return s, err
}

// setTables takes up which tables there are. Those that are new are to be compared first.
func (s *persistentState) setTables(now []model.TableSize, leftOut []model.SkippedTable) {
	s.Tables, s.Excluded = nil, nil
	for _, is := range now {
		if is.ExcludedBy(s.Exclude) != "" {
			s.Excluded = append(s.Excluded, is)
			continue
		}
		t := s.find(is.TableName)
		if t == nil {
			t = &tableState{TableName: is.TableName}
		}
		t.Bytes = is.Bytes
		s.Tables = append(s.Tables, t)
	}
	s.Skipped = leftOut
	s.index()
	for _, d := range s.Differences {
		if s.find(d.TableName) == nil { // its rows may be in another one now
			d.CheckedAt = state.Stamp{}
		}
	}
}

// setExclude has what an operator names now left out, with all that was found there, and compares
// what he names no longer anew. It says whether he has named something else before.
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

// skippedTables are the tables that are not compared.
func (s *persistentState) skippedTables() []model.SkippedTable {
	out := slices.Clone(s.Skipped)
	for _, t := range s.Excluded {
		out = append(out, t.Exclusion(t.ExcludedBy(s.Exclude)))
	}
	return out
}

func (s *persistentState) index() {
	s.byName = make(map[model.TableName]*tableState, len(s.Tables))
	for _, t := range s.Tables {
		s.byName[t.TableName] = t
	}
}

// find returns a table's state, or nil.
func (s *persistentState) find(name model.TableName) *tableState { return s.byName[name] }

// failedTableDelay is how long a table is left alone that could not be compared.
const failedTableDelay = time.Hour

func (t *tableState) due(since time.Time) bool {
	return (t.VerifiedAt.Before(since) || inFuture(t.VerifiedAt)) && (time.Since(t.DeferredSince.Time) > failedTableDelay || inFuture(t.DeferredSince))
}

// inFuture says that a clock was put back since: such a time says nothing.
func inFuture(s state.Stamp) bool { return s.After(time.Now().Add(time.Minute)) }

func (s *persistentState) anyDue(since time.Time) bool {
	return slices.ContainsFunc(s.Tables, func(t *tableState) bool { return t.due(since) })
}

// dueTables are tables that were not compared since a time, the oldest first.
func (s *persistentState) dueTables(since time.Time) (out []*tableState) {
	for _, t := range s.Tables {
		if t.due(since) {
			out = append(out, t)
		}
	}
	slices.SortStableFunc(out, func(a, b *tableState) int { return a.VerifiedAt.Compare(b.VerifiedAt.Time) })
	return out
}
