package role

import (
	"context"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// noteDivergence sets the saved flag Diverged if a writable primary refuses this replica's connection because the
// replica is ahead of it. It clears the flag once the I/O thread runs again or the source is removed. Without the flag,
// the replica would look like the most advanced one in a failover, although it lacks everything that was written since
// the refusal.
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

// skippedPosition checks whether a MariaDB replica's gtid_slave_pos claims transactions that the replica never applied.
// If so, it returns the GTIDs that the replica really has, according to its binary log. It checks only a replica that
// its source has refused for being ahead, and returns the zero value for any other server. It does not ask the primary,
// so it also works if the primary failed before this sidecar saw the refusal.
func (r *Reconciler) skippedPosition(ctx context.Context, obs *state.Observation) (skipped model.SkippedPosition) {
	if obs.Flavor != "mariadb" || r.opts.Standing.Saved.Get().Diverged || !state.FromObservation(*obs).Has(state.AheadOfSource) {
		return skipped
	}

	conclusive, err := r.binlogIsComplete(ctx, obs)
	if conclusive && err == nil {
		skipped, err = r.opts.Server.SkippedPosition(ctx)
	}
	if err != nil {
		return model.SkippedPosition{CheckError: state.OneLine(err.Error())}
	}
	return skipped
}

// binlogIsComplete reports whether the replica's binary log can be trusted to show every transaction that the replica
// has. The replica must log replicated transactions, have no filters, and have applied its whole relay log. If it has
// crashed, its data must have been verified since.
func (r *Reconciler) binlogIsComplete(ctx context.Context, obs *state.Observation) (bool, error) {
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
