package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/replication"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// unlimitedBudget is used for the lease of a row repair, which does not count against the rebuild budgets.
const unlimitedBudget = 1 << 30

// repairTimeout limits a repair, because the applier is stopped meanwhile.
const repairTimeout = time.Minute

// repairOrExplain repairs the differing rows that analysis lists, and returns d with the outcome. If the repair is not
// allowed or fails, it stores the reason and advice in d. It writes both versions of the rows, the local and the
// primary's, to a file for the operator. That file is omitted if a repair succeeds and there were no extra rows, which
// only this replica has.
func (s *Scanner) repairOrExplain(ctx context.Context, primary string, d *difference, analysis *diffAnalysis) (*difference, error) {
	previousReason, previousHint := d.Reason, d.Hint
	d.RowDiff = analysis.rows
	d.AlsoOn = append([]string{}, analysis.alsoOn...)
	d.RepairedAt = state.Stamp{}
	d.RepairedRows = model.RowDiff{}
	d.OtherReplicasDiffer = len(analysis.alsoOn) > 0 && !hasMissingOrChanged(analysis.countRows(false)) && !analysis.rows.Truncated

	if d.Extra > 0 { // extra rows survive a repair, unless an operator asks to delete them
		if err := s.writeDiffFile(d, analysis.statements); err != nil {
			return d, err
		}
		d.Listed = d.Extra - analysis.rows.Unsaved
	}

	d.Reason, d.Hint, d.Transient = analysis.repairObstacle(d)
	if d.Reason == "" && d.removeExtraBy == "" && d.Tries >= maxTries {
		d.Reason, d.Hint = previousReason, previousHint
	}
	if d.Reason == "" {
		summary, err := s.repairUnderLease(ctx, primary, d, analysis)
		if err == nil {
			s.recordRepair(d, analysis, summary.File)
			return d, nil
		}
		d.recordRepairError(analysis, err)
	}

	var err error
	if d.Extra == 0 {
		err = s.writeDiffFile(d, analysis.statements)
	}
	if quote.Changed(&previousReason, d.Reason) {
		s.opts.Logger.Warn("rows differ from the primary", "table", d.String(), "reason", d.Reason, "file", d.File)
	}
	return d, err
}

// recordRepair records a successful row repair in d: which rows were repaired, and which still differ and why. file is
// the path at which the repair has saved the old rows.
func (s *Scanner) recordRepair(d *difference, a *diffAnalysis, file string) {
	d.RepairedRows = a.countRows(false)
	if d.removeExtraBy == "" {
		s.rememberRepairedRows(d, a)
		d.RepairedRows.Extra = 0
	}
	d.RepairedAt = state.StampOf(time.Now())
	d.RepairedRowsFile = file

	d.RowDiff, d.Reason, d.Hint = a.remainingAfterRepair(d)
	d.OtherReplicasDiffer = len(a.alsoOn) > 0
	if d.Extra == 0 {
		d.File = file
	}
}

// recordRepairError sets d.Reason and d.Hint after a row repair has failed with err. For an error that is known to be
// transient, it sets d.Transient. Any other error counts in d.Tries, the number of failed repairs.
func (d *difference) recordRepairError(a *diffAnalysis, err error) {
	const waitForRetry = "wait for resilver to retry"

	var refusal *model.Refusal
	switch {
	case errors.As(err, &refusal):
		d.Reason, d.Hint = "cannot acquire the rebuild lease: "+refusal.Reason, waitForRetry
		d.Transient = true

	case errors.Is(err, model.ErrLastAcknowledger):
		d.Reason, d.Hint = errAcknowledges.Error(), model.LastAcknowledgerFix
		d.Transient = true

	case errors.Is(err, model.ErrNoQuorum), errors.Is(err, mysql.ErrWrongPosition), errors.Is(err, errAcknowledges),
		errors.Is(err, replication.ErrHeld), errors.Is(err, replication.ErrRelayLog), errors.Is(err, replication.ErrStoppedByOperator):
		d.Reason, d.Hint = err.Error(), waitForRetry
		d.Transient = true

	case errors.Is(err, mysql.ErrExtraRowConflict):
		d.Reason = mysql.ErrExtraRowConflict.Error()
		_, d.Hint = a.extraRowsAdvice(d)
		d.Tries = maxTries

	default:
		d.Reason, d.Hint = "row repair failed: "+err.Error(), a.rebuildAdvice()
		if d.removeExtraBy != "" && !hasMissingOrChanged(a.rows) { // deleting fixes only extra rows
			d.Hint = a.deleteAdvice()
		}
		d.Tries++
	}
}

// rememberRepairedRows records the keys of repaired rows. If such a row differs again later, something is writing
// directly to this replica. It also forgets rows that were repaired long ago.
func (s *Scanner) rememberRepairedRows(d *difference, a *diffAnalysis) {
	const maxRemembered = 10_000

	s.mu.Lock()
	defer s.mu.Unlock()

	maxAge := max(4*a.settings.Interval, 30*24*time.Hour)
	maps.DeleteFunc(s.stored.Repaired, func(_ string, row repairedRow) bool { return time.Since(row.At.Time) > maxAge })

	var keys []model.Key
	for _, r := range a.ranges {
		if !r.shared {
			keys = append(keys, r.rows.Keys...)
		}
	}
	for _, key := range keys[:min(len(keys), maxRemembered)] {
		if len(s.stored.Repaired) < maxRemembered {
			s.stored.Repaired[rowID(d.TableName, key)] = repairedRow{d.TableName, state.StampOf(time.Now())}
		}
	}
}

