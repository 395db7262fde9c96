package role

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file runs on the old primary. In a switchover no other node proposes the candidate, so until this sidecar has
// done so, it can make its server writable again without consulting Raft.

const (
	// roleChangeTimeout bounds a switchover after planning and the first catch-up, or one call of FailOver.
	roleChangeTimeout = 100 * time.Second
	// catchUpTarget is the candidate's lag at which writes are stopped.
	catchUpTarget = 200 * time.Millisecond
	// catchUpTimeout bounds the wait for the candidate to reach catchUpTarget.
	catchUpTimeout = 15 * time.Second
	// readLockHold is how long MariaDB's global read lock is kept if connected accounts bypass read_only. Load
	// balancers keep sending those clients to the old primary until they notice the change.
	readLockHold = time.Second
	// eventDrainTime is the pause between disabling the scheduled events and setting the server read-only. Events
	// that were about to run can finish, and the new primary does not repeat one within the same second.
	eventDrainTime = time.Second
)

// Switchover hands the primary role from this node to a replica. A failed safety check is reported in the result, not
// as an error. It runs a failover instead if this primary has lost data in a restart, or if it cannot commit and
// req.Force is set. If req.Proposal is set, this node is a replica, and the request comes from a primary that cannot
// commit. This node then runs the failover away from that primary. It implements [model.Peer].
func (r *Reconciler) Switchover(
	ctx context.Context, req model.SwitchoverRequest,
) (result model.SwitchoverResult, err error) {
	if req.Proposal != nil {
		return r.coordinateStepDown(ctx, req)
	}

	err = r.withActionLock(ctx, func(ctx context.Context) error {
		defer func() { r.lastActionAt = time.Now() }()
		if err := r.confirmRecord(ctx); err != nil {
			return err
		}
		record := r.record()
		if record == nil || record.Node != r.opts.Node || record.Epoch != req.Epoch {
			return model.ErrStateChanged
		}
		if restarted, handled, err := r.switchRestarted(ctx, record, req); handled {
			result = restarted
			return err
		}
		if forced, handled, err := r.stepDownByForce(ctx, record, req); handled {
			result = forced
			return err
		}

		result, err = r.switchOver(ctx, record, req)
		return err
	})
	return result, err
}

// switchOver plans a switchover, and performs it if its safety checks pass and the request is not a dry run. If --force
// has had to kill mysqld, it continues as a failover.
func (r *Reconciler) switchOver(
	ctx context.Context, record *state.PrimaryRecord, req model.SwitchoverRequest,
) (model.SwitchoverResult, error) {
	if c := r.ownState().Impairment(); !req.Force && (c.ID == state.DiskHung || c.ID == state.CommitsStalled) {
		return refusedRequest(req, "primary", record.Node+": "+c.Message(), forceHint), nil
	}

	facts, result, err := r.planSwitchover(ctx, record, req)
	if err != nil || len(model.Failing(result.Guards)) > 0 {
		return result, err
	}

	var forced *stepDown
	if req.Force {
		if forced, err = r.prepareStepDown(ctx, record, req, state.Condition{ID: state.CommitsStalled}); err != nil {
			return result, fmt.Errorf("nothing was changed: %w", err)
		}
	}
	if req.DryRun {
		return result, nil
	}
	if err := r.catchUp(ctx, facts.candidate); err != nil {
		return result, fmt.Errorf("nothing was changed: %w", err)
	}

	// From here on the switchover continues even if the caller disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), roleChangeTimeout)
	defer cancel()
	err = r.runSwitchover(ctx, record, facts, req.By, forced, &result)
	if !errors.Is(err, errKilled) {
		return result, err
	}

	// The failover records that the recorded primary has fenced itself, so that primary must still be this node.
	forced.from = r.record()
	if forced.from.Node != r.opts.Node || forced.from.Stage() != state.StageDemoting {
		return result, fmt.Errorf("mysqld on %s was killed, and another change of primary has taken over: see `resilver status`", r.opts.Node)
	}
	return forced.failOver(ctx)
}

