package role

import "context"

// Exclusively runs the function do while no step of a switchover or failover runs on this node. Other packages use it
// to change the server. The primary may change while the call waits, so the function must check the primary record
// itself.
func (r *Reconciler) Exclusively(ctx context.Context, do func(context.Context) error) error {
	return r.withActionLock(ctx, do)
}
