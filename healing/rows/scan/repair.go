package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/threads"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// unlimitedBudget is a budget that no repair of rows meets: it takes none.
const unlimitedBudget = 1 << 30

// repairTimeout bounds a repair: the applier stands meanwhile.
const repairTimeout = time.Minute

// repairOrExplain repairs rows, or says why not; nil: nothing is left of the difference.
func (s *Scanner) repairOrExplain(ctx context.Context, primary string, d *difference, e *diffAnalysis) (*difference, error) {
	d.RowDiff, d.AlsoOn, d.RepairedAt = e.rows, append([]string{}, e.alsoOn...), state.Stamp{}
	mine := e.sum(false)
	d.RepairedRows, d.OtherReplicasDiffer = model.RowDiff{}, len(e.alsoOn) > 0 && mine.Missing+mine.Changed == 0 && !e.rows.Truncated
	why, cure := d.Reason, d.Hint
	if d.Extra > 0 { // they stay, unless an operator wants them removed
		if err := s.writeDiffFile(d, e.statements); err != nil {
			return d, err
		}
		d.Listed = d.Extra - e.rows.Unsaved
	}
	if d.Reason, d.Hint, d.Transient = e.repairObstacle(d); d.Reason == "" && d.removeExtraBy == "" && d.Tries >= maxTries {
		d.Reason, d.Hint = why, cure
	}
	var no *model.Refusal
	if d.Reason == "" {
		done, err := s.repairUnderLease(ctx, primary, d, e)
		switch {
		case errors.As(err, &no):
			d.Reason, d.Hint, d.Transient = "cannot acquire the rebuild lease: "+no.Reason, "wait for resilver to retry", true
		case errors.Is(err, model.ErrLastAcknowledger):
			d.Reason, d.Hint, d.Transient = errAcknowledges.Error(), model.LastAcknowledgerFix, true
		case errors.Is(err, model.ErrNoQuorum), errors.Is(err, mysql.ErrPosition), errors.Is(err, errAcknowledges),
			errors.Is(err, threads.ErrHeld), errors.Is(err, threads.ErrRelayLog), errors.Is(err, threads.ErrStoppedByOperator):
			d.Reason, d.Hint, d.Transient = err.Error(), "wait for resilver to retry", true
		case errors.Is(err, mysql.ErrExtraRowConflict):
			d.Reason, d.Tries = mysql.ErrExtraRowConflict.Error(), maxTries
			_, d.Hint = e.extraRowsAdvice(d)
		case err != nil:
			d.Reason, d.Hint, d.Tries = "row repair failed: "+err.Error(), e.rebuildAdvice(), d.Tries+1
			if d.removeExtraBy != "" && e.rows.Missing+e.rows.Changed == 0 { // deleting fixes only extra rows
				d.Hint = e.deleteAdvice()
			}
		default:
			if d.removeExtraBy == "" {
				s.rememberRepairedRows(d, e)
			}
			d.RepairedAt = state.StampOf(time.Now())
			if d.RepairedRows = e.sum(false); d.removeExtraBy == "" {
				d.RepairedRows.Extra = 0
			}
			d.RowDiff, d.Reason, d.Hint = e.remainingAfterRepair(d)
			if d.RepairedRowsFile, d.OtherReplicasDiffer = done.File, len(e.alsoOn) > 0; d.Extra == 0 {
				d.File = done.File
			}
			return d, nil
		}
	}
	var err error
	if d.Extra == 0 {
		err = s.writeDiffFile(d, e.statements)
	}
	if quote.Changed(&why, d.Reason) {
		s.opts.Logger.Warn("rows differ from the primary", "table", d.String(), "reason", d.Reason, "file", d.File)
	}
	return d, err
}

// rememberRepairedRows remembers which rows were repaired.
func (s *Scanner) rememberRepairedRows(d *difference, e *diffAnalysis) {
	const most = 10_000
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, m := range s.stored.Repaired {
		if time.Since(m.At.Time) > max(4*e.settings.Interval, 30*24*time.Hour) {
			delete(s.stored.Repaired, key)
		}
	}
	var keys []model.Key
	for _, p := range e.ranges {
		if !p.shared {
			keys = append(keys, p.rows.Keys...)
		}
	}
	for _, key := range keys[:min(len(keys), most)] {
		if len(s.stored.Repaired) < most {
			s.stored.Repaired[rowID(d.TableName, key)] = repairedRow{d.TableName, state.StampOf(time.Now())}
		}
	}
}

// writeDiffFile writes both versions of rows that stay as they are into a file.
func (s *Scanner) writeDiffFile(d *difference, text string) error {
	place, err := s.stagingArea()
	if err != nil || text == "" {
		return err
	}
	d.File, err = place.WriteDifferingRows("scan-"+rowID(d.TableName, nil), mysql.RowDiffHeader+text)
	return err
}

