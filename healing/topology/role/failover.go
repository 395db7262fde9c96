package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// suspectInterval is how often a replica checks on a primary that has stopped responding.
	suspectInterval = 500 * time.Millisecond
	// roundInterval is the pause between the rounds of a failover. The first pauses are shorter, because healthy replicas
	// need only milliseconds for each step.
	roundInterval = 200 * time.Millisecond
	// failoverStatusTimeout is how long a replica's sidecar may take to answer.
	failoverStatusTimeout = 2 * time.Second
	// deadPrimaryTimeout is how long the failed primary's sidecar may take. It usually does not answer at all.
	deadPrimaryTimeout = 300 * time.Millisecond
	// stepDownHeadStart is how long an operator's step-down is left to the replica that the primary has asked, counting
	// from before the fencing. Only that replica knows the operator's options.
	stepDownHeadStart = 15 * time.Second
)

// errCatchingUp means that FailOver has stopped waiting for a failover that is still in progress.
var errCatchingUp = errors.New("will be promoted once it has applied what the replicas received")

// monitorPrimary starts or joins a failover whenever the primary is unresponsive, until ctx is cancelled.
func (r *Reconciler) monitorPrimary(ctx context.Context) {
	lastLogged := ""
	interval := time.Second
	for retry.Wait(ctx, retry.UntilNextTick(interval)) == nil {
		interval = time.Second
		record := r.record()
		liveness, _ := r.opts.LeaseVoter.Liveness()
		if record != nil {
			r.history.add(record.ServerUUID, liveness.Last, time.Now())
		}

		r.prepareForStepDown(ctx, record)
		if !r.failoverDue(record, liveness) {
			if record.CurrentLease() != nil && liveness.UnresponsiveFor > record.Lease.TTL()/2 {
				interval = suspectInterval
			}
			r.failoverCondition.Store(nil)
			lastLogged = ""
			continue
		}

		members := len(r.opts.Consensus.State().Members)
		result, err := r.FailOver(ctx, model.SwitchoverRequest{})
		blocked := r.blockedCondition(result, err)
		if blocked.ID == "" {
			r.reportFailoverError(ctx, record, err, &lastLogged)
			interval = suspectInterval
			continue
		}

		blocked.Source = record.Node
		if err == nil {
			blocked.N = members
		}
		r.failoverCondition.Store(&blocked)
		if ctx.Err() == nil && quote.Changed(&lastLogged, blocked.Object) {
			r.opts.Logger.Error("the primary is unreachable, and automatic failover is blocked",
				"primary", record.Node, "reason", blocked.Object, "way_out", blocked.CustomHint, "error", err)
			r.opts.TriggerProbe()
		}
	}
}

// prepareForStepDown restarts this replica's SQL thread if the primary reports that clients cannot commit. The primary
// will then try to give up its role, but needs a replica with a running SQL thread to promote. The thread is restarted
// only if resilver itself has stopped it, for a checksum scan or to donate a clone.
func (r *Reconciler) prepareForStepDown(ctx context.Context, record *state.PrimaryRecord) {
	if record.CurrentLease() == nil || !r.opts.Replication.Stopped().Applier {
		return
	}
	if primary := r.opts.View().Nodes[record.Node]; primary.ReportedState().Impairment().ID != "" {
		r.opts.Replication.PrepareFailover(ctx)
	}
}

// reportFailoverError handles the outcome of an automatic failover that no safety check has refused. It shows an error
// in this node's status, and logs it unless it equals *lastLogged. Success, a changed record and cancellation clear the
// status instead. While a replica is still catching up, the status stays as it is.
func (r *Reconciler) reportFailoverError(ctx context.Context, failed *state.PrimaryRecord, err error, lastLogged *string) {
	switch {
	case errors.Is(err, errCatchingUp):
		return // the condition of the last round still applies
	case err == nil, errors.Is(err, model.ErrStateChanged), ctx.Err() != nil:
		r.failoverCondition.Store(nil)
		return
	}

	// Once a new primary is recorded, its own sidecar shows what it waits for.
	if !failoverDecided(failed, r.record()) {
		r.failoverCondition.Store(&state.Condition{
			ID:         state.FailoverBlocked,
			Source:     failed.Node,
			N:          len(r.opts.Consensus.State().Members),
			Object:     "the last attempt on " + r.opts.Node + " ended with an error",
			Quoted:     state.WholeLine(err.Error()),
			CustomHint: "resilver keeps retrying; fix the error in the resilver log on " + r.opts.Node + ", or promote a replica manually (docs/failover.md)",
		})
	}
	if quote.Changed(lastLogged, err.Error()) {
		r.opts.Logger.Error("automatic failover did not complete", "primary", failed.Node, "error", err)
		r.opts.TriggerProbe()
	}
}

