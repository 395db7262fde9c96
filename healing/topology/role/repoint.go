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

// leftBehind says that a server is the old primary, or receives from it. One whose receiver an operator
// has stopped is moved once that runs again.
func leftBehind(s *state.RoleChange, obs *state.Observation) bool {
	src := obs.Source()
	if src == nil {
		return len(obs.Sources) == 0 && obs.ServerUUID == s.FromServer
	}
	gaveUp := s.Failover != nil && src.Receiver.Errno != 0 // on a source that was dead for long
	return src.UUID == s.FromServer && src.AutoPosition && (src.Receiver.Running != state.ThreadStopped || gaveUp)
}

// wouldFollow says that this sidecar would repoint its server if the recorded primary were replaced.
func (k *Reconciler) wouldFollow(obs *state.Observation) bool {
	r := k.record()
	return r != nil && (k.told.Load().ReceiverStopped || leftBehind(&state.RoleChange{FromServer: r.Server, Failover: r.LastFailover()}, obs))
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

// stopped notes that this sidecar is in charge of the receiver until the server follows a primary.
func (k *Reconciler) stopped(applies bool) {
	n := k.note
	n.ReceiverStopped, n.ApplierWasRunning = true, applies || n.ReceiverStopped && n.ApplierWasRunning
	k.keep(n)
}

// stopReceiving has a replica acknowledge nothing more, and keep all that it has received.
func (k *Reconciler) stopReceiving(ctx context.Context, obs *state.Observation) error {
	k.stopped(!stoppedByOperator(obs.Source().Applier))
	if mustKeepReceiving(obs) {
		return nil
	}
	return k.o.Server.StopReceiver(ctx)
}

// CatchUpFrom implements watchdog.Party.
func (k *Reconciler) CatchUpFrom(ctx context.Context, epoch uint64, from string) error {
	return k.inTurn(ctx, func(ctx context.Context) error {
		if r := k.record(); r.Stage() != state.StageLeaseExpiring || r.Epoch != epoch {
			return model.ErrStateChanged
		}
		defer k.hold()()
		k.stopped(true) // whoever is the primary in the end, it is to follow that one
		if err := k.o.Repointer.Repoint(ctx, from, model.RepointOptions{KeepErrant: true}); err != nil {
			return err
		}
		return k.connected(ctx, from, k.o.View().Nodes[from].ServerUUID)
	})
}

// followOrLeave repoints the server. If it has transactions that the new primary lacks, or cannot follow
// for another lasting reason, it is left to the loop, which archives what only this server has.
func (k *Reconciler) followOrLeave(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	// An earlier try may have stopped the applier, or cleared its error.
	applied := k.note.ReceiverStopped && k.note.ApplierWasRunning
	var how model.RepointOptions
	if src := obs.Source(); src != nil {
		how.LeaveApplierStopped = stoppedByOperator(src.Applier) && !applied
		how.KeepErrant = r.RoleChange != nil && r.RoleChange.From != k.o.Node
	}

	err := errors.New("it is writable")
	if !obs.Writable() {
		err = k.follow(ctx, r, obs.StartedAt, how)
	}
	if err == nil || !k.note.ReceiverStopped && r.LastFailover() == nil || r.ChangeInProgress() || errors.Is(err, model.ErrCausePersists) {
		return err
	}
	now := k.o.Server.Observe(ctx)
	if !now.Reachable || errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	if err := k.resume(ctx, &now, applied); err != nil {
		return err
	}
	k.o.Logger.Warn("cannot repoint to the new primary yet", "primary", r.Node, "error", err)
	n := k.note
	n.ReceiverStopped, n.RepointedEpoch = false, cmp.Or(r.RoleChange, &state.RoleChange{}).StartEpoch
	k.keep(n)
	return nil
}

// resume starts the threads that this sidecar has stopped, which would look stopped by an operator.
func (k *Reconciler) resume(ctx context.Context, obs *state.Observation, applied bool) error {
	src := obs.Source()
	switch {
	case !k.note.ReceiverStopped || src == nil || src.Receiver.Running != state.ThreadStopped:
		return nil
	case obs.Writable() && src.BothStopped(): // somebody is promoting it
		return nil
	case mustKeepReceiving(obs): // a start would discard the relay log
		if unapplied, err := k.o.Server.ErrantGTIDs(ctx, src.Retrieved, 0, *obs); err != nil || unapplied != "" {
			return err
		}
	}
	if applied && stoppedByOperator(src.Applier) {
		return k.o.Server.StartApplier(ctx)
	}
	return k.o.Server.Reconnect(ctx)
}

// follow has the server that was started then replicate from the primary that a switch has made.
func (k *Reconciler) follow(ctx context.Context, r *state.PrimaryRecord, started time.Time, how model.RepointOptions) error {
	s := cmp.Or(r.RoleChange, &state.RoleChange{}) // an operator's word may have ended it
	if slices.Contains(s.SemiSyncReplicas, k.o.Node) {
		if _, err := k.o.Server.EnableSemiSyncReplica(ctx); err != nil {
			return err
		}
	}
	k.o.Failpoint("switch-follows")
	if err := k.o.Repointer.Repoint(ctx, r.Node, how); err != nil {
		return fmt.Errorf("repoint to %s: %w", r.Node, err)
	}
	k.keep(PersistentState{RepointedEpoch: s.StartEpoch, EventsDisabledEpoch: k.note.EventsDisabledEpoch, SemiSyncConfiguredFor: state.StampOf(started)})
	return k.connected(ctx, r.Node, r.Server)
}

// connected waits for the receiver: the loop would take one that connects for a fault.
func (k *Reconciler) connected(ctx context.Context, node, server string) error {
	return retry.Until(ctx, attachLimit, lookPace, func() (bool, error) {
		obs := k.o.Server.Observe(ctx)
		if src := obs.Source(); src != nil && src.Receiver.Running == state.ThreadRunning && src.UUID == server {
			return true, nil
		}
		return !obs.Reachable, fmt.Errorf("it does not replicate from %s yet: `resilver status` says why", node)
	})
}
