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

// unverifiedRetry is how long a table is left alone that a repair has changed, and that could not
// be compared.
const unverifiedRetry = time.Minute

// loadUnverified takes up the tables that a repair has left to be compared: they come before all
// others, whatever scan.every is.
func (s *Scanner) loadUnverified(ctx context.Context) error {
	dir := s.opts.Datadir()
	if dir == "" || !s.opts.Idle() { // a repair that is running may still add tables
		return nil
	}
	left, err := repair.LoadUnverified(dir)
	if err != nil {
		return err
	}
	if left != nil && state.RoleOf(s.opts.Cluster.View(), s.opts.Node, s.opts.MaxReportAge).Role == state.RolePrimary { // its rows are the ones that count
		err, left = left.MarkCompared(), nil
	}
	var found, newer []model.TableName
	if left != nil {
		if found, newer, err = s.opts.Server.FindTrackedTables(ctx, left.Traced); err != nil {
			return err
		}
		left.Tables = slices.Concat(found, newer)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newerTables = newer
	if s.unverified = left; left == nil {
		s.stored.Unverified = nil
		return err
	}
	if !slices.Equal(s.stored.Unverified, found) { // rows may have come into a table behind its comparison
		s.stored.Unverified, s.stored.Moved = found, state.StampOf(time.Now())
	}
	if s.stored.Moved.After(left.At.Time) {
		left.At = s.stored.Moved
	}
	return err
}

// unverifiedTablesLocked are those of a repair that were not compared since, and whether they are to be
// tried now; with the lock. One that the primary does not have is no proof: it may have another
// name there already.
func (s *Scanner) unverifiedTablesLocked() (left, now []*tableState) {
	if s.unverified == nil {
		return nil, nil
	}
	for _, name := range s.unverified.Tables {
		if name.ExcludedBy(s.stored.Exclude) != "" || slices.Contains(s.localOnlyTables, name) || slices.ContainsFunc(s.stored.Skipped, func(o model.SkippedTable) bool { return o.Table == name.String() }) {
			continue
		}
		t := s.stored.find(name)
		if t == nil {
			left = append(left, &tableState{TableName: name, Failed: "the primary has no table " + name.String(), definitionDiffers: true})
			continue
		}
		if !t.VerifiedAt.Before(s.unverified.At.Time) && !inFuture(t.VerifiedAt) && t.Failed == "" {
			continue
		}
		if t.Began.Before(s.unverified.At.Time) {
			t.After = nil
		}
		if left = append(left, t); time.Since(t.DeferredSince.Time) > unverifiedRetry || inFuture(t.DeferredSince) {
			now = append(now, t)
		}
	}
	return left, now
}

// anyUnlistedLocked says that the primary did not have a table in its last list which has, or may have, rows
// of a repair; with the lock.
func (s *Scanner) anyUnlistedLocked(tables []model.TableName) bool {
	return slices.ContainsFunc(tables, func(t model.TableName) bool { return s.stored.find(t) == nil && !slices.Contains(s.localOnlyTables, t) })
}

// listedAllLocked reports whether the primary's last list is still valid and has all these tables. It needs the lock.
func (s *Scanner) listedAllLocked(tables []model.TableName) bool {
	return !s.listedAt.IsZero() && !slices.ContainsFunc(tables, func(t model.TableName) bool { return s.stored.find(t) == nil })
}

// findLocalOnlyTables finds out which new tables only this replica has, and which so have no rows of a
// repair that the primary knows: those that the primary does not have after they were seen here,
// and that are still here once this replica has applied what the primary had by then.
func (s *Scanner) findLocalOnlyTables(ctx context.Context, primary string) error {
	s.mu.Lock()
	var here []model.TableName
	for _, t := range s.newerTables {
		if s.unverified != nil && s.anyUnlistedLocked([]model.TableName{t}) {
			here, s.listedAt = append(here, t), time.Time{}
		}
	}
	s.mu.Unlock()
	if len(here) == 0 {
		return nil
	}
	if err := s.refreshTableList(ctx, primary); err != nil {
		return err
	}
	o := s.compareOptions(s.opts.Settings(), primary, compare.Options{})
	now, err := o.QueryPrimary(ctx, model.ChecksumRequest{AllowLaterPosition: true}) // of no table
	if err == nil {
		err = o.SyncTo(ctx, now.Position)
	}
	if err == nil {
		err = s.loadUnverified(ctx)
	}
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range here {
		if slices.Contains(s.newerTables, t) && s.stored.find(t) == nil {
			s.localOnlyTables = append(s.localOnlyTables, t)
		}
	}
	return nil
}

// finishVerification forgets a repair whose tables were compared: what differs of them is in the list.
func (s *Scanner) finishVerification(ctx context.Context) error {
	if err := s.loadUnverified(ctx); err != nil { // a table may have another name since its comparison
		return err
	}
	s.mu.Lock()
	left, _ := s.unverifiedTablesLocked()
	was := s.unverified
	s.mu.Unlock()
	if was == nil || len(left) > 0 {
		return nil
	}
	if !s.opts.Idle() {
		return errors.New("another row repair is in progress")
	}
	if err := s.save(); err != nil { // before the note goes
		return err
	}
	if err := was.MarkCompared(); err != nil {
		return err
	}
	s.opts.Logger.Info("finished scanning the repaired tables", "tables", len(was.Tables))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unverified = nil
	return nil
}

// closeDifference ends a difference whose rows are not found to differ any more. Where they are in another
// table now, as it was renamed or rebuilt, that one is compared like those of a repair.
func (s *Scanner) closeDifference(ctx context.Context, d *difference, rebuilt bool) (*difference, error) {
	names, newer, err := s.opts.Server.FindTrackedTables(ctx, d.trackedTables())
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
	if !s.opts.Idle() {
		return d, compare.ErrRebuilt
	}
	s.opts.Logger.Info("the differing rows may have moved to another table", "table", d.String())
	if err := repair.MarkUnverified(s.opts.Datadir(), d.trackedTables()); err != nil {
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
	why := s.waitReason
	if left, now := s.unverifiedTablesLocked(); why == "" && len(left) > len(now) {
		i := slices.IndexFunc(left, func(t *tableState) bool { return t.Failed != "" })
		if why = left[max(i, 0)].Failed; left[max(i, 0)].definitionDiffers {
			d.ID = state.RowsUnverifiable
		}
	}
	if why != "" {
		d.Quoted += "; the scan is blocked: " + why
	}
	return d
}