// failoverDue reports whether this node should try to fail the recorded primary over.
func (r *Reconciler) failoverDue(record *state.PrimaryRecord, liveness model.Liveness) bool {
	if record.CurrentLease() == nil || record.Node == r.opts.Node || record.Restoring() != nil {
		return false
	}
	if down := record.StepDown(); down != nil && record.RoleChange.By != "" && time.Since(down.At.Time).Abs() < stepDownHeadStart {
		return false
	}
	return liveness.UnresponsiveFor >= record.Lease.TTL() || record.Stage() == state.StageLeaseExpiring
}

// blockedCondition returns why a failover was refused. It returns the zero Condition if the failover was not refused,
// or if the first refusal is that the primary is not dead.
func (r *Reconciler) blockedCondition(result model.SwitchoverResult, err error) state.Condition {
	failing := model.Failing(result.Guards)
	switch {
	case errors.Is(err, model.ErrNoQuorum):
		return state.Condition{
			ID:         state.FailoverBlocked,
			Object:     noQuorumReason,
			CustomHint: r.opts.View().NoQuorumHint(r.opts.Consensus.State().Members),
		}
	case len(failing) > 0 && failing[0].ID != guardDead:
		return state.Condition{ID: state.FailoverBlocked, Object: failing[0].Reason, CustomHint: failing[0].Hint}
	}
	return state.Condition{}
}

// PrimaryUnresponsive reports whether the primary is being failed over, or has not responded for half the lifetime
// (TTL) of its lease. It is false if the primary has no lease.
func (r *Reconciler) PrimaryUnresponsive() bool {
	record := r.record()
	liveness, _ := r.opts.LeaseVoter.Liveness()
	if record.CurrentLease() == nil {
		return false
	}
	overdue := record.Node != r.opts.Node && liveness.UnresponsiveFor > record.Lease.TTL()/2
	return overdue || record.Stage() == state.StageLeaseExpiring
}

// FailOver replaces a failed primary. It works in rounds: each asks all nodes for their state, evaluates the safety
// checks, and takes the next step. It ends when the primary record names a new primary or a check fails. An empty
// req.By means an automatic failover.
//
// A failed check is reported in the result, not as an error. Nothing was changed then, unless the failover was
// already in progress.
func (r *Reconciler) FailOver(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	var result model.SwitchoverResult
	ctx, cancel := context.WithTimeout(ctx, roleChangeTimeout)
	defer cancel()
	if err := r.confirmRecord(ctx); err != nil {
		return result, err
	}

	previous := r.record()
	attempt := newFailoverAttempt()
	start := time.Now()
	pause := serverPollInterval
	for {
		record := r.record()
		if failoverDecided(previous, record) {
			return r.finishFailover(ctx, previous, result)
		}
		previous = record

		plan, err := r.planFailover(ctx, record, req, attempt)
		if err != nil {
			return result, err
		}
		if !req.DryRun && r.isOvertaken(ctx, plan) {
			continue
		}
		result = plan.result()
		failing := model.Failing(result.Guards)
		notDeadYet := len(failing) > 0 && failing[0].ID == guardDead
		if !req.DryRun && !notDeadYet && r.opts.Replication.PrepareFailover(ctx) {
			continue
		}

		switch {
		case req.DryRun:
			return result, nil
		case notDeadYet && req.By != "" && time.Since(start) < record.Lease.TTL():
		// The operator has asked right after the failure. Wait until the primary counts as dead.
		case len(failing) > 0:
			return result, nil
		default:
			r.failoverCondition.Store(new(plan.condition()))
			if err := r.advanceFailover(ctx, plan); err != nil && !errors.Is(err, model.ErrStateChanged) {
				return result, err
			}
			attempt.noteProgress(plan, time.Now())
		}

		if r.record().Epoch != record.Epoch {
			continue
		}
		if plan.unresponsiveFor() > record.Lease.FailoverAfter+finalApplyTimeout {
			pause = time.Second // a replica has a long backlog to apply
		}
		if err := retry.Wait(ctx, pause); err != nil {
			return result, fmt.Errorf("%s %w, see `resilver status`: %w", plan.candidate, errCatchingUp, err)
		}
		pause = min(2*pause, roundInterval)
	}
}

