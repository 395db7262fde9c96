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

// Hold is a revocable lock on the replication threads. Only its owner may stop and start them.
// The code that has taken it must call
// [Hold.Release].
type Hold struct {
	owner   *Owner
	holder  Holder
	primary string // the recorded primary when the hold was taken
	seized  bool   // taken with Owner.Seize

	ctx    context.Context //nolint:containedctx // it is the lifetime of the hold
	cancel context.CancelCauseFunc
}

// isPreemptible reports whether a failover or [Owner.Seize] may take control of the replication threads away from h.
// They may not if h is itself from Seize, or if h's operation changes the server's data (protected).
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

// WillStop records that these replication threads are about to be stopped. They are then started again when h gives up
// its control of them, or after a crash of the sidecar. Call it before stopping threads by any means other than the
// methods of this package.
func (h *Hold) WillStop(threads Set) error { return h.saveRecord(Record{Stopped: threads}) }

// WillInterruptApplier is [Hold.WillStop] for an applier that may take long to stop. If it still runs when it is to be
// started again, the owner first waits for it to stop, so that it does not stop afterwards without a record.
func (h *Hold) WillInterruptApplier() error {
	return h.saveRecord(Record{Stopped: Set{Applier: true}, Until: true})
}

// WillChangeSource records that the replication source is about to be changed, so that the change can be completed
// after a crash of the sidecar. The record stays until [Owner.Forget].
func (h *Hold) WillChangeSource(change SourceChange) error {
	return h.saveRecord(Record{SourceChange: change})
}

// saveRecord merges addition into the record of what h's operation has done to the replication threads, and writes that
// record to disk. It fails if h no longer controls the threads. A failed write is normally no error: the record stays
// in memory and is saved later. It is an error only for an operation that must not proceed without a record on disk
// (needsRecord). Even that exception does not apply if h is from [Owner.Seize].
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

// Do calls changeThreads, a function that may stop and start the replication threads. No other goroutine changes the
// threads meanwhile. Do fails if h no longer controls them. Do also keeps the receiver (I/O thread) from reconnecting
// to an outgoing or former primary, in two ways. It fails with [ErrHeld] if the primary is being replaced, or has
// changed. And a failover that begins during the call cancels the context of changeThreads. Neither protection applies
// if h is from [Owner.Seize].
func (h *Hold) Do(ctx context.Context, changeThreads func(context.Context) error) error {
	o := h.owner
	ctx, cancel := h.Bind(ctx)
	defer cancel(nil)

	return o.exclusively(ctx, func() error {
		if err := h.Err(); err != nil {
			return err
		}
		if h.seized {
			return changeThreads(ctx)
		}

		// The cancel function is registered before the check, so that a failover either cancels changeThreads or is
		// seen by the check.
		o.mu.Lock()
		o.interrupt = cancel
		o.mu.Unlock()
		if o.isReceiverReserved(h.primary) {
			return heldError(RoleChange)
		}
		return changeThreads(ctx)
	})
}

// StopReceiver stops the receiver (I/O thread), and records that it must be started again when h gives up its control
// of the replication threads. The applier (SQL thread) keeps running. StopReceiver does nothing if the receiver was
// already stopped on purpose. It fails with [ErrRelayLog] if MariaDB would discard its relay log when the receiver is
// started again.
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
// that stops the receiver (I/O thread) too. The threads are started again when h gives up its control of them.
// ApplyUntil fails with [ErrStoppedByOperator] if an operator has stopped either thread.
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

// Resume starts the replication threads that h's operation has stopped. The operation keeps its exclusive control of
// them. The receiver (I/O thread) stays stopped if it would connect to an outgoing or former primary. Cancelling ctx
// does not interrupt Resume.
func (h *Hold) Resume(ctx context.Context) error {
	return h.owner.resume(context.WithoutCancel(ctx), h.holder, h)
}

// Release gives up h's exclusive control of the replication threads, and starts those that h's operation has stopped.
// If the start fails, [Owner.Run] keeps trying. Release starts nothing for a switchover, a failover or a change of the
// replication source, because those operations start the threads themselves. It may be called more than once.
func (h *Hold) Release(ctx context.Context) error {
	h.cancel(errReleased)
	defer h.owner.deactivate(h)

	if holderRules[h.holder].finishesItself {
		return nil
	}
	return h.Resume(ctx)
}

// Close gives up h's exclusive control of the replication threads, and starts those that h's operation has stopped. It
// is [Hold.Release] without the error. If the threads cannot be started, [Owner.Run] keeps trying.
func (h *Hold) Close(ctx context.Context) { _ = h.Release(ctx) }

// StopAndRestart calls changeThreads, a function that must stop the replication threads and start them again. The given
// operation (holder) has exclusive control of the threads during the call. If changeThreads fails or the sidecar dies,
// the Owner starts the threads again, except those that an operator had stopped.
func (o *Owner) StopAndRestart(ctx context.Context, holder Holder, changeThreads func(context.Context) error) error {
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
	if err := h.Do(ctx, changeThreads); err != nil {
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

// FinishRestart starts the receiver (I/O thread) if an operation (holder) has called [Owner.RestartReceiver], and that
// call has left the receiver stopped. [Owner.Run] would otherwise start it later.
func (o *Owner) FinishRestart(ctx context.Context, holder Holder) error {
	return o.resume(ctx, holder, nil)
}

// ignoreRelayLogStillNeeded returns err, or nil if err is errRelayLogStillNeeded. That error is no failure. It means
// that a thread stays stopped for now, because starting it would discard a relay log with commits that other replicas
// may still lack.
func ignoreRelayLogStillNeeded(err error) error {
	if errors.Is(err, errRelayLogStillNeeded) {
		return nil
	}
	return err
}

// setReconnecting notes whether RestartReceiver is stopping and starting the receiver (I/O thread), so that health
// checks can ignore the stopped thread.
func (o *Owner) setReconnecting(reconnecting bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reconnecting = reconnecting
}
