package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// pendingRepoint is that a server is about to follow a primary. It is in state_dir from before its
// source is changed until replication was started: one that is configured, and stopped, looks
// like an operator's deed.
type pendingRepoint struct {
	Primary string `json:"primary"`
	// Repoint is set if a switchover or failover asked for it.
	Repoint *model.RepointOptions `json:"repoint,omitempty"`
}

// isComplete says that replication runs again. MySQL's applier never stops while it is repointed.
func (in pendingRepoint) isComplete(src *state.SourceStatus) bool {
	if in.Repoint != nil {
		return src.Receiver.Running != state.ThreadStopped
	}
	return !src.BothStopped()
}

func (m *Remediator) pendingPath() string { return filepath.Join(m.StateDir, "follow.json") }

// ReplicateFrom has this node's server follow the primary. It must be closed, have nothing that the
// primary lacks, and lack nothing that the primary has purged. A server that replicates
// already is left as it is.
func (m *Remediator) ReplicateFrom(ctx context.Context, primary string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changeSource(ctx, pendingRepoint{Primary: primary})
}

// Repoint is Follow for a switchover or failover. It also moves a replica whose applier is stopped,
// broken or blocked by a lock, so that its receiver acknowledges the new primary's commits.
func (m *Remediator) Repoint(ctx context.Context, primary string, how model.RepointOptions) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changeSource(ctx, pendingRepoint{Primary: primary, Repoint: &how})
}

func (m *Remediator) changeSource(ctx context.Context, in pendingRepoint) error {
	primary := in.Primary
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	answer, err := m.Peers.State(ctx, primary)
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	source, prepared := m.prepared.source, m.prepared
	m.prepared = preparedSource{}
	if prepared.serverUUID != answer.Observation.ServerUUID || time.Since(prepared.at) > preparedSourceTTL {
		if source, err = m.Source(ctx, &answer); err != nil {
			return err
		}
	}
	obs := m.Server.Observe(ctx)
	switch src := obs.Source(); {
	case !obs.Reachable:
		return fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	case obs.Writable():
		return errors.New("mysqld is writable")
	case src != nil && src.Receiver.Running == state.ThreadRunning && src.UUID == answer.Observation.ServerUUID:
		return m.clearPending()
	}
	repoints := in.Repoint != nil && obs.Source() != nil
	errant, err := m.checkNoDataLoss(ctx, primary, obs, repoints && in.Repoint.KeepErrant)
	if err != nil {
		return err
	}
	if err := m.checkCanCatchUp(ctx, answer.Observation, obs); err != nil {
		return err
	}
	now := startPosition{source.Host, source.Port, answer.Observation.ServerUUID, obs.Executed}
	if src := obs.Source(); src != nil && now == m.lastStart && src.Host == source.Host && src.Port == source.Port && state.FromObservation(obs).Has(state.AheadOfSource) {
		return fmt.Errorf("%s refuses replication because the replica has errant transactions, which resilver cannot identify: run `resilver rebuild` on the replica; they will remain in the old datadir", primary)
	}
	m.lastStart = now
	if err := statedir.Store(m.pendingPath(), in); err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err) // what was begun stays begun
	}

	// The primary's errant GTIDs without data are never replicated: one may set a per-node password.
	if err := m.Server.InjectEmptyTransactions(ctx, answer.SkippableGTIDs()); err != nil {
		return err
	}
	if repoints {
		err = m.Server.Repoint(ctx, source, mysql.RepointOptions{LeaveApplierStopped: in.Repoint.LeaveApplierStopped, HasErrant: errant != ""})
	} else {
		err = m.Server.ReplicateFrom(ctx, source)
	}
	if err != nil {
		return err
	}
	return errors.Join(m.clearPending(), m.RestoreClientAccess(ctx))
}

// preparedSource is a source that was chosen before a switch. During one the others, who know the
// account, have no source to tell of.
type preparedSource struct {
	source     mysql.SourceConfig
	serverUUID string
	at         time.Time
}

const preparedSourceTTL = time.Minute

// PrepareRepoint says why this node's server could not follow a replica that is to become the primary.
func (m *Remediator) PrepareRepoint(ctx context.Context, next string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	answer, err := m.Peers.State(ctx, next)
	if err != nil {
		return err
	}
	source, err := m.Source(ctx, &answer)
	if err != nil {
		return err
	}
	m.prepared = preparedSource{source, answer.Observation.ServerUUID, time.Now()}
	obs := m.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New("mysqld is unreachable: " + obs.Err)
	}
	return m.checkNotPurged(ctx, next, &answer, obs)
}

