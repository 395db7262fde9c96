package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file decides whether a relay log may be discarded.

const (
	// relayLogTimeout bounds the waits for the applier and for the source within one pass, which a failover may be
	// waiting for.
	relayLogTimeout = 2 * time.Second
	// refetchCheckTimeout bounds checkRefetchSafe, during which replication may be stopped.
	refetchCheckTimeout = 10 * time.Second
)

// ErrRelayLog means that a change was refused to protect transactions in the relay log.
var ErrRelayLog = errors.New("MariaDB would discard a relay log that the SQL thread has not applied")

var (
	errStillApplying       = fmt.Errorf("%w yet", ErrRelayLog)
	errRelayLogStillNeeded = fmt.Errorf("%w, and other replicas may still lack those transactions", ErrRelayLog)
)

// ignoreRelayLog returns nil for [ErrRelayLog], which leaves the server in a safe state.
func ignoreRelayLog(err error) error {
	if errors.Is(err, ErrRelayLog) {
		return nil
	}
	return err
}

// isRelayLogApplied reports whether the replica has executed every transaction that it has received.
func isRelayLogApplied(obs *state.Observation) bool {
	// ErrantGTIDs only subtracts here: it returns the retrieved GTIDs that this server has not executed.
	unapplied, err := state.ErrantGTIDs(obs.Source().Retrieved, 0, *obs)
	return err == nil && unapplied == ""
}

// checkMayDiscard returns [ErrRelayLog] unless the source can send the relay log again, and semi-sync has let go of it.
func (r *Reconciler) checkMayDiscard(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, relayLogTimeout)
	defer cancel()

	if err := r.checkRefetchSafe(ctx, state.SourceName(r.opts.View(), r.opts.Node)); err != nil {
		return fmt.Errorf("%w: %w", ErrRelayLog, err)
	}
	return r.CheckNotLeavingSemiSync(ctx)
}

// CheckNotLeavingSemiSync returns [ErrRelayLog] if the receiver was stopped to leave semi-sync, until a quorum confirms
// that the other replicas have every commit that this one has acknowledged.
func (r *Reconciler) CheckNotLeavingSemiSync(ctx context.Context) error {
	if !r.currentIntent().ForSemiSync {
		return nil
	}
	if r.confirmRecord(ctx) != nil || r.opts.Primary().ManagedSemiSync().ReliesOnRelayLog(r.opts.Node) {
		return errRelayLogStillNeeded
	}
	return nil
}

// checkRefetchSafe returns nil if the relay logs may be discarded, because the source's binary logs
// still have every transaction that this node has not applied.
func (r *Reconciler) checkRefetchSafe(ctx context.Context, source string) error {
	ctx, cancel := context.WithTimeout(ctx, refetchCheckTimeout)
	defer cancel()

	obs := r.opts.Server.Observe(ctx)
	src := obs.Source()
	if src == nil {
		return fmt.Errorf("%w: cannot read the replica's status: %s", model.ErrCausePersists, obs.Err)
	}
	if !src.AutoPosition {
		return errors.New("the replica does not use GTID auto-positioning, so its relay logs cannot be fetched again")
	}

	peer, err := r.opts.PeerState(ctx, source)
	if err != nil || !peer.Observation.Reachable {
		cause := errors.Join(err, errors.New(peer.Observation.Err))
		return fmt.Errorf("%w: cannot read the GTID set of %s: %w", model.ErrCausePersists, source, cause)
	}
	if src.UUID != "" && src.UUID != peer.Observation.ServerUUID {
		return fmt.Errorf("the replica's source is %s, not %s, so resilver cannot tell which binary logs it still has", src.UUID, source)
	}

	purged, err := peer.Observation.PurgedBeyond(obs.Executed)
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	if purged != "" {
		return fmt.Errorf("%s has purged %s, which may now exist only in the relay logs", source, purged)
	}

	missingOnSource, err := gtidset.Subtract(src.Retrieved, peer.Observation.Logged())
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	if missingOnSource != "" {
		return fmt.Errorf("%s lacks %s, which the relay logs may contain", source, missingOnSource)
	}
	return nil
}
