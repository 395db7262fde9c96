package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Server is what the cures ask of this node's server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	SourceConfig(ctx context.Context) (mysql.SourceConfig, error)
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	GTIDSubtract(ctx context.Context, a, b string) (string, error)
	StartReplica(ctx context.Context) error
	RestartReplica(ctx context.Context) error
	Refetch(ctx context.Context, channel string, covered func(context.Context) error) error
	GTIDUnion(ctx context.Context, a, b string) (string, error)
	ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	ReplicateFrom(ctx context.Context, source mysql.SourceConfig) error
	Repoint(ctx context.Context, source mysql.SourceConfig, o mysql.RepointOptions) error
	InjectEmptyTransactions(ctx context.Context, set string) error
}

// Remediator carries them out; it is a watchdog.Remediator.
type Remediator struct {
	Server Server
	Peers  model.Peers
	// WithCredentials adds what the configuration knows of the source's account.
	WithCredentials func(mysql.SourceConfig) mysql.SourceConfig
	// Source is what this node replicates with from the primary.
	Source func(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error)
	// AddHiddenErrant adds to what only this node has, by the numbers, what the primary's hide.
	AddHiddenErrant func(ctx context.Context, own string, primary state.Observation) (string, error)
	// Primary is the node that the group has on record, empty where that is this one, or none.
	Primary func() string
	// Promoting says that a switch has made that node the primary, whose sidecar is about to open it,
	// or that in a failover a replica may catch up from it.
	Promoting func(node string) bool
	// RestoreClientAccess lets clients in again where a failed rebuild has left the server closed to them.
	RestoreClientAccess func(ctx context.Context) error
	StateDir            string
	Logger              *slog.Logger

	mu        sync.Mutex    // held while the source is changed
	lastStart startPosition // what this server was told to follow last
	prepared  preparedSource
}

// operationTimeout bounds the questions before a cure, and refetchCheckTimeout those for which
// replication stands still.
const (
	operationTimeout    = time.Minute
	refetchCheckTimeout = 10 * time.Second
)

// ApplyRemedy tries the rung whose turn it is, if that still holds.
func (m *Remediator) ApplyRemedy(ctx context.Context, s state.State, source string) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	obs, err := m.confirmFault(ctx, s)
	if err != nil {
		return err
	}
	if obs.Source().Receiver.Running != state.ThreadRunning {
		if err := m.checkSourceLogin(ctx); err != nil {
			return err
		}
		if obs, err = m.confirmFault(ctx, s); err != nil { // that took a while
			return err
		}
	}
	src := obs.Source()
	restart := (s.Escalation.Attempts.Restart > 0 || s.Has(state.Stalled)) && !src.BothStopped()
	covered := func(ctx context.Context) error { return m.checkRefetchSafe(ctx, source) }
	if s.Escalation.Remedy == state.RemedyRefetch || startDiscardsRelayLogs(obs, restart) {
		if err := covered(ctx); err != nil {
			return err
		}
	}
	switch {
	case s.Escalation.Remedy == state.RemedyRefetch:
		return m.Server.Refetch(ctx, src.Channel, covered)
	case restart:
		return m.Server.RestartReplica(ctx)
	}
	return m.Server.StartReplica(ctx)
}

// confirmFault is what the server shows now, where that is the fault of a state and nobody
// has taken the node in hand since.
func (m *Remediator) confirmFault(ctx context.Context, s state.State) (state.Observation, error) {
	obs := m.Server.Observe(ctx)
	src, shows := obs.Source(), s.Fault().ID
	if shows == state.Stalled { // both threads run
		shows = ""
	}
	switch now := state.FromObservation(obs).Fault().ID; {
	case src == nil:
		return obs, fmt.Errorf("%w: the replica does not have exactly one source", model.ErrCausePersists)
	case obs.Writable():
		return obs, fmt.Errorf("%w: the server is writable", model.ErrCausePersists)
	case now != shows:
		return obs, fmt.Errorf("%w: the replica's state changed to %q", model.ErrCausePersists, now)
	case src.StoppedByOperator(time.Since(s.Since.Time)) && !obs.NeverStarted():
		return obs, fmt.Errorf("%w: an operator has stopped replication", model.ErrCausePersists)
	}
	return obs, nil
}

// checkSourceLogin says whether a receiver that has stopped would get through to its source
// now. Where that cannot be told from here it is let try.
func (m *Remediator) checkSourceLogin(ctx context.Context) error {
	c, err := m.Server.SourceConfig(ctx)
	if errors.Is(err, mysql.ErrSourceInFile) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	err = m.Server.TryLogin(ctx, m.WithCredentials(c))
	if errors.Is(err, mysql.ErrLoginRefused) || mysql.IsUnreachable(err) {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return nil
}

// startDiscardsRelayLogs says that the next start throws the relay logs away: MariaDB's does, of a
// replica that goes by GTIDs, where neither thread runs.
func startDiscardsRelayLogs(obs state.Observation, restart bool) bool {
	src := obs.Source()
	return obs.Flavor == "mariadb" && src.AutoPosition && (src.BothStopped() || restart && src.Applier.Running == state.ThreadStopped)
}

// checkRefetchSafe says why relay logs must not be thrown away; nil where the source still has
// all that this node has not applied.
func (m *Remediator) checkRefetchSafe(ctx context.Context, source string) error {
	ctx, cancel := context.WithTimeout(ctx, refetchCheckTimeout)
	defer cancel()
	obs := m.Server.Observe(ctx)
	src := obs.Source()
	if src == nil {
		return fmt.Errorf("%w: cannot read the replica's status: %s", model.ErrCausePersists, obs.Err)
	}
	if !src.AutoPosition {
		return errors.New("the replica does not use GTID auto-positioning, so its relay logs cannot be fetched again")
	}
	state, err := m.Peers.State(ctx, source)
	if err != nil || !state.Observation.Reachable {
		return fmt.Errorf("%w: cannot read the GTID set of %s: %w", model.ErrCausePersists, source, errors.Join(err, errors.New(state.Observation.Err)))
	}
	if src.UUID != "" && src.UUID != state.Observation.ServerUUID {
		return fmt.Errorf("the replica's source is %s, not %s, so resilver cannot tell which binary logs it still has", src.UUID, source)
	}
	lacks, err := m.Server.GTIDSubtract(ctx, state.Observation.Purged, obs.Executed)
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	if lacks != "" {
		return fmt.Errorf("%s has purged %s, which may now exist only in the relay logs", source, lacks)
	}
	held, err := m.Server.GTIDSubtract(ctx, src.Retrieved, state.Observation.Logged())
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	if held != "" {
		return fmt.Errorf("%s lacks %s, which the relay logs may contain", source, held)
	}
	return nil
}