// isOvertaken reports whether another sidecar has changed the primary record while the plan was made. The nodes' answers
// may then be about the next primary, and say nothing about the failed one.
func (r *Reconciler) isOvertaken(ctx context.Context, plan *failoverPlan) bool {
	for _, status := range plan.witnesses() {
		if status.Epoch > plan.record.Epoch {
			return r.confirmRecord(ctx) == nil && r.record().Epoch != plan.record.Epoch
		}
	}
	return false
}

// failoverDecided reports whether a failover has nothing left to decide, given the primary record before and after one
// of its steps. That is so if the primary lease is gone, another node is the primary, or the failover was aborted.
func failoverDecided(previous, current *state.PrimaryRecord) bool {
	if current.CurrentLease() == nil || current.Node != previous.Node {
		return true
	}
	return previous.Stage() == state.StageLeaseExpiring && current.Stage() != state.StageLeaseExpiring
}

// finishFailover completes a failover once any sidecar has recorded the new primary. It has all live nodes act on the
// record now, so that the new primary becomes writable and the replicas are repointed, and it fills in the result. It
// returns [model.ErrStateChanged] if the record shows no failover away from the failed primary.
func (r *Reconciler) finishFailover(
	ctx context.Context, failed *state.PrimaryRecord, result model.SwitchoverResult,
) (model.SwitchoverResult, error) {
	r.failoverCondition.Store(nil)
	record := r.record()
	if record.LastFailover() == nil || record.RoleChange.From != failed.Node || record.Node == failed.Node {
		return result, model.ErrStateChanged
	}

	result.From = failed.Node
	result.To = record.Node
	view := r.opts.View()
	nodes := view.NamesWhere(func(name string, n state.NodeView) bool { return n.Alive && name != failed.Node })
	outcomes := askAll(nodes, func(node string) (time.Duration, error) {
		ctx, cancel := context.WithTimeout(ctx, finalApplyTimeout+replicaConnectTimeout)
		defer cancel()
		return r.peer(node).Reconcile(ctx)
	})
	for _, node := range nodes {
		if err := outcomes[node].err; err != nil && node != record.Node {
			result.Pending = append(result.Pending, fmt.Sprintf("%s is not repointed yet: %v", node, err))
		}
	}
	if err := outcomes[record.Node].err; err != nil {
		return result, fmt.Errorf("%s is recorded as the primary, and its sidecar keeps trying to make it writable, see `resilver status`: %w", record.Node, err)
	}

	result.Failover = new(*record.RoleChange.Failover)
	result.Failover.SetWritable(time.Now(), r.opts.View(), record.RoleChange.From)
	result.WriteDowntimeSeconds = new(result.Failover.WriteDowntime().Seconds())
	return result, nil
}

// peer returns the named node's sidecar, which may be this one.
func (r *Reconciler) peer(node string) model.Peer {
	if node == r.opts.Node {
		return r
	}
	return r.opts.Peers.Peer(node)
}

