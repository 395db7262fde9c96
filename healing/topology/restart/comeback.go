package restart

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

const (
	// stopRequestDelay is how long a server may keep answering after its service manager was asked to stop it.
	stopRequestDelay = 10 * time.Second
	// slowStopDelay replaces it if the outcome of the request is unknown, and only the sidecar would start mysqld
	// again. The service manager may be running a pre-stop hook.
	slowStopDelay = 2 * time.Minute
	// exitedGrace is how long a server that was started may be without a process. resumeGrace replaces it if the
	// service manager may still be preparing the start.
	exitedGrace = 10 * time.Second
	resumeGrace = 2 * time.Minute
	// maxCrashes is how often the service manager may see the new server die.
	maxCrashes = 2
	// threadsTimeout bounds the wait for both threads. It includes one reconnect at the default interval of 60 s.
	threadsTimeout = 90 * time.Second
	// semiSyncTimeout bounds the wait until a replica that has caught up acknowledges commits.
	semiSyncTimeout = time.Minute
)

// pollServer waits until mysqld answers. It gives up if the restart is cancelled, or if the service manager has given
// up on mysqld or has seen it crash repeatedly. It also gives up if no mysqld process has been running for longer than
// the grace period.
func (m *Manager) pollServer(ctx context.Context, grace time.Duration) error {
	lastRunning := time.Now()
	return retry.Until(ctx, noDeadline, pollInterval, func() (bool, error) {
		obs := m.opts.Server.Observe(ctx)
		if obs.Reachable {
			return true, nil
		}
		if err := m.checkNotCancelled(); err != nil {
			return true, err
		}

		status, err := m.opts.Instance.Service.Status(ctx)
		if err != nil {
			return time.Since(lastRunning) > resumeGrace, err
		}
		if status.Running {
			lastRunning = time.Now()
		}
		if status.GaveUp || status.Crashes >= maxCrashes || time.Since(lastRunning) > grace {
			return true, errors.New("it is not running")
		}
		return false, errors.New("it does not respond: " + obs.Err)
	})
}

// awaitServer waits until the new mysqld answers, for as long as its startup makes progress. grace is how long it
// tolerates that no mysqld process is running.
func (m *Manager) awaitServer(ctx context.Context, grace time.Duration) error {
	err := stall.Run(ctx, m.stallOptions("startup and recovery"), func(ctx context.Context) error { return m.pollServer(ctx, grace) })
	if errors.Is(err, errCancelled) {
		hint := "wait until mysqld on " + m.opts.Node + " has started, run `START REPLICA` there if replication is stopped, and check semi-sync with `resilver doctor`"
		return hintedError{fmt.Errorf("%w while mysqld was starting", err), hint}
	}
	if err != nil {
		return m.notStarted(ctx, err)
	}

	m.updateOrWarn(func(j *job) { j.Phase = model.RestartCatchingUp })
	return nil
}

// notStarted returns the error for a mysqld that did not start again, with a hint that says which log to read. It does
// not quote the error log, which may contain the values of options.
func (m *Manager) notStarted(ctx context.Context, cause error) error {
	j := m.current()
	status, _ := m.opts.Instance.Service.Status(ctx) // it only adds details
	if status.StartRefusal != "" {
		cause = errors.New(status.StartRefusal)
	} else if status.LastExit != "" && !status.Running {
		cause = fmt.Errorf("%w (%s)", cause, status.LastExit)
	}

	log := "the log of its service or container"
	switch {
	case filepath.IsAbs(j.ErrorLog) && j.ErrorLog != "/dev/stderr":
		log = j.ErrorLog
	case j.ErrorLog != "" && j.ErrorLog != "stderr" && j.ErrorLog != "/dev/stderr":
		log = filepath.Join(j.Datadir, j.ErrorLog)
	case status.Log != "":
		log = status.Log
	}
	hint := fmt.Sprintf("on %s, find mysqld's error in %s, correct the option files, and start mysqld", m.opts.Node, log)
	if errors.Is(cause, stall.ErrStalled) {
		hint = fmt.Sprintf("on %s, find what mysqld waits for in %s; rebuild.stall_timeout sets how long resilver waits", m.opts.Node, log)
	}
	return hintedError{fmt.Errorf("mysqld did not start again: %w", cause), hint}
}

// awaitReplica starts replication on the restarted server, and waits until the replica works as it did before. If it
// was replicating, it must catch up. If it also acknowledged semi-sync commits, it must do so again.
func (m *Manager) awaitReplica(ctx context.Context) error {
	if err := m.startReplication(ctx); err != nil {
		return fmt.Errorf("mysqld has restarted, but replication was not started: %w", err)
	}

	j := m.current()
	if !j.Replicating {
		return nil
	}
	if err := m.awaitCaughtUp(ctx); err != nil {
		return fmt.Errorf("mysqld has restarted, but has not caught up: %w", err)
	}

	if !j.Acknowledges {
		return nil
	}
	if err := m.awaitAcknowledging(ctx); err != nil {
		return fmt.Errorf("mysqld has restarted, but does not acknowledge commits: %w", err)
	}
	return nil
}

