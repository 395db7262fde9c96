package role

import "context"

// Exclusively runs do while no step of a switchover or failover runs on this node. Others change the
// server through it, and check the record inside do.
func (k *Reconciler) Exclusively(ctx context.Context, do func(context.Context) error) error {
	return k.withActionLock(ctx, do)
}

// Reconnect restarts the receiver, and must be called inside Exclusively. Probes are ignored
// meanwhile, and it does not end halfway with ctx: the receiver would look stopped by an operator.
func (k *Reconciler) Reconnect(ctx context.Context) error {
	defer k.markBusy()()
	return k.opts.Server.Reconnect(context.WithoutCancel(ctx))
}
