package rebuild

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// sourceNow is the source configuration that attach will begin from.
func (r *Rebuild) sourceNow(ctx context.Context, facts watchdog.Facts) (replica.SourceConfig, error) {
	if m := r.mode(); m.alone && !m.empty {
		return replica.SourceConfig{}, nil
	} else if !m.empty {
		return r.o.Server.SourceConfig(ctx)
	}
	source, err := r.o.NextSource(ctx, facts.Self, facts.Primary, r.o.Cluster.View())
	if err != nil {
		err = endf(errCancelled, "guard source-account: %w", err)
	}
	return source, err
}

// stillAlone is what unchanged is for a server that is no replica: still the
// same, still without a source, and not followed. Whether one to be provisioned holds
// anything is asked by its guard.
func (r *Rebuild) stillAlone(ctx context.Context, obs state.Observation) error {
	switch {
	case obs.ServerUUID != r.j.UUID:
		return errors.New("another server answers on its socket")
	case obs.Writable() && !r.mode().empty:
		return fmt.Errorf("%w: it accepts writes", errChanged)
	case len(obs.Sources) > 0:
		return fmt.Errorf("%w: it replicates from %s meanwhile", errChanged, obs.Sources[0].Address())
	case len(obs.Attached) > 0:
		return fmt.Errorf("%w: %d replicas are attached to it", errChanged, len(obs.Attached))
	}
	_, err := r.o.Server.SourceConfig(ctx)
	if errors.Is(err, replica.ErrNotReplica) {
		return nil
	}
	if err == nil {
		err = replica.ErrManySources
	}
	return fmt.Errorf("whether it still has no source: %w", err)
}