// catchUp waits, while writes continue, until the candidate for promotion lags by at most catchUpTarget, so that the
// write downtime will be short. After a third of catchUpTimeout it accepts a lag of up to half of finalApplyTimeout. It
// fails after catchUpTimeout.
func (r *Reconciler) catchUp(ctx context.Context, candidate string) error {
	for began := time.Now(); ; {
		position, err := r.opts.Server.Position(ctx)
		if err != nil {
			return err
		}
		waitStart := time.Now()
		if err := r.opts.Peers.Peer(candidate).WaitForPosition(ctx, position, catchUpTimeout); err != nil {
			return err
		}
		lag := time.Since(waitStart)
		switch {
		case lag <= catchUpTarget, time.Since(began) >= catchUpTimeout/3 && lag <= finalApplyTimeout/2:
			return nil
		case time.Since(began) >= catchUpTimeout:
			return fmt.Errorf("%s is still %s behind: try again under a lower write load", candidate, state.FormatDuration(lag))
		}
	}
}

// runSwitchover performs a switchover whose safety checks have passed, and fills in result. forcedStepDown is nil
// unless the operator gave --force. It is then used to fence the primary.
func (r *Reconciler) runSwitchover(
	ctx context.Context, record *state.PrimaryRecord, facts *switchoverFacts, requestedBy string,
	forcedStepDown *stepDown, result *model.SwitchoverResult,
) error {
	change := facts.roleChange(record, requestedBy)
	if err := r.proposeStage(ctx, record, change); err != nil {
		return fmt.Errorf("%s was not demoted: %w", record.Node, err)
	}
	if record = r.record(); record.Stage() != state.StageDemoting {
		return model.ErrStateChanged
	}

	r.opts.Logger.Info("starting a switchover", "to", change.To, "by", requestedBy)
	r.opts.Failpoint("switch-begun")

	// Before another server becomes writable, this one must be unable to restart writable.
	err := errors.Join(r.requireReadOnlyStart(ctx), r.disableEvents(ctx, change.Events))
	if err != nil {
		return r.rollBackSwitchover(ctx, record, err)
	}

	r.opts.Drain.Announce()
	defer r.opts.Drain.Withdraw()
	if err := r.drainBeforeSwitchover(ctx, change.To, facts.drainTimeout); err != nil {
		return r.rollBackSwitchover(ctx, record, err)
	}

	clearBusy := r.markBusy() // from here on the health check fails
	defer clearBusy()
	r.opts.Standing.demotion.Store(int32(demoting))
	defer r.opts.Standing.demotion.Store(int32(notDemoting))
	r.awaitMarkedDown(ctx, facts.drainTimeout)
	downtimeStart := time.Now()
	demoted, err := r.demote(ctx, forcedStepDown)
	if errors.Is(err, errKilled) {
		return err
	}
	if err != nil {
		return r.rollBackSwitchover(ctx, record, fmt.Errorf("set %s read-only: %w", record.Node, err))
	}

	// Clients that reconnect are disconnected again only if they might be able to write once the lock is released.
	privileged := len(facts.primaryStatus().PrimarySettings.Privileged) > 0
	release := sync.OnceFunc(func() {
		if privileged {
			r.disconnectClients(ctx, demoted)
		}
		demoted.Release(ctx)
	})
	defer release()
	r.opts.LeaseHolder.NoteReadOnly()
	r.opts.VirtualIP.Release()
	// Disconnect the clients now. The server is read-only, so it will not be fenced later, even if the switchover ends
	// in a failover.
	if err := demoted.DisconnectClients(ctx); err != nil {
		release()
		return r.rollBackSwitchover(ctx, record, fmt.Errorf("disconnect the clients of %s: %w", record.Node, err))
	}
	r.opts.Failpoint("switch-closed")

	if change.Position, err = r.awaitFinalPosition(ctx, demoted, change.To); err != nil {
		release()
		return r.rollBackSwitchover(ctx, record, err)
	}

	r.opts.Failpoint("switch-caught-up")
	change.Stage = state.StagePromoting
	server := facts.statuses[change.To].value.Observation.ServerUUID
	err = r.proposePrimary(ctx, record, change.To, server, change, facts.semiSyncAfterSwitchover(record))
	if errors.Is(err, model.ErrStateChanged) {
		release()
		return r.rollBackSwitchover(ctx, record, errors.New("an operator has chosen a primary in the meantime"))
	}
	if err != nil {
		// The proposal may still be committed, so rolling back would risk split brain.
		return fmt.Errorf("%s is read-only until a quorum confirms it or %s as the primary; resilver then makes that node writable, see `resilver status`: %w", change.From, change.To, err)
	}

	r.opts.Failpoint("switch-recorded")
	return r.finishSwitchover(ctx, facts, downtimeStart, release, result)
}