// advanceFailover takes the next step of a failover whose safety checks have passed, or none if it has to wait. It
// first records that the failover has begun. Later calls have the replicas stop their I/O threads, let the chosen
// replica catch up, and finally record it as the primary.
func (r *Reconciler) advanceFailover(ctx context.Context, plan *failoverPlan) error {
	record := plan.record
	if record.Stage() != state.StageLeaseExpiring {
		r.opts.Logger.Warn("starting a failover", "primary", record.Node,
			"silent", plan.unresponsiveFor().Round(time.Millisecond), "by", cmp.Or(plan.request.By, "auto"))
		return r.proposeStage(ctx, record, plan.roleChange(state.StageLeaseExpiring))
	}
	r.opts.Failpoint("failover-begun")

	// The answers are ignored, because the next round observes the effect.
	askAll(plan.nodesToPrompt(), func(node string) (time.Duration, error) {
		ctx, cancel := context.WithTimeout(ctx, failoverStatusTimeout)
		defer cancel()
		return r.peer(node).Reconcile(ctx)
	})

	switch {
	case plan.anyReceiverMustStop():
		return nil
	case plan.catchUpSource != "":
		r.startCatchUp(ctx, plan)
		return nil
	case plan.receiverLeftRunning() && !plan.attempt.fenced:
		// A replica's I/O thread could not be stopped. Its GTIDs are final only if they were read after the old primary
		// was fenced.
		return nil
	case !plan.caughtUp, !plan.oldPrimaryFenced():
		return nil
	case plan.mustAwaitPrimary():
		return nil
	}
	r.opts.Failpoint("failover-compared")
	return r.proposeCandidate(ctx, plan)
}

// startCatchUp repoints the candidate for promotion to a more advanced replica, from which it fetches the transactions
// that it lacks. If that fails, it marks the candidate as failed, so that the failover chooses another one.
func (r *Reconciler) startCatchUp(ctx context.Context, plan *failoverPlan) {
	candidate := plan.candidate
	source := plan.catchUpSource
	err := r.peer(candidate).CatchUpFrom(ctx, plan.record.Epoch, source)
	if err != nil && r.record().Epoch == plan.record.Epoch {
		r.opts.Logger.Warn("a replica cannot catch up for a failover", "replica", candidate, "from", source, "error", err)
		plan.attempt.failed[candidate] = candidate + " cannot catch up from " + source + "; see the resilver log on " + r.opts.Node
	}
}

// proposeCandidate asks Raft to record the failover's chosen replica as the primary. If the Raft leader refuses, it
// marks that replica as failed and returns nil, so that the failover chooses another one.
func (r *Reconciler) proposeCandidate(ctx context.Context, plan *failoverPlan) error {
	change := plan.roleChange(state.StagePromoting)
	lease := *plan.record.Lease
	lease.DegradedSince = state.StampOf(time.Now()) // starts failoverCooldown

	err := r.propose(ctx, plan.record, state.PrimaryRecord{
		Node:       plan.candidate,
		ServerUUID: plan.replicas[plan.candidate].Observation.ServerUUID,
		RoleChange: &change,
		Lease:      &lease,
		SemiSync:   plan.semiSyncAfterFailover(plan.ranking.ByName(plan.candidate)),
	})
	if _, refused := errors.AsType[*model.Refusal](err); refused {
		plan.attempt.failed[plan.candidate] = plan.candidate + ": " + err.Error()
		return nil
	}
	return err
}

