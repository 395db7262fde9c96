package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file is the step [ChangeSource]. It can be repeated from any state that an earlier attempt has left.

const (
	// changeTimeout bounds a change of the source, including the checks before it.
	changeTimeout = time.Minute
	// connectTimeout bounds the wait for the receiver to connect in a role change.
	connectTimeout = 5 * time.Second
	// preparedSourceTTL is how long the result of PrepareRepoint stays valid.
	preparedSourceTTL = time.Minute
)

// preparedSource holds source settings that were chosen before a switchover. During the switchover, the peers that know
// the replication account have no source settings to report.
type preparedSource struct {
	config     mysql.SourceConfig
	serverUUID string
	at         time.Time
}

// PrepareRepoint chooses the settings with which the server will replicate from candidate, a replica that is about to be
// promoted. It returns an error if the server could not replicate from there.
func (r *Reconciler) PrepareRepoint(ctx context.Context, candidate string) error {
	peer, err := r.opts.PeerState(ctx, candidate)
	if err != nil {
		return err
	}
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New("mysqld is unreachable: " + obs.Err)
	}
	config, err := r.opts.Rejoiner.SourceFor(ctx, obs, &peer, r.opts.View(), r.RemovedSettings())
	if err != nil {
		return err
	}

	r.mu.Lock()
	r.prepared = preparedSource{config: config, serverUUID: peer.Observation.ServerUUID, at: time.Now()}
	r.mu.Unlock()
	return checkNotPurged(candidate, &peer, obs)
}

// takePrepared returns the result of PrepareRepoint at most once, and only if it is recent and for that server.
func (r *Reconciler) takePrepared(serverUUID string) (config mysql.SourceConfig, found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	prepared := r.prepared
	r.prepared = preparedSource{}
	return prepared.config, prepared.serverUUID == serverUUID && time.Since(prepared.at) <= preparedSourceTTL
}

// changeSource repoints the server, and remembers the outcome.
func (r *Reconciler) changeSource(ctx context.Context, p *plan) error {
	to := p.want.Source
	changeCtx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	defer func() { r.deactivate(p.seized) }()
	followed, err := r.replaceSource(changeCtx, p)
	if err != nil {
		if !to.Asked && !p.Record.ChangeInProgress() && !isTransient(err) && r.opts.Server.Observe(ctx).Reachable {
			_, final := errors.AsType[dataError](err)
			r.memory.Update(func(m *Memory) {
				m.Followed, m.Refusal = p.Memory.Followed, Refusal{Primary: p.Record.ServerUUID, Final: final}
			})
		}
		return err
	}

	// Nothing else would let clients back onto a server that replicates, so the change is unfinished until then.
	if err := r.opts.Rejoiner.RestoreClientAccess(ctx); err != nil {
		return fmt.Errorf("%w: restore client access: %w", model.ErrCausePersists, err)
	}
	r.expectNegotiation(negotiationTime)
	r.memory.Update(func(m *Memory) {
		m.Followed, m.Refusal = followed, Refusal{}
		if p.Record.Stage() != "" && to.Node == p.Record.Node {
			m.Epoch = p.Record.RoleChange.StartEpoch
		}
	})
	started := Both
	if ConnectedTo(followed.Server, p.Server) { // no statement was needed
		started = runningThreads(p.Server)
	}
	r.updateIntent(func(i Intent) Intent {
		i.Change = SourceChange{}
		if !i.Until {
			i.Stopped = i.Stopped.without(started.without(r.keptLocked()))
		}
		return i
	})

	r.deactivate(p.seized)
	if to.For != RoleChange {
		return nil
	}
	// Without this wait, the watchdog would report a receiver that is still connecting as a fault.
	return retry.Until(ctx, connectTimeout, pollInterval, func() (bool, error) {
		obs := r.opts.Server.Observe(ctx)
		if ConnectedTo(followed.Server, &obs) {
			return true, nil
		}
		return !runningThreads(&obs).Receiver, fmt.Errorf("it does not replicate from %s yet: `resilver status` says why", to.Node)
	})
}

