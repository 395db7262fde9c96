package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// A pending clone is finished but cannot be swapped in yet. It exists only on disk, with its metadata file, and has
// no job or lease. The watchdog loop evaluates it periodically until it is swapped in or discarded.

// reportPendingTimeout limits one attempt to tell the cluster that a clone is pending.
const reportPendingTimeout = 3 * time.Second

// LoadPending returns the rebuild whose finished clone is waiting to be swapped in, or nil if there is none. The
// clone's files are not changed until [Rebuild.BeginSwap] or [Rebuild.Abandon].
func LoadPending(opts *Options, checker *preflight.Checker) (*Rebuild, error) {
	j, err := journal.LoadPending(opts.StateDir)
	if err != nil || j == nil {
		return nil, err
	}
	if j.Record.Node != opts.Node {
		return nil, fmt.Errorf("%s belongs to node %s, not %s: check whether state_dir came from another host",
			journal.PendingPath(opts.StateDir), j.Record.Node, opts.Node)
	}
	r := &Rebuild{opts: opts, checker: checker, log: opts.Logger.With("rebuild", j.Record.ID)}
	r.adoptJournal(j)
	return r, nil
}

// adoptJournal sets the rebuild's state from j, the saved journal of a finished clone that is waiting to be swapped in.
func (r *Rebuild) adoptJournal(j *journal.Journal) {
	j.RefreshDeviceNumbers()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.journal = *j
	r.bytesCopied = j.Record.Bytes
	r.bytesTotal = j.Record.Bytes
	r.staging, _ = j.StagingArea() // the "copy" safety check reports any problem
}

// mergeRequest adds an operator's flags and overrides to those of the original request.
func (r *Rebuild) mergeRequest(req policy.RebuildRequest) {
	r.journal.Manual = r.journal.Manual || req.Manual
	r.journal.ArchiveErrant = r.journal.ArchiveErrant || req.Archive
	r.journal.Override = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.journal.Override, req.Override))))
}

// EvaluatePending decides whether the finished clone that is waiting can be swapped in now, must keep waiting, or is
// invalid. It runs the slow safety checks only if the quick ones pass. It changes no server or file.
func (r *Rebuild) EvaluatePending(ctx context.Context, req policy.RebuildRequest, current state.State) model.Decision {
	rec := r.journal.Record
	decision := model.Decision{
		Remedy:         state.RemedyRebuild,
		FullyEvaluated: true,
		PendingCopyID:  rec.ID,
		Donor:          rec.Donor,
		Method:         rec.Method,
	}
	if r.conflictsWithPending(req) {
		decision.Guards = []model.Guard{pendingConflictGuard(rec)}
		return decision
	}

	r.mergeRequest(req)
	r.unnecessary = !current.Escalation.Remedy.NeedsPreflight()

	guards, err := r.evaluatePendingGuards(ctx)
	if err != nil {
		verdict := model.Unknown
		if errors.Is(err, errCloneUnusable) {
			verdict = model.Fail
		}
		guards = []model.Guard{{
			ID:      "copy",
			Verdict: verdict,
			Value:   err.Error(),
			Reason:  err.Error(),
			Hint:    policy.GuardHintForNode("copy", rec.Node),
		}}
	}

	decision.Guards = guards
	decision.WouldAct = len(model.Failing(guards)) == 0
	decision.CopyInvalidatedBy = policy.InvalidatingGuard(guards)
	return decision
}

// conflictsWithPending reports whether req cannot be satisfied by swapping in this rebuild's finished clone, because
// req asks for another operation, donor or clone method.
func (r *Rebuild) conflictsWithPending(req policy.RebuildRequest) bool {
	otherOperation := req.WipeFirst || req.Kind != state.KindRebuild && req.Kind != r.kind()
	otherDonor := req.From != "" && req.From != r.journal.Record.Donor
	otherMethod := req.Method != "" && req.Method != r.journal.Record.Method
	return otherOperation || otherDonor || otherMethod
}

// pendingConflictGuard returns a failed safety check that refuses a request because a finished clone is waiting to be
// swapped in. rec is the history entry of the rebuild that made the clone.
func pendingConflictGuard(rec model.Record) model.Guard {
	reason := fmt.Sprintf("the clone from rebuild %s (donor %s, method %s) is waiting to be swapped in on %s",
		rec.ID, rec.Donor, rec.Method, rec.Node)
	return model.Guard{
		ID:      "copy",
		Verdict: model.Fail,
		Value:   reason,
		Want:    "none",
		Reason:  reason,
		Hint:    "on " + rec.Node + ", " + policy.PendingCopyHint,
	}
}

// evaluatePendingGuards evaluates the safety checks for swapping in the clone that is waiting. It runs the slow checks
// only if the quick ones pass or mysqld is unreachable.
func (r *Rebuild) evaluatePendingGuards(ctx context.Context) ([]model.Guard, error) {
	const stage = policy.AtResume | policy.BeforeOffline

	// Skip the quick checks for an unreachable server: only the slow checks tell whether it is dead.
	if r.opts.Server.Observe(ctx).Reachable {
		guards, err := r.evaluateGuards(ctx, stage, quickFacts)
		if err != nil || len(model.Failing(guards)) > 0 {
			return guards, err
		}
	}
	return r.evaluateGuards(ctx, stage, allFacts)
}

// ReportPending tells the cluster that the finished clone is waiting to be swapped in. It does so by releasing the
// rebuild lease with the current history entry. It does nothing without a quorum, or if the published entry shows
// (NotAttempted) that the cluster knows already. Without the report, the rebuild would keep its old lease, or would not
// be granted a new one for the swap.
func (r *Rebuild) ReportPending(ctx context.Context) error {
	published, found := r.historyRecord()
	if !found || published.NotAttempted || !r.opts.Leases.State().Quorum {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportPendingTimeout)
	defer cancel()
	return r.opts.Leases.ReleaseByToken(ctx, published.Token, r.journal.Record)
}

