package scan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Status is how far the comparison is, and what it has found.
func (s *Scanner) Status() model.ScanStatus { return s.status(s.disabledReason()) }

func (s *Scanner) status(off string) model.ScanStatus {
	set := s.opts.Settings()
	s.mu.Lock()
	defer s.mu.Unlock()
	out := model.ScanStatus{DisabledReason: off, WaitReason: s.waitReason, Skipped: s.stored.skippedTables(), Diffs: []model.TableDiff{}, Repaired: []model.TableDiff{}, Failed: []model.SkippedTable{}}
	for _, r := range s.requests {
		out.Requested += max(1, len(r.remaining))
	}
	if s.progress.tablesLeft > 0 {
		out.Todo, out.Bytes, out.Done, out.Table = s.progress.tablesLeft, s.progress.totalBytes, min(s.progress.doneBytes, s.progress.totalBytes), s.progress.table
	}
	if s.stored.DataID != s.opts.DataID() {
		return out
	}
	var oldest *tableState
	for _, t := range s.stored.Tables {
		if t.SkipReason != "" {
			out.Skipped = append(out.Skipped, model.SkippedTable{Table: t.String(), Reason: t.SkipReason})
			continue
		}
		if t.Failed != "" {
			out.Failed = append(out.Failed, model.SkippedTable{Table: t.String(), Reason: t.Failed})
		}
		out.Tables++
		if oldest == nil || t.VerifiedAt.Before(oldest.VerifiedAt.Time) {
			oldest = t
		}
	}
	if oldest != nil {
		out.VerifiedAt, out.Oldest = oldest.VerifiedAt, oldest.String()
		out.Overdue = off == "" && set.Interval > 0 && time.Since(cmp.Or(oldest.VerifiedAt.Time, s.stored.Since.Time)) > set.Interval
	}
	for _, d := range s.stored.Differences {
		if d.CheckedAt.IsZero() {
			out.Requested++
		}
		if d.RepairedRows.Any() {
			was := d.TableDiff
			was.RowDiff, was.File = d.RepairedRows, d.RepairedRowsFile
			out.Repaired = append(out.Repaired, was)
		}
		if d.unresolved() {
			out.Diffs = append(out.Diffs, d.TableDiff)
		}
	}
	return out
}

// VerifiedSince is since when all rows are known to be the primary's; absent: they are not.
func (s *Scanner) VerifiedSince() state.Stamp {
	is := s.status("")
	if len(is.Diffs) > 0 {
		return state.Stamp{}
	}
	return is.VerifiedAt
}

// DataCondition is what was found to differ, nil for nothing. The replica goes on serving: other
// replicas may be no better. It does not ask for the last look at the server, which waits for
// the answer.
func (s *Scanner) DataCondition() *state.Condition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stored.DataID != s.opts.DataID() {
		return nil
	}
	left := slices.DeleteFunc(slices.Clone(s.stored.Differences), func(d *difference) bool { return !d.unresolved() })
	if len(left) == 0 {
		return nil
	}
	gravest := slices.MaxFunc(left, func(a, b *difference) int { return cmp.Compare(a.severity(), b.severity()) })
	d := &state.Condition{ID: conditionsBySeverity[gravest.severity()], Since: gravest.Since, CustomHint: gravest.Hint, Quoted: gravest.TableDiff.String()}
	if gravest.Reason != "" {
		d.Quoted += "; " + gravest.Reason
	}
	if more := len(left) - 1; more > 0 {
		d.Quoted += fmt.Sprintf("; and in %d more tables", more)
	}
	return d
}
