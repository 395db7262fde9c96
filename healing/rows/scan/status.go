package scan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Status returns the scan's progress and findings.
func (s *Scanner) Status() model.ScanStatus { return s.status(s.disabledReason()) }

// status returns the scan's progress and findings. disabledReason is why this node cannot be scanned, or "". Findings
// for a datadir that has since been replaced are omitted.
func (s *Scanner) status(disabledReason string) model.ScanStatus {
	interval := s.opts.Settings().Interval

	s.mu.Lock()
	defer s.mu.Unlock()

	status := model.ScanStatus{
		DisabledReason: disabledReason,
		WaitReason:     s.waitReason,
		Skipped:        s.stored.skippedTables(),
		Diffs:          []model.TableDiff{},
		Repaired:       []model.TableDiff{},
		Failed:         []model.SkippedTable{},
	}
	for _, r := range s.requests {
		status.Requested += max(1, len(r.remaining))
	}
	if s.progress.tablesLeft > 0 {
		status.Todo = s.progress.tablesLeft
		status.Bytes = s.progress.totalBytes
		status.Done = min(s.progress.doneBytes, s.progress.totalBytes)
		status.Table = s.progress.table
	}
	if s.stored.DataID != s.opts.DataID() {
		return status
	}

	s.stored.reportTables(&status)
	if status.Tables > 0 {
		oldest := s.stored.oldestTable()
		status.VerifiedAt = oldest.VerifiedAt
		status.Oldest = oldest.String()
		age := time.Since(cmp.Or(oldest.VerifiedAt.Time, s.stored.Since.Time))
		status.Overdue = disabledReason == "" && interval > 0 && age > interval
	}
	s.stored.reportDifferences(&status)
	return status
}

// reportTables adds to status the skipped tables, the failed tables, and the number of tables that are not skipped.
func (s *persistentState) reportTables(status *model.ScanStatus) {
	for _, t := range s.Tables {
		if t.SkipReason != "" {
			status.Skipped = append(status.Skipped, model.SkippedTable{Table: t.String(), Reason: t.SkipReason})
			continue
		}
		if t.Failed != "" {
			status.Failed = append(status.Failed, model.SkippedTable{Table: t.String(), Reason: t.Failed})
		}

		status.Tables++
	}
}

// oldestTable returns the table whose last comparison began first. There must be a table. Skipped tables count too,
// because a table that was skipped before a crash may be comparable, and damaged, after it.
func (s *persistentState) oldestTable() *tableState {
	return slices.MinFunc(s.Tables, func(a, b *tableState) int { return a.VerifiedAt.Compare(b.VerifiedAt.Time) })
}

// reportDifferences adds the tables with repaired rows to status.Repaired, and those whose rows still differ to
// status.Diffs. A table whose differing rows have yet to be examined also counts in status.Requested, as pending work.
func (s *persistentState) reportDifferences(status *model.ScanStatus) {
	for _, d := range s.Differences {
		if d.CheckedAt.IsZero() {
			status.Requested++
		}
		if d.RepairedRows.Any() {
			repaired := d.TableDiff
			repaired.RowDiff = d.RepairedRows
			repaired.File = d.RepairedRowsFile
			status.Repaired = append(status.Repaired, repaired)
		}
		if d.unresolved() {
			status.Diffs = append(status.Diffs, d.TableDiff)
		}
	}
}

// VerifiedSince returns the time since which every table has been found equal to the primary's. Each table has a start
// time of its last complete comparison, and the result is the earliest of these. It is zero if a table has never been
// compared, or if rows differ.
func (s *Scanner) VerifiedSince() state.Stamp {
	status := s.status("")
	if len(status.Diffs) > 0 {
		return state.Stamp{}
	}
	return status.VerifiedAt
}

// Drifts returns a period for each table whose rows differ from the primary's, or did until a recent repair.
func (s *Scanner) Drifts() (drifts []model.Drift) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, d := range s.stored.Differences {
		drift := model.Drift{Since: d.EqualAt, Until: d.RepairedAt, Tables: []string{d.TableName.String()}}
		if d.Any() {
			drift.Until = d.CheckedAt
		}
		if !drift.Until.IsZero() && s.stored.DataID == s.opts.DataID() {
			drifts = append(drifts, drift)
		}
	}
	return drifts
}

// DataCondition returns the health condition for the most severe unresolved difference, or nil if there is none. The
// replica keeps serving clients despite the condition, because other replicas may be no better. The health probe waits
// for this method, so the method must not ask for the probe's result through Options.LastObservation.
func (s *Scanner) DataCondition() *state.Condition {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.stored.DataID != s.opts.DataID() {
		return nil
	}
	unresolved := slices.DeleteFunc(slices.Clone(s.stored.Differences), func(d *difference) bool { return !d.unresolved() })
	if len(unresolved) == 0 {
		return nil
	}

	worst := slices.MaxFunc(unresolved, func(a, b *difference) int { return cmp.Compare(a.severity(), b.severity()) })
	condition := &state.Condition{
		ID:         conditionsBySeverity[worst.severity()],
		Since:      worst.Since,
		CustomHint: worst.Hint,
		Quoted:     worst.TableDiff.String(),
	}
	if worst.Reason != "" {
		condition.Quoted += "; " + worst.Reason
	}
	if more := len(unresolved) - 1; more > 0 {
		condition.Quoted += fmt.Sprintf("; and in %d more tables", more)
	}
	return condition
}