// disconnectClients disconnects the clients of a demoted primary, and only logs a failure.
func (r *Reconciler) disconnectClients(ctx context.Context, demoted model.DemotedPrimary) {
	if err := demoted.DisconnectClients(ctx); err != nil {
		r.opts.Logger.Warn("could not disconnect the clients of the former primary", "error", err)
	}
}

// disableEvents disables the old primary's scheduled events, and verifies that they stay disabled. It tries three
// times, because the scheduler enables an event again if it starts that event at the same moment (seen on MariaDB
// 10.11). The events must be disabled because read_only does not stop them on MariaDB.
func (r *Reconciler) disableEvents(ctx context.Context, events []state.Event) error {
	for tries := 1; ; tries++ {
		if len(events) > 0 {
			if err := errors.Join(r.opts.Server.SetEventsEnabled(ctx, events, false), retry.Wait(ctx, eventDrainTime)); err != nil {
				return err
			}
		}
		settings, err := r.opts.Server.PrimarySettings(ctx)
		if err != nil || len(settings.Events) == 0 {
			return err
		}
		if tries == 3 {
			event := settings.Events[0]
			return fmt.Errorf("event %s.%s was enabled meanwhile: try again", event.Schema, event.Name)
		}
	}
}

// awaitFinalPosition waits until the candidate has applied everything from the demoted primary, and returns that
// position. It fails if the primary has committed anything meanwhile.
func (r *Reconciler) awaitFinalPosition(
	ctx context.Context, demoted model.DemotedPrimary, candidate string,
) (string, error) {
	position, err := demoted.Position(ctx)
	if err != nil {
		return "", err
	}

	waitCtx, cancel := context.WithTimeout(ctx, finalApplyTimeout+quickQueryTimeout)
	defer cancel()
	if err := r.opts.Peers.Peer(candidate).WaitForPosition(waitCtx, position, finalApplyTimeout); err != nil {
		return "", err
	}

	current, err := demoted.Position(ctx)
	if err == nil && current != position {
		err = fmt.Errorf("%s committed %s while it was read-only", r.opts.Node, current)
	}
	return position, err
}

// rollBackSwitchover makes the old primary writable again, records the abort, and returns the error for the operator.
// It need not wait for Raft before allowing writes, because it is called only when the new primary can no longer be
// recorded. It does nothing if another node has become the primary. If mysqld has restarted meanwhile, it stays
// read-only until it has been checked for lost transactions. A later reconcile finishes whatever fails here.
func (r *Reconciler) rollBackSwitchover(ctx context.Context, record *state.PrimaryRecord, cause error) error {
	if current := r.record(); current.Node != record.Node { // changed by an operator or a failover
		return fmt.Errorf("the switchover was aborted, and the primary is now %s: %w", current.Node, cause)
	}

	outcome := "is writable again"
	r.markPromoting()
	obs := r.opts.Server.Observe(ctx)
	if obs.Reachable && !obs.Run().Same(r.lastWritableObs.Run()) {
		outcome = "was restarted, and is made writable once it has been checked"
	} else if err := r.setServerWritable(ctx, record.RoleChange.SemiSync); err != nil {
		outcome = fmt.Sprintf("will be made writable as soon as possible (%v)", err)
	} else if err := r.opts.Server.SetEventsEnabled(ctx, record.RoleChange.Events, true); err != nil {
		r.opts.Logger.Warn("cannot re-enable the scheduled events yet", "error", err)
	}

	r.busy.Store(false)
	r.opts.Drain.Withdraw()
	r.opts.TriggerProbe()
	r.opts.Failpoint("switch-reopened")
	if err := r.abortRoleChange(ctx, record, cause.Error()); err != nil {
		outcome += fmt.Sprintf(" (the abort is not recorded yet: %v)", err)
	} else if _, err := r.reconcile(ctx, true); err != nil { // retried after the next probe
		r.opts.Logger.Warn("the aborted switchover is not rolled back completely yet", "error", err)
	}
	return fmt.Errorf("the switchover was aborted, and %s %s: %w", record.Node, outcome, cause)
}

