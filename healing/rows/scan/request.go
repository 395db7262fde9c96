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
	tables  []model.TableName // none: all
	removes bool              // rows that only this replica has
	by      string
	at      state.Stamp
	listed  bool // left is known
	begun   bool
	left    map[model.TableName]bool
	// afterCrash says that resilver made it, for the tables that were not compared since at.
	afterCrash bool
}

// take looks up what there is to do.
func (r *request) take(is *persistentState) {
	if r.listed {
		return
	}
	r.listed, r.left = true, map[model.TableName]bool{}
	for _, t := range is.Tables {
		if r.names(t.TableName) && (!r.afterCrash || t.VerifiedAt.Before(r.at.Time)) {
			r.left[t.TableName], t.After = true, nil
		}
	}
}

func (r *request) names(t model.TableName) bool {
	return len(r.tables) == 0 || slices.Contains(r.tables, t)
}

// Begin has tables compared at once, all where none is named, and rows removed that only this
// replica has where that is wanted. Who asks for a table has ended what wrote to it here.
func (s *Scanner) Begin(ctx context.Context, tables []model.TableName, removes bool, by string) error {
	s.awaitProbe(ctx)
	if off := s.off(); off != "" {
		return &Refusal{off, "run `resilver status` to list the replicas, then run the scan on one of them"}
	}
	primary := state.RoleOf(s.o.Cluster.View(), s.o.Node, s.o.MaxReportAge).Primary
	if primary == "" || s.o.DataID() == "" {
		return &Refusal{"the primary or the datadir of " + s.o.Node + " has not been identified yet", "run `resilver status` for details"}
	}
	s.begin()
	tables = s.asStored(ctx, tables)
	r := &request{tables: tables, removes: removes, by: cmp.Or(by, "an operator"), at: state.StampOf(time.Now())}
	s.mu.Lock()
	s.asked, s.stopped = append(s.asked, r), false
	s.mu.Unlock()
	err := s.list(ctx, primary)
	if err == nil {
		err = s.unknown(tables)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.asked = slices.DeleteFunc(s.asked, func(o *request) bool { return o == r })
		return err
	}
	for _, d := range s.is.Differences {
		if r.left[d.TableName] {
			d.CheckedAt = state.Stamp{}
		}
	}
	for key, m := range s.is.Repaired {
		if r.left[m.Table] {
			delete(s.is.Repaired, key)
		}
	}
	s.wakeUp()
	return nil
}

// asStored are these names as the servers have them: in lower case, where they store all so and
// take any case for it. Elsewhere another case is another table, whose rows nobody has asked about.
func (s *Scanner) asStored(ctx context.Context, tables []model.TableName) (out []model.TableName) {
	const variable = "lower_case_table_names"
	if len(tables) == 0 {
		return nil
	}
	if is, err := s.o.Server.Variables(ctx, variable); err != nil || is[variable] != "1" {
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
	s.asked, s.stopped = nil, true
}

// unknown names a table that is not compared.
func (s *Scanner) unknown(tables []model.TableName) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range tables {
		if s.is.find(name) != nil {
			continue
		}
		why, cure := "the primary has no such table", "run `resilver scan --status` to list the skipped tables"
		for _, t := range s.is.Tables {
			if strings.EqualFold(t.String(), name.String()) {
				cure = fmt.Sprintf("did you mean %s?", t.TableName)
			}
		}
		for _, o := range s.is.leftOut() {
			if o.Table == name.String() {
				why = o.Reason
			}
		}
		if name.ExcludedBy(s.is.Exclude) != "" {
			cure = "remove the pattern from verify.exclude; run `resilver config verify.exclude` to see where it is set"
		}
		return &Refusal{fmt.Sprintf("cannot scan %s: %s", name, why), cure}
	}
	return nil
}

// postponed says that rows which differ are not judged yet, as their table is compared once more
// after a repair; with the lock. One that cannot be compared holds up nobody.
func (s *Scanner) postponed(r *request) bool {
	first, _ := s.unprovenTables()
	return slices.ContainsFunc(s.is.Differences, func(d *difference) bool {
		return d.CheckedAt.IsZero() && r.names(d.TableName) && slices.ContainsFunc(first, func(t *tableState) bool { return t.TableName == d.TableName && t.Failed == "" })
	})
}

// wanted says that there is something to do.
func (s *Scanner) wanted() bool {
	every, now := s.o.Settings().Interval, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.asked) > 0 || s.unproven != nil || slices.ContainsFunc(s.is.Differences, func(d *difference) bool { return d.due(now) }) ||
		every > 0 && (now.Sub(s.heard) > listing(every) || s.is.anyDue(dueBefore(every)))
}

// dueBefore is when a table was last compared that is due: a quarter of the time is for the
// comparison.
func dueBefore(every time.Duration) time.Time { return time.Now().Add(-every / 4 * 3) }

// interrupted says that an operator has asked for something since the comparison that is under
// way began, or wants it to end, or that nobody wants it any more; with the lock.
func (s *Scanner) interrupted(every time.Duration) bool {
	return s.stopped || every == 0 && len(s.asked) == 0 && s.unproven == nil || slices.ContainsFunc(s.asked, func(r *request) bool { return r.listed && !r.begun })
}

// hurry says that somebody waits, or a table is overdue.
func (s *Scanner) hurry(every time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hurries(every)
}

// hurries is hurry with the lock.
func (s *Scanner) hurries(every time.Duration) bool {
	return len(s.asked) > 0 || s.unproven != nil || s.overdue(every)
}

// overdue says that a table was not compared for longer than it should; with the lock.
func (s *Scanner) overdue(every time.Duration) bool {
	limit := time.Now().Add(-every)
	return every > 0 && slices.ContainsFunc(s.is.Tables, func(t *tableState) bool {
		return !t.VerifiedAt.IsZero() && t.VerifiedAt.Before(limit) && t.SkipReason+t.Failed == ""
	})
}
