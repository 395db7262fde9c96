package threads

import (
	"context"
	"errors"

	"resilver/watchdog/state"
)

// isReceiverReserved reports whether only a switchover or failover may start the receiver (I/O thread), because the
// thread could connect to an outgoing or former primary. That is so in three cases. A failover has just begun
// (StageLeaseExpiring). Or the primary is no longer primaryAtHold, the node that was the primary when the caller took
// control of the threads; pass "" to skip this test. Or a switchover or failover has recorded that it controls the
// receiver, and is still in progress or has changed the primary.
func (o *Owner) isReceiverReserved(primaryAtHold string) bool {
	record := o.opts.Primary()
	if record == nil {
		return false
	}

	replaced := func(primary string) bool { return primary != "" && primary != record.Node }
	if record.Stage() == state.StageLeaseExpiring || replaced(primaryAtHold) {
		return true
	}
	roleChange, held := o.Record(RoleChange)
	return held && (record.ChangeInProgress() || replaced(roleChange.Primary))
}

// HeldForRoleChange reports whether a switchover or failover controls the receiver (I/O thread). That control lasts
// until [Owner.Forget] or [Owner.AbandonRoleChange], and survives a crash of the sidecar.
func (o *Owner) HeldForRoleChange() bool {
	_, held := o.Record(RoleChange)
	return held
}

// HoldForCatchUp records that a failover controls both replication threads, and that they must be started again. It is
// for the server that the failover is about to promote. Call it before that server is repointed to another replica to
// fetch the transactions that it lacks.
func (o *Owner) HoldForCatchUp() { o.RecordStopped(RoleChange, Both) }

// recordRoleChange records that a switchover or failover controls the receiver (I/O thread), and must start it again.
// primary is the primary that is being replaced. The record also includes the applier (SQL thread), which repointing
// may stop too, unless an operator has stopped the applier.
func (o *Owner) recordRoleChange(primary string, obs *state.Observation) {
	stopped := Set{Receiver: true, Applier: !o.ApplierStoppedByOperator(obs)}
	o.update(func(r Records) { r.add(RoleChange, Record{Stopped: stopped, Primary: primary}) })
}

// ApplierStoppedByOperator reports whether the observed applier was stopped on purpose, and not by resilver.
func (o *Owner) ApplierStoppedByOperator(obs *state.Observation) bool {
	return obs.Source() != nil && !o.WantedRunning(obs).Applier
}

// PrepareFailover takes control of the replication threads away from a checksum scan or a donor's backup, and reports
// whether either had control. Those operations pause the applier (SQL thread), and no failover begins while every
// replica's applier is stopped. Taking control away (preempt) also starts the applier again.
func (o *Owner) PrepareFailover(ctx context.Context) (preempted bool) {
	h := o.activeHold()
	if h == nil || !holderRules[h.holder].pausesApplier {
		return false
	}
	o.preempt(ctx, h, RoleChange)
	return true
}

// StopForFailover stops the receiver (I/O thread), so that the replica sends no more semi-sync acknowledgements. It
// records that the failover controls the receiver. It first takes control of the replication threads away from any
// other operation. A rebuild or a row repair keeps its control, but the receiver is stopped all the same. If
// [CanStopReceiver] is false, the receiver keeps running, and the result is still nil.
func (o *Owner) StopForFailover(ctx context.Context) error {
	o.mu.Lock()
	o.interrupt(heldError(RoleChange))
	o.mu.Unlock()
	o.preempt(ctx, o.activeHold(), RoleChange)

	return o.exclusively(ctx, func() error {
		obs, err := o.observe(ctx)
		if err != nil {
			return err
		}

		o.recordRoleChange(o.primaryNode(), obs)
		if !CanStopReceiver(obs) {
			return nil
		}
		return o.opts.Server.StopReceiver(ctx)
	})
}

// StopForPromotion stops both replication threads of a server that is about to become writable. It records that the
// switchover or failover has stopped them, because they must be started again if another node becomes the primary after
// all. It discards the records of all other operations, so that nothing else starts the threads. It fails with
// [ErrHeld] during a row repair or a rebuild.
func (o *Owner) StopForPromotion(ctx context.Context) error {
	return o.RunWithSeizedHold(ctx, RoleChange, func(ctx context.Context) error {
		obs, err := o.observe(ctx)
		if err != nil {
			return err
		}

		o.recordRoleChange(o.primaryNode(), obs)
		o.forgetAllButRoleChange()
		return o.opts.Server.StopReplica(ctx)
	})
}

// RunWithSeizedHold gives an operation (holder) control of the replication threads, calls the function changeThreads,
// and gives up control again. It takes control away from any other operation, and fails with [ErrHeld] if that is not
// allowed; see [Owner.Seize]. It does not record or restart the threads that changeThreads stops.
func (o *Owner) RunWithSeizedHold(ctx context.Context, holder Holder, changeThreads func(context.Context) error) error {
	h, err := o.Seize(ctx, holder)
	if err != nil {
		return err
	}
	defer h.Close(ctx)
	return h.Do(ctx, changeThreads)
}

// AbandonRoleChange starts the replication threads that a switchover or failover has stopped, and ends its control of
// them. It is for a server that cannot be repointed to the new primary. If a start would discard the relay log, the
// threads stay stopped, and that is no error.
func (o *Owner) AbandonRoleChange(ctx context.Context) error {
	if !o.HeldForRoleChange() {
		return nil
	}

	err := o.RunWithSeizedHold(ctx, RoleChange, func(ctx context.Context) error { return o.startRecorded(ctx, RoleChange) })
	if errors.Is(err, ErrRelayLog) {
		o.Forget(RoleChange)
		return nil
	}
	return err
}

// resumeAfterAbort starts the replication threads that an aborted failover has left stopped. It does so only if this
// server's source is still the primary that the failover was to replace. Commits on that primary may be waiting for
// this replica's semi-sync acknowledgement. The failover code in package role cannot start the threads during a row
// repair or a clone, so this function does.
func (o *Owner) resumeAfterAbort(ctx context.Context) error {
	if o.survivingPrimaryUUID() == "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	return o.exclusively(ctx, func() error {
		obs, err := o.observe(ctx)
		primaryUUID := o.survivingPrimaryUUID()
		if err != nil || primaryUUID == "" || obs.Source() == nil || obs.Source().UUID != primaryUUID {
			return err
		}
		return o.startRecorded(ctx, RoleChange)
	})
}

// survivingPrimaryUUID returns the primary's server UUID if a failover away from it was aborted, and this replica's
// threads are still recorded as stopped for that failover. It returns "" otherwise. It also returns "" if another
// operation has stopped a thread, or has taken control of the threads with [Owner.Seize].
func (o *Owner) survivingPrimaryUUID() string {
	records := o.records.Get()
	if _, held := records[RoleChange]; !held || len(records) > 1 {
		return ""
	}
	if h := o.activeHold(); h != nil && h.seized {
		return ""
	}

	primary := o.opts.Primary()
	if primary.Stage() != state.StageDone || primary.RoleChange.AbortReason == "" || o.isReceiverReserved("") {
		return ""
	}
	return primary.ServerUUID
}
