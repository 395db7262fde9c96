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

// A finished copy that cannot be put in place now lies on disk with its label, and nothing of it is in
// memory: no job, no lease. The loop weighs it again and again, and has it placed or given up.

// LoadPending is the rebuild whose copy waits, nil for none. Nothing is done to that until Wake.
func LoadPending(o *Options, s *preflight.Checker) (*Rebuild, error) {
	j, err := journal.LoadPending(o.StateDir)
	if err != nil || j == nil {
		return nil, err
	}
	if j.Record.Node != o.Node {
		return nil, fmt.Errorf("%s belongs to node %s, not %s: check whether state_dir came from another host", journal.PendingPath(o.StateDir), j.Record.Node, o.Node)
	}
	r := &Rebuild{opts: o, checker: s, log: o.Logger.With("rebuild", j.Record.ID)}
	r.adoptJournal(j)
	return r, nil
}

// adoptJournal takes up a label.
func (r *Rebuild) adoptJournal(j *journal.Journal) {
	j.RefreshDeviceNumbers()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.journal, r.bytesCopied, r.bytesTotal = *j, j.Record.Bytes, j.Record.Bytes
	r.staging, _ = j.StagingArea() // guard copy says what is wrong with it
}

// mergeRequest adds what an operator wants to what the copy was made for.
func (r *Rebuild) mergeRequest(w policy.RebuildRequest) {
	r.journal.Manual, r.journal.ArchiveErrant = r.journal.Manual || w.Manual, r.journal.ArchiveErrant || w.Archive
	r.journal.Override = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.journal.Override, w.Override))))
}

// EvaluatePending decides whether the copy can be placed now, or never. Servers are asked for all only once
// the little that says most has passed. It changes nothing.
func (r *Rebuild) EvaluatePending(ctx context.Context, w policy.RebuildRequest, is state.State) model.Decision {
	rec := r.journal.Record
	d := model.Decision{Remedy: state.RemedyRebuild, FullyEvaluated: true, PendingCopyID: rec.ID, Donor: rec.Donor, Method: rec.Method}
	if w.Drill || w.Rollback || w.WipeFirst || w.Provision && !r.journal.Provision || cmp.Or(w.From, rec.Donor) != rec.Donor || cmp.Or(w.Method, rec.Method) != rec.Method {
		why := fmt.Sprintf("the clone from rebuild %s (donor %s, method %s) is waiting to be swapped in on %s", rec.ID, rec.Donor, rec.Method, rec.Node)
		d.Guards = []model.Guard{{ID: "copy", Verdict: model.Fail, Value: why, Want: "none", Reason: why, Hint: "on " + rec.Node + ", " + policy.PendingCopyHint}}
		return d
	}
	r.mergeRequest(w)
	r.unnecessary = !is.Escalation.Remedy.NeedsPreflight()
	const at = policy.AtResume | policy.BeforeOffline
	var err error
	silent := !r.opts.Server.Observe(ctx).Reachable // whether it is dead, only all facts tell
	if !silent {
		d.Guards, err = r.evaluateGuards(ctx, at, quickFacts)
	}
	if silent || err == nil && len(model.Failing(d.Guards)) == 0 {
		d.Guards, err = r.evaluateGuards(ctx, at, allFacts)
	}
	if err != nil {
		verdict := model.Unknown
		if errors.Is(err, errCopyUnusable) {
			verdict = model.Fail
		}
		d.Guards = []model.Guard{{ID: "copy", Verdict: verdict, Value: err.Error(), Reason: err.Error(), Hint: policy.GuardHintForNode("copy", rec.Node)}}
	}
	d.WouldAct, d.CopyInvalidatedBy = len(model.Failing(d.Guards)) == 0, policy.InvalidatingGuard(d.Guards)
	return d
}

// reportPendingTimeout is how long the group is waited for, to be told that a copy waits.
const reportPendingTimeout = 3 * time.Second

// ReportPending has the group know that the copy waits, where its job could not say so: else its lease would
// stay, or it would get no other.
// A leader of an earlier release knows of no wait: it gives the charge back and makes it anew, so that
// a budget may hold the copy, and history does not learn why one was given up.
func (r *Rebuild) ReportPending(ctx context.Context) error {
	known, there := r.historyRecord()
	if !there || known.NotAttempted || !r.opts.Leases.State().Quorum {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportPendingTimeout)
	defer cancel()
	return r.opts.Leases.ReleaseByToken(ctx, known.Token, r.journal.Record)
}

