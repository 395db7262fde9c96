package scan

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// difference is what of a table is not the primary's.
type difference struct {
	model.TableDiff
	// Ranges have the rows, a few each; of more than maxRanges the rest is not kept.
	Ranges           []model.TableRange `json:"ranges"`
	CheckedAt        state.Stamp        `json:"looked"` // when they were last judged; absent: not yet
	Transient        bool               `json:"soon"`   // what keeps them from being repaired passes by itself
	RepairedAt       state.Stamp        `json:"mended"` // when they were repaired; absent: they were not
	RepairedRows     model.RowDiff      `json:"was"`    // repaired then,
	RepairedRowsFile string             `json:"was_in"` // and kept in this file

	// Pass is the comparison that has found them: the next one finds them anew. Tries is how often
	// their repair has failed since.
	Pass  state.Stamp `json:"pass"`
	Tries int         `json:"tries"`

	// IDs and Newest are what the rows are found by when their table has another name; see traced.
	IDs    []uint64 `json:"ids"`
	Newest uint64   `json:"newest"`
	// Listed is how many of the surplus rows File gives to the primary.
	Listed int `json:"listed"`
	// OtherReplicasDiffer says that other replicas do not have the primary's rows either.
	OtherReplicasDiffer bool `json:"alike"`

	removeExtraBy string // the operator who wants rows removed that only this replica has
}

const (
	maxRanges = 1000
	maxTries  = 3
)

// How soon rows are looked at again that were repaired, that wait for something, that an
// operator has to decide on, and that only this replica has: an archive, perhaps.
const (
	recheckRepaired   = time.Minute
	recheckTransient  = 2 * time.Minute
	recheckUnrepaired = 10 * time.Minute
	recheckExtraRows  = 6 * time.Hour
)

func (d *difference) trackedTables() []model.TrackedTable {
	return []model.TrackedTable{{TableName: d.TableName, IDs: d.IDs, MaxTableID: d.Newest}}
}

// unresolved says that rows are not the primary's now, as far as is known.
func (d *difference) unresolved() bool { return d.Any() || d.Reason != "" || d.CheckedAt.IsZero() }

// postpone schedules another examination after one that showed nothing. A difference whose rows were never counted
// needs a reason, or it would look resolved.
func (d *difference) postpone(reason string) {
	if d.unresolved() && d.Reason == "" {
		d.Reason, d.Hint = reason, hintCheckAgain
	}
	d.Transient = true
}

const hintCheckAgain = "wait for resilver to check again"

// conditionsBySeverity are what a node is in for rows that differ, the gravest last.
var conditionsBySeverity = []state.ID{state.RowsExtra, state.RowsDifferOnSeveral, state.RowsDiffer}

func (d *difference) severity() int {
	id := state.RowsDiffer
	if d.Missing+d.Changed == 0 && !d.Truncated && d.Extra > 0 {
		id = state.RowsExtra
	} else if d.OtherReplicasDiffer {
		id = state.RowsDifferOnSeveral
	}
	return slices.Index(conditionsBySeverity, id)
}

// due says that the rows are to be looked at.
func (d *difference) due(now time.Time) bool {
	pause := recheckUnrepaired
	switch {
	case d.Transient:
		pause = recheckTransient
	case !d.RepairedAt.IsZero():
		pause = recheckRepaired
	case d.Missing+d.Changed == 0 && d.Extra > 0:
		pause = recheckExtraRows
	}
	return now.Sub(d.CheckedAt.Time) >= pause || inFuture(d.CheckedAt)
}

