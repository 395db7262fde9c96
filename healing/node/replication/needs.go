package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/retry"
)

// This file has everything that a job can ask for. Each method returns once the server has it.

// ErrStoppedByOperator means that a job would have to start a thread that an operator has stopped.
var ErrStoppedByOperator = errors.New("an operator has stopped replication")

// Need is what the job with the active hold needs. It is zero if there is no such job.
type Need struct {
	Holder Holder
	Seized bool
	// Kept are the threads that the job or its tool may stop. They are not started meanwhile.
	Kept Set

	// The rest is set only in the pass that the job waits for.
	StopReceiver bool
	Source       string // a node
	Command      Command
}

// isRevocable reports whether there is no hold that a role change must wait for.
func (n Need) isRevocable() bool { return !n.Seized && !n.Holder.changesData() }

// Command is a need that no observation shows, such as a new password. Its statement runs once.
type Command struct {
	Run func(context.Context) error
	// Stops are the threads that are started again if Run fails, and Starts those that Run starts itself.
	Stops, Starts Set
	// Until is set if Run leaves the applier with an UNTIL condition.
	Until bool
	// Blind is set if the server need not be observed first.
	Blind bool
}

// await makes passes until the job has what it needs. It waits for at most patience for the applier to finish the relay
// log. Unless the hold is seized, it fails with [ErrHeld] once a role change needs the threads.
func (h *Hold) await(ctx context.Context, need Need, patience time.Duration) error {
	r := h.reconciler
	ctx, cancel := h.Bind(ctx)
	defer cancel(nil)

	// This comes before the check in the pass, so that a failover either interrupts the statement or is seen by that check.
	r.mu.Lock()
	h.interrupt = cancel
	r.mu.Unlock()
	return r.passPatiently(ctx, request{hold: h, need: need}, patience)
}

func (r *Reconciler) passPatiently(ctx context.Context, req request, patience time.Duration) error {
	return retry.Until(ctx, patience, pollInterval, func() (bool, error) {
		err := r.pass(ctx, req)
		return !errors.Is(err, errStillApplying), err
	})
}

// checkMayChange returns why the job must not have need now. h may be nil.
func (h *Hold) checkMayChange(need Need) error {
	switch {
	case h == nil, !need.StopReceiver && need.Source == "" && need.Command.Run == nil:
		return nil
	case h.Err() != nil:
		return h.Err()
	case !h.need.Seized && h.reconciler.roleChangeNeedsThreads(h.primary):
		return heldError(RoleChange)
	}
	return nil
}

func (h *Hold) run(ctx context.Context, command Command) error {
	return h.await(ctx, Need{Command: command}, 0)
}

// Keep says that the job or its tool may stop these threads. They are started again after [Hold.Resume], and after a crash
// of the sidecar. It waits for the disk outside any pass, so that a failover does not.
func (h *Hold) Keep(threads Set) error {
	if err := h.Err(); err != nil {
		return err
	}

	r := h.reconciler
	changed := r.setIntent(func(i Intent) Intent {
		h.need.Kept = h.need.Kept.union(threads)
		r.holdChanges++
		return i.withStopped(threads, h.need.Holder, h.primary)
	})
	if h.need.Holder.canWait() {
		return r.requireSavedIntent()
	}
	if changed {
		_ = r.saveIntent(saveTimeout)
	}
	return nil
}

func (r *Reconciler) requireSavedIntent() error {
	if err := r.saveIntent(requiredSaveTimeout); err != nil {
		return fmt.Errorf("record the hold on the replication threads: %w", err)
	}
	return nil
}

// Resume lets the threads run again that the job has kept, and keeps the hold. The receiver stays stopped if it would
// connect to an outgoing or former primary. Cancelling ctx does not interrupt Resume.
func (h *Hold) Resume(ctx context.Context) error {
	r := h.reconciler
	r.mu.Lock()
	h.need.Kept = Set{}
	r.holdChanges++
	r.mu.Unlock()
	return h.resume(ctx)
}

