package rebuild

import (
	"errors"
	"strings"
	"time"

	"resilver/healing/journal"
	"resilver/healing/statedir"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// finish records how the rebuild ended, cleans up behind it and releases the
// lease. What the process leaves in the middle of stop to verify stays in the
// journal, which leads the next one on.
func (r *Rebuild) finish(err error) (ended bool) {
	if errors.Is(err, ErrStopping) && r.past {
		r.log.Warn("rebuild left to its journal", "step", r.j.Step, "error", err)
		return false
	}
	r.conclude(err)
	return r.settle()
}

// conclude turns the last error into the outcome.
func (r *Rebuild) conclude(err error) {
	note := r.note(func(j *journal.Journal) {
		rec := &j.Record
		rec.Bytes = max(rec.Bytes, r.bytes)
		rec.Ended = state.StampOf(time.Now())
		rec.Outcome = outcomeOf(err)
		cut := r.lostTouch(err)
		if fault, is := errors.AsType[*donorError](err); is && !cut {
			rec.DonorFault, rec.DonorPasses = fault.err.Error(), fault.passes
		}
		if rec.DonorFault != "" && (!rec.Drill() || rec.DonorPasses) {
			rec.Outcome = watchdog.Cancelled // nothing was touched, and the next donor gets its turn at once
		}
		if cut {
			rec.Outcome = watchdog.Cancelled
		}
		switch {
		case rec.Drill() && rec.Outcome == watchdog.Healed:
			rec.Outcome = watchdog.Passed
		case rec.Rollback():
			rec.Outcome = rollbackOutcome(rec.Outcome)
		}
		if err != nil {
			rec.Error = err.Error()
		} else if rec.Rollback() {
			rec.Error = r.wentBack()
		}
		if cut {
			rec.Error = "the network was cut: " + rec.Error
		}
		if w := r.o.Wiped(); w != nil && err != nil {
			rec.Error += "; " + w.Condition().Words() + ": the next rebuild goes on, by itself where policy.mode is heal and the breaker is closed, else at `resilver rebuild`"
		}
		if rec.Outcome == watchdog.Failed {
			switch {
			case j.Rewind != nil && j.Rewind.Undone:
				rec.Error += "; what only this node had is taken back, and in the archive: mend the cause, then `resilver ack` and `resilver rejoin`"
			case j.Rewind != nil && j.Rewind.Begun:
				rec.Error += "; what only this node had may be taken back, and is in the archive: mend the cause, then `resilver ack` and `resilver rejoin`"
			case errors.Is(err, errTaken):
				rec.Error += "; it is left as it is: where that is right, `resilver ack` lets rebuilds begin again"
			case j.At(state.StepAttach):
				rec.Error += "; the new copy stays, " + closedTo(j) + " and without a source: give it one by hand, then `resilver ack` and `resilver rebuild`"
			case j.At(state.StepVerify):
				rec.Error += "; the new copy stays, " + closedTo(j) + ": mend the cause, then `resilver ack` and `resilver rebuild`"
			}
		}
		// Given up before the first step (it has no name then) or before stage, or because
		// another server has become the primary.
		// A copy that was begun has cost something, and is charged, unless the system
		// ended it; so is one whose sidecar died, or one that dies each time would never
		// meet its budget.
		rec.Untouched = rec.Outcome == watchdog.Cancelled && !errors.Is(err, errDied) &&
			(cut || rec.DonorFault != "" || errors.Is(err, errChanged) || errors.Is(err, ErrTold) || j.Rewind != nil && !j.Rewind.Begun || j.At("", state.StepPreflight, state.StepRepair, state.StepQuarantine))
		if rec.CopyWaits = r.keeps(err); rec.CopyWaits {
			rec.Untouched, rec.Error = true, "its finished copy waits, until it can be placed or `resilver cancel` gives it up: "+err.Error()
		}
	})
	if note != nil {
		r.log.Error("journal not written", "error", note)
	}
	if rec := r.j.Record; rec.Drill() && rec.Outcome == watchdog.Failed {
		r.log.Warn("drill failed: a rebuild would not work here now", "error", rec.Error, "step", r.j.Step)
	}
	r.log.Info("rebuild ended", "trigger", r.j.Record.Trigger, "outcome", r.j.Record.Outcome, "error", r.j.Record.Error, "step", r.j.Step)
}

// mostClosings is how often a server is closed for one copy.
const mostClosings = 3

// keeps says that the copy outlasts a job that has ended so: it is finished, the old server serves,
// and nothing says that it could never take that one's place. The mutex is held.
func (r *Rebuild) keeps(err error) bool {
	unmoved := r.j.At(state.StepRehearse) || r.j.At(state.StepStop) && !r.j.Done
	return r.j.Finished() && unmoved && r.j.Record.Outcome == watchdog.Cancelled && r.j.GivenUp == "" && r.j.Closings < mostClosings &&
		!errors.Is(err, errUseless) && !errors.Is(err, errChanged) && !statedir.Full(err)
}

// lostTouch says that a copy came to nothing because its lease was lost, or because
// the cluster was out of reach. That is nobody's fault, and nothing is charged for it.
// The mutex is held.
func (r *Rebuild) lostTouch(err error) bool {
	if err == nil || r.past || errors.Is(err, errCancelled) || errors.Is(err, errDied) || errors.Is(err, ErrStopping) {
		return false
	}
	return errors.Is(err, watchdog.ErrLeaseLost) || errors.Is(err, watchdog.ErrNoQuorum) || r.j.At(state.StepStage) && r.cutLately()
}

// closedTo says whom a closed server keeps out: MariaDB has no offline_mode, and
// its clients read on. It has no server_uuid either.
func closedTo(j *journal.Journal) string {
	if strings.HasPrefix(j.UUID, "server-id:") {
		return "closed to writers"
	}
	return "closed to clients"
}

// outcomeOf tells a failure from a rebuild that was only given up: by a guard,
// an operator, the end of the process or its death.
func outcomeOf(err error) watchdog.Result {
	switch {
	case err == nil:
		return watchdog.Healed
	case errors.Is(err, errTaken):
		return watchdog.Failed
	case errors.Is(err, errRolledBack):
		return watchdog.RolledBack
	case errors.Is(err, errCancelled), errors.Is(err, errDied), errors.Is(err, ErrStopping):
		return watchdog.Cancelled
	}
	return watchdog.Failed
}
