package replication

import (
	"context"
	"time"

	"resilver/watchdog/state"
)

// This file is what the protocol of package semisync needs from a replica.

// BetweenPasses calls read while no pass is changing the server. So read sees no replica in the middle of a change, and no
// later step acts on an older primary record than read does. A job's statement may be running, since that changes no
// semi-sync setting and ends its pass.
func (r *Reconciler) BetweenPasses(ctx context.Context, read func()) error {
	for !r.runsCommand.Load() {
		select {
		case r.turn <- struct{}{}:
			defer r.endTurn()
			read()
			return nil
		case <-time.After(10 * pollInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	read()
	return nil
}

// SemiSyncIsDue reports whether the next step on the observed server changes its semi-sync.
func (r *Reconciler) SemiSyncIsDue(obs *state.Observation) bool {
	step := r.plan(r.snapshot(), obs, request{confirmed: true}, nil).step
	return step.Kind == SemiSyncOn || step.Kind == SemiSyncOff || step.Kind == StopReceiver && step.For == SemiSync
}

// SyncSemiSync makes a pass now. A quorum must have just confirmed the primary record. leaving is for the job that has set
// [Standing.LeftSemiSync]. A receiver that keeps running or stays stopped to protect the relay log is no error.
func (r *Reconciler) SyncSemiSync(ctx context.Context, leaving bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, yieldTimeout, ErrHeld)
	defer cancel()
	return ignoreRelayLog(r.pass(ctx, request{confirmed: true, leaving: leaving, detach: true}))
}

// DisableSemiSyncUnobserved turns semi-sync off for later connections, on a server whose probes hang because its disk is
// full. No pass can do that. Call it inside [Reconciler.BetweenPasses].
func (r *Reconciler) DisableSemiSyncUnobserved(ctx context.Context) error {
	return r.opts.Server.DisableSemiSyncReplica(ctx)
}

// RestoreSemiSync notes that a restart of mysqld has turned the operator's semi-sync off.
func (r *Reconciler) RestoreSemiSync() {
	r.memory.Update(func(m *Memory) { m.SemiSyncOwed = true })
}
