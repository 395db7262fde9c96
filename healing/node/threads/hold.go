package threads

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrStoppedByOperator means that a holder would have to start a thread that an operator has stopped.
var ErrStoppedByOperator = errors.New("an operator has stopped replication")

var errReleased = errors.New("the hold on the replication threads has ended")

// Hold is the exclusive permission to stop and start the replication threads. The code that has taken it must call
// [Hold.Release].
type Hold struct {
	owner   *Owner
	holder  Holder
	primary string // the recorded primary when the hold was taken
	seized  bool   // taken with Owner.Seize

	ctx    context.Context //nolint:containedctx // it is the lifetime of the hold
	cancel context.CancelCauseFunc
}

// isPreemptible reports whether a failover or [Owner.Seize] may end this hold and take the replication threads over.
func (h *Hold) isPreemptible() bool { return !h.seized && !holderRules[h.holder].protected }

// Err returns why the hold, the permission to stop and start the replication threads, has ended, or nil if it has not.
// The error is [ErrHeld] if another operation has taken the threads over.
func (h *Hold) Err() error { return context.Cause(h.ctx) }

// Bind returns a child of ctx that is cancelled when this hold on the replication threads is released or is taken over.
func (h *Hold) Bind(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := context.AfterFunc(h.ctx, func() { cancel(h.Err()) })
	return ctx, func(cause error) {
		unregister()
		cancel(cause)
	}
}

// WillStop records that these replication threads are about to be stopped, so that they are started again when the hold
// ends or after a crash of the sidecar. Call it before stopping threads by any means other than the methods of this
// package.
func (h *Hold) WillStop(threads Set) error { return h.saveRecord(Record{Stopped: threads}) }

// WillChangeSource records that the replication source is about to be changed, so that the change can be completed
// after a crash of the sidecar. The record stays until [Owner.Forget].
func (h *Hold) WillChangeSource(change SourceChange) error {
	return h.saveRecord(Record{SourceChange: change})
}

// saveRecord merges addition into the saved record of what this hold has done to the replication threads. It fails if
// the hold has ended. A failed write is an error only if the holder's rules have needsRecord, and the hold is not from
// [Owner.Seize]. Otherwise the record is kept in memory, and is saved later.
func (h *Hold) saveRecord(addition Record) error {
	if err := h.Err(); err != nil {
		return err
	}

	addition.Primary = h.primary
	add := func(r Records) { r.add(h.holder, addition) }
	if h.seized || !holderRules[h.holder].needsRecord {
		h.owner.update(add)
		return nil
	}

	_, existed := h.owner.Record(h.holder)
	if err := h.owner.updateWithin(requiredSaveTimeout, add); err != nil {
		if !existed {
			h.owner.Forget(h.holder) // nothing has been changed, so there is nothing to complete
		}
		return fmt.Errorf("record the hold on the replication threads: %w", err)
	}
	return nil
}

// Do calls statements, which may stop and start replication threads, while no other goroutine changes them. It fails if
// the hold has ended. It fails with [ErrHeld] if the primary is being replaced or has been, because the receiver (I/O
// thread) must not reconnect to the old primary. A failover that begins meanwhile cancels the context of statements.
// Neither restriction applies to a hold from [Owner.Seize].
func (h *Hold) Do(ctx context.Context, statements func(context.Context) error) error {
	o := h.owner
	ctx, cancel := h.Bind(ctx)
	defer cancel(nil)

	return o.exclusively(ctx, func() error {
		if err := h.Err(); err != nil {
			return err
		}
		if h.seized {
			return statements(ctx)
		}

		// The cancel function is registered before the check, so that a failover either cancels the statements or is
		// seen by the check.
		o.mu.Lock()
		o.interrupt = cancel
		o.mu.Unlock()
		if o.isReceiverReserved(h.primary) {
			return heldError(RoleChange)
		}
		return statements(ctx)
	})
}

// StopReceiver stops the receiver (I/O thread), and records that it must be started when the hold ends. The applier
// (SQL thread) keeps running. It does nothing if the receiver was already stopped on purpose. It fails with
// [ErrRelayLog] if MariaDB would discard its relay log when the receiver is started again.
func (h *Hold) StopReceiver(ctx context.Context) error {
	return h.Do(ctx, func(ctx context.Context) error {
		obs, err := h.owner.observe(ctx)
		switch {
		case err != nil:
			return err
		case !startedThreads(obs).Receiver:
			return nil
		case MustKeepReceiving(obs):
			return ErrRelayLog
		}

		h.owner.update(func(r Records) { r.add(h.holder, Record{Stopped: Set{Receiver: true}, Primary: h.primary}) })
		return h.owner.opts.Server.StopReceiver(ctx)
	})
}

