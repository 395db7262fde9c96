package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Server is the part of this node's mysqld that a Remediator uses.
type Server interface {
	Observe(ctx context.Context) state.Observation
	SourceConfig(ctx context.Context) (mysql.SourceConfig, error)
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	StartReplica(ctx context.Context) error
	RestartReplica(ctx context.Context) error
	RefetchRelayLogs(ctx context.Context, channel string, covered func(context.Context) error) error
	ReplicateFrom(ctx context.Context, source mysql.SourceConfig) error
	Repoint(ctx context.Context, source mysql.SourceConfig, o mysql.RepointOptions) error
	InjectEmptyTransactions(ctx context.Context, set string) error
}

// Remediator restarts and repoints replication on this node. It implements model.Remediator.
type Remediator struct {
	Server  Server
	Threads *threads.Owner
	Peers   model.Peers
	// WithCredentials adds the replication credentials from resilver's configuration.
	WithCredentials func(mysql.SourceConfig) mysql.SourceConfig
	// Source returns the settings with which this node replicates from the given primary.
	Source func(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error)
	// AddHiddenErrant adds the errant GTIDs that a comparison no longer finds, because the primary's
	// sequence numbers have passed them.
	AddHiddenErrant func(errant string, primary state.Observation) (string, error)
	// Primary returns the node in the primary record, or "" if that is this node or there is none.
	Primary func() string
	// Promoting reports whether node is a valid source although it is read-only: a switchover is about
	// to make it writable, or a failover lets replicas catch up from it.
	Promoting func(node string) bool
	// LeaveSemiSync, if set, is called before a remedy discards the relay logs.
	LeaveSemiSync model.LeaveSemiSync
	// RestoreClientAccess admits clients again if a failed rebuild left the server offline.
	RestoreClientAccess func(ctx context.Context) error
	Logger              *slog.Logger

	mu        sync.Mutex    // held while the source is being changed
	lastStart startPosition // of the last source change
	prepared  preparedSource
}

const (
	// operationTimeout bounds a remedy or a source change, including the checks before it.
	operationTimeout = time.Minute
	// refetchCheckTimeout bounds CheckRefetchSafe, during which replication may be stopped.
	refetchCheckTimeout = 10 * time.Second
)

// ApplyRemedy starts or restarts replication, or fetches the relay logs again. The parameter assessed is the replica's
// state as diagnosed earlier, and its Escalation selects the remedy. ApplyRemedy first confirms that the server still
// has the same fault, and that it can log in to its source. If the remedy discards the relay logs, it also confirms
// that this loses no transaction. source names the node that the server replicates from.
func (r *Remediator) ApplyRemedy(ctx context.Context, assessed state.State, source string) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	obs, err := r.confirmFault(ctx, assessed)
	if err != nil {
		return err
	}
	if obs.Source().Receiver.Running != state.ThreadRunning {
		if err := r.checkSourceLogin(ctx); err != nil {
			return err
		}

		// The login may have been slow, so probe again.
		obs, err = r.confirmFault(ctx, assessed)
		if err != nil {
			return err
		}
	}

	src := obs.Source()
	refetch := assessed.Escalation.Remedy == state.RemedyRefetch
	startInsufficient := assessed.Escalation.Attempts.Restart > 0 || assessed.Has(state.Stalled)
	restart := startInsufficient && !src.BothStopped()

	checkSafe := func(ctx context.Context) error { return r.CheckRefetchSafe(ctx, source) }
	if refetch || startDiscardsRelayLogs(obs, restart) {
		if err := checkSafe(ctx); err != nil {
			return err
		}
		if r.LeaveSemiSync != nil {
			rejoin, err := r.LeaveSemiSync(ctx)
			if err != nil {
				return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
			}
			defer rejoin()
		}
	}

	err = r.Threads.StopAndRestart(ctx, threads.Remedy, func(ctx context.Context) error {
		switch {
		case refetch:
			return r.Server.RefetchRelayLogs(ctx, src.Channel, checkSafe)
		case restart:
			return r.Server.RestartReplica(ctx)
		}
		return r.Server.StartReplica(ctx)
	})
	return retryableIfThreadsBusy(err)
}

// retryableIfThreadsBusy wraps err in [model.ErrCausePersists] if err says that another operation controls the
// replication threads. A wrapped error does not count as a failed attempt. Other errors are returned unchanged.
func retryableIfThreadsBusy(err error) error {
	if errors.Is(err, threads.ErrHeld) {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return err
}

// confirmFault probes the server again before a replication fault is remedied. The parameter assessed is the earlier
// state for which the remedy was chosen. It returns an error if the fault has changed since, or if an operator has
// intervened.
func (r *Remediator) confirmFault(ctx context.Context, assessed state.State) (state.Observation, error) {
	obs := r.Server.Observe(ctx)
	src := obs.Source()

	expected := assessed.Fault().ID
	if expected == state.Stalled {
		expected = "" // both threads are running, so a single probe shows no fault
	}
	actual := state.FromObservation(obs).Fault().ID

	switch {
	case src == nil:
		return obs, fmt.Errorf("%w: the replica does not have exactly one source", model.ErrCausePersists)
	case obs.Writable():
		return obs, fmt.Errorf("%w: the server is writable", model.ErrCausePersists)
	case actual != expected:
		return obs, fmt.Errorf("%w: the replica's state changed to %q", model.ErrCausePersists, actual)
	case src.StoppedByOperator(time.Since(assessed.Since.Time)) && !obs.NeverStarted():
		return obs, fmt.Errorf("%w: an operator has stopped replication", model.ErrCausePersists)
	}
	return obs, nil
}

// checkSourceLogin returns an error if the I/O thread could not log in to its source now. If the
// sidecar cannot test the login, it returns nil and lets the I/O thread try.
func (r *Remediator) checkSourceLogin(ctx context.Context) error {
	source, err := r.Server.SourceConfig(ctx)
	if errors.Is(err, mysql.ErrSourceInFile) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}

	err = r.Server.TryLogin(ctx, r.WithCredentials(source))
	if errors.Is(err, mysql.ErrLoginRefused) || mysql.IsUnreachable(err) {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return nil
}

// startDiscardsRelayLogs reports whether starting replication, or restarting it if the parameter restart is true, would
// discard the relay logs. MariaDB discards them if the replica uses GTIDs and a thread is started while both are
// stopped. MustKeepReceiving tests for MariaDB with a stopped SQL thread.
func startDiscardsRelayLogs(obs state.Observation, restart bool) bool {
	src := obs.Source()
	return threads.MustKeepReceiving(&obs) && src.AutoPosition && (restart || src.BothStopped())
}

// CheckRefetchSafe returns nil if the relay logs may be discarded, because the source's binary logs
// still have every transaction that this node has not applied.
func (r *Remediator) CheckRefetchSafe(ctx context.Context, source string) error {
	ctx, cancel := context.WithTimeout(ctx, refetchCheckTimeout)
	defer cancel()

	obs := r.Server.Observe(ctx)
	src := obs.Source()
	if src == nil {
		return fmt.Errorf("%w: cannot read the replica's status: %s", model.ErrCausePersists, obs.Err)
	}
	if !src.AutoPosition {
		return errors.New("the replica does not use GTID auto-positioning, so its relay logs cannot be fetched again")
	}

	peer, err := r.Peers.State(ctx, source)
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
