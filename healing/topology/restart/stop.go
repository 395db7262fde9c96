package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

// markDownDelay is how long load balancers get to notice that the health check fails. The shipped HAProxy
// configuration needs two checks, a second apart.
const markDownDelay = 3 * time.Second

// restart takes the replica out of service, restarts mysqld, and waits until the replica is back.
func (m *Manager) restart(ctx context.Context, lease model.Lease) error {
	if err := m.drain(ctx); err != nil {
		return err
	}
	m.opts.Failpoint("restart.drained")

	// A failover may have begun meanwhile, or the other semi-sync replica may have failed.
	f := m.gatherCluster(ctx)
	if err := f.requireReplica(); err != nil {
		return notStopped(err)
	}
	if err := f.checkSemiSync().err(); err != nil && !m.current().MayBlockCommits {
		return notStopped(err)
	}

	// Stop acknowledging commits. After rejoinSemiSync, the primary may make this node a semi-sync replica again as
	// soon as the node has caught up.
	rejoinSemiSync, err := m.opts.Role.LeaveSemiSync(ctx)
	if err != nil {
		return notStopped(err)
	}
	defer rejoinSemiSync()

	if err := m.holdThreads(ctx); err != nil {
		return notStopped(err)
	}
	process, err := m.prepare(ctx, lease)
	if err != nil {
		return notStopped(err)
	}
	defer process.Close()

	if err := m.replaceProcess(ctx, process); err != nil {
		if !process.Identity().Exited() && m.opts.Server.Observe(ctx).Reachable {
			return notStopped(err)
		}
		return m.notStarted(ctx, err)
	}
	m.opts.Failpoint("restart.started")

	if err := m.awaitServer(ctx, exitedGrace); err != nil {
		return err
	}
	rejoinSemiSync()
	return m.awaitReplica(ctx)
}

var errNotStopped = errors.New("mysqld was not stopped")

// notStopped marks err as a failure that ended the restart before mysqld was stopped.
func notStopped(err error) error { return fmt.Errorf("%w: %w", errNotStopped, err) }

// drain lets clients leave before mysqld is stopped. The node's health check has been failing since the restart began,
// and drain first gives load balancers time to notice that. It then waits for client transactions to end, for as long
// as the configuration key policy.drain_timeout allows. It does neither if that timeout is 0.
func (m *Manager) drain(ctx context.Context) error {
	timeout := m.opts.Config().Policy.DrainTimeout
	if timeout == 0 {
		return nil
	}
	if err := retry.Wait(ctx, markDownDelay); err != nil {
		return err
	}

	_ = retry.Until(ctx, timeout, pollInterval, func() (bool, error) {
		open, err := m.opts.Server.ClientTransactions(ctx)
		return err != nil || len(open) == 0, nil
	})
	return ctx.Err()
}

// prepare gets mysqld ready to be stopped, and returns its process, which the caller must close. It saves the process's
// identity, has the relay log applied if necessary, and repeats the safety checks.
func (m *Manager) prepare(ctx context.Context, lease model.Lease) (*service.Process, error) {
	obs := m.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return nil, errors.New("it does not respond: " + obs.Err)
	}
	variables, err := m.opts.Server.Variables(ctx, "log_error", "innodb_data_home_dir")
	if err != nil {
		return nil, err
	}
	process, err := m.opts.Instance.Find(ctx, obs)
	if err != nil {
		return nil, err
	}

	err = m.update(func(j *job) {
		j.Phase, j.Process, j.ErrorLog = model.RestartRestarting, process.Identity(), variables["log_error"]
		j.DataHome = service.DataHomeDir(obs.Datadir, variables)
	})
	if err == nil {
		err = m.applyRelayLog(ctx)
	}
	if err == nil {
		m.opts.Failpoint("restart.prepared")
		err = m.recheck(ctx, lease)
	}
	if err != nil {
		return nil, errors.Join(err, process.Close())
	}
	return process, nil
}