// isTransient reports whether a failure is expected to pass by itself.
func isTransient(err error) bool {
	passes := errors.Is(err, model.ErrCausePersists) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) ||
		errors.Is(err, ErrHeld) || mysql.IsInterrupted(err)
	return passes && !errors.Is(err, mysql.ErrLoginRefused)
}

// replaceSource checks the change, and runs its statements. Nothing is changed if a check fails.
func (r *Reconciler) replaceSource(ctx context.Context, p *plan) (Followed, error) {
	to := p.want.Source
	source, err := r.querySource(ctx, to.Node)
	if err != nil {
		return Followed{}, err
	}
	if uuid := source.Observation.ServerUUID; ConnectedTo(uuid, p.Server) && !p.Server.Writable() {
		return Followed{Address: p.Server.Source().Address(), Server: uuid}, nil
	}

	config, prepared := r.takePrepared(source.Observation.ServerUUID)
	if !prepared {
		if config, err = r.opts.Rejoiner.SourceFor(ctx, *p.Server, &source.PeerState, r.opts.View(), r.RemovedSettings()); err != nil {
			return Followed{}, err
		}
		if p.Server, source, err = r.observeBoth(ctx, to.Node); err != nil { // the logins may have been slow
			return Followed{}, err
		}
	}
	if p.Server.Writable() {
		return Followed{}, errors.New("mysqld is writable")
	}

	change, config := describeChange(p, config)
	statement, err := r.checkChange(p, source, change, config)
	if err == nil {
		err = r.beginChange(ctx, p, change)
	}
	if err == nil {
		err = r.setSemiSyncForChange(ctx, p)
	}
	if err == nil {
		// Skip the primary's errant transactions that change no data. They must not be replicated, because one of them may
		// set a password that is meant for that node only.
		err = r.opts.Server.InjectEmptyTransactions(ctx, source.SkippableGTIDs())
	}
	if err == nil {
		err = statement(ctx)
	}
	if err != nil {
		return Followed{}, cmp.Or(context.Cause(ctx), err)
	}
	return Followed{Address: config.Address(), Server: source.Observation.ServerUUID}, nil
}

// observeBoth observes the server, and then its new source.
func (r *Reconciler) observeBoth(ctx context.Context, node string) (*state.Observation, *newSource, error) {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return &obs, nil, fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	}
	source, err := r.querySource(ctx, node)
	return &obs, source, err
}

// describeChange returns the change for the Intent, and config with the settings that an earlier attempt has removed.
func describeChange(p *plan, config mysql.SourceConfig) (SourceChange, mysql.SourceConfig) {
	saved, current := p.Intent.Change.Settings, p.Server.Source()
	switch {
	case saved == nil:
	case current == nil: // the channel was reset, but not configured again
		restored := *saved
		restored.Host, restored.Port = config.Host, config.Port
		restored.User, restored.Password, restored.FallbackLogins = config.User, config.Password, config.FallbackLogins
		config = restored
	case current.Address() == saved.Address(): // the filters are set last, and may be missing
		config.Filters = saved.Filters
	}

	to := p.want.Source
	change := SourceChange{Primary: to.Node, Host: config.Host, Port: config.Port}
	if saved != nil || current != nil {
		change.Settings = new(withoutLogins(config))
	}
	if to.ForRoleChange {
		change.Repoint = &to.Options
	}
	return change, config
}

func withoutLogins(config mysql.SourceConfig) mysql.SourceConfig {
	config.Password, config.FallbackLogins = secret.Secret{}, nil
	return config
}

