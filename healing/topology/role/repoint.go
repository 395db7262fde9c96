package role

import (
	"context"

	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file connects package replication, which repoints the server by itself once the record names another primary.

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
