package threads

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	resumeInterval = time.Second
	// resumeTimeout bounds one attempt to start threads. It may include a STOP REPLICA, which can take a minute.
	resumeTimeout = 2 * time.Minute
	// relayLogTimeout bounds the waits for the applier and for the source within one attempt, which a failover may be
	// waiting for.
	relayLogTimeout = 2 * time.Second
)

// ErrRelayLog means that a change was refused to protect transactions in the relay log.
var ErrRelayLog = errors.New("MariaDB would discard a relay log that the SQL thread has not applied")

// errNotReleased means that the relay log can be discarded as soon as other replicas have caught up.
var errNotReleased = fmt.Errorf("%w, and other replicas may still lack those transactions", ErrRelayLog)

// Run starts the threads of holds that have ended, and saves records that could not be saved, until ctx is cancelled.
func (o *Owner) Run(ctx context.Context) error {
	lastLogged := ""
	saved := true
	for retry.Wait(ctx, retry.UntilNextTick(resumeInterval)) == nil {
		err := errors.Join(o.resumeEnded(ctx), o.resumeAfterAbort(ctx))
		if err == nil || errors.Is(err, errNotReleased) {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			o.opts.Logger.Warn("cannot start the replication threads that resilver has stopped; will retry", "error", err)
		}

		err = o.updateWithin(saveTimeout, func(Records) {})
		if err != nil && saved {
			o.opts.Logger.Warn("cannot save the holds on the replication threads; a restart of the sidecar may leave them stopped", "error", err)
		}
		saved = err == nil
	}
	return nil
}

// resumeEnded starts the threads that finished holds have left stopped, except for holders that do that themselves.
func (o *Owner) resumeEnded(ctx context.Context) (err error) {
	for _, holder := range slices.Sorted(maps.Keys(o.snapshot())) {
		if !holderRules[holder].finishesItself {
			err = errors.Join(err, o.resume(ctx, holder, nil))
		}
	}
	return err
}

// resume starts the threads in a holder's record, unless an active hold other than caller needs them left alone.
func (o *Owner) resume(ctx context.Context, holder Holder, caller *Hold) error {
	if !o.canResume(holder, caller) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	return o.exclusively(ctx, func() error {
		if !o.canResume(holder, caller) {
			return nil
		}
		return o.startRecorded(ctx, holder)
	})
}

// canResume reports whether holder has a record whose threads may be started now. An active hold other than caller
// prevents that if it has stopped the same threads, cannot be pre-empted, or belongs to the same holder.
func (o *Owner) canResume(holder Holder, caller *Hold) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	record, exists := o.records[holder]
	if o.active == nil || o.active == caller {
		return exists
	}
	overlaps := record.Stopped.without(o.records[o.active.holder].Stopped) != record.Stopped
	return exists && !overlaps && o.active.isPreemptible() && o.active.holder != holder
}

// startRecorded starts the threads in a holder's record, and removes the record. Call it inside
// [Owner.exclusively].
func (o *Owner) startRecorded(ctx context.Context, holder Holder) error {
	if record, _ := o.Record(holder); record.Primary != "" && o.primaryNode() == "" {
		return errors.New("the primary is not known yet")
	}
	obs, err := o.removeUntil(ctx, holder)
	if err != nil {
		return err
	}
	record, _ := o.Record(holder)

	start := threadsToStart(record, holderRules[holder], obs)
	active := o.activeHold()
	seized := active != nil && active.seized && active.holder == holder
	if start.Receiver && !seized && o.isReceiverReserved(record.Primary) {
		o.recordRoleChange(record.Primary, obs)
		start.Receiver = false
	}
	if err := o.start(ctx, holder, start, obs); err != nil {
		return err
	}

	o.Forget(holder)
	return nil
}

// threadsToStart returns the recorded threads that are still stopped, and may be started.
func threadsToStart(record Record, rules rules, obs *state.Observation) Set {
	src := obs.Source()
	if src == nil || obs.Writable() && src.BothStopped() { // it has been promoted
		return Set{}
	}

	// Stopping an applier to remove its UNTIL condition can leave an error too.
	applierFailed := src.Applier.Errno != 0 && !rules.retriesApplier && !record.Until
	return record.Stopped.without(runningThreads(src)).without(Set{Applier: applierFailed || obs.Writable()})
}