// applyRelayLog stops the I/O thread of a semi-sync replica, and waits until the SQL thread has applied the relay log.
// A restart may discard that log, and with it commits that the replica has acknowledged. It does nothing unless
// mustApplyRelayLog says so. In particular, it does nothing if resilver manages semi-sync, because resilver has then
// made sure that another replica has those commits.
func (m *Manager) applyRelayLog(ctx context.Context) error {
	if !m.mustApplyRelayLog() {
		return nil
	}

	if err := m.hold.StopReceiver(ctx); err != nil {
		return err
	}
	obs := m.opts.Server.Observe(ctx)
	if obs.Source() == nil {
		return errors.New("its replication status cannot be read")
	}

	err := m.awaitPosition(ctx, obs.Source().Retrieved, func(ctx context.Context) (state.Observation, error) {
		obs := m.opts.Server.Observe(ctx)
		if source := obs.Source(); source != nil && source.Applier.Running == state.ThreadStopped {
			return obs, errors.New("it has stopped")
		}
		return obs, m.checkMayWait()
	})
	if err != nil {
		return fmt.Errorf("the SQL thread has not applied the relay log: %w", err)
	}
	return nil
}

// mustApplyRelayLog reports whether the I/O thread must be stopped, and the relay log applied, before the restart. That
// is so for a running semi-sync replica, because a restart may discard commits that it has acknowledged. It is not
// needed if resilver manages semi-sync, because another replica then has those commits.
func (m *Manager) mustApplyRelayLog() bool {
	j := m.current()
	return j.Acknowledges && j.Replicating && m.opts.Leases.State().Primary.ManagedSemiSync() == nil
}

// holdThreads takes exclusive control of the replication threads (m.hold), and records which of them should be running.
// Those are started again however the restart ends. A switchover or failover can take that control away.
func (m *Manager) holdThreads(ctx context.Context) error {
	err := replication.RetryWhileHeld(ctx, func() (err error) {
		m.hold, err = m.opts.Replication.Take(replication.Restart)
		return err
	})
	if err != nil {
		return err
	}

	// Probe again. While the restart waited, an operator may have stopped a thread, or another operation of resilver
	// may have started one.
	obs := m.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New("it does not respond: " + obs.Err)
	}
	wanted := m.opts.Replication.WantedRunning(&obs)
	m.updateOrWarn(func(j *job) {
		j.Receiving, j.Applying = wanted.Receiver, wanted.Applier
		j.Replicating = j.Replicating && wanted == replication.Both
	})
	return m.hold.Keep(m.current().threads())
}

// recheck is the last step before mysqld is stopped. It confirms that this node is still a replica, and that the
// restart was not cancelled. The restart must also still hold the rebuild lease, and have exclusive control of the
// replication threads. A promotion is recorded in Raft before it begins, so this check would see one. Finally, recheck
// arranges for mysqld to start read-only.
func (m *Manager) recheck(ctx context.Context, lease model.Lease) error {
	if err := m.gatherCluster(ctx).requireReplica(); err != nil {
		return err
	}
	if err := cmp.Or(context.Cause(lease.Context()), m.hold.Err(), m.checkNotCancelled()); err != nil {
		return err
	}
	return m.opts.Instance.HoldReadOnlyStart(mysqld.ForRestart)
}

// replaceProcess has the service manager stop the mysqld process and start a new one. It uses a single restart request
// if the service manager supports that, and otherwise a stop and a start.
func (m *Manager) replaceProcess(ctx context.Context, process *service.Process) error {
	manager := m.opts.Instance.Service
	if restarter, ok := manager.(service.Restarter); ok {
		if err := restarter.Restart(ctx, process); !errors.Is(err, service.ErrNoRestart) {
			return err
		}
	}

	if err := m.update(func(j *job) { j.NeedsStart = true }); err != nil {
		return err
	}

	// Ignore cancellation: a sidecar that is told to exit must still start mysqld again. The stop request and the start
	// request have their own timeouts.
	ctx = context.WithoutCancel(ctx)
	stopErr := manager.Stop(ctx, process, service.Shutdown)
	m.opts.Failpoint("restart.stopped")
	if stopErr != nil && m.survivesStop(ctx, stopRequestDelay) {
		return errors.Join(stopErr, m.start(ctx))
	}
	return m.start(ctx)
}

