package role

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file prepares a planned stop of the local mysqld, so that clients do not have to wait for a failover. Nothing
// in it is needed for safety: if the stop interrupts a switchover, that ends as if mysqld had died.

const (
	// ShutdownTimeout is the longest that a stop should wait for [Reconciler.PrepareShutdown].
	ShutdownTimeout = 30 * time.Second

	// shutdownStartTimeout bounds everything before a switchover begins, including the first catch-up.
	shutdownStartTimeout = 15 * time.Second
	// shutdownQuorumTimeout is how long a stop waits for a quorum.
	shutdownQuorumTimeout = 3 * time.Second
	// shutdownStatusTimeout replaces switchoverStatusTimeout, so that a frozen replica does not use up all the time.
	shutdownStatusTimeout = 4 * time.Second
	// shutdownDeadNodeTimeout replaces switchoverStatusTimeout for a node that gossip reports as dead.
	shutdownDeadNodeTimeout = time.Second
	// shutdownDrainTimeout caps policy.drain_timeout.
	shutdownDrainTimeout = 10 * time.Second
	// shutdownLeaveTimeout bounds leaving managed semi-sync.
	shutdownLeaveTimeout = 5 * time.Second
	// shutdownAttempts is how often a switchover is tried. A candidate may itself be stopped during an attempt.
	shutdownAttempts = 3
	// settleTime is how long after a role change the nodes' reports may still be outdated.
	settleTime = 5 * time.Second
)

// plannedStop remembers that a mysqld is about to be stopped. It ends when that process does, or after a timeout in
// case the stop never comes.
type plannedStop struct {
	mu     sync.Mutex
	run    state.Run // zero if no stop is planned
	since  time.Time
	rejoin func() // lets the node acknowledge commits again; may be nil
}

// begin notes that this mysqld is about to be stopped.
func (p *plannedStop) begin(run state.Run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.run = run
	p.since = time.Now()
}

// pending reports whether a stop of mysqld has been announced and has not ended yet.
func (p *plannedStop) pending() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.run.Known()
}

// rejoinAtEnd arranges for the function rejoin to be called when the planned stop of mysqld has ended. That function
// lets the node acknowledge semi-sync commits again. It is called at once if no stop is planned, or if another function
// is already registered.
func (p *plannedStop) rejoinAtEnd(rejoin func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.run.Known() || p.rejoin != nil {
		rejoin()
		return
	}
	p.rejoin = rejoin
}

// endIfOver ends the planned stop of mysqld if obs shows that mysqld has been restarted, or if the stop has timed out.
// It then calls p.rejoin, if set, which lets the node acknowledge semi-sync commits again.
func (p *plannedStop) endIfOver(obs *state.Observation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	restarted := obs.Reachable && obs.At.After(p.since) && !p.run.Same(obs.Run())
	if !p.run.Known() || !restarted && time.Since(p.since) < 2*ShutdownTimeout {
		return
	}

	p.run = state.Run{}
	if p.rejoin != nil {
		p.rejoin()
		p.rejoin = nil
	}
}

// WorkInProgress describes the step that a restart of this sidecar would interrupt, or returns "" if there is none.
func (r *Reconciler) WorkInProgress() string {
	if r.plannedStop.pending() {
		return "mysqld is being stopped"
	}
	if record := r.record(); record.Stage() == state.StageDemoting || record.Restoring() != nil {
		return record.RoleChange.Condition().Message()
	}
	return ""
}

// PrepareShutdown prepares the cluster for a stop of the local mysqld, and must be called right before that stop. From
// then on no switchover promotes this node. If handOver is set, a primary switches over to a replica, and the node
// stops acknowledging commits under managed semi-sync, so that no commit waits for it. The caller must stop mysqld
// whatever the result, and after [ShutdownTimeout] at the latest.
func (r *Reconciler) PrepareShutdown(ctx context.Context, handOver bool) model.ShutdownResult {
	obs := r.opts.Server.Observe(ctx)
	if record := r.record(); handOver && !obs.Reachable && record != nil && record.Node == r.opts.Node {
		return model.ShutdownResult{Reason: "mysqld is unreachable: " + obs.Err}
	}
	if !obs.Reachable || r.opts.OutOfService() {
		return model.ShutdownResult{}
	}
	r.plannedStop.begin(obs.Run())
	if !handOver {
		return model.ShutdownResult{}
	}

	switchover, err := r.handOverForShutdown(ctx)
	if err == nil {
		r.leaveForShutdown(ctx)
	} else if record := r.record(); record != nil && record.Node == r.opts.Node {
		return model.ShutdownResult{Reason: err.Error()}
	}
	return model.ShutdownResult{Switchover: switchover}
}

