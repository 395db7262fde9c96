package scan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Refusal is why nothing is compared for an operator, and what ends that.
type Refusal struct{ Reason, Hint string }

func (r *Refusal) Error() string { return r.Reason }

// request is an operator's word that tables are compared now.
type request struct {
	tables      []model.TableName // none: all
	removeExtra bool              // rows that only this replica has
	by          string
	at          state.Stamp
	listed      bool // left is known
	begun       bool
	remaining   map[model.TableName]bool
	// afterCrash says that resilver made it, for the tables that were not compared since at.
	afterCrash bool
}

// resolveTables looks up what there is to do.
func (r *request) resolveTables(is *persistentState) {
	if r.listed {
		return
	}
	r.listed, r.remaining = true, map[model.TableName]bool{}
	for _, t := range is.Tables {
		if r.covers(t.TableName) && (!r.afterCrash || t.VerifiedAt.Before(r.at.Time)) {
			r.remaining[t.TableName], t.After = true, nil
		}
	}
}

func (r *request) covers(t model.TableName) bool {
	return len(r.tables) == 0 || slices.Contains(r.tables, t)
}

// Begin has tables compared at once, all where none is named, and rows removed that only this
// replica has where that is wanted. Who asks for a table has ended what wrote to it here.
func (s *Scanner) Begin(ctx context.Context, tables []model.TableName, removes bool, by string) error {
	s.awaitProbe(ctx)
	if off := s.disabledReason(); off != "" {
		return &Refusal{off, "run `resilver status` to list the replicas, then run the scan on one of them"}
	}
	primary := state.RoleOf(s.opts.Cluster.View(), s.opts.Node, s.opts.MaxReportAge).Primary
	if primary == "" || s.opts.DataID() == "" {
		return &Refusal{"the primary or the datadir of " + s.opts.Node + " has not been identified yet", "run `resilver status` for details"}
	}
	s.discardStaleState()
	tables = s.normalizeCase(ctx, tables)
	r := &request{tables: tables, removeExtra: removes, by: cmp.Or(by, "an operator"), at: state.StampOf(time.Now())}
	s.mu.Lock()
	s.requests, s.stopped = append(s.requests, r), false
	s.mu.Unlock()
	err := s.refreshTableList(ctx, primary)
	if err == nil {
		err = s.checkScannable(tables)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.requests = slices.DeleteFunc(s.requests, func(o *request) bool { return o == r })
		return err
	}
	for _, d := range s.stored.Differences {
		if r.remaining[d.TableName] {
			d.CheckedAt = state.Stamp{}
		}
	}
	for key, m := range s.stored.Repaired {
		if r.remaining[m.Table] {
			delete(s.stored.Repaired, key)
		}
	}
	s.wakeUp()
	return nil
}

// normalizeCase are these names as the servers have them: in lower case, where they store all so and
// take any case for it. Elsewhere another case is another table, whose rows nobody has asked about.
func (s *Scanner) normalizeCase(ctx context.Context, tables []model.TableName) (out []model.TableName) {
	const variable = "lower_case_table_names"
	if len(tables) == 0 {
		return nil
	}
	if is, err := s.opts.Server.Variables(ctx, variable); err != nil || is[variable] != "1" {
		return tables // a server that does not answer is waited for, as without names
	}
	for _, t := range tables {
		out = append(out, model.TableName{Schema: strings.ToLower(t.Schema), Table: strings.ToLower(t.Table)})
	}
	return out
}

// Stop ends what operators have asked for; nothing is no error.
func (s *Scanner) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests, s.stopped = nil, true
}

// checkScannable names a table that is not compared.
func (s *Scanner) checkScannable(tables []model.TableName) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range tables {
		if s.stored.find(name) != nil {
			continue
		}
		why, cure := "the primary has no such table", "run `resilver scan --status` to list the skipped tables"
		for _, t := range s.stored.Tables {
			if strings.EqualFold(t.String(), name.String()) {
				cure = fmt.Sprintf("did you mean %s?", t.TableName)
			}
		}
		for _, o := range s.stored.skippedTables() {
			if o.Table == name.String() {
				why = o.Reason
			}
		}
		if name.ExcludedBy(s.stored.Exclude) != "" {
			cure = "remove the pattern from verify.exclude; run `resilver config verify.exclude` to see where it is set"
		}
		return &Refusal{fmt.Sprintf("cannot scan %s: %s", name, why), cure}
	}
	return nil
}

// awaitsExaminationLocked says that rows which differ are not judged yet, as their table is compared once more
// after a repair; with the lock. One that cannot be compared holds up nobody.
func (s *Scanner) awaitsExaminationLocked(r *request) bool {
	first, _ := s.unverifiedTablesLocked()
	return slices.ContainsFunc(s.stored.Differences, func(d *difference) bool {
		return d.CheckedAt.IsZero() && r.covers(d.TableName) && slices.ContainsFunc(first, func(t *tableState) bool { return t.TableName == d.TableName && t.Failed == "" })
	})
}

// hasWork says that there is something to do.
func (s *Scanner) hasWork() bool {
	every, now := s.opts.Settings().Interval, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.requests) > 0 || s.unverified != nil || slices.ContainsFunc(s.stored.Differences, func(d *difference) bool { return d.due(now) }) ||
		every > 0 && (now.Sub(s.listedAt) > listInterval(every) || s.stored.anyDue(dueBefore(every)))
}

// dueBefore is when a table was last compared that is due: a quarter of the time is for the
// comparison.
func dueBefore(every time.Duration) time.Time { return time.Now().Add(-every / 4 * 3) }

// shouldInterruptLocked says that an operator has asked for something since the comparison that is under
// way began, or wants it to end, or that nobody wants it any more; with the lock.
func (s *Scanner) shouldInterruptLocked(every time.Duration) bool {
	return s.stopped || every == 0 && len(s.requests) == 0 && s.unverified == nil || slices.ContainsFunc(s.requests, func(r *request) bool { return r.listed && !r.begun })
}

// inHurry says that somebody waits, or a table is overdue.
func (s *Scanner) inHurry(every time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inHurryLocked(every)
}

// inHurryLocked is hurry with the lock.
func (s *Scanner) inHurryLocked(every time.Duration) bool {
	return len(s.requests) > 0 || s.unverified != nil || s.anyOverdueLocked(every)
}

// anyOverdueLocked says that a table was not compared for longer than it should; with the lock.
func (s *Scanner) anyOverdueLocked(every time.Duration) bool {
	limit := time.Now().Add(-every)
	return every > 0 && slices.ContainsFunc(s.stored.Tables, func(t *tableState) bool {
		return !t.VerifiedAt.IsZero() && t.VerifiedAt.Before(limit) && t.SkipReason+t.Failed == ""
	})
}
