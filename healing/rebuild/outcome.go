package rebuild

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// A finished clone is discarded when it reaches either limit.
const (
	maxOfflineCount = 3  // times that the live server was taken offline for it
	maxSwapAttempts = 20 // swaps that were started after all guards had passed
)

// recordOutcome journals and logs the outcome of a job that ended with err, which is nil on success.
func (r *Rebuild) recordOutcome(err error) {
	journalErr := r.updateJournal(func(*journal.Journal) { r.completeRecord(err) })
	if journalErr != nil {
		r.log.Error("cannot write the journal", "error", journalErr)
	}

	rec := r.journal.Record
	if rec.TestsCloning() && rec.Outcome == model.Failed && !r.journal.At(state.StepKeep) {
		r.log.Warn("drill failed: a rebuild of this node would currently fail", "error", rec.Error, "step", r.journal.Step)
	}
	r.log.Info("rebuild ended", "trigger", rec.Trigger, "outcome", rec.Outcome, "error", rec.Error, "step", r.journal.Step)
}

// completeRecord fills in the history entry of a job that ended with err: its outcome and message, whether the donor
// was at fault, whether it counts as an attempt, and whether the clone is kept for a later swap. The caller must hold
// r.mu.
func (r *Rebuild) completeRecord(err error) {
	rec := &r.journal.Record
	rec.Bytes = max(rec.Bytes, r.bytesCopied)
	rec.Ended = state.StampOf(time.Now())
	rec.Outcome = outcomeOf(err)

	partitioned := r.causedByPartition(err)
	fault, isDonorFault := errors.AsType[*donorError](err)
	if isDonorFault && !partitioned {
		rec.DonorFault = fault.err.Error()
		rec.DonorFaultTransient = fault.transient
	}

	// After a donor fault the live server is untouched, so the next donor can be tried immediately.
	tryNextDonor := rec.DonorFault != "" && (r.kind().ChangesServer() || rec.DonorFaultTransient)
	r.interrupted = partitioned || (errors.Is(err, errInterrupted) && !errors.Is(err, errCancelled))
	if tryNextDonor || r.interrupted {
		rec.Outcome = model.Cancelled
	}
	switch {
	case !r.kind().ChangesServer() && rec.Outcome == model.Healed:
		rec.Outcome = model.Passed
	case rec.IsRestoreTest() && leavesUntested(err):
		rec.Outcome = model.Cancelled
	case rec.IsRollback():
		rec.Outcome = rollbackOutcome(rec.Outcome)
	}

	if rec.IsRestoreTest() {
		rec.Test = r.testRun()
	}
	if rec.Store != nil {
		rec.Store = new(*rec.Store)
		rec.Store.CancelledBy = r.journal.CancelledBy
	}

	if final := r.journal.FinalState; err == nil && final != nil && final.KeepForever {
		rec.KeptDatadir = filepath.Join(r.staging.Path(datadir.NameOld), rec.ID)
	}
	rec.Error = r.outcomeMessage(err, partitioned)
	rec.NotAttempted = r.exemptFromBudget(err)
	rec.CopyPending = r.keepsClone(err)
	if rec.CopyPending {
		rec.NotAttempted = true
		rec.Error = "the finished clone is waiting to be swapped in (to discard it, run `resilver cancel` on " + rec.Node + "): " + err.Error()
		r.journal.Override = LastingOverrides(r.journal.Override)
	}
}

// LastingOverrides returns those of the overridden safety checks in ids that stay overridden when a request is carried
// out later. It drops "breaker" and "no-replicas-attached", because the operator overrode them only for the situation
// at the time.
func LastingOverrides(ids []string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == "breaker" || id == "no-replicas-attached" })
}

// Interrupted returns the plan with which the rebuild began, and whether the transfer of its clone was interrupted. The
// possible causes are a network failure, the loss of the rebuild lease, and a donor that had to stop sending. A rebuild
// that an operator cancelled does not count as interrupted.
func (r *Rebuild) Interrupted() (watchdog.RebuildPlan, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.plan, r.interrupted && r.journal.EndedIn == state.StepStage && r.journal.CancelledBy == ""
}

// outcomeOf returns the outcome to show in the history for a rebuild that ended with err. A rebuild counts as
// cancelled, not failed, if it was ended by a safety check, an operator, or the sidecar's exit or crash.
func outcomeOf(err error) model.Result {
	switch {
	case err == nil:
		return model.Healed
	case errors.Is(err, errInUse):
		return model.Failed
	case errors.Is(err, errRolledBack):
		return model.RolledBack
	case errors.Is(err, errCancelled), errors.Is(err, errSidecarDied), errors.Is(err, ErrStopping):
		return model.Cancelled
	}
	return model.Failed
}