// start asks the service manager to start mysqld after a stop request, and records that no start is pending any longer
// (NeedsStart). It must be called even if the old mysqld still runs. After a stop request, an older release of
// resilver's supervisor does not start mysqld again until it gets a start request.
func (m *Manager) start(ctx context.Context) error {
	if m.current().Process.Exited() {
		m.awaitStopNoticed(ctx)
	}
	if err := m.opts.Instance.Service.Start(ctx); err != nil {
		return err
	}
	m.updateOrWarn(func(j *job) { j.NeedsStart = false })
	return nil
}

// awaitStopNoticed waits until the service manager no longer reports the old process as running, because a start does
// nothing until then. It also returns if another mysqld already answers.
func (m *Manager) awaitStopNoticed(ctx context.Context) {
	_ = retry.Until(ctx, slowStopDelay, pollInterval, func() (bool, error) {
		status, err := m.opts.Instance.Service.Status(ctx)
		return err != nil || !status.Running || m.opts.Server.Observe(ctx).Reachable, nil
	})
}

// survivesStop waits for the outcome of a request to stop mysqld, and reports whether the old process is still running.
// It returns false once the process has exited. It returns true if the shutdown stalls, or if the process keeps
// answering queries for longer than the grace period. Cancelling the restart does not shorten the wait, because that
// does not withdraw the stop request.
func (m *Manager) survivesStop(ctx context.Context, grace time.Duration) bool {
	process := m.current().Process
	lastSilent := time.Now()

	ctx, stop := stall.Watch(ctx, stall.Options{Activity: "shutdown", PID: stall.Process(process.PID), Timeout: service.ShutdownStallTimeout})
	defer stop()

	_ = retry.Until(ctx, noDeadline, pollInterval, func() (bool, error) {
		if !m.opts.Server.Observe(ctx).Reachable {
			lastSilent = time.Now()
		}
		if m.checkRoleUnchanged() != nil {
			grace = stopRequestDelay // a failover may need this replica's I/O thread
		}
		return process.Exited() || time.Since(lastSilent) > grace, nil
	})
	return !process.Exited()
}

// resume completes a restart that an earlier sidecar process began. It never stops mysqld.
func (m *Manager) resume(ctx context.Context) error {
	j := m.current()
	m.opts.Logger.Info("resuming an interrupted restart", "restart", j.ID, "phase", j.Phase)
	interrupted := hintedError{notStopped(errors.New("the sidecar was restarted")), "run the command again"}
	if j.Phase == model.RestartDraining {
		return interrupted
	}

	// The earlier process may have asked for mysqld to be stopped. Wait to see whether it does stop.
	grace := stopRequestDelay
	if j.NeedsStart {
		grace = slowStopDelay
	}
	survived := m.survivesStop(ctx, grace)
	if err := ctx.Err(); err != nil {
		return err
	}
	if j.NeedsStart {
		if err := m.start(ctx); err != nil {
			return m.notStarted(ctx, err)
		}
	}
	if survived {
		return interrupted
	}

	if err := m.awaitServer(ctx, resumeGrace); err != nil {
		return err
	}
	return m.awaitReplica(ctx)
}

// checkRoleUnchanged fails if a failover has begun, or has promoted this node. The restart then gives way to it.
func (m *Manager) checkRoleUnchanged() error {
	record := m.opts.Leases.State().Primary
	switch {
	case record.ChangeInProgress():
		return errors.New(record.RoleChange.Condition().Message())
	case record != nil && record.Node == m.opts.Node:
		return errors.New("it has become the primary")
	}
	return nil
}
