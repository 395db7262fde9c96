package role

import (
	"context"
	"fmt"
	"sync"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// enforceOnReplica starts a background task that sets a writable replica read-only, if conflictingPrimary allows that
// and no such task is running.
func (e *ReadOnlyEnforcer) enforceOnReplica(ctx context.Context, tasks *sync.WaitGroup, loop pass.Loop) {
	if e.conflictingPrimary(loop, loop.State()) == nil {
		return
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.replicaInFlight {
		return
	}

	e.replicaInFlight = true
	tasks.Go(func() {
		if err := e.setReplicaReadOnly(ctx, loop); err != nil {
			e.Logger.Warn("replica is writable and could not be set read-only yet", "error", err)
		}

		e.mu.Lock()
		defer e.mu.Unlock()
		e.replicaInFlight = false
	})
}

// conflictingPrimary decides whether this node is a writable replica that resilver may set read-only. If so, it returns
// the primary record, and otherwise nil. People and other tools promote a replica by making it writable. So resilver
// interferes only while another node holds the primary lease and is writable.
func (e *ReadOnlyEnforcer) conflictingPrimary(loop pass.Loop, current state.State) *state.PrimaryRecord {
	if !current.Has(state.WritableReplica) {
		return nil
	}

	cluster := e.Consensus.State()
	p := e.Policy()
	rebuild := e.Rebuild()
	primary := cluster.Primary

	leasedByOther := primary.CurrentLease() != nil && !primary.ChangeInProgress() && primary.Node != e.Node
	if !leasedByOther || !cluster.Quorum || !e.View().PrimaryAvailable(p.MaxReportAge) {
		return nil
	}

	paused := cluster.PausedOn(e.Node) || cluster.PausedOn(primary.Node)
	if p.ObserveOnly() || paused {
		return nil
	}

	outOfService := rebuild != nil && rebuild.OutOfService()
	if loop.IgnoresProbes() || outOfService {
		return nil
	}
	return primary
}

// setReplicaReadOnly sets this writable replica read-only, unless fresh information shows that it should stay as it is.
// It first confirms the primary record and the pauses with a quorum, asks the primary's sidecar whether the primary is
// writable, and probes the local server again.
func (e *ReadOnlyEnforcer) setReplicaReadOnly(ctx context.Context, loop pass.Loop) error {
	ctx, cancel := context.WithTimeout(ctx, enforceTimeout)
	defer cancel()

	if err := e.Consensus.ReadBarrier(ctx); err != nil {
		return err
	}
	primary := e.conflictingPrimary(loop, loop.State())
	if primary == nil {
		return nil
	}
	writable, err := e.primaryIsWritable(ctx, primary)
	if err != nil || !writable {
		return err
	}

	changed := false
	err = e.Exclusively(ctx, func(stepCtx context.Context) error {
		_, current := loop.Reassess(ctx)
		latest := e.conflictingPrimary(loop, current)
		if latest == nil || latest.Epoch != primary.Epoch {
			return nil
		}

		err := e.SetReadOnly(stepCtx, true)
		changed = err == nil
		return err
	})

	if changed {
		e.Logger.Warn("set this replica read-only because it was writable while another node is the primary", "primary", primary.Node)
		loop.TriggerProbe()
	}
	return err
}

// primaryIsWritable reports whether the recorded primary is writable. It asks the primary's sidecar, because gossip may
// not show yet that someone has set the primary read-only in order to promote this replica.
func (e *ReadOnlyEnforcer) primaryIsWritable(ctx context.Context, primary *state.PrimaryRecord) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, e.PeerTimeout)
	defer cancel()

	peer, err := e.PeerState(ctx, primary.Node)
	if err != nil {
		return false, fmt.Errorf("ask %s whether it is writable: %w", primary.Node, err)
	}
	return peer.Observation.Writable() && peer.Observation.ServerUUID == primary.ServerUUID, nil
}