// start starts the given threads. The applier starts first, which keeps MariaDB's relay log if the receiver is running.
func (o *Owner) start(ctx context.Context, holder Holder, threads Set, obs *state.Observation) error {
	if threads.isEmpty() {
		return nil
	}
	if MustKeepReceiving(obs) && obs.Source().BothStopped() && !isRelayLogApplied(obs) {
		if err := o.checkMayDiscard(ctx, holder); err != nil {
			return err
		}
	}

	if threads.Applier {
		if err := o.opts.Server.StartApplier(ctx); err != nil {
			return err
		}
	}
	if threads.Receiver {
		return o.opts.Server.Reconnect(ctx)
	}
	return nil
}

// removeUntil stops the threads that may be running with an UNTIL condition. It returns the state afterwards.
func (o *Owner) removeUntil(ctx context.Context, holder Holder) (*state.Observation, error) {
	record, _ := o.Record(holder)
	obs, err := o.observe(ctx)
	if err != nil || !record.Until || obs.Writable() || obs.Source() == nil {
		return obs, err
	}

	src := obs.Source()
	running := runningThreads(src)
	mariadb := obs.Flavor == "mariadb"
	switch {
	case mariadb && running == Set{Receiver: true} && isRelayLogApplied(obs): // its receiver has the condition too
		err = o.opts.Server.StopReceiver(ctx)
	case !running.Applier:
		return obs, nil
	case !mariadb && src.Receiver.Running == state.ThreadRunning && !o.isReceiverReserved(record.Primary):
		err = o.opts.Server.StopApplier(ctx) // commits may be waiting for the receiver
	default:
		err = o.stopBoth(ctx, holder, obs)
	}
	if err != nil {
		return nil, err
	}
	return o.observe(ctx)
}

// stopBoth stops both threads. The receiver stops first, so that MySQL does not wait for the rest of a transaction from a
// dead source.
func (o *Owner) stopBoth(ctx context.Context, holder Holder, obs *state.Observation) (err error) {
	o.update(func(r Records) { r.add(holder, Record{Stopped: runningThreads(obs.Source())}) })

	if obs.Flavor == "mariadb" {
		err = o.prepareStopOfBoth(ctx, holder, relayLogTimeout)
	} else {
		err = o.opts.Server.StopReceiver(ctx)
	}
	if err != nil {
		return err
	}
	return o.opts.Server.StopReplica(ctx)
}

// prepareStopOfBoth returns nil once both of MariaDB's threads can be stopped without losing a transaction. If the
// applier runs, it stops the receiver and waits up to timeout until the relay log is applied.
func (o *Owner) prepareStopOfBoth(ctx context.Context, holder Holder, timeout time.Duration) error {
	return retry.Until(ctx, timeout, pollInterval/10, func() (bool, error) {
		obs, err := o.observe(ctx)
		if err != nil || obs.Source() == nil {
			return true, err
		}

		running := runningThreads(obs.Source())
		switch {
		case running == Both:
			if err := o.opts.Server.StopReceiver(ctx); err != nil {
				return true, err
			}
		case !running.Receiver && isRelayLogApplied(obs):
			return true, nil
		case !running.Applier:
			return true, o.checkMayDiscard(ctx, holder)
		}
		return false, ErrRelayLog
	})
}

func isRelayLogApplied(obs *state.Observation) bool {
	unapplied, err := state.ErrantGTIDs(obs.Source().Retrieved, 0, *obs)
	return err == nil && unapplied == ""
}

// checkMayDiscard returns nil if an unapplied relay log may be discarded for this holder.
func (o *Owner) checkMayDiscard(ctx context.Context, holder Holder) error {
	if holderRules[holder].keepsRelayLog || o.isReceiverReserved("") {
		return ErrRelayLog
	}

	ctx, cancel := context.WithTimeout(ctx, relayLogTimeout)
	defer cancel()
	if err := o.opts.CheckRefetch(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrRelayLog, err)
	}
	return o.CheckNotLeavingSemiSync(ctx)
}

// CheckNotLeavingSemiSync fails with [ErrRelayLog] while the receiver is stopped to leave semi-sync, and other replicas may still
// lack what it has acknowledged. The owner then starts no thread for any holder.
func (o *Owner) CheckNotLeavingSemiSync(ctx context.Context) error {
	if _, stopped := o.Record(SemiSync); stopped && o.opts.CheckReleased(ctx) != nil {
		return errNotReleased
	}
	return nil
}
