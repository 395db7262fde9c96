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

// errRelayLogStillNeeded means that the relay log must be kept until other replicas have caught up.
var errRelayLogStillNeeded = fmt.Errorf("%w, and other replicas may still lack those transactions", ErrRelayLog)

// Run retries unfinished work every second, until ctx is cancelled. It starts the replication threads that finished
// operations or an aborted failover have left stopped. It also saves the records of stopped threads if an earlier write
// has failed.
func (o *Owner) Run(ctx context.Context) error {
	lastLogged := ""
	for retry.Wait(ctx, retry.UntilNextTick(resumeInterval)) == nil {
		err := errors.Join(o.resumeAfterFinishedOperations(ctx), o.resumeAfterAbort(ctx))
		if err == nil || errors.Is(err, errRelayLogStillNeeded) {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			o.opts.Logger.Warn("cannot start the replication threads that resilver has stopped; will retry", "error", err)
		}

		if o.records.Err() == nil { // an unreadable file stays until a record replaces it
			o.update(func(Records) {})
		}
	}
	return nil
}

// resumeAfterFinishedOperations starts the replication threads that finished operations have left stopped. It skips
// switchovers, failovers and changes of the replication source, which start the threads themselves (finishesItself).
func (o *Owner) resumeAfterFinishedOperations(ctx context.Context) (err error) {
	for _, holder := range slices.Sorted(maps.Keys(o.records.Get())) {
		if !holderRules[holder].finishesItself {
			err = errors.Join(err, o.resume(ctx, holder, nil))
		}
	}
	return err
}

// resume starts the replication threads that an operation (holder) has recorded as stopped. It does nothing if that
// would interfere with an operation that now controls the threads; canResume decides that. If the caller itself
// controls the threads, it passes its Hold as callerHold, and otherwise nil.
func (o *Owner) resume(ctx context.Context, holder Holder, callerHold *Hold) error {
	if !o.canResume(holder, callerHold) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	return o.exclusively(ctx, func() error {
		if !o.canResume(holder, callerHold) {
			return nil
		}
		return o.startRecorded(ctx, holder)
	})
}

// canResume reports whether the replication threads that an operation (holder) has recorded as stopped may be started
// now. It returns false if there is no such record. If the caller itself controls the threads, it passes its Hold as
// callerHold, and otherwise nil. If someone else controls them (o.active), three more conditions apply. That controller
// must have stopped none of the same threads. Its control must be of the kind that can be taken away (isPreemptible).
// And it must be another operation than holder.
func (o *Owner) canResume(holder Holder, callerHold *Hold) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	records := o.records.Get()
	record, exists := records[holder]
	if o.active == nil || o.active == callerHold {
		return exists
	}
	overlaps := record.Stopped.without(records[o.active.holder].Stopped) != record.Stopped
	return exists && !overlaps && o.active.isPreemptible() && o.active.holder != holder
}

