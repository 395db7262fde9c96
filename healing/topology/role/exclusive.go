package role

import "context"

// Exclusively runs do while no step of a switchover or failover runs on this node. Other packages use it to change
// the server, and must check the record inside do.
func (r *Reconciler) Exclusively(ctx context.Context, do func(context.Context) error) error {
	return r.withActionLock(ctx, do)
}
