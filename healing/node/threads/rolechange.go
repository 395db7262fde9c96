package threads

import (
	"context"
	"errors"

	"resilver/watchdog/state"
)

// isReceiverReserved reports whether only a role change may start the receiver, because it would connect to a primary that is
// being replaced or has been. primaryAtHold is the primary when the caller took its hold, or "".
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

// HeldForRoleChange reports whether a role change controls the receiver. That lasts until [Owner.Forget] or
// [Owner.AbandonRoleChange], and survives a crash.
func (o *Owner) HeldForRoleChange() bool {
	_, held := o.Record(RoleChange)
	return held
}

// HoldForCatchUp records that a failover is about to repoint its candidate to another replica.
func (o *Owner) HoldForCatchUp() { o.Import(RoleChange, Both) }

// recordRoleChange includes the applier unless an operator has stopped it, because repointing may stop it too.
func (o *Owner) recordRoleChange(primary string, obs *state.Observation) {
	stopped := Set{Receiver: true, Applier: !o.ApplierStoppedByOperator(obs)}
	o.update(func(r Records) { r.add(RoleChange, Record{Stopped: stopped, Primary: primary}) })
}

// ApplierStoppedByOperator reports whether the observed applier was stopped on purpose, and not by resilver.
func (o *Owner) ApplierStoppedByOperator(obs *state.Observation) bool {
	return obs.Source() != nil && !o.WantedRunning(obs).Applier
}

// PrepareFailover pre-empts a scan's or a donor's hold, and reports whether there was one. No failover begins while every
// replica's applier is stopped.
func (o *Owner) PrepareFailover(ctx context.Context) (preempted bool) {
	h := o.activeHold()
	if h == nil || !holderRules[h.holder].pausesApplier {
		return false
	}
	o.preempt(ctx, h, RoleChange)
	return true
}

// StopForFailover stops the receiver, so that the replica acknowledges no more commits, if [CanStopReceiver].
// It also does so during a hold that cannot be pre-empted.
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

// StopForPromotion stops both threads of a server that is about to become writable. The role change holds them, because
// another node may still become the primary. It fails with [ErrHeld] during a row repair or a rebuild.
func (o *Owner) StopForPromotion(ctx context.Context) error {
	return o.RunWithSeizedHold(ctx, RoleChange, func(ctx context.Context) error {
		obs, err := o.observe(ctx)
		if err != nil {
			return err
		}

		o.recordRoleChange(o.primaryNode(), obs)
		o.keepOnlyRoleChange()
		return o.opts.Server.StopReplica(ctx)
	})
}

// RunWithSeizedHold runs statements under a hold from [Owner.Seize]. Threads that they stop stay stopped.
func (o *Owner) RunWithSeizedHold(ctx context.Context, holder Holder, statements func(context.Context) error) error {
	h, err := o.Seize(ctx, holder)
	if err != nil {
		return err
	}
	defer h.Close(ctx)
	return h.Do(ctx, statements)
}

// AbandonRoleChange starts the threads of a server that cannot be repointed, and ends the role change's hold. They stay
// stopped if a start would discard the relay log.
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

// resumeAfterAbort ends the hold of a failover that the primary has survived, if the source is unchanged. Package role
// cannot do that during a row repair or a clone, and commits may be waiting for this replica.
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

// survivingPrimaryUUID returns the primary's server UUID if a hold of its aborted failover is left, and no other holder has
// stopped a thread. Otherwise it returns "".
func (o *Owner) survivingPrimaryUUID() string {
	records := o.snapshot()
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
