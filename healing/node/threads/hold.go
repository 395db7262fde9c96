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

// Hold is the permission to stop and start the threads. Its holder must call [Hold.Release].
type Hold struct {
	owner   *Owner
	holder  Holder
	primary string // the recorded primary when the hold was taken
	seized  bool   // taken with Owner.Seize

	ctx    context.Context //nolint:containedctx // it is the lifetime of the hold
	cancel context.CancelCauseFunc
}

func (h *Hold) isPreemptible() bool { return !h.seized && !holderRules[h.holder].protected }

// Err returns why the hold has ended, or nil. After a pre-emption that is [ErrHeld].
func (h *Hold) Err() error { return context.Cause(h.ctx) }

// Bind returns a child of ctx that is cancelled when the hold ends.
func (h *Hold) Bind(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := context.AfterFunc(h.ctx, func() { cancel(h.Err()) })
	return ctx, func(cause error) {
		unregister()
		cancel(cause)
	}
}

// WillStop records threads that must be started when the hold ends. Call it before anything but the owner stops them.
func (h *Hold) WillStop(threads Set) error { return h.saveRecord(Record{Stopped: threads}) }

// WillChangeSource records a source change. The record stays until [Owner.Forget].
func (h *Hold) WillChangeSource(change SourceChange) error {
	return h.saveRecord(Record{SourceChange: change})
}

// saveRecord merges addition into the holder's record. A failed write is an error only for a holder that needs its
// record on disk, and never for a seized hold.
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

// Do runs statements that may start the receiver. It fails with [ErrHeld] if a role change has reserved that thread, and
// a failover that begins meanwhile cancels their context.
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

// StopReceiver stops the receiver, and lets the applier run.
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

// ApplyUntil replicates exactly to a position, and leaves the applier stopped there; see mysql.Server.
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

// Resume starts the threads that the hold has stopped, except a reserved receiver. Cancelling ctx does not interrupt it.
func (h *Hold) Resume(ctx context.Context) error {
	return h.owner.resume(context.WithoutCancel(ctx), h.holder, h)
}

// Release resumes the threads and ends the hold. After an error the owner keeps trying to start them. Release may be
// called more than once.
func (h *Hold) Release(ctx context.Context) error {
	h.cancel(errReleased)
	defer h.owner.deactivate(h)

	if holderRules[h.holder].finishesItself {
		return nil
	}
	return h.Resume(ctx)
}

// Close is [Hold.Release] without the error. If the threads cannot be started, the owner keeps trying.
func (h *Hold) Close(ctx context.Context) { _ = h.Release(ctx) }

// StopAndRestart runs statements that stop the threads and start them again, under a hold of their own. If they fail or the
// sidecar dies, the owner starts the threads that an operator had not stopped.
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

// RestartReceiver stops a running receiver, calls whileStopped if it is not nil, and starts the receiver again. It may run
// during another hold, because commits may be waiting for this replica. Cancelling ctx does not interrupt it.
//
// If the start would discard a relay log that managed semi-sync relies on, the receiver stays stopped, and the owner
// starts it later.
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
				return ErrRelayLog // that holder may start the applier at any time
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
		return errors.Join(err, ignoreNotReleased(o.startRecorded(ctx, holder)))
	})
}

// FinishRestart starts a receiver that [Owner.RestartReceiver] has left stopped, without waiting for [Owner.Run].
func (o *Owner) FinishRestart(ctx context.Context, holder Holder) error {
	return o.resume(ctx, holder, nil)
}

func ignoreNotReleased(err error) error {
	if errors.Is(err, errNotReleased) {
		return nil
	}
	return err
}

func (o *Owner) setReconnecting(reconnecting bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reconnecting = reconnecting
}