// startRecorded starts the replication threads that an operation (holder) has recorded as stopped, and removes that
// record. The receiver (I/O thread) stays stopped if it would connect to an outgoing or former primary. The switchover
// or failover then starts it later. Call startRecorded inside [Owner.exclusively].
func (o *Owner) startRecorded(ctx context.Context, holder Holder) error {
	if record, _ := o.Record(holder); record.Primary != "" && o.primaryNode() == "" {
		return errors.New("the primary is not known yet")
	}
	obs, err := o.removeUntilCondition(ctx, holder)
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

// threadsToStart returns the replication threads in record.Stopped that are still stopped, and may be started. It
// returns none for a server that has been promoted. It leaves out the applier (SQL thread) on a writable server. An
// applier that has an error is normally left out too. It is included if the operation that stopped it fixes such errors
// (rules.retriesApplier), or if it ran with an UNTIL condition.
func threadsToStart(record Record, rules rules, obs *state.Observation) Set {
	src := obs.Source()
	if src == nil || obs.Writable() && src.BothStopped() { // it has been promoted
		return Set{}
	}

	// Stopping an applier to remove its UNTIL condition can leave an error too.
	applierFailed := src.Applier.Errno != 0 && !rules.retriesApplier && !record.Until
	return record.Stopped.without(runningThreads(src)).without(Set{Applier: applierFailed || obs.Writable()})
}

// start starts the given replication threads for an operation (holder). The applier (SQL thread) starts before the
// receiver (I/O thread). MariaDB needs care if both its threads are stopped, because starting either then discards the
// relay log. If that log has unapplied transactions, start therefore fails with [ErrRelayLog], unless checkMayDiscard
// allows discarding them. If only the applier is stopped, starting it keeps the relay log.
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

// removeUntilCondition stops the replication threads if an operation (holder) may have left them running with START
// REPLICA UNTIL. Stopping is the only way to remove the UNTIL condition, because START REPLICA does not remove it from
// a running thread. removeUntilCondition returns the server's state afterwards.
func (o *Owner) removeUntilCondition(ctx context.Context, holder Holder) (*state.Observation, error) {
	record, _ := o.Record(holder)
	obs, err := o.observe(ctx)
	if err != nil || !record.Until || obs.Writable() || obs.Source() == nil {
		return obs, err
	}

	src := obs.Source()
	running := runningThreads(src)
	mariadb := obs.Flavor == "mariadb"
	switch {
	case mariadb && running == Set{Receiver: true} && isRelayLogApplied(obs): // MariaDB's receiver has the UNTIL too
		err = o.opts.Server.StopReceiver(ctx)
	case !running.Applier:
		return obs, nil
	case !mariadb && src.Receiver.Running == state.ThreadRunning && !o.isReceiverReserved(record.Primary):
		err = o.opts.Server.StopApplier(ctx) // the receiver stays up: semi-sync commits may be waiting for it
	default:
		err = o.stopBoth(ctx, holder, obs)
	}
	if err != nil {
		return nil, err
	}
	return o.observe(ctx)
}

// stopBoth stops both replication threads, and records which operation (holder) has stopped them. The receiver (I/O
// thread) stops first, so that MySQL does not wait for the rest of a transaction from a dead source. On MariaDB,
// stopBoth fails if it could lose transactions in the relay log.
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

// prepareStopOfBoth returns nil once both of MariaDB's replication threads can be stopped without losing a transaction.
// The risk is that MariaDB discards its relay log at the next start after both threads were stopped. So if the applier
// (SQL thread) runs, prepareStopOfBoth stops the receiver (I/O thread), and waits up to timeout until the relay log is
// applied. If the applier is stopped and has left transactions unapplied, checkMayDiscard decides whether they may be
// discarded.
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

// isRelayLogApplied reports whether the replica has executed every transaction that it has received.
func isRelayLogApplied(obs *state.Observation) bool {
	// ErrantGTIDs only subtracts here: it returns the retrieved GTIDs that this server has not executed.
	unapplied, err := state.ErrantGTIDs(obs.Source().Retrieved, 0, *obs)
	return err == nil && unapplied == ""
}

// checkMayDiscard returns nil if an operation (holder) may let MariaDB discard a relay log with unapplied transactions.
// It returns [ErrRelayLog] in four cases. The operation is a switchover or failover, which must keep that log
// (keepsRelayLog). A switchover or failover keeps the receiver (I/O thread) stopped. The source cannot send the
// transactions again (CheckRefetch). Or semi-sync still relies on this relay log.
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

// CheckNotLeavingSemiSync fails with [ErrRelayLog] if this replica is turning semi-sync off and must still keep its
// relay log. That is the case if both of these are true. First, a semi-sync change has recorded that it stopped the
// receiver (I/O thread). Second, CheckReleased fails, which means that other replicas may still lack commits that this
// replica has acknowledged. Until this check passes, no operation may start a thread if that would discard the relay
// log.
func (o *Owner) CheckNotLeavingSemiSync(ctx context.Context) error {
	if _, stopped := o.Record(SemiSync); stopped && o.opts.CheckReleased(ctx) != nil {
		return errRelayLogStillNeeded
	}
	return nil
}
