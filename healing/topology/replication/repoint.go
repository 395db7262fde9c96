package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

const (
	// preparedSourceTTL is how long the result of PrepareRepoint stays valid.
	preparedSourceTTL = time.Minute
)

// preparedSource holds source settings that were chosen before a switchover. During the switchover,
// the peers that know the replication account have no source settings to report.
type preparedSource struct {
	source     mysql.SourceConfig
	serverUUID string
	at         time.Time
}

// startPosition is a source and the GTID set from which this server tried to replicate from it.
// A source that refused a position once would refuse it again.
type startPosition struct {
	host       string
	port       int
	serverUUID string
	executed   string
}

// ReplicateFrom makes this node's server a replica of primary, unless it already replicates from it. It fails if the
// server is writable, has errant transactions, or needs binary logs that primary has purged.
func (r *Remediator) ReplicateFrom(ctx context.Context, primary string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changeSource(ctx, threads.SourceChange{Primary: primary}, r.Threads.Take)
}

// Repoint makes this node's server a replica of the new primary during a switchover or failover. Unlike
// [Remediator.ReplicateFrom], it takes the replication threads away from most other operations that control them. It
// also repoints a replica whose SQL thread is stopped, broken or blocked by a lock, so that the I/O thread acknowledges
// the new primary's commits. The error wraps [model.ErrCausePersists] if the caller should try again.
func (r *Remediator) Repoint(ctx context.Context, primary string, opts model.RepointOptions) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	seize := func(holder threads.Holder) (*threads.Hold, error) { return r.Threads.Seize(ctx, holder) }
	err := r.changeSource(ctx, threads.SourceChange{Primary: primary, Repoint: &opts}, seize)
	if mysql.IsInterrupted(err) && isRetryable(err) {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return err
}

// PrepareRepoint chooses the settings with which this node will replicate from candidate, a replica that is about to be
// promoted, and keeps them for the repoint that follows. It returns an error if this node's server could not replicate
// from candidate.
func (r *Remediator) PrepareRepoint(ctx context.Context, candidate string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	peer, err := r.Peers.State(ctx, candidate)
	if err != nil {
		return err
	}
	source, err := r.Source(ctx, &peer)
	if err != nil {
		return err
	}
	r.prepared = preparedSource{source: source, serverUUID: peer.Observation.ServerUUID, at: time.Now()}

	obs := r.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New("mysqld is unreachable: " + obs.Err)
	}
	return r.checkNotPurged(candidate, &peer, obs)
}

// changeSource makes this node's server replicate from change.Primary, after checking that no transaction is lost and
// that the server can catch up. take acquires exclusive control of the replication threads. The change is saved first,
// so that it can be resumed after an interruption. The caller holds r.mu.
func (r *Remediator) changeSource(
	ctx context.Context, change threads.SourceChange, take func(threads.Holder) (*threads.Hold, error),
) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	peer, err := r.Peers.State(ctx, change.Primary)
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	if !peer.Observation.Reachable {
		return fmt.Errorf("%w: mysqld on %s is unreachable: %s", model.ErrCausePersists, change.Primary, peer.Observation.Err)
	}
	source, err := r.takeSourceConfig(ctx, &peer)
	if err != nil {
		return err
	}

	obs := r.Server.Observe(ctx)
	src := obs.Source()
	switch {
	case !obs.Reachable:
		return fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	case obs.Writable():
		return errors.New("mysqld is writable")
	case src != nil && src.Receiver.Running == state.ThreadRunning && src.UUID == peer.Observation.ServerUUID:
		return r.completePending(ctx, src) // already replicating from the primary
	}

	change, source = r.keepReplicaSettings(change, source, src)
	repoint := change.Repoint != nil && change.Settings != nil
	var allowed model.RepointOptions
	if repoint {
		allowed = *change.Repoint
	}
	errant, discard, err := r.checkNoDataLoss(ctx, change.Primary, obs, allowed)
	if err != nil {
		return err
	}
	if err := r.checkCanCatchUp(peer.Observation, obs); err != nil {
		return err
	}

	start := startPosition{
		host:       source.Host,
		port:       source.Port,
		serverUUID: peer.Observation.ServerUUID,
		executed:   obs.Executed,
	}
	if r.alreadyRefused(start, obs) {
		return fmt.Errorf("%s refuses replication because the replica has errant transactions, which resilver cannot identify: run `resilver rebuild` on the replica; they will remain in the old datadir", change.Primary)
	}

	hold, err := take(threads.Repoint)
	if err != nil {
		return retryableIfThreadsBusy(err)
	}
	defer hold.Close(ctx)

	r.lastStart = start
	change.Host, change.Port = source.Host, source.Port
	if err := hold.WillChangeSource(change); err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err) // retryable, so a pending change stays pending
	}

	err = hold.Do(ctx, func(ctx context.Context) error {
		// Skip the primary's errant transactions that change no data. They must not be replicated, because one of them
		// may set a password that is meant for that node only.
		if err := r.Server.InjectEmptyTransactions(ctx, peer.SkippableGTIDs()); err != nil {
			return err
		}
		if !repoint {
			return r.Server.ReplicateFrom(ctx, source)
		}
		opts := mysql.RepointOptions{LeaveApplierStopped: change.Repoint.LeaveApplierStopped, HasErrant: errant != ""}
		if discard != "" {
			r.Logger.Warn("discarding unapplied transactions of the failed primary, for which no client received an OK", "gtids", discard)
			opts.CheckApplied = func(ctx context.Context) error {
				_, _, err := r.checkNoDataLoss(ctx, change.Primary, r.Server.Observe(ctx), allowed)
				return err
			}
		}
		return r.Server.Repoint(ctx, source, opts)
	})
	if err != nil {
		return retryableIfThreadsBusy(cmp.Or(hold.Err(), err))
	}
	return r.admitClients(ctx)
}

