package role

import (
	"context"

	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file connects package replication, which repoints the server by itself once the record names another primary.

// demotion is how far a switchover that this node coordinates has got with its own server.
type demotion int32

const (
	notDemoting demotion = iota
	demoting             // its locks may still block writes
	handedOver
)

// Standing returns what package replication must know about the node's role. It does not take actionLock.
func (r *Reconciler) Standing(obs *state.Observation) replication.Standing {
	record := r.record()
	if record == nil || record.Node == r.opts.Node {
		return replication.Standing{}
	}

	holder, step := r.opts.LeaseHolder, demotion(r.demotion.Load())
	return replication.Standing{
		Demoting:        step == demoting || holder.ActiveLease() != nil && holder.MayBeWritable(),
		MayRejoin:       step == handedOver || r.mayRejoin(record, obs),
		PredatesRestore: r.opts.Consensus.State().Restore.Replaces(r.opts.Node),
		LeftSemiSync:    r.healers.Load() > 0,
	}
}

// mayRejoin reports whether the server is the primary that the last role change has replaced, and can become a replica
// without further checks. One that may have lost rows in a crash is left to the watchdog loop.
func (r *Reconciler) mayRejoin(record *state.PrimaryRecord, obs *state.Observation) bool {
	if !obs.Reachable || len(obs.Sources) > 0 || record.Stage() == "" || obs.ServerUUID != record.RoleChange.FromServer {
		return false
	}
	return !r.savedSnapshot.Load().mustDisableEvents(record, obs) && (obs.MadeReadOnly || !r.opts.ServiceManager.MayHaveLostRows(obs.StartedAt))
}

// CatchUpFrom repoints this replica to sourceNode, a more advanced replica, and waits until it has connected. This
// replica can then fetch the transactions that it lacks before its promotion. It returns [model.ErrStateChanged] unless
// the failover with this epoch is in progress. It implements [model.Peer].
func (r *Reconciler) CatchUpFrom(ctx context.Context, epoch uint64, sourceNode string) error {
	return r.withActionLock(ctx, func(ctx context.Context) error {
		if record := r.record(); record.Stage() != state.StageLeaseExpiring || record.Epoch != epoch {
			return model.ErrStateChanged
		}
		return r.opts.Replication.CatchUpFrom(ctx, sourceNode)
	})
}

// needForRoleChange waits until the new primary's replication has what need asks for. It fails during a row repair or a
// rebuild.
func (r *Reconciler) needForRoleChange(ctx context.Context, need func(*replication.Hold, context.Context) error) error {
	return r.opts.Replication.WithSeizedHold(ctx, replication.RoleChange, func(h *replication.Hold) error { return need(h, ctx) })
}
