package replication

import (
	"context"
	"time"

	"resilver/watchdog/sys/retry"
)

const (
	// negotiationTime is how long a new connection may take to agree on semi-sync.
	negotiationTime = time.Second
	// renegotiationPause is the pause between restarts of a receiver that fail to start semi-sync.
	renegotiationPause = 10 * time.Second
)

// apply carries out the planned step. Whatever it may stop is in the Intent first.
func (r *Reconciler) apply(ctx context.Context, p *plan) error {
	if err := r.checkStep(ctx, p); err != nil {
		return err
	}
	if p.step.Kind == RunCommand {
		return r.runCommand(ctx, p)
	}

	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	server := r.opts.Server

	switch p.step.Kind {
	case ConfirmRecord:
		return r.confirmRecord(ctx)
	case Remember:
		r.memory.Set(p.Memory)
	case StopReceiver:
		return r.stopReceiver(ctx, p)
	case StopApplier:
		r.willStop(p, Set{Applier: true}, p.step.For)
		return server.StopApplier(ctx)
	case StopBoth:
		r.willStop(p, Both, p.step.For)
		return server.StopReplica(ctx)
	case StartApplier:
		return r.started(Set{Applier: true}, server.StartApplier(ctx))
	case StartReceiver:
		return r.startReceiver(ctx, p)
	case SemiSyncOn, SemiSyncOff:
		return r.setSemiSync(ctx, p)
	case ChangeSource:
		return r.changeSource(ctx, p)
	case Done, Wait, RunCommand:
	}
	return nil
}

// checkStep asks the other nodes what the step depends on.
func (r *Reconciler) checkStep(ctx context.Context, p *plan) error {
	if p.step.Discards {
		if err := r.checkMayDiscard(ctx); err != nil {
			return err
		}
	}
	if p.step.CheckPrimary {
		return r.checkPrimaryHasAll(ctx, p.Record, p.Server)
	}
	return nil
}

// willStop adds threads to the Intent, except those that an operator has stopped.
func (r *Reconciler) willStop(p *plan, threads Set, reason Holder) {
	r.RecordStopped(reason, threads.intersect(startedThreads(p.Server)))
}

// started removes threads from the Intent if their start has succeeded. So one that fails at once, perhaps because its
// login is refused, is not started again.
func (r *Reconciler) started(threads Set, err error) error {
	if err == nil {
		r.updateIntent(func(i Intent) Intent {
			i.Stopped = i.Stopped.without(threads.without(r.keptLocked()))
			return i
		})
	}
	return err
}

func (r *Reconciler) stopReceiver(ctx context.Context, p *plan) error {
	if p.step.For == SemiSync || p.step.For == Reconnect {
		r.busy.Store(true)
	}
	if p.step.For == SemiSync && p.want.SemiSync == On {
		r.expectNegotiation(renegotiationPause)
	}

	r.willStop(p, Set{Receiver: true}, p.step.For)
	if err := r.opts.Server.StopReceiver(ctx); err != nil {
		return err
	}

	switch p.step.For {
	case SemiSync:
		r.opts.Failpoint("semi-sync-reconnect")
	case Reconnect:
		r.opts.Logger.Info("restarting the I/O thread because the primary is reachable again", "primary", p.Record.Node)
	default:
	}
	return nil
}

func (r *Reconciler) startReceiver(ctx context.Context, p *plan) error {
	if err := r.started(Set{Receiver: true}, r.opts.Server.Reconnect(ctx)); err != nil {
		return err
	}

	r.expectNegotiation(negotiationTime)
	if p.Intent.ForSemiSync && p.sourceIsPrimary() { // the primary is about to ask for the result
		_ = retry.Until(ctx, negotiationTime, pollInterval, func() (bool, error) {
			obs := r.opts.Server.Observe(ctx)
			return !obs.Reachable || ConnectedTo(p.Record.ServerUUID, &obs) && obs.SemiSync.Replica == obs.SemiSync.ReplicaEnabled, nil
		})
	}
	return nil
}

// expectNegotiation keeps the receiver from being restarted for semi-sync, for at least d.
func (r *Reconciler) expectNegotiation(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if until := time.Now().Add(d); until.After(r.negotiateUntil) {
		r.negotiateUntil = until
	}
}

func (r *Reconciler) setSemiSync(ctx context.Context, p *plan) error {
	on := p.step.Kind == SemiSyncOn
	if !on && p.Record.SemiSync == nil {
		r.opts.Logger.Info("turning semi-sync off until this replica is repointed")
		p.Memory.SemiSyncOwed = true
		r.memory.Set(p.Memory)
	}
	return r.opts.Server.SetSemiSyncReplica(ctx, on)
}

func (r *Reconciler) runCommand(ctx context.Context, p *plan) error {
	command := p.want.Command
	r.willStop(p, command.Stops, p.Hold.Holder)
	if command.Until {
		r.updateIntent(Intent.withUntil)
	}

	r.runsCommand.Store(true)
	defer r.runsCommand.Store(false)
	return r.started(command.Starts, command.Run(ctx))
}

// withUntil returns i for an applier that is bound to stop. Stopping it earlier can leave an error.
func (i Intent) withUntil() Intent {
	i.Until, i.RetryApplier = true, true
	return i
}
