package watchdog

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// The backoff between rebuilds that did not complete doubles from minBackoff to maxBackoff.
const (
	minBackoff   = 2 * time.Second
	maxBackoff   = 10 * time.Minute
	maxDoublings = 10
)

// evaluateAndHeal runs all guards (safety checks) and, if they pass, repoints or rebuilds this node. If they forbid
// swapping in a clone that is waiting, it has the healer keep or discard that clone.
func (l *Loop) evaluateAndHeal(ctx context.Context) {
	decision, plan := l.Evaluate(ctx, policy.RebuildRequest{})
	plan.By = "resilver"

	rebuildStarted := false
	switch {
	case decision.WouldAct && decision.Remedy == state.RemedyRepoint:
		l.repointIfStillNeeded(ctx, plan)
	case decision.WouldAct:
		rebuildStarted = l.startRebuild(ctx, plan)
	case decision.PendingCopyID != "":
		if err := l.opts.Healer.MaintainPendingCopy(ctx, decision); err != nil {
			l.opts.Logger.Warn("could not process the waiting clone", "error", err)
		}
	}

	l.finishAttempt(decision, rebuildStarted)
}

// startRebuild asks the healer to begin the planned rebuild, logs the result, and reports whether the rebuild has
// started.
func (l *Loop) startRebuild(ctx context.Context, plan RebuildPlan) (started bool) {
	record, err := l.opts.Healer.Begin(ctx, plan)
	if err != nil {
		l.opts.Logger.Warn("could not start the rebuild", "error", err)
		return false
	}

	l.opts.Logger.Info("rebuild started", "id", record.ID, "donor", record.Donor, "token", record.Token)
	return true
}

// finishAttempt ends an attempt to repoint or rebuild this node. It stores the decision, and delays the next attempt by
// a few seconds. The safety check "not-systemic" fails if other replicas have diverged too. The cause then lies outside
// this node, so the fault is stored as upstreamFault. If the rebuild waits for a donor that is only temporarily
// ineligible, donorWaitSince records when that wait began.
func (l *Loop) finishAttempt(decision model.Decision, rebuildStarted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	failing := model.Failing(decision.Guards)
	refusalChanged := policy.JoinGuardIDs(failing) != policy.JoinGuardIDs(model.Failing(l.decision.Guards))
	if refusalChanged && !decision.WouldAct {
		l.opts.Logger.Info("refused", "guards", policy.JoinGuardIDs(failing), "reason", policy.FirstReason(decision.Guards))
	}
	l.decision = decision
	l.attempting = false

	if slices.ContainsFunc(failing, func(g model.Guard) bool { return g.ID == "not-systemic" }) {
		l.upstreamFault = l.state.Fault()
		l.upstreamCheckedAt = time.Now()
	}

	donorExpected := slices.ContainsFunc(decision.Donors, func(c model.Candidate) bool { return c.TemporarilyIneligible })
	if rebuildStarted || !donorExpected {
		l.donorWaitSince = time.Time{}
	} else if l.donorWaitSince.IsZero() {
		l.donorWaitSince = time.Now()
	}

	next := time.Now().Add(minBackoff + rand.N(minBackoff))
	if next.After(l.notBefore) {
		l.notBefore = next
	}
}

// recordRebuildEndLocked updates the loop after a rebuild has ended. After a success, it forgets the faults of the old
// data. It delays the next attempt if the rebuild was cancelled, left the datadir wiped, or left a clone waiting to be
// swapped in. A drill (test rebuild) changes only lastRebuildEnd.
func (l *Loop) recordRebuildEndLocked(rebuild model.Record, now time.Time) {
	l.lastRebuildEnd = rebuild.Ended
	if !rebuild.Kind().ChangesServer() {
		return
	}

	// A clone that waits to be swapped in is evaluated again soon, because it may have to be discarded.
	if rebuild.CopyPending {
		l.notBefore = now.Add(min(minBackoff<<l.postponedSwaps, time.Minute))
		l.postponedSwaps = min(l.postponedSwaps+1, maxDoublings)
		return
	}
	l.postponedSwaps = 0

	// The faults of the old data must not count against the new data.
	if rebuild.Outcome == model.Healed {
		l.memory.RecordRebuild()
		if !rebuild.ClonesNothing() {
			l.memory.RecordDataReplaced()
		}
	}

	if rebuild.Outcome != model.Cancelled && l.opts.Healer.Wiped() == nil {
		l.cancellations = 0
		l.cancelReason = ""
		return
	}

	l.notBefore = now.Add(backoffAfter(rebuild, l.cancellations, l.opts.Policy().Cooldown))
	l.cancelReason = rebuild.Error
	l.cancellations = min(l.cancellations+1, maxDoublings)
}

// backoffAfter returns how long to wait after a cancelled rebuild before the next one. The delay doubles with each
// earlier cancellation in a row. From the second cancellation on, the delay is longer if the rebuild was expensive. It
// is then at least cooldown, the configured pause between rebuilds, which also doubles each time. A rebuild is
// expensive unless it was abandoned early (NotAttempted). Even then it is expensive if it had cloned data and the donor
// was not at fault.
func backoffAfter(rebuild model.Record, earlierCancellations int, cooldown time.Duration) time.Duration {
	backoff := min(minBackoff<<earlierCancellations, maxBackoff)

	// If the donor was at fault, another donor should be tried soon.
	wastedClone := rebuild.Bytes > 0 && rebuild.DonorFault == ""
	expensive := !rebuild.NotAttempted || wastedClone
	if earlierCancellations > 0 && expensive {
		backoff = max(backoff, min(cooldown<<(earlierCancellations-1), model.MaxCooldown))
	}
	return backoff
}