func (h *Hold) resume(ctx context.Context) error {
	r := h.reconciler
	if r.Stopped().isEmpty() && !r.memory.Get().SemiSyncOwed {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	err := r.passPatiently(ctx, request{hold: h}, relayLogTimeout)
	if errors.Is(err, model.ErrNoQuorum) && r.Stopped().isEmpty() {
		return nil // Run does the rest
	}
	return err
}

// StopReceiver stops the receiver, unless an operator has. It fails with [ErrRelayLog] if MariaDB would discard its relay
// log when the receiver is started again.
func (h *Hold) StopReceiver(ctx context.Context) error {
	obs := h.reconciler.opts.Server.Observe(ctx)
	if err := h.Keep(h.reconciler.WantedRunning(&obs).intersect(Set{Receiver: true})); err != nil {
		return err
	}
	return h.await(ctx, Need{StopReceiver: true}, 0)
}

// ApplyUntil replicates exactly up to a GTID position, and leaves the applier stopped there. On MariaDB, that stops the
// receiver too. It fails with [ErrStoppedByOperator] if an operator has stopped either thread.
func (h *Hold) ApplyUntil(ctx context.Context, channel, position string, stallTimeout time.Duration) error {
	server := h.reconciler.opts.Server
	obs := server.Observe(ctx)
	switch {
	case !obs.Reachable:
		return errors.New("mysqld is unreachable: " + obs.Err)
	case h.reconciler.WantedRunning(&obs) != Both:
		return ErrStoppedByOperator
	}
	if err := h.Keep(Set{Receiver: isMariaDB(&obs), Applier: true}); err != nil {
		return err
	}

	run := func(ctx context.Context) error { return server.ApplyUntil(ctx, channel, position, stallTimeout) }
	return h.await(ctx, Need{Command: Command{Run: run, Until: true}}, stallTimeout)
}

// QuiesceApplier returns once the applier no longer keeps the server from being taken offline. That can take as long as a
// rollback, so it runs beside the passes, which leave a kept thread alone.
func (h *Hold) QuiesceApplier(ctx context.Context) error {
	return h.reconciler.opts.Server.QuiesceApplier(ctx, func() error {
		err := h.Keep(Set{Applier: true})
		if err == nil {
			h.reconciler.updateIntent(Intent.withUntil)
		}
		return err
	})
}

// StopForPromotion stops both threads. They are started again if another node becomes the primary before the source is
// removed.
func (h *Hold) StopForPromotion(ctx context.Context) error {
	return h.run(ctx, Command{Run: h.reconciler.opts.Server.StopReplica, Stops: Both})
}

// The following needs are for a seized hold. The job answers for the threads itself.

// Stop stops both threads of all channels.
func (h *Hold) Stop(ctx context.Context) error {
	return h.run(ctx, Command{Run: h.reconciler.opts.Server.StopReplica, Blind: true})
}

// StopReceiverForSwap stops the receiver of a server whose data is about to be replaced, whatever its relay log has.
func (h *Hold) StopReceiverForSwap(ctx context.Context) error {
	return h.run(ctx, Command{Run: h.reconciler.opts.Server.StopReceiver, Blind: true})
}

// Start starts both threads of all channels, even on a writable server.
func (h *Hold) Start(ctx context.Context) error {
	return h.run(ctx, Command{Run: h.reconciler.opts.Server.StartReplica, Starts: Both, Blind: true})
}

// Reconnect makes the receiver connect again now.
func (h *Hold) Reconnect(ctx context.Context) error {
	return h.run(ctx, Command{Run: h.reconciler.opts.Server.Reconnect, Blind: true})
}

// RemoveSource removes all channels, with their relay logs.
func (h *Hold) RemoveSource(ctx context.Context) error {
	return h.run(ctx, Command{Run: h.reconciler.opts.Server.ResetSource, Blind: true})
}

// Attach makes a server with new data replicate from source.
func (h *Hold) Attach(ctx context.Context, source mysql.SourceConfig) error {
	attach := func(ctx context.Context) error { return h.reconciler.opts.Server.Attach(ctx, source) }
	return h.run(ctx, Command{Run: attach, Blind: true})
}

// SetPassword makes the replica log in to its source with another password.
func (r *Reconciler) SetPassword(ctx context.Context, source mysql.SourceConfig) error {
	return r.restartWith(ctx, Password, func(ctx context.Context) error { return r.opts.Server.SetSourcePassword(ctx, source) })
}

// restartWith runs a statement that stops the threads and starts them again, under a hold of its own.
func (r *Reconciler) restartWith(ctx context.Context, holder Holder, statement func(context.Context) error) error {
	h, err := r.Take(holder)
	if err != nil {
		return err
	}
	defer h.Close(ctx)
	// The statement may not start an applier that was already stopped. Close does, unless an operator had stopped it.
	return h.run(ctx, Command{Run: statement, Stops: Both, Starts: Set{Receiver: true}})
}

// CatchUpFrom repoints the candidate of a failover to a more advanced replica, and waits until it has connected. If the
// candidate is not promoted after all, it is repointed to the primary like any other replica.
func (r *Reconciler) CatchUpFrom(ctx context.Context, node string) error {
	return r.WithSeizedHold(ctx, RoleChange, func(h *Hold) error { return h.await(ctx, Need{Source: node}, 0) })
}
