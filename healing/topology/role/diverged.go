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

// skippedPosition detects a gtid_slave_pos that claims transactions which the replica never applied, by comparing it
// with the replica's binary log. It checks only a MariaDB replica whose source has refused the connection because the
// replica is ahead. It returns the zero value for any other server. Unlike noteDivergence, it does not ask the primary.
// So it also works if the primary failed before this sidecar saw the refusal.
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

// logIsConclusive reports whether the replica's binary log can be trusted to show every transaction that the replica
// has. That requires logging of replicated transactions, no filters, no unverified crash and a fully applied relay log.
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
