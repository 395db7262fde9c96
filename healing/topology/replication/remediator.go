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
	GTIDBeyond(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	Follow(ctx context.Context, source mysql.SourceConfig) error
	Repoint(ctx context.Context, source mysql.SourceConfig, o mysql.RepointOptions) error
	CoverGTIDs(ctx context.Context, set string) error
}

// Curer carries them out; it is a watchdog.Curer.
type Curer struct {
	Server Server
	Peers  model.Peers
	// Complete adds what the configuration knows of the source's account.
	Complete func(mysql.SourceConfig) mysql.SourceConfig
	// Source is what this node replicates with from the primary.
	Source func(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error)
	// Hidden adds to what only this node has, by the numbers, what the primary's hide.
	Hidden func(ctx context.Context, own string, primary state.Observation) (string, error)
	// Primary is the node that the group has on record, empty where that is this one, or none.
	Primary func() string
	// Opening says that a switch has made that node the primary, whose sidecar is about to open it,
	// or that in a failover a replica may catch up from it.
	Opening func(node string) bool
	// Reopen lets clients in again where a failed rebuild has left the server closed to them.
	Reopen   func(ctx context.Context) error
	StateDir string
	Logger   *slog.Logger

	mu       sync.Mutex // held while the source is changed
	given    place      // what this server was told to follow last
	prepared preparation
}

// limit bounds the questions before a cure, and coveredLimit those for which
// replication stands still.
const (
	limit        = time.Minute
	coveredLimit = 10 * time.Second
)

// Cure tries the rung whose turn it is, if that still holds.
func (m *Curer) Cure(ctx context.Context, s state.State, source string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	obs, err := m.still(ctx, s)
	if err != nil {
		return err
	}
	if obs.Source().Receiver.Running != state.ThreadRunning {
		if err := m.answers(ctx); err != nil {
			return err
		}
		if obs, err = m.still(ctx, s); err != nil { // that took a while
			return err
		}
	}
	src := obs.Source()
	restart := (s.Turn.Tries.Restart > 0 || s.Has(state.Stalled)) && !src.Halted()
	covered := func(ctx context.Context) error { return m.covered(ctx, source) }
	if s.Turn.Rung == state.RungRefetch || fetchesAnew(obs, restart) {
		if err := covered(ctx); err != nil {
			return err
		}
	}
	switch {
	case s.Turn.Rung == state.RungRefetch:
		return m.Server.Refetch(ctx, src.Channel, covered)
	case restart:
		return m.Server.RestartReplica(ctx)
	}
	return m.Server.StartReplica(ctx)
}

// still is what the server shows now, where that is the fault of a state and nobody
// has taken the node in hand since.
func (m *Curer) still(ctx context.Context, s state.State) (state.Observation, error) {
	obs := m.Server.Observe(ctx)
	src, shows := obs.Source(), s.Fault().ID
	if shows == state.Stalled { // both threads run
		shows = ""
	}
	switch now := state.Shown(obs).Fault().ID; {
	case src == nil:
		return obs, fmt.Errorf("%w: the replica does not have exactly one source", model.ErrNotYet)
	case obs.Writable():
		return obs, fmt.Errorf("%w: the server is writable", model.ErrNotYet)
	case now != shows:
		return obs, fmt.Errorf("%w: the replica's state changed to %q", model.ErrNotYet, now)
	case src.StoppedByOperator(time.Since(s.Since.Time)) && !obs.NeverStarted():
		return obs, fmt.Errorf("%w: an operator has stopped replication", model.ErrNotYet)
	}
	return obs, nil
}

// answers says whether a receiver that has stopped would get through to its source
// now. Where that cannot be told from here it is let try.
func (m *Curer) answers(ctx context.Context) error {
	c, err := m.Server.SourceConfig(ctx)
	if errors.Is(err, mysql.ErrSourceInFile) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrNotYet, err)
	}
	err = m.Server.TryLogin(ctx, m.Complete(c))
	if errors.Is(err, mysql.ErrRefused) || mysql.OutOfReach(err) {
		return fmt.Errorf("%w: %w", model.ErrNotYet, err)
	}
	return nil
}

// fetchesAnew says that the next start throws the relay logs away: MariaDB's does, of a
// replica that goes by GTIDs, where neither thread runs.
func fetchesAnew(obs state.Observation, restart bool) bool {
	src := obs.Source()
	return obs.Flavor == "mariadb" && src.AutoPosition && (src.Halted() || restart && src.Applier.Running == state.ThreadStopped)
}

// covered says why relay logs must not be thrown away; nil where the source still has
// all that this node has not applied.
func (m *Curer) covered(ctx context.Context, source string) error {
	ctx, cancel := context.WithTimeout(ctx, coveredLimit)
	defer cancel()
	obs := m.Server.Observe(ctx)
	src := obs.Source()
	if src == nil {
		return fmt.Errorf("%w: cannot read the replica's status: %s", model.ErrNotYet, obs.Err)
	}
	if !src.AutoPosition {
		return errors.New("the replica does not use GTID auto-positioning, so its relay logs cannot be fetched again")
	}
	state, err := m.Peers.State(ctx, source)
	if err != nil || !state.Observation.Reachable {
		return fmt.Errorf("%w: cannot read the GTID set of %s: %w", model.ErrNotYet, source, errors.Join(err, errors.New(state.Observation.Err)))
	}
	if src.UUID != "" && src.UUID != state.Observation.ServerUUID {
		return fmt.Errorf("the replica's source is %s, not %s, so resilver cannot tell which binary logs it still has", src.UUID, source)
	}
	lacks, err := m.Server.GTIDSubtract(ctx, state.Observation.Purged, obs.Executed)
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrNotYet, err)
	}
	if lacks != "" {
		return fmt.Errorf("%s has purged %s, which may now exist only in the relay logs", source, lacks)
	}
	held, err := m.Server.GTIDSubtract(ctx, src.Retrieved, state.Observation.Logged())
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrNotYet, err)
	}
	if held != "" {
		return fmt.Errorf("%s lacks %s, which the relay logs may contain", source, held)
	}
	return nil
}