// writeDiffFile writes statements to a file for the operator, and stores the file's path in d.File. The statements show
// the differing rows as this replica and as the primary have them.
func (s *Scanner) writeDiffFile(d *difference, statements string) error {
	area, err := s.stagingArea()
	if err != nil || statements == "" {
		return err
	}
	d.File, err = area.WriteDifferingRows("scan-"+rowID(d.TableName, nil), mysql.RowDiffHeader+statements)
	return err
}

// repairUnderLease replaces this replica's differing rows with the primary's while it holds the rebuild lease, the
// cluster's permission to rebuild or repair a node. When it releases the lease, it adds the outcome to the cluster's
// history. It refuses a repair that would block the primary's commits. If resilver manages semi-sync, a MariaDB replica
// is taken out of semi-sync during the repair.
func (s *Scanner) repairUnderLease(ctx context.Context, primary string, d *difference, a *diffAnalysis) (summary model.RepairSummary, err error) {
	area, err := s.stagingArea()
	if err != nil {
		return summary, err
	}
	if err := s.checkCommitsContinue(ctx, primary); err != nil {
		return summary, err
	}

	id := model.NewID(time.Now())
	lease, err := s.opts.Leases.Acquire(ctx, model.LeaseRequest{
		ID:      id,
		Donor:   primary,
		Method:  model.MethodRepair,
		Trigger: state.TriggerScan,
		Repair:  true,
		By:      cmp.Or(d.removeExtraBy, "resilver"),
		Budget:  model.Budget{NodePerDay: unlimitedBudget, ClusterPerHour: unlimitedBudget},
		Cause:   state.State{Since: d.Since}.With(state.Condition{ID: state.RowsDiffer}).Cause(),
	})
	if err != nil {
		return summary, err
	}

	rejoin, err := s.leaveSemiSync(ctx)
	if err == nil {
		defer rejoin()
		summary, err = s.replaceRows(ctx, primary, id, area, lease, d, a)
	}

	// A repair that wrote some rows before it met a conflict counts as done. The difference reports the rest.
	partlyDone := errors.Is(err, mysql.ErrExtraRowConflict) && summary.Added > 0
	record := model.Record{Outcome: model.Passed, Method: model.MethodRepair, Repaired: &summary, NotAttempted: true}
	if err != nil && !partlyDone {
		record.Outcome = model.Cancelled
		record.Error = err.Error()
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), repairTimeout)
	defer cancel()
	if releaseErr := lease.Release(ctx, record); releaseErr != nil {
		s.opts.Logger.Warn("cannot release the rebuild lease", "error", releaseErr)
	}

	if err == nil {
		s.opts.Logger.Info("rows repaired", "table", d.String(), "removed", summary.Removed, "written", summary.Added, "file", summary.File)
	}
	return summary, err
}

// replaceRows overwrites this replica's differing rows with the primary's, except for rows that also differ on other
// replicas. It first locks the replication threads (a replication.Hold), so that nothing else stops or starts them. A
// failover revokes that lock, which cancels the repair.
func (s *Scanner) replaceRows(ctx context.Context, primary, id string, area datadir.StagingArea, lease model.Lease, d *difference, a *diffAnalysis) (model.RepairSummary, error) {
	hold, err := s.opts.Replication.Take(replication.Scan)
	if err != nil {
		return model.RepairSummary{}, err
	}
	defer hold.Close(ctx)
	if err := s.saveRepairing(true); err != nil {
		return model.RepairSummary{}, err
	}

	// The repair is cancelled if the lock or the lease is lost, if it times out, or if ctx is cancelled.
	holdCtx, unbind := hold.Bind(lease.Context())
	defer unbind(nil)
	repairCtx, cancel := context.WithTimeout(holdCtx, repairTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, cancel)
	defer stop()

	compareUnderLease := func(opts compare.Options) *compare.Comparison {
		opts = s.compareOptions(a.settings, primary, opts)
		query := opts.QueryPrimary
		opts.QueryPrimary = func(ctx context.Context, request model.ChecksumRequest) (model.Checksums, error) {
			request.ClusterID = lease.ClusterID()
			request.Token = lease.Token()
			return query(ctx, request)
		}
		return compare.New(opts)
	}

	summary, err := repair.Replace(repairCtx, repair.Options{
		Rebuild:           id,
		Since:             d.Since,
		StagingArea:       area,
		Channel:           layout.ChannelOf(s.opts.LastObservation()),
		Server:            s.opts.Server,
		MaxRows:           a.settings.MaxRows,
		ExtraRows:         mysql.ExtraRowPolicy(d.removeExtraBy != ""),
		StallTimeout:      maxStall,
		Compare:           compareUnderLease,
		ApplyUntil:        hold.ApplyUntil,
		ResumeReplication: hold.Resume,
		Logger:            s.opts.Logger,
		Failpoint:         s.opts.Failpoint,
	}, a.rangesToRepair())
	summary.From = primary
	if err != nil {
		err = cmp.Or(hold.Err(), err)
	}
	return summary, errors.Join(err, s.cleanUp(context.WithoutCancel(ctx), area))
}

