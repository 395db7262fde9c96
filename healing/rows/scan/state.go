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

// stored is what a later process goes on from.
type stored struct {
	Version int             `json:"version"`
	Data    string          `json:"data"`   // that were compared: a rebuild brings others
	Since   state.Stamp     `json:"since"`  // when they were first looked at
	Tables  []*table        `json:"tables"` // in the primary's order
	LeftOut []model.LeftOut `json:"left_out"`
	// Exclude is what an operator has named last, and Excluded are the tables that it keeps from
	// being compared; they are not among Tables.
	Exclude  []string          `json:"exclude"`
	Excluded []model.TableSize `json:"excluded"`
	Differ   []*difference     `json:"differ"`
	// Mended are rows that were repaired: one that differs again has a writer of its own.
	Mended map[string]mended `json:"mended"`
	// Unproven are the tables that have the rows now which a repair has left to be compared, and
	// Moved is since when.
	Unproven []model.TableName `json:"unproven"`
	Moved    state.Stamp       `json:"moved"`
	// ApplierStopped says that the applier was stopped to repair rows, and not started again yet.
	ApplierStopped bool `json:"stands"`
}

// table is how far the comparison of one came.
type table struct {
	model.TableName
	Bytes int64 `json:"bytes"`
	// Proven is when the last comparison from end to end began; absent: there was none.
	Proven state.Stamp `json:"proven"`
	// Began and After are of the one that is under way.
	Began state.Stamp `json:"began"`
	After model.Key   `json:"after"`
	// Left is why it cannot be compared, by its last comparison.
	Left string `json:"left,omitempty"`
	// Failed is why it could not be compared, and Aside since when it is left alone for that.
	Failed string      `json:"failed,omitempty"`
	Aside  state.Stamp `json:"aside"`
	fails  int         // in a row
	// partly is why the comparison that is under way, or the last one, says nothing of some rows.
	partly string
	// other says that this replica does not have it, or with other columns.
	other bool
}

// mended is when a row was repaired.
type mended struct {
	Table model.TableName `json:"table"`
	At    state.Stamp     `json:"at"`
}

func load(stateDir string) (*stored, error) {
	s := new(stored)
	there, err := statedir.Load(filepath.Join(stateDir, fileName), s)
	if err != nil || !there || s.Version != stateVersion {
		s = new(stored) // it begins anew, which costs time alone
	}
	s.Version = stateVersion
	if s.Mended == nil {
		s.Mended = map[string]mended{}
	}
	return s, err
}

// listed takes up which tables there are. Those that are new are to be compared first.
func (s *stored) listed(now []model.TableSize, leftOut []model.LeftOut) {
	known := map[model.TableName]*table{}
	for _, t := range s.Tables {
		known[t.TableName] = t
	}
	s.Tables, s.Excluded = nil, nil
	for _, is := range now {
		if is.ExcludedBy(s.Exclude) != "" {
			s.Excluded = append(s.Excluded, is)
			continue
		}
		t := known[is.TableName]
		if t == nil {
			t = &table{TableName: is.TableName}
		}
		t.Bytes = is.Bytes
		s.Tables = append(s.Tables, t)
	}
	s.LeftOut = leftOut
	for _, d := range s.Differ {
		if s.find(d.TableName) == nil { // its rows may be in another one now
			d.Looked = state.Stamp{}
		}
	}
}

// exclude has what an operator names now left out, with all that was found there, and compares
// what he names no longer anew. It says whether he has named something else before.
func (s *stored) exclude(patterns []string) bool {
	if slices.Equal(s.Exclude, patterns) {
		return false
	}
	var all []model.TableSize
	for _, t := range s.Tables {
		all = append(all, model.TableSize{TableName: t.TableName, Bytes: t.Bytes})
	}
	all = append(all, s.Excluded...)
	s.Exclude = patterns
	s.listed(all, s.LeftOut)
	return true
}

// leftOut are the tables that are not compared.
func (s *stored) leftOut() []model.LeftOut {
	out := slices.Clone(s.LeftOut)
	for _, t := range s.Excluded {
		out = append(out, t.Exclusion(t.ExcludedBy(s.Exclude)))
	}
	return out
}

func (s *stored) find(name model.TableName) *table {
	i := slices.IndexFunc(s.Tables, func(t *table) bool { return t.TableName == name })
	if i < 0 {
		return nil
	}
	return s.Tables[i]
}

// asideFor is how long a table is left alone that could not be compared.
const asideFor = time.Hour

func (t *table) due(since time.Time) bool {
	return (t.Proven.Before(since) || ahead(t.Proven)) && (time.Since(t.Aside.Time) > asideFor || ahead(t.Aside))
}

// ahead says that a clock was put back since: such a time says nothing.
func ahead(s state.Stamp) bool { return s.After(time.Now().Add(time.Minute)) }

func (s *stored) anyDue(since time.Time) bool {
	return slices.ContainsFunc(s.Tables, func(t *table) bool { return t.due(since) })
}

// due are tables that were not compared since a time, the oldest first.
func (s *stored) due(since time.Time) (out []*table) {
	for _, t := range s.Tables {
		if t.due(since) {
			out = append(out, t)
		}
	}
	slices.SortStableFunc(out, func(a, b *table) int { return a.Proven.Compare(b.Proven.Time) })
	return out
}