// ApplyUntil replicates exactly up to a GTID position, and leaves the applier (SQL thread) stopped there. On MariaDB,
// that stops the receiver (I/O thread) too. The threads are started again when the hold ends. It fails with
// [ErrStoppedByOperator] if an operator has stopped either thread.
func (h *Hold) ApplyUntil(ctx context.Context, channel, position string, stallTimeout time.Duration) error {
	o := h.owner
	obs, err := o.observe(ctx)
	if err != nil {
		return err
	}
	if o.WantedRunning(obs) != Both {
		return ErrStoppedByOperator
	}

	// The record is saved outside Do, so that a failover does not wait for the disk.
	stopsBoth := obs.Flavor == "mariadb"
	if err := h.saveRecord(Record{Stopped: Set{Receiver: stopsBoth, Applier: true}}); err != nil {
		return err
	}

	return h.Do(ctx, func(ctx context.Context) error {
		if stopsBoth {
			if err := o.prepareStopOfBoth(ctx, h.holder, stallTimeout); err != nil {
				return err
			}
		}
		o.update(func(r Records) { r.add(h.holder, Record{Until: true}) })
		return o.opts.Server.ApplyUntil(ctx, channel, position, stallTimeout)
	})
}

// Resume starts the replication threads that were stopped under this hold, without ending the hold. The receiver (I/O
// thread) stays stopped if the primary is being replaced or has been. Cancelling ctx does not interrupt Resume.
func (h *Hold) Resume(ctx context.Context) error {
	return h.owner.resume(context.WithoutCancel(ctx), h.holder, h)
}

// Release ends the hold, and starts the replication threads that were stopped under it. If that fails, [Owner.Run]
// keeps trying. For a role change or a source change it starts nothing, because those start the threads themselves.
// Release may be called more than once.
func (h *Hold) Release(ctx context.Context) error {
	h.cancel(errReleased)
	defer h.owner.deactivate(h)

	if holderRules[h.holder].finishesItself {
		return nil
	}
	return h.Resume(ctx)
}

// Close ends the hold and starts the replication threads that were stopped under it, as [Hold.Release] does, but
// ignores the error. If the threads cannot be started, [Owner.Run] keeps trying.
func (h *Hold) Close(ctx context.Context) { _ = h.Release(ctx) }

// StopAndRestart calls statements, which must stop the replication threads and start them again. It takes exclusive
// control of the threads for that time, on behalf of holder. If statements fails or the sidecar dies, the Owner starts
// the threads again, except those that an operator had stopped.
func (o *Owner) StopAndRestart(ctx context.Context, holder Holder, statements func(context.Context) error) error {
	h, err := o.Take(holder)
	if err != nil {
		return err
	}
	defer h.Close(ctx)

	obs, err := o.observe(ctx)
	if err != nil {
		return err
	}
	if err := h.WillStop(startedThreads(obs)); err != nil {
		return err
	}
	if err := h.Do(ctx, statements); err != nil {
		return err
	}

	o.Forget(holder)
	return nil
}

// RestartReceiver stops the receiver (I/O thread) if it is running, calls whileStopped if that is not nil, and starts
// the receiver again. It may run while another operation controls the threads, because commits on the primary may be
// waiting for this replica. Cancelling ctx does not interrupt it. It fails with [ErrHeld] if the primary is being
// replaced, and with [ErrRelayLog] if MariaDB would lose transactions in its relay log.
//
// If the start would discard a relay log that semi-sync still relies on, the receiver stays stopped, which is no error.
// [Owner.Run] starts it once other replicas have caught up.
func (o *Owner) RestartReceiver(ctx context.Context, holder Holder, whileStopped func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout)
	defer cancel()
	waitCtx, stopWaiting := context.WithTimeoutCause(ctx, yieldTimeout, ErrHeld)
	defer stopWaiting()

	return o.exclusively(waitCtx, func() error {
		primary := o.primaryNode()
		if o.isReceiverReserved(primary) {
			return heldError(RoleChange)
		}
		obs, err := o.observe(ctx)
		if err != nil || obs.Source() == nil || !runningThreads(obs.Source()).Receiver {
			return err
		}
		if MustKeepReceiving(obs) {
			if holder == SemiSync && o.activeHold() != nil {
				return ErrRelayLog // the operation that has the active hold may start the applier at any time
			}
			if err := o.checkMayDiscard(ctx, holder); err != nil {
				return err
			}
		}

		o.setReconnecting(true)
		defer o.setReconnecting(false)
		o.update(func(r Records) { r.add(holder, Record{Stopped: Set{Receiver: true}, Primary: primary}) })
		if err := o.opts.Server.StopReceiver(ctx); err != nil {
			return err
		}

		if whileStopped != nil {
			err = whileStopped(ctx)
		}
		return errors.Join(err, ignoreRelayLogStillNeeded(o.startRecorded(ctx, holder)))
	})
}

// FinishRestart starts the receiver (I/O thread) if [Owner.RestartReceiver] has left it stopped for holder. [Owner.Run]
// would otherwise do that later.
func (o *Owner) FinishRestart(ctx context.Context, holder Holder) error {
	return o.resume(ctx, holder, nil)
}

// ignoreRelayLogStillNeeded returns err, or nil if err only means that a thread must stay stopped until other replicas
// have caught up.
func ignoreRelayLogStillNeeded(err error) error {
	if errors.Is(err, errRelayLogStillNeeded) {
		return nil
	}
	return err
}

func (o *Owner) setReconnecting(reconnecting bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reconnecting = reconnecting
}