// cleanUp restores super_read_only after a row repair, and records on disk that no repair is running. It also removes
// the repair marker file from the datadir, unless the marker is still needed, for example to list tables that await a
// comparison.
func (s *Scanner) cleanUp(ctx context.Context, area datadir.StagingArea) error {
	if err := repair.CleanUp(ctx, s.opts.Server, area.Live.Path, s.opts.Logger); err != nil {
		return fmt.Errorf("clean up after row repair: %w", err)
	}
	return s.saveRepairing(false)
}

// rangesToRepair returns the key ranges that differ from the primary's on this replica, but not on other replicas.
func (a *diffAnalysis) rangesToRepair() (ranges []model.TableRange) {
	for _, r := range a.ranges {
		if !r.shared {
			ranges = append(ranges, r.TableRange)
		}
	}
	return ranges
}

// errAcknowledges means that the primary's commits would wait for this replica.
var errAcknowledges = errors.New("on MariaDB, row repair briefly stops the I/O thread, which would block commits on the primary while they wait for the replica's semi-sync acknowledgement")

// checkCommitsContinue returns an error if a row repair would block the primary's commits. On MariaDB a repair briefly
// stops the I/O thread, so this replica sends no semi-sync acknowledgements. That is harmless if the primary has enough
// other replicas, or does not wait for any. It is also allowed if resilver manages semi-sync and the mode is not
// strict, because the replica then leaves semi-sync first.
func (s *Scanner) checkCommitsContinue(ctx context.Context, primary string) error {
	self := s.opts.LastObservation()
	if self.Flavor != "mariadb" || !self.SemiSync.Replica {
		return nil
	}
	peer, err := s.opts.State(ctx, primary)
	if err != nil {
		return err
	}

	source := peer.Observation.SemiSync
	managed := s.opts.Leases.State().Primary.ManagedSemiSync()
	switch {
	case !source.On, source.FellBackToAsync, source.Clients > source.RequiredAcks:
		return nil
	case managed == nil:
		return errAcknowledges
	case managed.Mode == state.SemiSyncStrict:
		return model.ErrLastAcknowledger
	}
	return nil
}

// leaveSemiSync takes a MariaDB replica out of the semi-sync that resilver manages, because a row repair stops its I/O
// thread. The returned function brings the replica back in. On MySQL it does nothing, because the I/O thread keeps
// running during a repair.
func (s *Scanner) leaveSemiSync(ctx context.Context) (rejoin func(), err error) {
	if s.opts.LeaveSemiSync == nil || s.opts.LastObservation().Flavor != "mariadb" {
		return func() {}, nil
	}
	if rejoin, err = s.opts.LeaveSemiSync(ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", errAcknowledges, err)
	}
	return rejoin, nil
}

// saveRepairing records on disk whether a row repair is running, so that the next sidecar process can clean up if this
// one dies.
func (s *Scanner) saveRepairing(repairing bool) error {
	s.mu.Lock()
	s.stored.Repairing = repairing
	s.stored.ApplierStopped = false
	s.mu.Unlock()
	return s.save()
}

// releaseOrphanedLease releases the cluster's rebuild lease if this node still holds it for a scan's row repair. That
// happens if an earlier sidecar process died in the middle of the repair.
func (s *Scanner) releaseOrphanedLease(ctx context.Context) error {
	lease := s.opts.Leases.State().LeaseOf(s.opts.Node)
	if lease == nil || lease.Kind() != state.KindScanRepair {
		return nil
	}

	return s.opts.Leases.ReleaseByToken(ctx, lease.Token, model.Record{
		ID:           lease.ID,
		Outcome:      model.Cancelled,
		NotAttempted: true,
		Error:        "the sidecar exited during the row repair; the rows will be checked again",
	})
}

// finishInterruptedRepair cleans up if an earlier sidecar process died in the middle of a row repair. The cleanup
// restores super_read_only. If the saved state says that the repair had stopped the applier, it also records that the
// scan stopped the replication threads.
func (s *Scanner) finishInterruptedRepair(ctx context.Context) error {
	s.mu.Lock()
	repairing, applierStopped := s.stored.Repairing, s.stored.ApplierStopped
	s.mu.Unlock()
	if !repairing && !applierStopped || !s.opts.Idle() {
		return nil
	}

	area, err := s.stagingArea()
	if err != nil {
		return err
	}
	if !s.opts.LastObservation().Reachable {
		return errors.New("mysqld on " + s.opts.Node + " does not respond")
	}

	if applierStopped {
		s.opts.Replication.RecordStopped(replication.Scan, replication.Both)
	}
	return s.cleanUp(ctx, area)
}