// startReplication starts the replication threads that ran before the restart, because mysqld does not start them under
// skip_replica_start. It also restores semi-sync that the operator had enabled at runtime, because the next node's
// restart relies on it. It fails if the server is writable, or a role change has begun.
func (m *Manager) startReplication(ctx context.Context) error {
	j := m.current()
	server := m.opts.Server

	return m.opts.Role.Exclusively(ctx, func(ctx context.Context) error {
		if err := m.checkRoleUnchanged(); err != nil {
			return err
		}
		obs := server.Observe(ctx)
		source := obs.Source()
		switch {
		case !obs.Reachable:
			return errors.New("it does not respond: " + obs.Err)
		case obs.Writable():
			return errors.New("it is writable")
		case source == nil:
			return errors.New("it has no source")
		}

		if j.Acknowledges && m.opts.Leases.State().Primary.ManagedSemiSync() == nil {
			m.opts.Replication.RestoreSemiSync()
		}

		if m.hold.Err() != nil { // a role change took control of the threads and has ended, perhaps before mysqld stopped
			m.hold = m.opts.Replication.Adopt(replication.Restart, j.threads())
		}
		return m.hold.Release(ctx) // this starts the threads
	})
}

// awaitThreads waits until the I/O and SQL threads both run, and returns the last probe. It fails after threadsTimeout,
// or if a thread has stopped with an error. It also fails if the restart is cancelled, or a switchover or failover
// intervenes.
func (m *Manager) awaitThreads(ctx context.Context) (obs state.Observation, err error) {
	err = retry.Until(ctx, threadsTimeout, pollInterval, func() (bool, error) {
		if err := m.checkMayWait(); err != nil {
			return true, err
		}

		obs = m.opts.Server.Observe(ctx)
		source := obs.Source()
		switch {
		case obs.BothThreadsRunning():
			return true, nil
		case source == nil:
			return false, errors.New("its replication status cannot be read")
		case source.Applier.Running == state.ThreadStopped && source.Applier.Errno != 0:
			return true, fmt.Errorf("the SQL thread has stopped with error %d", source.Applier.Errno)
		case source.Receiver.Errno != 0:
			return source.Receiver.Running == state.ThreadStopped, fmt.Errorf("the I/O thread has error %d", source.Receiver.Errno)
		}
		return false, errors.New("replication is not running")
	})
	return obs, err
}

// awaitCaughtUp waits until the replica's lag is within the configuration key verify.max_lag. It measures the lag in
// rounds: it reads the primary's position, and times how long the replica takes to reach it. The lag that the server
// reports is no use here, because it is 0 until the I/O thread has fetched the backlog. It fails if the rounds have not
// become shorter for the time in the configuration key rebuild.stall_timeout. It does not wait for a delayed or
// filtered replica to catch up.
func (m *Manager) awaitCaughtUp(ctx context.Context) error {
	obs, err := m.awaitThreads(ctx)
	if err != nil {
		return err
	}
	if source := obs.Source(); source.Delay > 0 || source.Filters != "" {
		return nil // it may never reach the primary's position
	}

	maxLag := max(time.Second, m.opts.Config().Verify.MaxLag)
	shortest, gainedAt := time.Duration(0), time.Now()
	for {
		began := time.Now()
		if err := m.awaitPrimaryPosition(ctx); err != nil {
			return err
		}

		lag := time.Since(began).Truncate(time.Second)
		switch {
		case lag <= maxLag:
			return nil
		case shortest == 0 || lag < shortest:
			shortest, gainedAt = lag, time.Now()
		case time.Since(gainedAt) > m.opts.Config().Rebuild.StallTimeout:
			return fmt.Errorf("it stays %s behind the primary", lag)
		}
	}
}

// awaitPrimaryPosition reads the primary's current GTID position, and waits until this replica has applied it. It fails
// if the replica stops making progress.
func (m *Manager) awaitPrimaryPosition(ctx context.Context) error {
	var position string
	err := retry.Until(ctx, threadsTimeout, pollInterval, func() (last bool, err error) {
		if err := m.checkMayWait(); err != nil {
			return true, err
		}
		record := m.opts.Leases.State().Primary
		if record == nil {
			return false, model.ErrNoQuorum
		}

		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		position, err = m.positionOf(ctx, record.Node)
		return err == nil, err
	})
	if err != nil {
		return err
	}

	return m.awaitPosition(ctx, position, m.awaitThreads)
}

// awaitAcknowledging waits until this replica acknowledges the primary's semi-sync commits again, or semi-sync has been
// turned off. It fails after semiSyncTimeout.
func (m *Manager) awaitAcknowledging(ctx context.Context) error {
	return retry.Until(ctx, semiSyncTimeout, pollInterval, func() (bool, error) {
		if err := m.checkMayWait(); err != nil {
			return true, err
		}

		f := m.gatherCluster(ctx)
		managed := f.cluster.Primary.ManagedSemiSync()
		switch {
		case f.primaryErr != nil:
			return false, f.primaryErr
		case !managed.InUse() && !f.primary.SemiSync.On:
			return true, nil // it was turned off meanwhile
		case !f.self.SemiSync.Replica || !f.acknowledges():
			return false, errors.New("its I/O thread does not use semi-sync")
		case managed != nil && !managed.Protected() && !managed.ForeignClient:
			return false, errors.New(managed.UnprotectedReason())
		}
		return true, nil
	})
}
