package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file moves a replica from the old primary to the next one. A replica whose applier is stopped,
// broken or blocked moves, too: its receiver may be the only one that can acknowledge commits.

// needsRepoint says that a server is the old primary, or receives from it. One whose receiver an operator
// has stopped is moved once that runs again.
func needsRepoint(s *state.RoleChange, obs *state.Observation) bool {
	src := obs.Source()
	if src == nil {
		return len(obs.Sources) == 0 && obs.ServerUUID == s.FromServer
	}
	gaveUp := s.Failover != nil && src.Receiver.Errno != 0 // on a source that was dead for long
	return src.UUID == s.FromServer && src.AutoPosition && (src.Receiver.Running != state.ThreadStopped || gaveUp)
}

// wouldRepoint says that this sidecar would repoint its server if the recorded primary were replaced.
func (k *Reconciler) wouldRepoint(obs *state.Observation) bool {
	r := k.record()
	return r != nil && (k.savedSnapshot.Load().ReceiverStopped || needsRepoint(&state.RoleChange{FromServer: r.Server, Failover: r.LastFailover()}, obs))
}

// receivesFrom says that a server's receiver is at that one, or tries to get there: MariaDB does not name
// a source that it has not reached since its start.
func receivesFrom(server string, obs *state.Observation) bool {
	src := obs.Source()
	return src != nil && (src.UUID == server || src.UUID == "") && src.Receiver.Running != state.ThreadStopped
}

// mustKeepReceiving says that a failover must not stop a replica's receiver. Once both threads are
// stopped, MariaDB discards the relay log at the next start, and with it acknowledged transactions.
func mustKeepReceiving(obs *state.Observation) bool {
	src := obs.Source()
	return obs.Flavor == "mariadb" && src != nil && src.Applier.Running != state.ThreadRunning
}

// stoppedByOperator says that the applier has stopped without an error.
func stoppedByOperator(applier state.ThreadStatus) bool {
	return applier.Running != state.ThreadRunning && applier.Errno == 0
}

// markReceiverStopped notes that this sidecar is in charge of the receiver until the server follows a primary.
func (k *Reconciler) markReceiverStopped(applies bool) {
	n := k.saved
	n.ReceiverStopped, n.ApplierWasRunning = true, applies || n.ReceiverStopped && n.ApplierWasRunning
	k.save(n)
}

// taskStopReceiver has a replica acknowledge nothing more, and keep all that it has received.
func (k *Reconciler) stopReceiving(ctx context.Context, obs *state.Observation) error {
	k.markReceiverStopped(!stoppedByOperator(obs.Source().Applier))
	if mustKeepReceiving(obs) {
		return nil
	}
	return k.opts.Server.StopReceiver(ctx)
}

// CatchUpFrom implements watchdog.Party.
func (k *Reconciler) CatchUpFrom(ctx context.Context, epoch uint64, from string) error {
	return k.withActionLock(ctx, func(ctx context.Context) error {
		if r := k.record(); r.Stage() != state.StageLeaseExpiring || r.Epoch != epoch {
			return model.ErrStateChanged
		}
		defer k.markBusy()()
		k.markReceiverStopped(true) // whoever is the primary in the end, it is to follow that one
		if err := k.opts.Repointer.Repoint(ctx, from, model.RepointOptions{KeepErrant: true}); err != nil {
			return err
		}
		return k.awaitConnected(ctx, from, k.opts.View().Nodes[from].ServerUUID)
	})
}

// repointOrRelease repoints the server. If it has transactions that the new primary lacks, or cannot follow
// for another lasting reason, it is left to the loop, which archives what only this server has.
func (k *Reconciler) repointOrRelease(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	// An earlier try may have stopped the applier, or cleared its error.
	applied := k.saved.ReceiverStopped && k.saved.ApplierWasRunning
	var how model.RepointOptions
	if src := obs.Source(); src != nil {
		how.LeaveApplierStopped = stoppedByOperator(src.Applier) && !applied
		how.KeepErrant = r.RoleChange != nil && r.RoleChange.From != k.opts.Node
	}

	err := errors.New("it is writable")
	if !obs.Writable() {
		err = k.repoint(ctx, r, obs.StartedAt, how)
	}
	if err == nil || !k.saved.ReceiverStopped && r.LastFailover() == nil || r.ChangeInProgress() || errors.Is(err, model.ErrCausePersists) {
		return err
	}
	now := k.opts.Server.Observe(ctx)
	if !now.Reachable || errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	if err := k.resumeReplication(ctx, &now, applied); err != nil {
		return err
	}
	k.opts.Logger.Warn("cannot repoint to the new primary yet", "primary", r.Node, "error", err)
	n := k.saved
	n.ReceiverStopped, n.RepointedEpoch = false, cmp.Or(r.RoleChange, &state.RoleChange{}).StartEpoch
	k.save(n)
	return nil
}

// resumeReplication starts the threads that this sidecar has stopped, which would look stopped by an operator.
func (k *Reconciler) resumeReplication(ctx context.Context, obs *state.Observation, applied bool) error {
	src := obs.Source()
	switch {
	case !k.saved.ReceiverStopped || src == nil || src.Receiver.Running != state.ThreadStopped:
		return nil
	case obs.Writable() && src.BothStopped(): // somebody is promoting it
		return nil
	case mustKeepReceiving(obs): // a start would discard the relay log
		if unapplied, err := k.opts.Server.ErrantGTIDs(ctx, src.Retrieved, 0, *obs); err != nil || unapplied != "" {
			return err
		}
	}
	if applied && stoppedByOperator(src.Applier) {
		return k.opts.Server.StartApplier(ctx)
	}
	return k.opts.Server.Reconnect(ctx)
}

// repoint has the server that was started then replicate from the primary that a switch has made.
func (k *Reconciler) repoint(ctx context.Context, r *state.PrimaryRecord, started time.Time, how model.RepointOptions) error {
	s := cmp.Or(r.RoleChange, &state.RoleChange{}) // an operator's word may have ended it
	if slices.Contains(s.SemiSyncReplicas, k.opts.Node) {
		if _, err := k.opts.Server.EnableSemiSyncReplica(ctx); err != nil {
			return err
		}
	}
	k.opts.Failpoint("switch-follows")
	if err := k.opts.Repointer.Repoint(ctx, r.Node, how); err != nil {
		return fmt.Errorf("repoint to %s: %w", r.Node, err)
	}
	k.save(PersistentState{RepointedEpoch: s.StartEpoch, EventsDisabledEpoch: k.saved.EventsDisabledEpoch, SemiSyncConfiguredFor: state.StampOf(started)})
	return k.awaitConnected(ctx, r.Node, r.Server)
}

// awaitConnected waits for the receiver: the loop would take one that connects for a fault.
func (k *Reconciler) awaitConnected(ctx context.Context, node, server string) error {
	return retry.Until(ctx, replicaConnectTimeout, serverPollInterval, func() (bool, error) {
		obs := k.opts.Server.Observe(ctx)
		if src := obs.Source(); src != nil && src.Receiver.Running == state.ThreadRunning && src.UUID == server {
			return true, nil
		}
		return !obs.Reachable, fmt.Errorf("it does not replicate from %s yet: `resilver status` says why", node)
	})
}