// historyRecord returns this rebuild's entry in the cluster's history, and whether there is one. The entry's lease
// token can be newer than the journal's, if a sidecar crashed just after acquiring a lease.
func (r *Rebuild) historyRecord() (model.Record, bool) {
	history := r.opts.Leases.State().History
	if i := slices.IndexFunc(history, func(rec model.Record) bool { return rec.ID == r.ID() }); i >= 0 {
		return history[i], true
	}
	return model.Record{}, false
}

// resumePending makes the journal of the clone that is waiting to be swapped in the active journal again, by renaming
// its file. It then loads that journal into r.
func (r *Rebuild) resumePending() error {
	j, err := journal.Resume(r.opts.StateDir)
	if err != nil {
		return err
	}
	if j == nil {
		return errors.New("no clone is waiting to be swapped in")
	}

	r.adoptJournal(j)
	r.opts.Failpoint("waited.woken")
	return nil
}

// suspendPending sets the journal aside again after resumePending, so that the finished clone goes back to waiting for
// its swap. It does nothing unless the journal on disk still says that the clone is waiting (CopyPending).
func (r *Rebuild) suspendPending() error {
	if j, err := journal.Load(r.opts.StateDir); err != nil || j == nil || !j.Record.CopyPending {
		return err
	}
	return journal.Suspend(r.opts.StateDir)
}

// BeginSwap acquires the rebuild lease for a finished clone that is waiting to be swapped in. [Rebuild.Run] then
// performs the swap. After an error the clone keeps waiting.
func (r *Rebuild) BeginSwap(ctx context.Context, req policy.RebuildRequest) error {
	reportErr := r.ReportPending(ctx)
	resumeErr := r.resumePending()
	if err := cmp.Or(reportErr, resumeErr); err != nil {
		return errors.Join(err, r.suspendPending())
	}

	r.mu.Lock()
	r.mergeRequest(req)
	r.mu.Unlock()

	if err := r.requestLease(ctx); err != nil {
		return errors.Join(err, r.suspendPending())
	}
	r.opts.Failpoint("waited.leased")
	if err := r.opts.Leases.YieldLeadership(ctx); err != nil {
		r.log.Warn("cannot transfer Raft leadership; this node stays Raft leader while its mysqld is down", "error", err)
	}

	r.resetForSwap()
	return nil
}

// resetForSwap prepares the in-memory journal for another attempt to swap in the clone. It clears the previous
// attempt's outcome, and sets the current step to StepStop, the first step of the swap. That step then writes the
// journal to disk.
func (r *Rebuild) resetForSwap() {
	r.mu.Lock()
	defer r.mu.Unlock()

	rec := &r.journal.Record
	rec.Outcome = ""
	rec.Ended = state.Stamp{}
	rec.Error = ""
	rec.NotAttempted = false
	rec.CopyPending = false
	rec.Steps = slices.DeleteFunc(rec.Steps, func(s model.StepTime) bool { return s.Name == state.StepStop })

	r.journal.Step = state.StepStop
	r.journal.Done = false
	r.journal.EndedIn = ""
	r.journal.SwapState = journal.SwapState{Untouched: true}
	r.journal.SwapAttempts++
	r.resumedPending = true
}

// Abandon gives up a finished clone that is waiting to be swapped in, and journals that its rebuild has ended.
// [Rebuild.Run] then removes the clone. invalidatedBy is the failed safety check that makes the clone unusable. If it
// is nil, the journal says that the named operator cancelled the rebuild.
func (r *Rebuild) Abandon(invalidatedBy *model.Guard, operator string) error {
	cause := fmt.Errorf("%w by %s", errCancelled, operator)
	if invalidatedBy != nil {
		cause = &refusedError{guards: []model.Guard{*invalidatedBy}}
	}
	if err := r.resumePending(); err != nil {
		return err
	}

	published, _ := r.historyRecord()
	err := r.updateJournal(func(j *journal.Journal) {
		j.Token = max(j.Token, published.Token)
		r.committed = true
		if r.staging.Root == "" {
			// The datadir was moved. The directories cannot be identified, so none is removed.
			cause = fmt.Errorf("%w; the clone remains in %s: remove it manually", cause, j.Staged.Path)
			j.Live = datadir.Ref{}
		}

		j.Record.Ended = state.StampOf(time.Now())
		j.Record.Error = cause.Error()
		j.Record.NotAttempted = errors.Is(cause, errClusterChanged)
		j.Record.CopyPending = false
		forgetReplacedDirs(j)
	})
	if err != nil {
		return errors.Join(err, r.suspendPending())
	}

	r.log.Info("discarding the pending clone", "reason", cause)
	r.recovery = journal.Finalize
	return nil
}

// forgetReplacedDirs drops from j the directories that someone removed or replaced while the clone waited to be swapped
// in, so that cleanup does not touch them. If that happened to the live datadir, it is not dropped, but j.Wiped is set.
func forgetReplacedDirs(j *journal.Journal) {
	j.ManagedDirs = slices.DeleteFunc(j.ManagedDirs, func(dir swap.ManagedDir) bool { return isGone(dir.Dir.Verify()) })
	if isGone(j.Staged.Verify()) {
		j.Staged = datadir.Ref{}
	}
	if isGone(j.Live.Verify()) {
		j.Wiped = true // cleanup then keeps the archive of errant transactions, all that remains of that datadir
	}
}

// isGone reports whether err means that a path no longer exists or is now a different directory.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, datadir.ErrDirReplaced)
}
