package role

import (
	"context"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// noteDivergence persists that this replica is ahead of a writable primary, which therefore refuses to serve it. The
// mark stays until its receiver runs again. Without it, the replica would look like the most advanced one in a
// failover, although it lacks everything that was written since the refusal.
//
// It asks the primary directly, because gossip may be out of date. A primary that has lost transactions in a crash
// also refuses its replicas, but is read-only. Those replicas have the correct data, and must stay eligible.
func (r *Reconciler) noteDivergence(ctx context.Context, obs *state.Observation) {
	saved := r.saved
	record := r.record()
	src := obs.Source()
	switch {
	case !obs.Reachable:
	case src == nil || src.Receiver.Running == state.ThreadRunning:
		saved.Diverged = false
	case saved.Diverged || record == nil:
	case state.FromObservation(*obs).Has(state.AheadOfSource) && r.opts.View().Nodes[record.Node].Writable:
		ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
		defer cancel()
		answer, err := r.opts.Peers.State(ctx, record.Node)
		if primary := answer.Observation; err == nil && primary.Writable() && primary.ServerUUID == src.UUID {
			saved.Diverged = true
		}
	}

	r.save(saved)
}

// skippedPosition detects a gtid_slave_pos that skips transactions, by comparing it with the binary log of a MariaDB
// replica that its source has refused. Unlike noteDivergence, it also works if the primary failed before this sidecar
// saw the refusal.
func (r *Reconciler) skippedPosition(ctx context.Context, obs *state.Observation) (skipped model.SkippedPosition) {
	if obs.Flavor != "mariadb" || r.savedSnapshot.Load().Diverged || !state.FromObservation(*obs).Has(state.AheadOfSource) {
		return skipped
	}

	conclusive, err := r.logIsConclusive(ctx, obs)
	if conclusive && err == nil {
		skipped, err = r.opts.Server.SkippedPosition(ctx)
	}
	if err != nil {
		return model.SkippedPosition{CheckError: state.OneLine(err.Error())}
	}
	return skipped
}

// logIsConclusive reports whether the replica has no transactions beyond those in its binary log.
func (r *Reconciler) logIsConclusive(ctx context.Context, obs *state.Observation) (bool, error) {
	src := obs.Source()
	if src == nil || src.Filters != "" || !obs.LogBin || !obs.LogUpdates {
		return false, nil
	}

	// After a crash the binary log may lack transactions that the tables have.
	if crash, err := r.opts.CrashUnverified(ctx, *obs); err != nil || crash.ID != "" {
		return false, err
	}

	return gtidset.Subset(src.Retrieved, obs.Executed)
}
