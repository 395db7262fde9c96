package scan

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// unprovenAgain is how long a table is left alone that a repair has changed, and that could not
// be compared.
const unprovenAgain = time.Minute

// repaired takes up the tables that a repair has left to be compared: they come before all
// others, whatever scan.every is.
func (s *Scanner) repaired(ctx context.Context) error {
	dir := s.o.Datadir()
	if dir == "" || !s.o.Idle() { // a repair that is running may still add tables
		return nil
	}
	left, err := repair.LoadUnverified(dir)
	if err != nil {
		return err
	}
	if left != nil && state.RoleOf(s.o.Cluster.View(), s.o.Node, s.o.MaxReportAge).Role == state.RolePrimary { // its rows are the ones that count
		err, left = left.MarkCompared(), nil
	}
	var found, newer []model.TableName
	if left != nil {
		if found, newer, err = s.o.Server.FindTrackedTables(ctx, left.Traced); err != nil {
			return err
		}
		left.Tables = slices.Concat(found, newer)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newer = newer
	if s.unproven = left; left == nil {
		s.is.Unverified = nil
		return err
	}
	if !slices.Equal(s.is.Unverified, found) { // rows may have come into a table behind its comparison
		s.is.Unverified, s.is.Moved = found, state.StampOf(time.Now())
	}
	if s.is.Moved.After(left.At.Time) {
		left.At = s.is.Moved
	}
	return err
}

// unprovenTables are those of a repair that were not compared since, and whether they are to be
// tried now; with the lock. One that the primary does not have is no proof: it may have another
// name there already.
func (s *Scanner) unprovenTables() (left, now []*tableState) {
	if s.unproven == nil {
		return nil, nil
	}
	for _, name := range s.unproven.Tables {
		if name.ExcludedBy(s.is.Exclude) != "" || slices.Contains(s.local, name) || slices.ContainsFunc(s.is.Skipped, func(o model.SkippedTable) bool { return o.Table == name.String() }) {
			continue
		}
		t := s.is.find(name)
		if t == nil {
			left = append(left, &tableState{TableName: name, Failed: "the primary has no table " + name.String(), other: true})
			continue
		}
		if !t.VerifiedAt.Before(s.unproven.At.Time) && !ahead(t.VerifiedAt) && t.Failed == "" {
			continue
		}
		if t.Began.Before(s.unproven.At.Time) {
			t.After = nil
		}
		if left = append(left, t); time.Since(t.DeferredSince.Time) > unprovenAgain || ahead(t.DeferredSince) {
			now = append(now, t)
		}
	}
	return left, now
}

// absent says that the primary did not have a table in its last list which has, or may have, rows
// of a repair; with the lock.
func (s *Scanner) absent(tables []model.TableName) bool {
	return slices.ContainsFunc(tables, func(t model.TableName) bool { return s.is.find(t) == nil && !slices.Contains(s.local, t) })
}

// listedAll reports whether the primary's last list is still valid and has all these tables. It needs the lock.
func (s *Scanner) listedAll(tables []model.TableName) bool {
	return !s.heard.IsZero() && !slices.ContainsFunc(tables, func(t model.TableName) bool { return s.is.find(t) == nil })
}

// localTables finds out which new tables only this replica has, and which so have no rows of a
// repair that the primary knows: those that the primary does not have after they were seen here,
// and that are still here once this replica has applied what the primary had by then.
func (s *Scanner) localTables(ctx context.Context, primary string) error {
	s.mu.Lock()
	var here []model.TableName
	for _, t := range s.newer {
		if s.unproven != nil && s.absent([]model.TableName{t}) {
			here, s.heard = append(here, t), time.Time{}
		}
	}
	s.mu.Unlock()
	if len(here) == 0 {
		return nil
	}
	if err := s.list(ctx, primary); err != nil {
		return err
	}
	o := s.comparing(s.o.Settings(), primary, compare.Options{})
	now, err := o.QueryPrimary(ctx, model.ChecksumRequest{AllowLaterPosition: true}) // of no table
	if err == nil {
		err = o.SyncTo(ctx, now.Position)
	}
	if err == nil {
		err = s.repaired(ctx)
	}
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range here {
		if slices.Contains(s.newer, t) && s.is.find(t) == nil {
			s.local = append(s.local, t)
		}
	}
	return nil
}

// settle forgets a repair whose tables were compared: what differs of them is in the list.
func (s *Scanner) settle(ctx context.Context) error {
	if err := s.repaired(ctx); err != nil { // a table may have another name since its comparison
		return err
	}
	s.mu.Lock()
	left, _ := s.unprovenTables()
	was := s.unproven
	s.mu.Unlock()
	if was == nil || len(left) > 0 {
		return nil
	}
	if !s.o.Idle() {
		return errors.New("another row repair is in progress")
	}
	if err := s.save(); err != nil { // before the note goes
		return err
	}
	if err := was.MarkCompared(); err != nil {
		return err
	}
	s.o.Logger.Info("finished scanning the repaired tables", "tables", len(was.Tables))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unproven = nil
	return nil
}

// moved ends a difference whose rows are not found to differ any more. Where they are in another
// table now, as it was renamed or rebuilt, that one is compared like those of a repair.
func (s *Scanner) moved(ctx context.Context, d *difference, rebuilt bool) (*difference, error) {
	names, newer, err := s.o.Server.FindTrackedTables(ctx, d.traced())
	if err != nil {
		return d, err
	}
	names = append(names, newer...)
	if !rebuilt { // without ids an older release has found it
		names = slices.DeleteFunc(names, func(n model.TableName) bool { return n == d.TableName || len(d.IDs) == 0 })
	}
	if len(names) == 0 {
		return nil, nil //nolint:nilnil // nothing is left of it
	}
	if !s.o.Idle() {
		return d, compare.ErrRebuilt
	}
	s.o.Logger.Info("the differing rows may have moved to another table", "table", d.String())
	if err := repair.MarkUnverified(s.o.Datadir(), d.traced()); err != nil {
		return d, err
	}
	return nil, nil //nolint:nilnil // it is found anew
}

// UnverifiedRepairs is the doubt in rows that were repaired in a datadir, and not compared since; nil for
// none.
func (s *Scanner) UnverifiedRepairs(dir string) *state.Condition {
	d := repair.DataCondition(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if d == nil || d.ID != state.RowsUnverified {
		return d
	}
	why := s.why
	if left, now := s.unprovenTables(); why == "" && len(left) > len(now) {
		i := slices.IndexFunc(left, func(t *tableState) bool { return t.Failed != "" })
		if why = left[max(i, 0)].Failed; left[max(i, 0)].other {
			d.ID = state.RowsUnverifiable
		}
	}
	if why != "" {
		d.Quoted += "; the scan is blocked: " + why
	}
	return d
}
