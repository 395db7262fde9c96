package replication

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file checks that a change of the source loses no transaction, and that the server can catch up.

// dataError is a refusal that only healing the server's data ends.
type dataError struct{ error }

// querySource returns the state of the node that is to become the source.
func (r *Reconciler) querySource(ctx context.Context, node string) (*newSource, error) {
	// Read this first: a promotion may complete while a read-only answer is on its way.
	record := r.opts.Primary()
	mayBeReadOnly := record.Stage() == state.StagePromoting && record.Node == node || record.Stage() == state.StageLeaseExpiring

	peer, err := r.opts.PeerState(ctx, node)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	case !peer.Observation.Reachable:
		return nil, fmt.Errorf("%w: mysqld on %s is unreachable: %s", model.ErrCausePersists, node, peer.Observation.Err)
	}
	return &newSource{PeerState: peer, node: node, confirmed: peer.Observation.Writable() || mayBeReadOnly}, nil
}

// newSource is the state of a node that is to become the source.
type newSource struct {
	model.PeerState
	node string
	// confirmed is set if it is writable, is about to be, or is a replica from which a candidate catches up.
	confirmed bool
}

// checkNoDataLoss returns an error if the server has transactions that its new source lacks. source must be newer than
// obs. allowed can permit two kinds of such transactions, which are then returned. errant are those written on this
// server. discard are a failed primary's that are only in the relay log, and for which no client received an OK.
func (r *Reconciler) checkNoDataLoss(obs *state.Observation, source *newSource, allowed model.RepointOptions) (errant, discard string, err error) {
	if !source.confirmed {
		return "", "", fmt.Errorf("%w: %s has not confirmed that it is the primary", model.ErrCausePersists, source.node)
	}

	errant, discard, err = missingOnSource(*obs, source.Observation, allowed.UnacknowledgedFrom)
	if err != nil {
		return "", "", err
	}
	errant, err = r.opts.Rejoiner.AddHiddenErrant(errant, source.Observation)
	if err != nil {
		return "", "", err
	}
	keep := allowed.KeepErrant && state.AllWrittenBy(errant, obs.ServerUUID)
	if errant != "" && !keep {
		return "", "", dataError{fmt.Errorf("the node has errant transactions that %s lacks: %s", source.node, errant)}
	}
	return errant, discard, nil
}

// startPosition is a source and the GTID set from which this server tried to replicate from it.
type startPosition struct {
	address    string
	serverUUID string
	executed   string
}

// checkNotRefused returns an error if a change would only repeat the last one, which the source refused because this
// replica is ahead of it.
func (r *Reconciler) checkNotRefused(node string, start startPosition, obs *state.Observation) error {
	src := obs.Source()
	if src == nil || src.Address() != start.address || start != r.lastStart || !state.FromObservation(*obs).Has(state.AheadOfSource) {
		return nil
	}
	return dataError{fmt.Errorf("%s refuses replication because the replica has errant transactions, which resilver cannot identify: "+
		"run `resilver rebuild` on the replica; they will remain in the old datadir", node)}
}

// missingOnSource returns the transactions that the observed server has and that its new source lacks. That includes
// transactions in the relay log, which a change of the source discards. Normally the first result holds all of them.
// The parameter unacknowledgedFrom may give the UUID of a failed primary. If that server wrote all the unapplied ones,
// those go into the second result, and the first holds only the applied ones.
func missingOnSource(obs, source state.Observation, unacknowledgedFrom string) (errant, unacknowledged string, err error) {
	received, err := obs.ExecutedAndReceived()
	if err != nil {
		return "", "", err
	}
	all, err := state.ErrantGTIDs(received, obs.ServerID, source)
	if err != nil || unacknowledgedFrom == "" {
		return all, "", err
	}

	applied, err := state.ErrantGTIDs(obs.Executed, obs.ServerID, source)
	if err != nil {
		return "", "", err
	}
	unapplied, err := gtidset.Subtract(all, applied)
	if err != nil || !state.AllWrittenBy(unapplied, unacknowledgedFrom) {
		return all, "", err
	}
	return applied, unapplied, nil
}

// checkCanCatchUp returns an error if this server is a former primary that has lost transactions which it wrote itself,
// and which the current primary has. Replication would skip them, so only a rebuild restores them.
func checkCanCatchUp(primary, obs state.Observation) error {
	if len(obs.Sources) > 0 {
		return nil
	}

	missing, err := state.ErrantGTIDs(primary.Executed, 0, obs)
	if err != nil {
		return err
	}
	if reason := state.WhyCannotCatchUp(missing, obs); reason != "" {
		return dataError{errors.New(reason)}
	}
	return nil
}

// checkNotPurged returns an error if the primary is known to have purged binary logs that this server needs.
func checkNotPurged(primary string, peer *model.PeerState, obs state.Observation) error {
	missing, err := gtidset.Subtract(peer.Observation.Purged, obs.Executed)
	if err != nil {
		return err
	}

	// The primary's errant GTIDs that change no data need not be fetched: this server commits them as empty
	// transactions.
	if missing != "" && peer.SkippableGTIDs() != "" {
		missing, err = gtidset.Subtract(missing, peer.SkippableGTIDs())
		if err != nil {
			return err
		}
	}

	if missing != "" {
		return fmt.Errorf("%s has purged binary logs that the node needs: %s", primary, missing)
	}
	return nil
}