// historyRecord is the rebuild as the group has it. A process may have died with a later token than its label's.
func (r *Rebuild) historyRecord() (model.Record, bool) {
	history := r.opts.Leases.State().History
	if i := slices.IndexFunc(history, func(rec model.Record) bool { return rec.ID == r.ID() }); i >= 0 {
		return history[i], true
	}
	return model.Record{}, false
}

// resumePending makes the label the journal of a job.
func (r *Rebuild) resumePending() error {
	j, err := journal.Resume(r.opts.StateDir)
	if j == nil || err != nil {
		return cmp.Or(err, errors.New("no clone is waiting to be swapped in"))
	}
	r.adoptJournal(j)
	r.opts.Failpoint("waited.woken")
	return nil
}

// BeginSwap takes the lease for the copy, which Run then puts in place. After an error it waits as before.
func (r *Rebuild) BeginSwap(ctx context.Context, w policy.RebuildRequest) error {
	if err := cmp.Or(r.ReportPending(ctx), r.resumePending()); err != nil {
		return errors.Join(err, r.suspendPending())
	}
	r.mu.Lock()
	r.mergeRequest(w)
	r.mu.Unlock()
	if err := r.acquire(ctx); err != nil {
		return errors.Join(err, r.suspendPending())
	}
	r.opts.Failpoint("waited.leased")
	if err := r.opts.Leases.YieldLeadership(ctx); err != nil {
		r.log.Warn("cannot transfer Raft leadership; this node stays Raft leader while its mysqld is down", "error", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := &r.journal.Record
	rec.Outcome, rec.Ended, rec.Error, rec.NotAttempted, rec.CopyPending = "", state.Stamp{}, "", false, false
	rec.Steps = slices.DeleteFunc(rec.Steps, func(s model.StepTime) bool { return s.Name == state.StepStop })
	r.journal.Step, r.journal.Done, r.journal.EndedIn, r.journal.SwapState = state.StepStop, false, "", journal.SwapState{Untouched: true} // the step notes it
	r.resumedPending, r.journal.SwapAttempts = true, r.journal.SwapAttempts+1
	return nil
}

// suspendPending lays the journal down again, where it is that of the copy.
func (r *Rebuild) suspendPending() error {
	if j, err := journal.Load(r.opts.StateDir); err != nil || j == nil || !j.Record.CopyPending {
		return err
	}
	return journal.Suspend(r.opts.StateDir)
}

// Abandon ends the rebuild for a guard's refusal, or else at an operator's word. Run then removes the
// copy.
func (r *Rebuild) Abandon(useless *model.Guard, by string) error {
	why := fmt.Errorf("%w by %s", errCancelled, by)
	if useless != nil {
		why = &refusedError{[]model.Guard{*useless}}
	}
	if err := r.resumePending(); err != nil {
		return err
	}
	known, _ := r.historyRecord()
	err := r.updateJournal(func(j *journal.Journal) {
		rec := &j.Record
		j.Token, r.committed = max(j.Token, known.Token), true
		if r.staging.Root == "" { // the datadir was moved: nothing is removed where nothing can be told
			why, j.Live = fmt.Errorf("%w; the clone remains in %s: remove it manually", why, j.Staged.Path), datadir.Ref{}
		}
		rec.Ended, rec.Error, rec.NotAttempted, rec.CopyPending = state.StampOf(time.Now()), why.Error(), errors.Is(why, errClusterChanged), false
		// Somebody may have put others in their places.
		j.ExternalDirs = slices.DeleteFunc(j.ExternalDirs, func(p swap.ManagedDir) bool { return isGone(p.Dir.Verify()) })
		if isGone(j.Staged.Verify()) {
			j.Staged = datadir.Ref{}
		}
		if isGone(j.Live.Verify()) { // and the archive is all that is left of these
			j.Wiped = true
		}
	})
	if err != nil {
		return errors.Join(err, r.suspendPending())
	}
	r.log.Info("discarding the pending clone", "reason", why)
	r.recovery = journal.Finalize
	return nil
}

// isGone says of a directory that it is not there, or another one.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, datadir.ErrDirReplaced)
}