// FailoverStatus implements [model.Peer]. It reports what this sidecar knows about the primary, and the state of its
// own server.
func (r *Reconciler) FailoverStatus(ctx context.Context) (status model.FailoverStatus, err error) {
	status.Liveness, status.Epoch = r.opts.LeaseVoter.Liveness()
	status.Fenced = r.opts.LeaseHolder.ActiveLease() != nil && !r.opts.LeaseHolder.MayBeWritable()
	if status.Fenced {
		// This answer lets the failover proceed at once, so remove the virtual IP now instead of letting it expire.
		r.opts.VirtualIP.Release()
	}
	status.ChecksCrashes = true
	status.HostUptime = r.opts.LeaseHolder.HostUptime()
	status.AutoFailoverDisabled = r.opts.AutoFailoverDisabled()
	if record := r.record(); record != nil {
		status.EarlierExecuted = r.history.oldGTIDsAtFailure(record, r.opts.View())
	}

	ctx, cancel := context.WithTimeout(ctx, failoverStatusTimeout/2)
	if record := r.record(); record != nil && record.Node == r.opts.Node {
		// This node is the primary, and its mysqld may hang. Answer before the asking sidecar times out.
		cancel()
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), deadPrimaryTimeout/2)
	}
	defer cancel()

	status.PeerState = r.opts.Self(ctx)
	status.Candidacy.Stopping = r.plannedStop.pending() // also once mysqld is down
	if status.Observation.Reachable {
		if status.PrimarySettings, err = r.opts.Server.InheritedSettings(ctx); err != nil {
			// Answer anyway: this node may be needed for the quorum.
			r.opts.Logger.Debug("cannot read the local semi-sync settings and scheduled events", "error", err)
		}
		status.PrimarySettings.Events = nil
		status.Candidacy = r.candidacy(ctx)
		status.Candidacy.SettingsUnknown = err != nil
		status.Candidacy.ApplierBlocked = r.applierBlocked(ctx, &status.Observation)
		status.Candidacy.Logins = *r.logins.Load()
		status.WillRepoint = r.opts.Replication.WouldRepoint(&status.Observation)
		status.Candidacy.Skipped = r.skippedPosition(ctx, &status.Observation)
	}
	return status, nil
}

// disableOldEvents disables the scheduled events of a former primary, however many role changes it has missed, and saves
// that this is done. A switchover has done it already. Failures that need an operator are logged and not retried.
func (r *Reconciler) disableOldEvents(ctx context.Context, record *state.PrimaryRecord) error {
	switchedOver := record.RoleChange.From == r.opts.Node && record.LastFailover() == nil
	if !switchedOver {
		if err := r.opts.Server.SetEventsEnabled(ctx, r.saved.eventsLease(record).Events, false); err != nil {
			if obs := r.opts.Server.Observe(ctx); mysql.IsInterrupted(err) || !obs.Reachable || !canAlterEvents(&obs) {
				return err
			}
			r.opts.Logger.Warn("the events of this former primary are still enabled", "error", err)
		}
	}

	saved := r.saved
	saved.MayRunEvents, saved.WasWritable, saved.ManualReadOnly = false, false, false
	r.save(saved)
	return nil
}

// planFailover asks all nodes for their state, and returns a plan with their answers and the replica to promote, if any
// is eligible.
func (r *Reconciler) planFailover(
	ctx context.Context, record *state.PrimaryRecord, req model.SwitchoverRequest, attempt *failoverAttempt,
) (*failoverPlan, error) {
	if record.StepDown() != nil && req.By == "" {
		req.To = record.RoleChange.To
	}

	after, disabledReason := r.opts.FailoverAfter(ctx)
	plan := &failoverPlan{
		record:             record,
		request:            req,
		consensus:          r.opts.Consensus.State(),
		view:               r.opts.View(),
		maxLag:             r.opts.MaxLag(),
		attempt:            attempt,
		lastCommitAt:       r.history.changedAt(record.ServerUUID),
		autoEnabled:        after > 0,
		autoDisabledReason: disabledReason,
		replicas:           map[string]*model.FailoverStatus{},
		arbiters:           map[string]*model.FailoverStatus{},
	}
	members := slices.Compact(slices.Sorted(slices.Values(slices.Concat(record.Lease.Members, plan.consensus.Members))))
	plan.dataNodes = r.withoutArbiters(members)

	answers := askAll(members, func(node string) (model.FailoverStatus, error) {
		timeout := failoverStatusTimeout
		if node == record.Node {
			timeout = deadPrimaryTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return r.peer(node).FailoverStatus(ctx)
	})
	for node, answer := range answers {
		switch {
		case answer.err != nil: // the guards report it as unreachable
			r.opts.Logger.Debug("a sidecar did not report its failover status", "peer", node, "error", answer.err)
		case node == record.Node:
			plan.oldPrimary = &answer.value
		case slices.Contains(plan.dataNodes, node):
			plan.replicas[node] = &answer.value
		default:
			plan.arbiters[node] = &answer.value
		}
	}

	down := record.StepDown()
	plan.afterCrash = down != nil && down.Crashed && plan.isEarly()
	return plan, plan.chooseCandidate()
}