// startPosition is where a server began to follow a primary. One that refuses it there would do so again.
type startPosition struct {
	host                 string
	port                 int
	serverUUID, executed string
}

// checkNoDataLoss asks the primary once more, after this server was observed. It returns the errant GTIDs
// that the server may keep.
func (m *Remediator) checkNoDataLoss(ctx context.Context, primary string, obs state.Observation, keepErrant bool) (errant string, err error) {
	held := obs.Executed
	for _, src := range obs.Sources { // relay logs go with the old source
		if held, err = m.Server.GTIDUnion(ctx, held, src.Retrieved); err != nil {
			return "", err
		}
	}

	opening := m.Promoting(primary) // it may be open by the time of its answer
	answer, err := m.Peers.State(ctx, primary)
	source := answer.Observation
	if err != nil || !source.Writable() && !(source.Reachable && opening) {
		return "", fmt.Errorf("%w: %s has not confirmed that it is the primary: %w", model.ErrCausePersists, primary, errors.Join(err, errors.New(source.Err)))
	}

	errant, err = m.Server.ErrantGTIDs(ctx, held, obs.ServerID, source)
	if err == nil {
		errant, err = m.AddHiddenErrant(ctx, errant, source)
	}
	if err != nil {
		return "", err
	}
	if errant != "" && !(keepErrant && state.AllWrittenBy(errant, obs.ServerUUID)) {
		return "", fmt.Errorf("the node has errant transactions that %s lacks: %s", primary, errant)
	}
	return errant, m.checkNotPurged(ctx, primary, &answer, obs)
}

// checkCanCatchUp refuses a former primary that only a rebuild makes complete again.
func (m *Remediator) checkCanCatchUp(ctx context.Context, primary, obs state.Observation) error {
	if len(obs.Sources) > 0 {
		return nil
	}
	lacks, err := m.Server.ErrantGTIDs(ctx, primary.Executed, 0, obs)
	if why := state.WhyCannotCatchUp(lacks, obs); err == nil && why != "" {
		return errors.New(why)
	}
	return err
}

func (m *Remediator) checkNotPurged(ctx context.Context, primary string, source *model.PeerState, obs state.Observation) error {
	lacks, err := m.Server.GTIDSubtract(ctx, source.Observation.Purged, obs.Executed)
	if err == nil && lacks != "" && source.SkippableGTIDs() != "" { // they are covered here, not fetched
		lacks, err = m.Server.GTIDSubtract(ctx, lacks, source.SkippableGTIDs())
	}
	if err == nil && lacks != "" {
		err = fmt.Errorf("%s has purged binary logs that the node needs: %s", primary, lacks)
	}
	return err
}

func (m *Remediator) clearPending() error { return statedir.Remove(m.pendingPath()) }

// resumeInterval is between the tries to finish what another process, or a server that died,
// has left in the middle.
const resumeInterval = 5 * time.Second

// Run finishes what was begun, until ctx ends.
func (m *Remediator) Run(ctx context.Context) error {
	said := ""
	for {
		if err := m.resumePending(ctx); err == nil {
			said = ""
		} else if ctx.Err() == nil && quote.News(&said, err.Error()) { // it may take as long as nobody is the primary
			m.Logger.Warn("cannot repoint to the primary yet", "error", err)
		}
		if retry.Wait(ctx, retry.UntilNextTick(resumeInterval)) != nil {
			return nil
		}
	}
}

func (m *Remediator) resumePending(ctx context.Context) error {
	if _, err := os.Stat(m.pendingPath()); err != nil {
		return nil //nolint:nilerr // nothing was begun
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var was pendingRepoint
	if found, err := statedir.Load(m.pendingPath(), &was); err != nil || !found {
		return err
	}
	if obs := m.Server.Observe(ctx); !obs.Reachable { // what it cannot say now is no reason to give up
		return fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	} else if obs.Writable() || obs.Source() != nil && was.isComplete(obs.Source()) {
		return m.clearPending() // somebody has taken the server in hand, or it has started by itself
	}
	// Another one may be the primary since: the old one may even accept writes again.
	primary := m.Primary()
	if primary == "" {
		return fmt.Errorf("%w: no other node is known to be the primary (previously %s)", model.ErrCausePersists, was.Primary)
	}
	err := m.changeSource(ctx, pendingRepoint{Primary: primary, Repoint: was.Repoint})
	if err == nil || errors.Is(err, model.ErrCausePersists) || errors.Is(err, mysql.ErrDown) || errors.Is(err, mysql.ErrStatementTimeout) {
		return err
	}
	return errors.Join(err, m.clearPending())
}