// takeSourceConfig returns the settings for replicating from primary. Settings from PrepareRepoint are
// used at most once, and only if they are recent and for the same server.
func (r *Remediator) takeSourceConfig(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error) {
	prepared := r.prepared
	r.prepared = preparedSource{}

	if prepared.serverUUID != primary.Observation.ServerUUID || time.Since(prepared.at) > preparedSourceTTL {
		return r.Source(ctx, primary)
	}
	return prepared.source, nil
}

// alreadyRefused reports whether a change of the source would only repeat the last attempt, which the source refused
// because this replica is ahead of it. The parameter start holds the source and this replica's GTID set for the new
// attempt.
func (r *Remediator) alreadyRefused(start startPosition, obs state.Observation) bool {
	src := obs.Source()
	sameSource := src != nil && src.Host == start.host && src.Port == start.port
	return sameSource && start == r.lastStart && state.FromObservation(obs).Has(state.AheadOfSource)
}

// checkNoDataLoss returns an error if this server has transactions that the primary lacks, or needs some that the
// primary has purged. It queries the primary again, so that the primary's GTID set is newer than obs. The parameter
// allowed can permit two kinds of extra transactions, which are then returned without an error. allowed.KeepErrant
// permits those written on this server, which are returned in errant. allowed.UnacknowledgedFrom permits a failed
// primary's transactions that are only in the relay log, and for which no client received an OK. Those are returned in
// discard.
func (r *Remediator) checkNoDataLoss(
	ctx context.Context, primary string, obs state.Observation, allowed model.RepointOptions,
) (errant, discard string, err error) {
	if !obs.Reachable {
		return "", "", fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	}

	// Read this first: the promotion may complete while a read-only answer is on its way.
	promoting := r.Promoting(primary)
	peer, err := r.Peers.State(ctx, primary)
	source := peer.Observation
	confirmed := err == nil && (source.Writable() || (source.Reachable && promoting))
	if !confirmed {
		cause := errors.Join(err, errors.New(source.Err))
		return "", "", fmt.Errorf("%w: %s has not confirmed that it is the primary: %w", model.ErrCausePersists, primary, cause)
	}

	errant, discard, err = missingOnSource(obs, source, allowed.UnacknowledgedFrom)
	if err != nil {
		return "", "", err
	}
	errant, err = r.AddHiddenErrant(errant, source)
	if err != nil {
		return "", "", err
	}
	keep := allowed.KeepErrant && state.AllWrittenBy(errant, obs.ServerUUID)
	if errant != "" && !keep {
		return "", "", fmt.Errorf("the node has errant transactions that %s lacks: %s", primary, errant)
	}

	return errant, discard, r.checkNotPurged(primary, &peer, obs)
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
func (r *Remediator) checkCanCatchUp(primary, obs state.Observation) error {
	if len(obs.Sources) > 0 {
		return nil
	}

	missing, err := state.ErrantGTIDs(primary.Executed, 0, obs)
	if err != nil {
		return err
	}
	if reason := state.WhyCannotCatchUp(missing, obs); reason != "" {
		return errors.New(reason)
	}
	return nil
}

// checkNotPurged returns an error if the primary is known to have purged binary logs that this server needs.
func (r *Remediator) checkNotPurged(primary string, peer *model.PeerState, obs state.Observation) error {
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
