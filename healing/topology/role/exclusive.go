package role

import "context"

// Exclusively runs do while no step of a switchover or failover runs on this node. Other packages use it to change
// the server, and must check the record inside do.
func (r *Reconciler) Exclusively(ctx context.Context, do func(context.Context) error) error {
	return r.withActionLock(ctx, do)
}

// AdoptStoppedReceiver takes over a receiver that another package had stopped when a role change began. The reconciler
// repoints and starts it; otherwise it would appear stopped by an operator.
func (r *Reconciler) AdoptStoppedReceiver(ctx context.Context) error {
	return r.withActionLock(ctx, func(context.Context) error {
		if record := r.record(); record != nil && record.Node != r.opts.Node {
			r.markReceiverStopped(true)
		}
		return nil
	})
}

// Reconnect restarts the receiver, and must be called inside [Reconciler.Exclusively]. Probes are ignored meanwhile.
// Cancelling ctx does not interrupt it, because the receiver would then appear stopped by an operator.
func (r *Reconciler) Reconnect(ctx context.Context) error {
	defer r.markBusy()()
	return r.opts.Server.Reconnect(context.WithoutCancel(ctx))
}