// checkChange returns the statements of a change, or why it must not be made.
func (r *Reconciler) checkChange(
	p *plan, source *newSource, change SourceChange, config mysql.SourceConfig,
) (statement func(context.Context) error, err error) {
	keepsChannel := change.Repoint != nil && change.Settings != nil
	var allowed model.RepointOptions
	if keepsChannel {
		allowed = *change.Repoint
	}

	errant, discard, err := r.checkNoDataLoss(p.Server, source, allowed)
	if err == nil && (!p.isHalfConfigured() || p.want.Source.Asked) {
		// Once the old source is gone, a receiver that fails is better than none: the watchdog rebuilds such a replica.
		err = checkNotPurged(source.node, &source.PeerState, *p.Server)
	}
	start := startPosition{address: config.Address(), serverUUID: source.Observation.ServerUUID, executed: p.Server.Executed}
	if err := cmp.Or(err, checkCanCatchUp(source.Observation, *p.Server), r.checkNotRefused(source.node, start, p.Server)); err != nil {
		return nil, err
	}
	r.lastStart = start

	if !keepsChannel {
		return func(ctx context.Context) error { return r.opts.Server.ReplicateFrom(ctx, config) }, nil
	}
	opts := mysql.RepointOptions{LeaveApplierStopped: allowed.LeaveApplierStopped, HasErrant: errant != ""}
	if discard != "" {
		r.opts.Logger.Warn("discarding unapplied transactions of the failed primary, for which no client received an OK", "gtids", discard)
		opts.CheckApplied = func(ctx context.Context) error {
			obs, source, err := r.observeBoth(ctx, source.node)
			if err == nil {
				_, _, err = r.checkNoDataLoss(obs, source, allowed)
			}
			return err
		}
	}
	return func(ctx context.Context) error { return r.opts.Server.Repoint(ctx, config, opts) }, nil
}

// beginChange takes the threads from any job, and saves the Intent.
func (r *Reconciler) beginChange(ctx context.Context, p *plan, change SourceChange) error {
	to := p.want.Source
	if !to.Asked {
		var err error
		if p.seized, err = r.Seize(ctx, to.For); err != nil {
			return err
		}
		if record := r.opts.Primary(); record.Stage() == state.StageLeaseExpiring || record.Node != to.Node { // during the checks
			return heldError(RoleChange)
		}
	}
	r.busy.Store(true)
	r.memory.Update(func(m *Memory) { m.Refusal.Final = false }) // the data has passed the checks, so this change is continued

	before, primary := r.currentIntent(), r.primaryNode()
	catchesUp := to.Asked && to.For == RoleChange
	r.setIntent(func(i Intent) Intent {
		i.ReceiverWasStopped = i.ReceiverWasStopped && !to.Asked || catchesUp && (i.ReceiverWasStopped || p.operatorStoppedReceiver())
		i = i.withStopped(Set{Receiver: true, Applier: !to.Options.LeaveApplierStopped}, to.For, primary)
		i.Change = change
		return i
	})
	if !to.Asked || !to.For.canWait() {
		_ = r.saveIntent(saveTimeout)
	} else if err := r.requireSavedIntent(); err != nil {
		r.setIntent(func(Intent) Intent { return before })
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return nil
}

// setSemiSyncForChange gives the server the setting with which it connects to its new source. Replicating matters more
// than acknowledging, but only the replicas that the record lists may acknowledge.
func (r *Reconciler) setSemiSyncForChange(ctx context.Context, p *plan) error {
	switch semiSyncStep(p.want.Source.SemiSync, p.Server).Kind {
	case SemiSyncOff:
		if err := r.opts.Server.SetSemiSyncReplica(ctx, false); err != nil {
			return fmt.Errorf("%w: %s: %w", model.ErrCausePersists, SemiSyncOff, err)
		}
	case SemiSyncOn:
		if runningThreads(p.Server).Receiver { // it could reconnect to the old source with that setting
			if err := r.opts.Server.StopReceiver(ctx); err != nil {
				return err
			}
		}
		if r.opts.Server.SetSemiSyncReplica(ctx, true) != nil {
			r.RestoreSemiSync()
		}
	default:
	}

	if p.want.Source.For == RoleChange {
		r.opts.Failpoint("switch-follows")
	}
	return nil
}

// operatorStoppedReceiver reports whether the receiver was stopped on purpose, and not by resilver. A server without a
// source, such as a former primary, has no receiver to stop.
func (s *Situation) operatorStoppedReceiver() bool {
	return s.Server.Source() != nil && !startedThreads(s.Server).union(s.Intent.Stopped).Receiver
}
