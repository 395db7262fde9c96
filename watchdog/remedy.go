package watchdog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// applyLightweightRemedy restarts replication or refetches the relay log, and records the attempt. If the cause of the
// fault is still present, it postpones the remedy instead and counts no attempt.
func (l *Loop) applyLightweightRemedy(ctx context.Context, remedy state.Remedy) {
	current := l.State()
	view := l.opts.Cluster.View()
	source := view.Nodes[state.SourceName(view, l.opts.Node)].Node

	err := l.opts.Remediator.ApplyRemedy(ctx, current, source)
	now := time.Now()

	l.mu.Lock()
	defer l.mu.Unlock()

	l.attempting = false
	if errors.Is(err, model.ErrCausePersists) {
		l.memory.Postpone(current.Fault().ID, now.Add(causeRecheckDelay(current, now)))
		l.opts.Logger.Debug("recovery step postponed", "rung", remedy, "reason", err)
		return
	}

	cause := current.Cause()
	l.memory.RecordAttempt(remedy, now)
	l.remedies = l.remedies.WithAttempt(l.opts.Node, remedy, cause, err, now)
	l.saveRemediesLocked()
	l.opts.Logger.Info("recovery step attempted", "rung", remedy, "class", cause.Class, "reason", cause.Reason, "error", err)
}

// causeRecheckDelay returns how long to wait before checking again whether a fault's cause has gone.
// Failed logins can lock the account, so they are retried less and less often.
func causeRecheckDelay(current state.State, now time.Time) time.Duration {
	if !current.Fault().Is(state.LoginFault) {
		return minBackoff
	}

	faultAge := now.Sub(current.Since.Time)
	return max(time.Minute, min(faultAge, maxBackoff))
}

// repointIfStillNeeded probes mysqld again, and repoints it to the primary if it still needs that. The probe is
// necessary because an operator may have stopped replication or made the server writable while the plan was made.
func (l *Loop) repointIfStillNeeded(ctx context.Context, plan RebuildPlan) {
	_, current := l.Reassess(ctx)
	if current.Escalation.RepointTo == "" {
		return
	}

	if err := l.Repoint(ctx, plan); err != nil {
		l.opts.Logger.Warn("could not repoint to the primary yet", "primary", plan.Primary, "error", err)
	}
}

// Repoint makes this node replicate from the primary, and confirms that it does. The plan must come from Evaluate.
func (l *Loop) Repoint(ctx context.Context, plan RebuildPlan) error {
	cause := l.State().Cause() // read first: the next probe may find the server between two sources

	err := l.opts.Remediator.ReplicateFrom(ctx, plan.Primary)
	if err == nil {
		err = l.confirmRepoint(ctx, plan.Primary)
	}
	now := time.Now()

	l.mu.Lock()
	defer l.mu.Unlock()

	l.remedies = l.remedies.WithAttempt(l.opts.Node, state.RemedyRepoint, cause, err, now)
	l.remedies[0].Trigger = plan.Trigger()
	l.remedies[0].By = plan.By
	l.saveRemediesLocked()

	if err != nil {
		l.notBefore = now.Add(model.RepointRetryDelay)
		return err
	}
	l.opts.Logger.Info("now replicating from the primary", "primary", plan.Primary)
	return nil
}

// After a repoint, both threads must run for repointWatchTime, because they report that they are running
// before the source has sent its first event or error.
const (
	repointWatchTime    = time.Second
	repointTimeout      = 10 * time.Second
	repointPollInterval = 100 * time.Millisecond
)

// confirmRepoint returns an error unless replication keeps running after a repoint.
func (l *Loop) confirmRepoint(ctx context.Context, primary string) error {
	started := time.Now()
	lastNotRunning := started
	for {
		probeCtx, cancel := context.WithTimeout(ctx, l.opts.Timeout)
		obs := l.opts.Prober.Observe(probeCtx)
		cancel()

		src := obs.Source()
		failed := src != nil && (stoppedWithError(src.Receiver) || stoppedWithError(src.Applier))
		switch {
		case obs.BothThreadsRunning():
			if time.Since(lastNotRunning) >= repointWatchTime {
				return nil
			}
		case failed || time.Since(started) >= repointTimeout:
			return fmt.Errorf("%[1]s was repointed to %[2]s but does not replicate: %[3]s; run `resilver plan` on %[1]s",
				l.opts.Node, primary, state.FromObservation(obs).Describe().Detail)
		default:
			lastNotRunning = time.Now()
		}

		if err := retry.Wait(ctx, repointPollInterval); err != nil {
			return err
		}
	}
}

// stoppedWithError reports whether a replication thread is stopped and has an error. A stopped thread without an error
// has not failed: resilver may be restarting it, as it does to negotiate semi-sync.
func stoppedWithError(thread state.ThreadStatus) bool {
	return thread.Running == state.ThreadStopped && thread.Errno != 0
}

// recordRemedyOutcomeLocked completes the record of the last remedy once the state shows its outcome.
func (l *Loop) recordRemedyOutcomeLocked(now time.Time) {
	updated := l.remedies.WithOutcome(l.state, now)
	if len(updated) > 0 && updated[0].Outcome != l.remedies[0].Outcome {
		l.remedies = updated
		l.saveRemediesLocked()
	}
}

// saveRemediesLocked passes a copy of the history of attempted remedies to the SaveRemedies callback, if there is one.
func (l *Loop) saveRemediesLocked() {
	if l.opts.SaveRemedies != nil {
		l.opts.SaveRemedies(slices.Clone(l.remedies))
	}
}

// Remedies returns this node's restarts, refetches and repoints, newest first.
func (l *Loop) Remedies() model.RemedyHistory {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.remedies)
}
