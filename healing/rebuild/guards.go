package rebuild

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// refusedError holds the failing guards (safety checks) that ended a job.
type refusedError struct {
	guards []model.Guard
}

// mainGuard returns the failed safety check to report, preferring one that makes the clone unusable.
func (e *refusedError) mainGuard() *model.Guard {
	if invalidating := policy.InvalidatingGuard(e.guards); invalidating != nil {
		return invalidating
	}
	return &e.guards[0]
}

func (e *refusedError) Error() string {
	return fmt.Sprintf("safety check %s: %s", e.mainGuard().ID, e.mainGuard().Reason)
}

// Unwrap returns errCancelled. If a failed safety check makes the clone unusable, it adds errClusterChanged for a
// change of primary, and otherwise errCloneUnusable.
func (e *refusedError) Unwrap() []error {
	switch invalidating := policy.InvalidatingGuard(e.guards); {
	case invalidating == nil:
		return []error{errCancelled}
	case invalidating.ID == "same-primary":
		return []error{errCancelled, errClusterChanged}
	}
	return []error{errCancelled, errCloneUnusable}
}

// Values for the gatherAll parameter.
const (
	allFacts   = true  // run all of package preflight's checks, which may take seconds
	quickFacts = false // only the recheck, which is fast enough to run while the server is offline
)

// guardRetryInterval is the time between evaluations while a guard may still pass.
const guardRetryInterval = time.Second