// outcomeMessage returns the text of the history entry for a rebuild that ended with err, including advice for the
// operator. The parameter partitioned says that a network partition caused err. The caller must hold r.mu.
func (r *Rebuild) outcomeMessage(err error, partitioned bool) string {
	rec := &r.journal.Record
	message := rec.Error
	if err != nil {
		message = err.Error()
	} else if rec.IsRollback() {
		message = r.rollbackSummary()
	} else if rec.IsRestore() {
		message = r.restoreSummary()
	} else if incomplete := r.omitted.incomplete; incomplete != nil {
		message = "the backup is " + incomplete.IncompleteText()
	}
	if partitioned {
		message = "network partition: " + message
	}

	wiped := r.opts.Wiped()
	if wiped != nil && err != nil {
		message += "; " + wiped.Condition().Message() +
			"; the next rebuild starts automatically if policy.mode is heal and the circuit breaker is closed; otherwise run `resilver rebuild` on " + rec.Node
	}
	if rec.Outcome == model.Failed {
		message += failureAdvice(&r.journal, err)
	}
	return message
}

// failureAdvice returns a message suffix that says how a failed rebuild left the server, and how to fix it.
func failureAdvice(j *journal.Journal, err error) string {
	node := j.Record.Node
	switch {
	case j.Record.IsRestoreTest():
		return ""
	case j.Restore != nil && !errors.Is(err, errInUse):
		return "; the cluster keeps its data"
	case j.Flashback != nil && j.Flashback.Undone:
		return "; the errant transactions were archived and rolled back: fix the cause, then run `resilver ack` and `resilver rejoin` on " + node
	case j.Flashback != nil && j.Flashback.Begun:
		return "; the errant transactions were archived and may have been rolled back: fix the cause, then run `resilver ack` and `resilver rejoin` on " + node
	case errors.Is(err, errInUse):
		return "; resilver left the server unchanged: if its state is intended, run `resilver ack` to allow rebuilds again"
	case j.At(state.StepAttach):
		return "; mysqld stays on the new clone, " + offlineDescription(j) +
			" and without a replication source: configure the source manually, then run `resilver ack` and `resilver rebuild` on " + node
	case j.At(state.StepVerify):
		return "; mysqld stays on the new clone, " + offlineDescription(j) +
			": fix the cause, then run `resilver ack` and `resilver rebuild` on " + node
	}
	return ""
}

// offlineDescription returns the words that messages use for a server that was taken offline. MariaDB has no
// offline_mode, so a MariaDB server is only "read-only". For MariaDB, j.UUID holds a server_id in place of a
// server_uuid.
func offlineDescription(j *journal.Journal) string {
	if strings.HasPrefix(j.UUID, "server-id:") {
		return "read-only"
	}
	return "in offline_mode"
}

// exemptFromBudget reports whether this rebuild does not count towards the limit on the node's rebuild attempts. Only a
// cancelled rebuild can be exempt. It is exempt if the cause was external, or if it had not begun to clone or to undo
// transactions. A rebuild that ended in a sidecar crash always counts. Otherwise a sidecar that crashes every time
// would never reach the limit. The caller must hold r.mu.
func (r *Rebuild) exemptFromBudget(err error) bool {
	j := &r.journal
	if j.Record.Outcome != model.Cancelled || errors.Is(err, errSidecarDied) {
		return false
	}

	externalCause := r.interrupted || j.Record.DonorFault != "" ||
		errors.Is(err, errClusterChanged) || errors.Is(err, ErrShutdownRequested)
	beforeFlashback := j.Flashback != nil && !j.Flashback.Begun
	return externalCause || beforeFlashback || precedesCloning(j.Step)
}

// precedesCloning reports whether the step runs before anything is cloned or wiped. The name is empty before the
// first step.
func precedesCloning(name state.Step) bool {
	return slices.Contains([]state.Step{"", state.StepPreflight, state.StepRepair, state.StepQuarantine}, name)
}

// keepsClone reports whether the clone is kept for a later swap, after a rebuild that ended with err. The clone must be
// finished, and the swap must not have begun. The rebuild must have been cancelled, but not by an operator. The limits
// on swap attempts must not be reached, and err must not rule out a later swap. The caller must hold r.mu.
func (r *Rebuild) keepsClone(err error) bool {
	j := &r.journal
	beforeSwap := j.At(state.StepTestStart) || (j.At(state.StepStop) && !j.Done)
	cancelledAutomatically := j.Record.Outcome == model.Cancelled && j.CancelledBy == ""
	withinLimits := j.OfflineCount < maxOfflineCount && j.SwapAttempts < maxSwapAttempts
	if !j.Finished() || j.Restore != nil || !beforeSwap || !cancelledAutomatically || !withinLimits {
		return false
	}
	return !errors.Is(err, errCloneUnusable) && !errors.Is(err, errClusterChanged) && !statedir.IsDiskFull(err)
}

// causedByPartition reports whether cloning failed because the lease was lost or the cluster was unreachable.
// That counts against neither this node nor the donor. The caller must hold r.mu.
func (r *Rebuild) causedByPartition(err error) bool {
	switch {
	case err == nil, r.committed:
		return false
	case errors.Is(err, errCancelled), errors.Is(err, errSidecarDied), errors.Is(err, ErrStopping):
		return false
	case errors.Is(err, model.ErrLeaseLost), errors.Is(err, model.ErrNoQuorum):
		return true
	}
	return r.journal.At(state.StepStage) && r.journal.Restore == nil && r.recentlyPartitioned() // a restore reads from no node
}
