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

// unverifiedRetry is the pause before retrying a repaired table that could not be compared.
const unverifiedRetry = time.Minute

// loadUnverified sets s.unverified to the tables that a row repair has changed and that have not been compared with the
// primary's since. It reads them from the repair marker file in the datadir, and looks up their current names. They are
// compared before all other tables, even if periodic scans are off.
func (s *Scanner) loadUnverified(ctx context.Context) error {
	dir := s.opts.Datadir()
	if dir == "" || !s.opts.Idle() { // a repair that is running may still add tables
		return nil
	}
	unverified, err := repair.LoadUnverified(dir)
	if err != nil {
		return err
	}

	if unverified != nil && s.role().Role == state.RolePrimary { // a primary's rows are authoritative
		err = unverified.MarkCompared()
		unverified = nil
	}

	var found, newer []model.TableName
	if unverified != nil {
		if found, newer, err = s.opts.Server.FindTrackedTables(ctx, unverified.Tracked); err != nil {
			return err
		}
		unverified.Tables = slices.Concat(found, newer)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.newerTables = newer
	s.unverified = unverified
	if unverified == nil {
		s.stored.Unverified = nil
		return err
	}

	// After a rename, the rows may be in a table that has already been compared, so comparisons start again.
	if !slices.Equal(s.stored.Unverified, found) {
		s.stored.Unverified = found
		s.stored.Moved = state.StampOf(time.Now())
	}
	if s.stored.Moved.After(unverified.At.Time) {
		unverified.At = s.stored.Moved
	}
	return nil
}

// unverifiedTablesLocked returns the tables that a row repair has changed, and that have not been compared with the
// primary's since. The first result is the full list. It includes tables that the primary does not list, because the
// primary may already have renamed them. The second result has only the tables that can be compared now. As a side
// effect, a comparison that began before the repair is reset to the table's first row.
func (s *Scanner) unverifiedTablesLocked() (all, due []*tableState) {
	if s.unverified == nil {
		return nil, nil
	}

	for _, name := range s.unverified.Tables {
		skipped := slices.ContainsFunc(s.stored.Skipped, func(t model.SkippedTable) bool { return t.Table == name.String() })
		if skipped || name.ExcludedBy(s.stored.Exclude) != "" || slices.Contains(s.localOnlyTables, name) {
			continue
		}

		t := s.stored.find(name)
		if t == nil {
			all = append(all, &tableState{TableName: name, Failed: "the primary has no table " + name.String(), definitionDiffers: true})
			continue
		}
		if !t.VerifiedAt.Before(s.unverified.At.Time) && !inFuture(t.VerifiedAt) && t.Failed == "" {
			continue
		}

		if t.Began.Before(s.unverified.At.Time) {
			t.After = nil // a comparison from before the repair must start again
		}
		all = append(all, t)
		if time.Since(t.DeferredSince.Time) > unverifiedRetry || inFuture(t.DeferredSince) {
			due = append(due, t)
		}
	}
	return all, due
}

// anyUnlistedLocked reports whether the primary's last table list lacks any of these tables, apart from those that are
// known to exist only on this replica.
func (s *Scanner) anyUnlistedLocked(tables []model.TableName) bool {
	return slices.ContainsFunc(tables, func(t model.TableName) bool {
		return s.stored.find(t) == nil && !slices.Contains(s.localOnlyTables, t)
	})
}

// listedAllLocked reports whether the primary's last table list is still valid and has all these tables.
func (s *Scanner) listedAllLocked(tables []model.TableName) bool {
	return !s.listedAt.IsZero() && !slices.ContainsFunc(tables, func(t model.TableName) bool { return s.stored.find(t) == nil })
}

// findLocalOnlyTables adds to s.localOnlyTables the tables that were created after a row repair (s.newerTables) and
// exist only on this replica. Such tables need no comparison. A table may also be missing on the primary because it was
// just dropped or renamed there. To rule that out, it lists the primary's tables again, waits for this replica to catch
// up, and checks that the table still exists here.
func (s *Scanner) findLocalOnlyTables(ctx context.Context, primary string) error {
	var candidates []model.TableName
	s.mu.Lock()
	for _, t := range s.newerTables {
		if s.unverified != nil && s.anyUnlistedLocked([]model.TableName{t}) {
			candidates = append(candidates, t)
			s.listedAt = time.Time{}
		}
	}
	s.mu.Unlock()
	if len(candidates) == 0 {
		return nil
	}

	if err := s.refreshTableList(ctx, primary); err != nil {
		return err
	}
	if err := s.catchUp(ctx, primary); err != nil {
		return err
	}
	if err := s.loadUnverified(ctx); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, t := range candidates {
		if slices.Contains(s.newerTables, t) && s.stored.find(t) == nil {
			s.localOnlyTables = append(s.localOnlyTables, t)
		}
	}
	return nil
}

// catchUp waits until this replica has applied the primary's current position.
func (s *Scanner) catchUp(ctx context.Context, primary string) error {
	opts := s.compareOptions(s.opts.Settings(), primary, compare.Options{})
	response, err := opts.QueryPrimary(ctx, model.ChecksumRequest{AllowLaterPosition: true}) // no ranges, only the position
	if err != nil {
		return err
	}
	return opts.SyncTo(ctx, response.Position)
}

// finishVerification removes the repair marker, the file in the datadir that lists repaired tables, once all those
// tables have been compared with the primary's. Any rows that still differ are then in s.stored.Differences.
func (s *Scanner) finishVerification(ctx context.Context) error {
	if err := s.loadUnverified(ctx); err != nil { // a table may have been renamed since its comparison
		return err
	}

	s.mu.Lock()
	remaining, _ := s.unverifiedTablesLocked()
	unverified := s.unverified
	s.mu.Unlock()
	if unverified == nil || len(remaining) > 0 {
		return nil
	}
	if !s.opts.Idle() {
		return errors.New("another row repair is in progress")
	}

	if err := s.save(); err != nil { // the differences must be on disk before the marker is removed
		return err
	}
	if err := unverified.MarkCompared(); err != nil {
		return err
	}
	s.opts.Logger.Info("finished scanning the repaired tables", "tables", len(unverified.Tables))

	s.mu.Lock()
	defer s.mu.Unlock()
	s.unverified = nil
	return nil
}

// closeDifference is the last step before the caller drops d, the record of a table's differing rows. It returns nil if
// d can be dropped, and d after an error. The caller has found that d's key ranges now match the primary's, or are no
// longer valid. But if the table was renamed or rebuilt, the differing rows may have moved to other tables. So
// closeDifference marks those tables for a full comparison. If the table's primary key has changed (keyChanged), it
// also marks the table itself.
func (s *Scanner) closeDifference(ctx context.Context, d *difference, keyChanged bool) (*difference, error) {
	names, newer, err := s.opts.Server.FindTrackedTables(ctx, d.trackedTables())
	if err != nil {
		return d, err
	}

	names = append(names, newer...)
	if !keyChanged {
		untracked := len(d.IDs) == 0 // an older release recorded d, without InnoDB table ids
		names = slices.DeleteFunc(names, func(name model.TableName) bool { return name == d.TableName || untracked })
	}
	if len(names) == 0 {
		return nil, nil //nolint:nilnil // the difference is resolved
	}

	if !s.opts.Idle() {
		return d, compare.ErrRebuilding
	}
	s.opts.Logger.Info("the differing rows may have moved to another table", "table", d.String())
	if err := repair.MarkUnverified(s.opts.Datadir(), d.trackedTables()); err != nil {
		return d, err
	}
	return nil, nil //nolint:nilnil // the comparison will find the rows again
}

// UnverifiedRepairs returns the health condition that row repairs have left in a datadir, or nil if there is none. If
// repaired tables have not been compared yet, the condition also says what blocks their comparison.
func (s *Scanner) UnverifiedRepairs(dir string) *state.Condition {
	condition := repair.DataCondition(dir)

	s.mu.Lock()
	defer s.mu.Unlock()

	if condition == nil || condition.ID != state.RowsUnverified {
		return condition
	}

	reason := s.waitReason
	tables, due := s.unverifiedTablesLocked()
	if reason == "" && len(tables) > len(due) {
		firstFailed := slices.IndexFunc(tables, func(t *tableState) bool { return t.Failed != "" })
		blocked := tables[max(firstFailed, 0)]
		reason = blocked.Failed
		if blocked.definitionDiffers {
			condition.ID = state.RowsUnverifiable
		}
	}
	if reason != "" {
		condition.Quoted += "; the scan is blocked: " + reason
	}
	return condition
}
