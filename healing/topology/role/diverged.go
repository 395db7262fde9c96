package role

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// noteDivergence remembers that this replica is ahead of a primary that takes writes, for as long as it
// does not receive again. Once that primary is dead, the replica would look like the most advanced one,
// although it lacks everything that was written since it was refused.
//
// The primary is asked directly. One that has just lost transactions in a crash refuses its replicas,
// too, but is read-only, which gossip may not show yet. Those replicas are right, and must be promoted.
func (k *Reconciler) noteDivergence(ctx context.Context, obs *state.Observation) {
	n, r, src := k.saved, k.record(), obs.Source()
	switch {
	case !obs.Reachable:
	case src == nil || src.Receiver.Running == state.ThreadRunning:
		n.Diverged = false
	case !n.Diverged && r != nil && state.FromObservation(*obs).Has(state.AheadOfSource) && k.opts.View().Nodes[r.Node].Writable:
		ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
		defer cancel()
		answer, err := k.opts.Peers.State(ctx, r.Node)
		if primary := answer.Observation; err == nil && primary.Writable() && primary.ServerUUID == src.UUID {
			n.Diverged = true
		}
	}
	k.save(n)
}

// skippedPosition checks a refused replica's position against its binary log. Unlike noteDivergence, it
// also works if the primary failed before this sidecar saw the refusal.
func (k *Reconciler) skippedPosition(ctx context.Context, obs *state.Observation) (skipped model.SkippedPosition) {
	if obs.Flavor != "mariadb" || k.savedSnapshot.Load().Diverged || !state.FromObservation(*obs).Has(state.AheadOfSource) {
		return skipped
	}

	conclusive, err := k.logIsConclusive(ctx, obs)
	if conclusive && err == nil {
		skipped, err = k.opts.Server.SkippedPosition(ctx)
	}
	if err != nil {
		return model.SkippedPosition{CheckError: state.OneLine(err.Error())}
	}
	return skipped
}

// logIsConclusive says that the replica has no transactions beyond those in its binary log.
func (k *Reconciler) logIsConclusive(ctx context.Context, obs *state.Observation) (bool, error) {
	src := obs.Source()
	if src == nil || src.Filters != "" || !obs.LogBin || !obs.LogUpdates {
		return false, nil
	}

	// After a crash the binary log may lack transactions that the tables have.
	if crash, err := k.opts.CrashUnverified(ctx, *obs); err != nil || crash.ID != "" {
		return false, err
	}

	c := &gtidCalculator{gtidArithmetic: k.opts.Server, ctx: ctx}
	inRelayLog := c.Missing(src.Retrieved, 0, state.Observation{Executed: obs.Executed})
	return inRelayLog == "", c.err
}
