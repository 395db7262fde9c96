package scan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Refusal explains why an operator's scan cannot start, and how to fix that.
type Refusal struct{ Reason, Hint string }

func (r *Refusal) Error() string { return r.Reason }

// request asks for tables to be compared now.
type request struct {
	tables      []model.TableName // empty for all
	removeExtra bool              // delete rows that only this replica has
	by          string
	at          state.Stamp
	// afterCrash marks resilver's own request for the tables that have not been compared since at.
	afterCrash bool

	listed    bool // remaining has been filled in
	begun     bool
	remaining map[model.TableName]bool
}

// resolveTables fills in r.remaining with the tables that the request has to compare, and restarts their comparisons
// from the first row. Only the first call has an effect.
func (r *request) resolveTables(stored *persistentState) {
	if r.listed {
		return
	}

	r.listed = true
	r.remaining = map[model.TableName]bool{}
	for _, t := range stored.Tables {
		if r.covers(t.TableName) && (!r.afterCrash || t.VerifiedAt.Before(r.at.Time)) {
			r.remaining[t.TableName] = true
			t.After = nil
		}
	}
}

// covers reports whether the scan request includes table t. A request that names no tables includes all of them.
func (r *request) covers(t model.TableName) bool {
	return len(r.tables) == 0 || slices.Contains(r.tables, t)
}

// Begin requests an immediate scan of the given tables, or of all tables if none is given. With removeExtra, rows that
// only this replica has are deleted. requestedBy names the operator. Begin assumes that the operator has stopped any
// local writes to these tables, so rows that were repaired before may be repaired again.
func (s *Scanner) Begin(ctx context.Context, tables []model.TableName, removeExtra bool, requestedBy string) error {
	s.awaitProbe(ctx)
	if reason := s.disabledReason(); reason != "" {
		return &Refusal{reason, "run `resilver status` to list the replicas, then run the scan on one of them"}
	}
	primary := s.role().Primary
	if primary == "" || s.opts.DataID() == "" {
		return &Refusal{"the primary or the datadir of " + s.opts.Node + " has not been identified yet", "run `resilver status` for details"}
	}

	s.discardStaleState()
	tables = s.normalizeCase(ctx, tables)
	r := &request{tables: tables, removeExtra: removeExtra, by: cmp.Or(requestedBy, "an operator"), at: state.StampOf(time.Now())}
	s.mu.Lock()
	s.requests = append(s.requests, r)
	s.stopped = false
	s.mu.Unlock()

	err := s.refreshTableList(ctx, primary)
	if err == nil {
		err = s.checkScannable(tables)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if err != nil {
		s.requests = slices.DeleteFunc(s.requests, func(other *request) bool { return other == r })
		return err
	}
	for _, d := range s.stored.Differences {
		if r.remaining[d.TableName] {
			d.CheckedAt = state.Stamp{}
		}
	}
	maps.DeleteFunc(s.stored.Repaired, func(_ string, row repairedRow) bool { return r.remaining[row.Table] })
	s.wakeUp()
	return nil
}

// normalizeCase converts table names to lower case if the server has lower_case_table_names=1. Otherwise it returns
// them unchanged, because "Orders" and "orders" may then be different tables.
func (s *Scanner) normalizeCase(ctx context.Context, tables []model.TableName) (normalized []model.TableName) {
	const variable = "lower_case_table_names"
	if len(tables) == 0 {
		return nil
	}
	if values, err := s.opts.Server.Variables(ctx, variable); err != nil || values[variable] != "1" {
		return tables // an unresponsive server is no error here; the scan will wait for it
	}

	for _, t := range tables {
		normalized = append(normalized, model.TableName{Schema: strings.ToLower(t.Schema), Table: strings.ToLower(t.Table)})
	}
	return normalized
}

// Stop cancels all requested scans. It also sets s.stopped, which interrupts the comparison that is running.
func (s *Scanner) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.requests = nil
	s.stopped = true
}

