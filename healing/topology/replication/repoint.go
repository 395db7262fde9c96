package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

const (
	// preparedSourceTTL is how long the result of PrepareRepoint stays valid.
	preparedSourceTTL = time.Minute
	// resumeInterval is the delay between attempts to finish an interrupted source change.
	resumeInterval = 5 * time.Second
)

// pendingRepoint records a source change in state_dir, from before the change until replication has
// been started. Without it, an interrupted change would look as if an operator had stopped replication.
type pendingRepoint struct {
	Primary string `json:"primary"`
	// Repoint is set if a switchover or failover requested the change.
	Repoint *model.RepointOptions `json:"repoint,omitempty"`
}

// isComplete reports whether replication is running again. For a Repoint only the I/O thread counts,
// because MySQL's SQL thread keeps running throughout.
func (p pendingRepoint) isComplete(src *state.SourceStatus) bool {
	if p.Repoint != nil {
		return src.Receiver.Running != state.ThreadStopped
	}
	return !src.BothStopped()
}

func (r *Remediator) pendingPath() string { return filepath.Join(r.StateDir, "follow.json") }

func (r *Remediator) clearPending() error { return statedir.Remove(r.pendingPath()) }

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

// ReplicateFrom makes this node's server a replica of primary, unless it already replicates from it.
// The server must be read-only, have no errant transactions, and need no purged binary logs.
func (r *Remediator) ReplicateFrom(ctx context.Context, primary string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changeSource(ctx, pendingRepoint{Primary: primary})
}

// Repoint is [Remediator.ReplicateFrom] for a switchover or failover. It also repoints a replica whose
// SQL thread is stopped, broken or blocked by a lock, so that its I/O thread acknowledges the new
// primary's commits.
func (r *Remediator) Repoint(ctx context.Context, primary string, opts model.RepointOptions) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changeSource(ctx, pendingRepoint{Primary: primary, Repoint: &opts})
}

// PrepareRepoint chooses the source settings for a replica that is about to be promoted. It returns an
// error if this node's server could not replicate from that candidate.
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

// changeSource checks that the change is safe, records it on disk and applies it. The caller holds r.mu.
func (r *Remediator) changeSource(ctx context.Context, change pendingRepoint) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	peer, err := r.Peers.State(ctx, change.Primary)
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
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
		return r.clearPending() // already replicating from the primary
	}

	repoint := change.Repoint != nil && src != nil
	errant, err := r.checkNoDataLoss(ctx, change.Primary, obs, repoint && change.Repoint.KeepErrant)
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
	r.lastStart = start

	if err := statedir.Store(r.pendingPath(), change); err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err) // retryable, so a pending change stays pending
	}

	// The primary's errant GTIDs without data are never replicated: one may set a per-node password.
	if err := r.Server.InjectEmptyTransactions(ctx, peer.SkippableGTIDs()); err != nil {
		return err
	}

	if repoint {
		opts := mysql.RepointOptions{LeaveApplierStopped: change.Repoint.LeaveApplierStopped, HasErrant: errant != ""}
		err = r.Server.Repoint(ctx, source, opts)
	} else {
		err = r.Server.ReplicateFrom(ctx, source)
	}
	if err != nil {
		return err
	}
	return errors.Join(r.clearPending(), r.RestoreClientAccess(ctx))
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

// alreadyRefused reports whether the last source change used the same position, and the source refused
// it because the replica is ahead.
func (r *Remediator) alreadyRefused(start startPosition, obs state.Observation) bool {
	src := obs.Source()
	sameSource := src != nil && src.Host == start.host && src.Port == start.port
	return sameSource && start == r.lastStart && state.FromObservation(obs).Has(state.AheadOfSource)
}

// checkNoDataLoss returns an error if this server has transactions that the primary lacks, or needs
// some that it has purged. It queries the primary again, so that the primary's GTID set is newer than
// obs. With keepErrant it allows, and returns, errant GTIDs that all originated on this server.
func (r *Remediator) checkNoDataLoss(
	ctx context.Context, primary string, obs state.Observation, keepErrant bool,
) (errant string, err error) {
	// Include the relay logs, because changing the source discards them.
	received, err := obs.ExecutedAndReceived()
	if err != nil {
		return "", err
	}

	// Read this first: the promotion may complete while a read-only answer is on its way.
	promoting := r.Promoting(primary)
	peer, err := r.Peers.State(ctx, primary)
	source := peer.Observation
	confirmed := err == nil && (source.Writable() || (source.Reachable && promoting))
	if !confirmed {
		cause := errors.Join(err, errors.New(source.Err))
		return "", fmt.Errorf("%w: %s has not confirmed that it is the primary: %w", model.ErrCausePersists, primary, cause)
	}

	errant, err = state.ErrantGTIDs(received, obs.ServerID, source)
	if err != nil {
		return "", err
	}
	errant, err = r.AddHiddenErrant(errant, source)
	if err != nil {
		return "", err
	}
	allowed := errant == "" || (keepErrant && state.AllWrittenBy(errant, obs.ServerUUID))
	if !allowed {
		return "", fmt.Errorf("the node has errant transactions that %s lacks: %s", primary, errant)
	}

	return errant, r.checkNotPurged(primary, &peer, obs)
}

// checkCanCatchUp refuses a former primary that has lost transactions which it wrote itself.
// Replication would skip them, so only a rebuild restores them.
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

// checkNotPurged returns an error if the primary has purged binary logs that this server needs.
func (r *Remediator) checkNotPurged(primary string, peer *model.PeerState, obs state.Observation) error {
	missing, err := gtidset.Subtract(peer.Observation.Purged, obs.Executed)
	if err != nil {
		return err
	}

	// Skippable GTIDs are injected as empty transactions, not fetched.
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

// Run finishes source changes that a sidecar restart or a mysqld crash interrupted, until ctx ends.
func (r *Remediator) Run(ctx context.Context) error {
	lastLogged := "" // an error repeats for as long as there is no primary, so log it once
	for {
		err := r.resumePending(ctx)
		if err == nil {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			r.Logger.Warn("cannot repoint to the primary yet", "error", err)
		}

		if retry.Wait(ctx, retry.UntilNextTick(resumeInterval)) != nil {
			return nil
		}
	}
}

// resumePending retries the pending source change, if any. It abandons the change on a permanent error.
func (r *Remediator) resumePending(ctx context.Context) error {
	if _, err := os.Stat(r.pendingPath()); err != nil {
		return nil //nolint:nilerr // no change is pending
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	var pending pendingRepoint
	if found, err := statedir.Load(r.pendingPath(), &pending); err != nil || !found {
		return err
	}

	obs := r.Server.Observe(ctx)
	if !obs.Reachable { // the server's state is unknown, so the change stays pending
		return fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	}
	if obs.Writable() || (obs.Source() != nil && pending.isComplete(obs.Source())) {
		return r.clearPending() // an operator has intervened, or replication started automatically
	}

	// Do not trust pending.Primary: it may have been replaced since, even if it is writable again.
	primary := r.Primary()
	if primary == "" {
		return fmt.Errorf("%w: no other node is known to be the primary (previously %s)", model.ErrCausePersists, pending.Primary)
	}

	err := r.changeSource(ctx, pendingRepoint{Primary: primary, Repoint: pending.Repoint})
	if err == nil || isRetryable(err) {
		return err
	}
	return errors.Join(err, r.clearPending())
}

func isRetryable(err error) bool {
	return errors.Is(err, model.ErrCausePersists) ||
		errors.Is(err, mysql.ErrDown) ||
		errors.Is(err, mysql.ErrStatementTimeout)
}