// handOverForShutdown makes sure that this node is not the primary, with a switchover if it is. It tries up to
// shutdownAttempts times, and returns the result if a switchover has completed. It fails without a quorum, if resilver
// is paused on the cluster or on this primary, or if the role could not be moved.
func (r *Reconciler) handOverForShutdown(ctx context.Context) (switchover *model.SwitchoverResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, shutdownStartTimeout)
	defer cancel()

	for range shutdownAttempts {
		record, recordErr := r.awaitSettledRecord(ctx)
		if recordErr != nil {
			return nil, recordErr
		}
		isPrimary := record != nil && record.Node == r.opts.Node
		for _, pause := range r.opts.Consensus.State().Pauses {
			// A pause of this node is ignored if it is a replica. Operators often pause a replica before they stop it,
			// and it must still leave semi-sync so that commits do not wait for it.
			if pause.Node == "" || isPrimary && pause.Node == r.opts.Node {
				return nil, errors.New("resilver is paused by " + pause.By)
			}
		}
		if !isPrimary {
			return nil, nil
		}

		var result model.SwitchoverResult
		result, err = r.Switchover(ctx, model.SwitchoverRequest{By: state.ByShutdown, Epoch: record.Epoch, ForShutdown: true})
		switch {
		case err == nil && result.WriteDowntimeSeconds != nil:
			return &result, nil
		case err == nil:
			err = errors.New(refusalReason(&result))
			if time.Since(record.Since.Time).Abs() > settleTime || retry.Wait(ctx, time.Second) != nil {
				return nil, err
			}
		case r.record().Node != r.opts.Node:
			r.opts.Logger.Warn("the switchover before the shutdown is not complete yet", "error", err)
			return nil, nil
		case errors.Is(err, mysql.ErrStatementTimeout), ctx.Err() != nil:
			return nil, err // another attempt would block writes again, and fail in the same way
		}
	}
	return nil, err
}

// awaitSettledRecord confirms the primary record with a quorum, and returns it once no role change to or from this node
// is in progress.
//
// The caller has already marked the stop of mysqld as planned, which makes this node's WaitForPosition fail. So a
// switchover to this node cannot be missed: either it shows in the confirmed record, or it fails at that call.
func (r *Reconciler) awaitSettledRecord(ctx context.Context) (*state.PrimaryRecord, error) {
	quorumCtx, cancel := context.WithTimeout(ctx, shutdownQuorumTimeout)
	defer cancel()
	if err := r.confirmRecord(quorumCtx); err != nil {
		return nil, fmt.Errorf("confirm the primary with a quorum: %w", err)
	}

	var record *state.PrimaryRecord
	err := retry.Until(ctx, shutdownStartTimeout, serverPollInterval, func() (bool, error) {
		record = r.record()
		if record.ChangeInProgress() && (record.Node == r.opts.Node || record.RoleChange.To == r.opts.Node) {
			return false, errors.New(record.RoleChange.Condition().Message())
		}
		return true, nil
	})
	return record, err
}

// refusalReason lists why a switchover was refused.
func refusalReason(result *model.SwitchoverResult) string {
	var reasons []string
	for _, guard := range model.Failing(result.Guards) {
		reasons = append(reasons, guard.Reason)
	}
	for _, candidate := range result.Ineligible {
		reasons = append(reasons, candidate.Reasons...)
	}
	return strings.Join(reasons, "; ")
}

// leaveForShutdown makes this replica stop acknowledging semi-sync commits until the planned stop of its mysqld has
// ended. Otherwise, if it is the only semi-sync replica, commits would block for the time in the configuration key
// policy.failover_after. A failover would also have to wait for this replica while its host is down.
//
// mysqld may run for a while yet. So the request to stay out stands whatever the result: the primary must not enlist
// this replica meanwhile, and can still release it if it was too slow to do so here.
func (r *Reconciler) leaveForShutdown(ctx context.Context) {
	if r.record().ManagedSemiSync() == nil {
		return
	}
	r.plannedStop.rejoinAtEnd(r.opts.Standing.stayOutOfSemiSync())

	ctx, cancel := context.WithTimeout(ctx, shutdownLeaveTimeout)
	defer cancel()
	if err := r.leaveSemiSync(ctx); err != nil {
		r.opts.Logger.Warn("this replica stops before it has left semi-sync; commits may wait for it", "error", err)
	}
}