// checkScannable returns a *Refusal for the first table that is unknown, skipped or excluded.
func (s *Scanner) checkScannable(tables []model.TableName) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, name := range tables {
		if s.stored.find(name) != nil {
			continue
		}

		reason := "the primary has no such table"
		for _, skipped := range s.stored.skippedTables() {
			if skipped.Table == name.String() {
				reason = skipped.Reason
			}
		}

		fix := "run `resilver scan --status` to list the skipped tables"
		for _, t := range s.stored.Tables {
			if strings.EqualFold(t.String(), name.String()) {
				fix = fmt.Sprintf("did you mean %s?", t.TableName)
			}
		}
		if name.ExcludedBy(s.stored.Exclude) != "" {
			fix = "remove the pattern from verify.exclude; run `resilver config verify.exclude` to see where it is set"
		}
		return &Refusal{fmt.Sprintf("cannot scan %s: %s", name, reason), fix}
	}
	return nil
}

// awaitsExaminationLocked reports whether scan request r must stay open, because one of its tables has differing rows
// that cannot be examined yet. That is so if a row repair has changed the table, and the table has yet to be compared
// with the primary's again. A table whose comparison has failed does not keep the request open.
func (s *Scanner) awaitsExaminationLocked(r *request) bool {
	unverified, _ := s.unverifiedTablesLocked()
	return slices.ContainsFunc(s.stored.Differences, func(d *difference) bool {
		comparisonPending := func(t *tableState) bool { return t.TableName == d.TableName && t.Failed == "" }
		return d.CheckedAt.IsZero() && r.covers(d.TableName) && slices.ContainsFunc(unverified, comparisonPending)
	})
}

// hasWork reports whether the scanner has anything to do. It has work if a scan was requested, repaired tables await
// their comparison, or known differing rows are due for a recheck. If periodic scans are on, it also has work when a
// table is due or the table list is out of date.
func (s *Scanner) hasWork() bool {
	interval := s.opts.Settings().Interval
	cutoff := s.dueBefore(interval)
	now := time.Now()

	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.requests) > 0 || s.unverified != nil {
		return true
	}
	if slices.ContainsFunc(s.stored.Differences, func(d *difference) bool { return d.due(now) }) {
		return true
	}
	return interval > 0 && (now.Sub(s.listedAt) > listInterval(interval) || s.stored.anyDue(cutoff))
}

// dueBefore returns the cutoff for periodic scans. A table is due if it was last compared before that time. Each table
// should be compared once per interval, so the cutoff is three quarters of interval ago. That leaves a quarter for the
// comparison itself.
//
// A crash makes every table due. With durable settings it should change no row, but that depends on the server's crash
// recovery and on storage that keeps what was synced.
func (s *Scanner) dueBefore(interval time.Duration) time.Time {
	crashed := s.opts.LastCrash()
	now := time.Now()
	cutoff := now.Add(-interval / 4 * 3)

	// After the clock was set back, no comparison could be later than the crash, and the scan would not end.
	if crashed.After(cutoff) && !crashed.After(now) {
		return crashed
	}
	return cutoff
}

// shouldInterruptLocked reports whether the running comparison must end. It must if an operator has stopped it, or if a
// new scan request is waiting. It must also end if periodic scans are off (scanInterval is 0) and no request or row
// repair needs it.
func (s *Scanner) shouldInterruptLocked(scanInterval time.Duration) bool {
	unneeded := scanInterval == 0 && len(s.requests) == 0 && s.unverified == nil
	newRequest := slices.ContainsFunc(s.requests, func(r *request) bool { return r.listed && !r.begun })
	return s.stopped || unneeded || newRequest
}

// inHurry reports whether the scan should run with less throttling. That is so if a scan was requested, repaired tables
// are waiting to be compared, or a table is overdue.
func (s *Scanner) inHurry(interval time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inHurryLocked(interval)
}

// inHurryLocked reports whether the scan should run with less throttling. That is so if a scan was requested, repaired
// tables await their comparison, or a table was last compared more than interval ago.
func (s *Scanner) inHurryLocked(interval time.Duration) bool {
	return len(s.requests) > 0 || s.unverified != nil || s.anyOverdueLocked(interval)
}

// anyOverdueLocked reports whether a table was last compared with the primary's more than interval ago. It ignores
// tables that have never been compared, were skipped, or whose comparison has failed. It returns false if interval is
// 0.
func (s *Scanner) anyOverdueLocked(interval time.Duration) bool {
	limit := time.Now().Add(-interval)
	return interval > 0 && slices.ContainsFunc(s.stored.Tables, func(t *tableState) bool {
		return !t.VerifiedAt.IsZero() && t.VerifiedAt.Before(limit) && t.SkipReason == "" && t.Failed == ""
	})
}