// finishSwitchover completes a switchover once the new primary is recorded, and fills in result. It does three things
// concurrently. It asks the new primary to become writable, asks the other reachable nodes to repoint themselves, and
// repoints this node. Before repointing this node, it calls releaseLocks, which releases the locks that block writes
// here.
func (r *Reconciler) finishSwitchover(
	ctx context.Context, facts *switchoverFacts, downtimeStart time.Time, releaseLocks func(), result *model.SwitchoverResult,
) error {
	promptedAt := time.Now()
	ctx, stopWatching := r.whilePrimaryIs(ctx, facts.candidate)
	defer stopWatching()

	nodes := slices.DeleteFunc(facts.reachableNodes(), facts.isRebuilding) // a node in a rebuild is repointed later
	outcomes := askAll(nodes, func(node string) (time.Duration, error) {
		if node != r.opts.Node {
			return r.opts.Peers.Peer(node).Reconcile(ctx)
		}
		if len(facts.primaryStatus().PrimarySettings.Privileged) > 0 {
			_ = retry.Wait(ctx, readLockHold-time.Since(downtimeStart))
		}
		releaseLocks()
		record := r.record()
		if record.Stage() == "" || record.Node == r.opts.Node { // an operator has chosen another primary
			return 0, model.ErrStateChanged
		}
		r.opts.Standing.demotion.Store(int32(handedOver))
		return 0, r.opts.Replication.Sync(ctx)
	})

	for _, node := range facts.nodes {
		if err := outcomes[node].err; err != nil && node != facts.candidate {
			result.Pending = append(result.Pending, fmt.Sprintf("%s is not repointed yet: %v", node, err))
		} else if !slices.Contains(nodes, node) && !facts.isRebuilding(node) {
			result.Pending = append(result.Pending, node+" will be repointed when it returns")
		}
	}

	promoted := outcomes[facts.candidate]
	if primary := r.record().Node; promoted.err != nil && primary != facts.candidate {
		return fmt.Errorf("%s was replaced by %s during its promotion, see `resilver status`: %w", facts.candidate, primary, promoted.err)
	}
	if promoted.err != nil {
		return fmt.Errorf("%s is recorded as the primary, and its sidecar keeps trying to make it writable, see `resilver status`: %w", facts.candidate, promoted.err)
	}
	if promoted.value == 0 {
		// The candidate saw the record and promoted itself before it was prompted.
		promoted.value = time.Since(promptedAt)
	}

	result.WriteDowntimeSeconds = new((promptedAt.Sub(downtimeStart) + promoted.value).Seconds())
	r.opts.Logger.Info("switchover complete", "to", facts.candidate, "rested", *result.WriteDowntimeSeconds)
	return nil
}

// whilePrimaryIs returns a context that ends once the record names another primary. A candidate whose host has crashed
// never answers, and this node may be the one that has to take the role from it.
func (r *Reconciler) whilePrimaryIs(ctx context.Context, node string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for retry.Wait(ctx, roundInterval) == nil {
			if r.record().Node != node {
				cancel()
			}
		}
	})
	return ctx, func() {
		cancel()
		watcher.Wait()
	}
}

// SwitchoverStatus implements [model.Peer]. It reports this server's state, and tests whether it could replicate from
// the candidate.
func (r *Reconciler) SwitchoverStatus(ctx context.Context, candidate string) (status model.SwitchoverStatus, err error) {
	status.PeerState = r.opts.Self(ctx)
	if !status.Observation.Reachable {
		return status, errors.New("mysqld is not responding: " + status.Observation.Err)
	}
	if status.PrimarySettings, err = r.opts.Server.PrimarySettings(ctx); err != nil {
		return status, err
	}

	status.Candidacy = r.candidacy(ctx)
	status.WillRepoint = r.opts.Replication.WouldRepoint(&status.Observation) && !r.opts.OutOfService()
	if status.WillRepoint && candidate != r.opts.Node {
		if err := r.opts.Replication.PrepareRepoint(ctx, candidate); err != nil {
			status.RepointBlocker = state.OneLine(err.Error())
		}
	}
	return status, nil
}

// WaitForPosition waits until this replica has applied all GTIDs in position. It waits for at most timeout, and never
// longer than catchUpTimeout. This is the last request to a replica before a switchover records it as the primary. So
// it also fails if a client has taken a blocking lock since the switchover was planned, or if the server is about to be
// stopped. It implements [model.Peer].
func (r *Reconciler) WaitForPosition(ctx context.Context, position string, timeout time.Duration) error {
	err := r.opts.Server.WaitForPosition(ctx, position, min(timeout, catchUpTimeout))
	switch candidacy := r.candidacy(ctx); {
	case candidacy.Lock.Kind != "":
		return errors.New(candidacy.Lock.Describe(r.opts.Node))
	case candidacy.Stopping:
		return errors.New("mysqld on " + r.opts.Node + " is being stopped")
	}
	return err
}