// repairUnderLease gives the rows the primary's values, under the lease.
func (s *Scanner) repairUnderLease(ctx context.Context, primary string, d *difference, e *diffAnalysis) (done model.RepairSummary, err error) {
	place, err := s.stagingArea()
	if err == nil {
		err = s.checkCommitsContinue(ctx, primary)
	}
	if err != nil {
		return done, err
	}
	id := model.NewID(time.Now())
	lease, err := s.opts.Leases.Acquire(ctx, model.LeaseRequest{ID: id, Donor: primary, Method: model.MethodRepair, Trigger: state.TriggerScan, Repair: true,
		By: cmp.Or(d.removeExtraBy, "resilver"), Budget: model.Budget{NodePerDay: unlimitedBudget, ClusterPerHour: unlimitedBudget}, Cause: state.State{Since: d.Since}.With(state.Condition{ID: state.RowsDiffer}).Cause()})
	if err != nil {
		return done, err
	}

	rejoin, err := s.leaveSemiSync(ctx)
	if err == nil {
		defer rejoin()
		done, err = s.replaceRows(ctx, primary, id, place, lease, d, e)
	}
	rec := model.Record{Outcome: model.Passed, Method: model.MethodRepair, Repaired: &done, NotAttempted: true}
	if err != nil && !(errors.Is(err, mysql.ErrExtraRowConflict) && done.Added > 0) { // what can be said of the rest, the list says
		rec.Outcome, rec.Error = model.Cancelled, err.Error()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), repairTimeout)
	defer cancel()
	if failed := lease.Release(ctx, rec); failed != nil {
		s.opts.Logger.Warn("cannot release the rebuild lease", "error", failed)
	}
	if err == nil {
		s.opts.Logger.Info("rows repaired", "table", d.String(), "removed", done.Removed, "written", done.Added, "file", done.File)
	}
	return done, err
}

// replaceRows writes the primary's rows under a hold on the replication threads. A failover cancels it.
func (s *Scanner) replaceRows(ctx context.Context, primary, id string, place datadir.StagingArea, lease model.Lease, d *difference, e *diffAnalysis) (model.RepairSummary, error) {
	hold, err := s.opts.Threads.Take(threads.Scan)
	if err != nil {
		return model.RepairSummary{}, err
	}
	defer hold.Close(ctx)
	if err := s.saveRepairing(true); err != nil {
		return model.RepairSummary{}, err
	}

	held, cancel := hold.Bind(lease.Context())
	defer cancel(nil)
	limited, end := context.WithTimeout(held, repairTimeout)
	defer end()
	stop := context.AfterFunc(ctx, end)
	defer stop()
	done, err := repair.Replace(limited, repair.Options{
		Rebuild: id, Since: d.Since, StagingArea: place, Channel: layout.ChannelOf(s.opts.LastObservation()), Server: s.opts.Server, MaxRows: e.settings.MaxRows, ExtraRows: mysql.ExtraRowPolicy(d.removeExtraBy != ""), StallTimeout: maxStall,
		Compare: func(o compare.Options) *compare.Comparison {
			o = s.compareOptions(e.settings, primary, o)
			ask := o.QueryPrimary
			o.QueryPrimary = func(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
				order.ClusterID, order.Token = lease.ClusterID(), lease.Token()
				return ask(ctx, order)
			}
			return compare.New(o)
		},
		ApplyUntil: hold.ApplyUntil, ResumeReplication: hold.Resume, Logger: s.opts.Logger, Failpoint: s.opts.Failpoint,
	}, e.rangesToRepair())
	done.From = primary
	if err != nil {
		err = cmp.Or(hold.Err(), err)
	}
	return done, errors.Join(err, s.cleanUp(context.WithoutCancel(ctx), place))
}

func (s *Scanner) cleanUp(ctx context.Context, place datadir.StagingArea) error {
	if err := repair.CleanUp(ctx, s.opts.Server, place.Live.Path, s.opts.Logger); err != nil {
		return fmt.Errorf("clean up after row repair: %w", err)
	}
	return s.saveRepairing(false)
}

// rangesToRepair are the ranges that are given the primary's rows.
func (e *diffAnalysis) rangesToRepair() (out []model.TableRange) {
	for _, p := range e.ranges {
		if !p.shared {
			out = append(out, p.TableRange)
		}
	}
	return out
}

// errAcknowledges means that the primary's commits would wait for this replica.
var errAcknowledges = errors.New("on MariaDB, row repair briefly stops the I/O thread, which would block commits on the primary while they wait for the replica's semi-sync acknowledgement")

// checkCommitsContinue fails if a repair would block the primary's commits.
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

// leaveSemiSync takes a MariaDB replica out of managed semi-sync. MySQL's I/O thread keeps running during a repair.
func (s *Scanner) leaveSemiSync(ctx context.Context) (rejoin func(), err error) {
	if s.opts.LeaveSemiSync == nil || s.opts.LastObservation().Flavor != "mariadb" {
		return func() {}, nil
	}
	if rejoin, err = s.opts.LeaveSemiSync(ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", errAcknowledges, err)
	}
	return rejoin, nil
}

func (s *Scanner) saveRepairing(repairing bool) error {
	s.mu.Lock()
	s.stored.Repairing = repairing
	s.stored.ApplierStopped = false
	s.mu.Unlock()
	return s.save()
}

// releaseOrphanedLease ends a lease under which an earlier process of this sidecar has died.
func (s *Scanner) releaseOrphanedLease(ctx context.Context) error {
	l := s.opts.Leases.State().LeaseOf(s.opts.Node)
	if l == nil || l.Trigger != state.TriggerScan {
		return nil
	}
	return s.opts.Leases.ReleaseByToken(ctx, l.Token, model.Record{ID: l.ID, Outcome: model.Cancelled, NotAttempted: true, Error: "the sidecar exited during the row repair; the rows will be checked again"})
}

// finishInterruptedRepair cleans up after a row repair during which an earlier process died.
func (s *Scanner) finishInterruptedRepair(ctx context.Context) error {
	s.mu.Lock()
	repairing, applierStopped := s.stored.Repairing, s.stored.ApplierStopped
	s.mu.Unlock()
	if !repairing && !applierStopped || !s.opts.Idle() {
		return nil
	}

	place, err := s.stagingArea()
	if err != nil {
		return err
	}
	if !s.opts.LastObservation().Reachable {
		return errors.New("mysqld on " + s.opts.Node + " does not respond")
	}

	if applierStopped {
		s.opts.Threads.Import(threads.Scan, threads.Both)
	}
	return s.cleanUp(ctx, place)
}
