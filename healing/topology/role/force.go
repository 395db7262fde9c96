package role

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file implements `resilver switch --force`. A primary whose commits complete performs a switchover, in which it
// is fenced instead of demoted. Any other primary steps down.

// stallCheckTime is how long commits must wait without progress to rule out a switchover.
const stallCheckTime = time.Second

// forceHint is appended to the error of a switchover that the primary itself has prevented.
const forceHint = "to end the blocking sessions, or mysqld if necessary, run `" + state.ForceCommand + "`"

// whyNoSwitchover returns the condition that keeps this primary from completing a switchover, or the zero Condition.
func (r *Reconciler) whyNoSwitchover(ctx context.Context) state.Condition {
	own := r.ownState()
	if c := own.Impairment(); c.CausesFailover() {
		return c
	}
	if c := own.Find(state.HostFault); c.ID != "" {
		return c
	}

	before := r.opts.Server.Observe(ctx)
	if !before.Reachable {
		return state.Condition{ID: state.ProbeTimedOut}
	}
	if r.candidacy(ctx).Lock.Kind != "" { // a switchover could not even disable the scheduled events
		return state.Condition{ID: state.CommitsStalled}
	}
	if r.commitsStalledSince(ctx, &before) {
		return state.Condition{ID: state.CommitsStalled, Since: own.Get(state.CommitsStalled).Since}
	}
	return state.Condition{}
}

// commitsStalledSince reports whether this server's commits have stalled. Commits must be waiting now, and again after
// a pause of stallCheckTime. None may have completed since the probe earlierObs. If the waiting commits cannot be
// counted, it returns false. That is safe, because the caller then tries a switchover, which is rolled back if it
// cannot finish.
func (r *Reconciler) commitsStalledSince(ctx context.Context, earlierObs *state.Observation) bool {
	commitsWait := func() bool {
		waiting, err := r.opts.Server.WaitingCommits(ctx)
		return err == nil && waiting > 0
	}
	if !commitsWait() || retry.Wait(ctx, stallCheckTime) != nil || !commitsWait() {
		return false
	}

	after := r.opts.Server.Observe(ctx)
	return !after.Reachable || after.Executed == earlierObs.Executed
}

// stepDownByForce implements `resilver switch --force` for a primary that cannot complete a switchover. It fences the
// server, and has a replica run a failover. In three cases it does nothing and returns false for handled: --force was
// not given, another role change is in progress, or a switchover is possible.
func (r *Reconciler) stepDownByForce(
	ctx context.Context, record *state.PrimaryRecord, req model.SwitchoverRequest,
) (result model.SwitchoverResult, handled bool, err error) {
	if !req.Force || record.ChangeInProgress() {
		return result, false, nil
	}
	cause := r.whyNoSwitchover(ctx)
	if cause.ID == "" {
		return result, false, nil
	}

	s, err := r.prepareStepDown(ctx, record, req, cause)
	if err != nil {
		return result, true, fmt.Errorf("nothing was changed: %w", err)
	}
	result, err = s.run(ctx)
	return result, true, err
}

// errKilled means that a forced switchover has killed the old primary, and must continue as a failover.
var errKilled = errors.New("mysqld was killed")

// demote sets the old primary read-only in a switchover. forcedStepDown is nil unless the operator gave --force. With
// --force, demote first kills the client sessions that would block the change. It returns errKilled if mysqld itself
// had to be killed.
func (r *Reconciler) demote(ctx context.Context, forcedStepDown *stepDown) (model.DemotedPrimary, error) {
	if forcedStepDown == nil {
		demoted, err := r.opts.Server.Demote(ctx)
		if err != nil {
			return nil, fmt.Errorf("%w; %s", err, forceHint)
		}
		return demoted, nil
	}

	if err := forcedStepDown.fence(ctx); err != nil {
		return nil, err
	}
	if forcedStepDown.killed {
		return nil, errKilled
	}
	return r.opts.Server.Demote(ctx)
}

// fenceStep describes, for the operator, how a primary is stopped by force.
func fenceStep(node string) string {
	return "END THE CLIENT SESSIONS on " + node + ", rolling back their transactions, and set it read-only; KILL MYSQLD if that takes more than 5 s, or if its binary log cannot be written"
}