// recordDifferences takes up ranges that differed at the first look.
func (s *Scanner) recordDifferences(ctx context.Context, c *compare.Comparison, found []compare.Difference) error {
	odd := map[model.TableName]bool{}
	found = slices.DeleteFunc(found, func(d compare.Difference) bool { // one range tells it of the whole table
		again := odd[d.Primary.TableName]
		odd[d.Primary.TableName] = again || definitionDiffers(&d)
		return again
	})
	sure, busy, err := c.Pinpoint(ctx, found)
	if err != nil {
		return err
	}
	var traced []model.TrackedTable
	if len(sure) > 0 {
		if traced, err = s.opts.Server.TrackTables(ctx, tablesOf(sure)); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range busy {
		if t := s.stored.find(w.TableName); t != nil {
			t.incompleteReason = reasonBusy
		}
	}
	for i := range sure {
		s.stored.addDifference(&sure[i], traced)
	}
	return nil
}

func tablesOf(found []compare.Difference) (out []model.TableName) {
	for i := range found {
		if name := found[i].Primary.TableName; !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// definitionDiffers says that this replica does not have the table, or with other columns.
func definitionDiffers(d *compare.Difference) bool {
	return d.Local.Rows == -1 || d.Local.ColumnSignature != d.Primary.ColumnSignature
}

// addDifference adds a range to what differs.
func (s *persistentState) addDifference(found *compare.Difference, traced []model.TrackedTable) {
	name := found.Primary.TableName
	t := s.find(name)
	if t == nil { // dropped since
		return
	}
	if definitionDiffers(found) { // the census tells it
		t.definitionDiffers = true
		return
	}
	i := slices.IndexFunc(s.Differences, func(d *difference) bool { return d.TableName == name })
	if i < 0 {
		i = len(s.Differences)
		s.Differences = append(s.Differences, &difference{TableDiff: model.TableDiff{TableName: name, Since: state.StampOf(time.Now()), AlsoOn: []string{}}})
	}
	d := s.Differences[i]
	if i := slices.IndexFunc(traced, func(t model.TrackedTable) bool { return t.TableName == name }); i >= 0 {
		d.IDs, d.Newest = traced[i].IDs, traced[i].MaxTableID
	}
	if !d.Pass.Equal(t.Began.Time) {
		d.Pass, d.Ranges, d.Truncated, d.Tries = t.Began, nil, false, 0
	}
	d.CheckedAt, d.Truncated = state.Stamp{}, d.Truncated || len(d.Ranges) == maxRanges
	if len(d.Ranges) < maxRanges {
		d.Ranges = append(d.Ranges, found.Range())
	}
}

// dueDifferences are the differences that are to be judged now.
func (s *Scanner) dueDifferences() (out []*difference) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	first, _ := s.unverifiedTablesLocked() // which are compared before
	for _, d := range s.stored.Differences {
		if !d.due(now) || slices.ContainsFunc(first, func(t *tableState) bool { return t.TableName == d.TableName }) {
			continue
		}
		for _, r := range s.requests {
			if r.removeExtra && r.covers(d.TableName) {
				d.removeExtraBy = r.by
			}
		}
		out = append(out, d)
	}
	return out
}

// examineDifferences looks at rows that differ, and repairs those that may be.
func (s *Scanner) examineDifferences(ctx context.Context, primary string) error {
	var failed error
	for _, d := range s.dueDifferences() {
		now, err := s.examine(ctx, primary, *d)
		affectsAllTables := failed != nil || ctx.Err() != nil || errors.Is(err, model.ErrNotPrimary) || errors.Is(err, compare.ErrRebuilt)
		if err != nil && affectsAllTables {
			return err
		}
		if failed = err; err != nil {
			s.opts.Logger.Warn("cannot examine the differing rows", "table", d.String(), "error", err)
			now.postpone("cannot examine the rows: " + state.OneLine(err.Error()))
		}
		s.mu.Lock()
		if now == nil {
			s.stored.Differences = slices.DeleteFunc(s.stored.Differences, func(o *difference) bool { return o == d })
		} else {
			now.CheckedAt, now.removeExtraBy = state.StampOf(time.Now()), ""
			*d = *now
		}
		s.mu.Unlock()
		if err := s.save(); err != nil {
			return err
		}
	}
	return failed
}

// rowID tells a row from all others.
func rowID(t model.TableName, key model.Key) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", t.Schema, t.Table, key))
	return hex.EncodeToString(sum[:8])
}