// requireGuards returns an error unless the guards (safety checks) of stage pass. A guard whose result is unknown, or
// that may pass soon, is retried for its [policy.RetryTimeout]. With gatherAll, each attempt first collects all
// information about the node and the cluster again, which is slow.
func (r *Rebuild) requireGuards(ctx context.Context, stage policy.GuardStage, gatherAll bool) error {
	defer r.setWaiting("", "")

	started := time.Now()
	timedOut := func(g model.Guard) bool { return time.Since(started) >= policy.RetryTimeout(g) }
	for {
		guards, err := r.evaluateGuards(ctx, stage, gatherAll)
		if ctx.Err() != nil {
			return context.Cause(ctx) // more useful than the errors of the interrupted queries
		}
		if err != nil {
			return err
		}

		failing := model.Failing(guards)
		if len(failing) == 0 || slices.ContainsFunc(failing, timedOut) {
			return r.recordGuards(stage, guards)
		}

		r.setWaiting(failing[0].ID+": "+failing[0].Reason, failing[0].Hint)
		if retry.Wait(ctx, guardRetryInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

// recordGuards stores the results of the guards (safety checks) in the rebuild's history entry, and returns a
// [refusedError] if any of them fails. At the preflight stage, the results replace the whole stored list. At a later
// stage, they update the guards that are already listed, and other guards are added only if they did not pass. Earlier
// failures are dropped.
func (r *Rebuild) recordGuards(stage policy.GuardStage, guards []model.Guard) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	atPreflight := stage == policy.AtPreflight
	recorded := slices.DeleteFunc(slices.Clone(r.journal.Record.Guards), func(g model.Guard) bool {
		return atPreflight || g.Verdict != model.Pass
	})
	for _, g := range guards {
		i := slices.IndexFunc(recorded, func(old model.Guard) bool { return old.ID == g.ID })
		if i >= 0 {
			recorded[i] = g
		} else if atPreflight || g.Verdict != model.Pass {
			recorded = append(recorded, g)
		}
	}
	r.journal.Record.Guards = recorded

	if failing := model.Failing(guards); len(failing) > 0 {
		return &refusedError{guards: failing}
	}
	return nil
}

// evaluateGuards evaluates the guards (safety checks) of the given stage once, and returns their results. If gatherAll
// is true, it first refreshes r.facts, the information about the node and the cluster. It then also checks that the
// planned fix still applies. If a planned row repair is no longer possible, the rebuild switches to cloning. It returns
// an error if a planned flashback (undoing errant transactions in place) is no longer possible, or if the node can now
// rejoin without a rebuild.
func (r *Rebuild) evaluateGuards(ctx context.Context, stage policy.GuardStage, gatherAll bool) ([]model.Guard, error) {
	if stage != policy.AtPreflight {
		if err := r.adoptNewPrimaryForGuards(ctx); err != nil {
			return nil, err
		}
	}

	var facts *policy.Facts
	if gatherAll {
		req := r.request()
		req.From = r.requestedDonor
		req.RowsOnly = r.repairFirst || r.journal.Flashback != nil
		req.Manual = r.journal.Manual && r.journal.Rejoin
		r.facts = r.checker.GatherFacts(ctx, r.opts.Cluster.View(), req)
		facts = new(r.facts) // a copy, because it is modified below
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	if gatherAll {
		decision := policy.Decide(r.policyInput(facts), time.Now())
		r.alreadyHasRows = decision.AlreadyHasRows
		canRepoint := r.journal.Rejoin && decision.Remedy == state.RemedyRepoint

		switch {
		case r.repairFirst && (decision.CopyReason != "" || !r.opts.Policy().RepairRows):
			// Row repair is no longer possible, so evaluate the guards again for a clone. An unresponsive server
			// does not lead here: its guard fails, and is retried.
			if err := r.abandonRepair(ctx); err != nil {
				return nil, err
			}
			return r.evaluateGuards(ctx, stage, gatherAll)
		case canRepoint && (stage == policy.AtPreflight || r.facts.Errant.UnknownReason() == ""):
			cause := outcomef(errCloneUnusable, "the node can now replicate from %s without a rebuild",
				r.localRole().Primary)
			return nil, outcomeError{outcome: errCancelled, cause: cause}
		case r.journal.Flashback != nil && !decision.Flashback:
			return nil, fmt.Errorf("%w: %s", errNeedsClone, model.AbbreviateList(decision.Warnings))
		}
	}

	var recheck *policy.Recheck
	if stage != policy.AtPreflight {
		recheck = r.recheck(ctx, stage, gatherAll)
	}
	if gatherAll && stage&policy.BeforeOffline != 0 {
		facts.Account = r.checkSourceLogin(ctx, stage)
	}

	input := r.policyInput(facts)
	input.Recheck = recheck
	return policy.EvaluateGuards(stage, input, time.Now()), nil
}

// policyInput builds the input of the safety checks for a running rebuild. The checks consider only the donor that was
// already chosen. They see the node in the state that caused the rebuild, not in its current state. The parameter facts
// is the information gathered about the node and the cluster. It may be nil, and policyInput modifies it.
func (r *Rebuild) policyInput(facts *policy.Facts) policy.Input {
	input := policy.Input{
		View:           r.opts.Cluster.View(),
		Lease:          r.opts.Leases.State(),
		Policy:         r.opts.Policy().WithArchive(r.journal.ArchiveErrant),
		Facts:          facts,
		Wiped:          r.opts.Wiped(),
		RebuildRequest: r.request(),
		State:          r.journal.Record.Cause.State(),
		OwnRebuildID:   r.journal.Record.ID,
		AutomaticDonor: r.requestedDonor == "",
		PastPreflight:  !r.journal.At(state.StepPreflight),
	}
	input.State.Escalation.Remedy = state.RemedyRebuild
	if r.journal.Rejoin {
		input.State.Escalation.Remedy = state.RemedyRepoint
	}

	// Once cloning is chosen, rule out the in-place fixes (flashback and row repair). The safety checks that only a
	// clone needs, such as disk space, then apply.
	if facts != nil && r.journal.Rejoin && r.journal.Flashback == nil {
		facts.Rejoin.Undo = policy.CheckResultOf("a rebuild has already been chosen", nil)
	}
	if facts != nil && !r.repairFirst {
		facts.Repair = policy.CheckResult{}
	}

	// Hide this rebuild's own lease, which would make its donor look busy (state BACKUPING).
	if input.Lease.Lease != nil && input.Lease.Lease.ID == r.journal.Record.ID {
		input.Lease.Lease = nil
	}
	return input
}

// request reconstructs, from the journal, the request that started this rebuild. Its field From always names the donor
// that was chosen, because no other donor is reserved for this rebuild.
func (r *Rebuild) request() policy.RebuildRequest {
	var restore *model.BackupSummary
	if r.journal.Restore != nil {
		restore = &r.journal.Restore.Backup
	}
	return policy.RebuildRequest{
		Kind:      r.kind(),
		Restore:   restore,
		Manual:    r.journal.Manual,
		WipeFirst: r.journal.Wiping(),
		Rejoin:    r.journal.Rejoin,
		Archive:   r.journal.ArchiveErrant,
		From:      r.journal.Record.Donor,
		Method:    r.requestedMethod,
		Override:  r.journal.Override,

		AfterRoleChange: r.journal.NewPrimaryAddress != "",
		BackupTo:        r.journal.BackupDir.Path,
	}
}

// continuesIfReplicating reports whether the rebuild must continue even if replication is running again. That is so in
// three cases: an operator requested it for a server that was not dead, the node's data is known to differ from the
// primary's, or the node is rejoining the cluster.
func (r *Rebuild) continuesIfReplicating() bool {
	cause := r.journal.Record.Cause.State()
	requested := r.journal.Manual && !cause.Is(state.Dead)
	dataDiffers := cause.DataDamage().ID != "" || r.journal.Rejoin
	return requested || dataDiffers
}

// checkSourceLogin tests the replication login that the rebuilt server will use. The result is valid even if the
// account was changed, or the live server has died. No login is attempted for a rollback or restore. To spare the source,
// none is attempted at stage [policy.AtResume] either, which is the periodic check of a clone that is waiting to be swapped in.
func (r *Rebuild) checkSourceLogin(ctx context.Context, stage policy.GuardStage) policy.CheckResult {
	dead := r.facts.Down != nil
	pending := stage&policy.AtResume != 0
	switch {
	case r.journal.Record.IsRollback(), r.journal.Record.IsRestore(), pending && dead: // a rollback uses the old datadir's password
		return policy.CheckResultOf("", nil)
	case pending && r.roleChanged(): // the live server's source may be a former primary
		return policy.CheckResultOf("", nil)
	case pending:
		return r.facts.Account
	case !dead && !r.journal.Rejoin && !r.roleChanged() && preflight.ReceiverLoginFailure(r.facts.Self) != "":
		return policy.CheckResultOf(preflight.ReceiverLoginFailure(r.facts.Self), nil)
	}

	if r.resumedPending && (r.journal.Rejoin || !r.journal.SamePassword) {
		// Choose the replication account again. It may have changed while the clone waited, and the accounts to fall
		// back on are not stored.
		if err := r.recordNextSource(ctx, r.journal.OldSource); err != nil {
			return policy.CheckResultOf("", err)
		}
		if err := r.savePassword(); err != nil {
			return policy.CheckResultOf("", err)
		}
	}

	source, err := r.sourceWithPassword()
	if err != nil {
		return policy.CheckResultOf("", err)
	}
	return policy.CheckResultOf(r.checker.LoginFailure(ctx, source, r.facts.Self, dead, true), nil)
}
