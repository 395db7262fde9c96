package rebuild

import (
	"context"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/stall"
	"resilver/watchdog/sys/statedir"
)

const (
	// requiredAdvances is how often the executed GTID set must grow while both threads run. Once is not enough,
	// because parallel workers apply a few transactions before they fail again.
	requiredAdvances = 2
	// repairWatchTime is how long a lagging replica is watched after a row repair, in case it stops on another row.
	repairWatchTime = 20 * time.Second
	// idleWatchTime is how long both threads must run on a replica that has had nothing to apply. They report
	// that they are running before the source has sent its first event or error.
	idleWatchTime = time.Second
	// fetchOnlyStallFactor, multiplied by verify.stall, is how long fetching without applying counts as progress.
	fetchOnlyStallFactor = 10
	// maxStatementTime bounds the wait for a statement that changes no rows. Writing the relay log also looks like
	// work, so a hung statement cannot be recognised while the primary writes.
	maxStatementTime = 24 * time.Hour
)

// verify checks that the new server works, and only then admits clients. Both replication threads must run, and the
// server must have the transaction at which replication had failed. Its server_uuid and file ownership must be correct,
// and it must have no errant transactions.
func (r *Rebuild) verify(ctx context.Context) error {
	if err := r.awaitReplication(ctx); err != nil {
		return err
	}

	persisted, offline, err := r.originalAccess()
	if err != nil {
		return err
	}

	err = r.retryWhileUnavailable(ctx, r.opts.VerifyStall, func() error {
		if err := r.verifyIdentity(ctx); err != nil {
			return err
		}
		return r.opts.Server.BringOnline(ctx, persisted, offline)
	})
	if err != nil {
		return err
	}
	if err := statedir.Remove(mysqld.OfflineMarkerPath(r.opts.StateDir)); err != nil {
		return err
	}
	return r.updateJournal((*journal.Journal).EndDowntime)
}

// awaitReplication waits until replication is shown to work. Either the replica has caught up with the primary, or it
// is advancing and has the transaction at which replication had failed. The wait fails after r.opts.VerifyStall without
// progress. During a row repair, it also fails as soon as the SQL thread stops with an error.
func (r *Rebuild) awaitReplication(ctx context.Context) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}

	target := primary.Observation.Executed
	repairing := r.journal.At(state.StepRepair)
	started := time.Now()
	progress := catchUpProgress{stallTimeout: r.opts.VerifyStall, lastApplied: time.Now(), lastProgress: time.Now()}
	conn := newSourceConnection(r.recentlyPartitioned())
	defer r.setWaiting("", "")
	transactionAdvanced, stopWatching := r.watchLongTransaction(ctx)
	defer stopWatching()

	for {
		obs := r.opts.Server.Observe(ctx)
		running, threads := threadStatus(obs)
		progress.update(obs, time.Now())
		if running && transactionAdvanced(obs.Executed) {
			progress.resetTimers(time.Now())
		}

		watchingIdle := false
		if running {
			missing, err := gtidset.Subtract(target, obs.Executed)
			watchingRepair := repairing && time.Since(started) < repairWatchTime
			advancing := progress.advances >= requiredAdvances && !watchingRepair
			caughtUp := missing == "" && (time.Since(progress.runningSince) >= r.idleWatchPeriod() || r.hasApplied(obs))
			if err == nil && (caughtUp || advancing && r.pastFailedTransaction(obs)) {
				return nil
			}
			// A replica with nothing to apply is watched for the whole idleWatchPeriod, even past the stall timeout.
			watchingIdle = err == nil && missing == ""
		}

		src := obs.Source()
		applierFailed := src != nil && src.Applier.Running == state.ThreadStopped && src.Applier.Errno != 0
		if repairing && applierFailed {
			return &mysql.ApplierError{Reason: threads}
		}

		pollStarted := time.Now()
		if partitioned := r.pollSourceConnection(ctx, conn, obs); partitioned {
			progress.resetTimers(time.Now())
		}
		progress.extendStallTimeout(time.Since(pollStarted))
		if progress.stalled(time.Now()) && !watchingIdle {
			return fmt.Errorf("no progress within %s: %s", r.opts.VerifyStall, threads)
		}

		if err := r.sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// watchLongTransaction returns a function, advanced, that reports whether the SQL thread has made progress since the
// previous sample. Its argument is the server's executed GTID set. Work within one transaction counts as progress too,
// such as an ALTER TABLE that takes longer than r.opts.VerifyStall. The function samples the server at most once a
// second, and returns false in between. Call stop when it is no longer needed.
func (r *Rebuild) watchLongTransaction(ctx context.Context) (advanced func(executed string) bool, stop func()) {
	home := service.DataHomeDir(r.journal.Live.Path, r.journal.Paths)
	pid := func(context.Context) int { return service.LockHolder(home) }
	unreported := stall.WithObserver(ctx, func(stall.Status) {}) // this I/O must not extend the step's deadline
	watch := stall.Options{Activity: "replication", PID: pid, Timeout: r.opts.VerifyStall}
	working, stopWatch := stall.Watch(unreported, watch)

	var progress mysqld.ApplyProgress
	started, sampledAt := time.Now(), time.Now()
	return func(executed string) bool {
		if time.Since(sampledAt) < clusterPollInterval {
			return false
		}
		sampledAt = time.Now()

		first := progress.AdvancedAt.IsZero()
		work, _ := r.opts.Server.ApplierWork(ctx)        // after an error, only commits count as progress
		if working.Err() != nil && !work.RunsStatement { // the server was merely idle
			stopWatch()
			working, stopWatch = stall.Watch(unreported, watch)
		}

		progress.Update(executed, work, working.Err() == nil && time.Since(started) < maxStatementTime, sampledAt)
		return !first && progress.AdvancedAt.Equal(sampledAt)
	}, func() { stopWatch() }
}

// idleWatchPeriod returns how long both replication threads must keep running before a replica with nothing to apply
// counts as working. It returns 0 if the replica was healthy before the rebuild. Such a replica has no fault that could
// recur, and waiting would double its downtime.
func (r *Rebuild) idleWatchPeriod() time.Duration {
	if r.journal.Record.Cause.Class == state.ClassHealthy {
		return 0
	}
	return idleWatchTime
}

// hasApplied reports whether the server has replicated a transaction since it was cloned or rolled back.
// r.journal.Executed is the GTID set that it started with. After a row repair the result is always true once the server
// has caught up, because it has then applied the transaction that had failed.
func (r *Rebuild) hasApplied(obs state.Observation) bool {
	applied, err := gtidset.Subtract(obs.Executed, r.journal.Executed)
	return err == nil && applied != ""
}

// pastFailedTransaction reports whether the server has the transaction at which replication had failed. It also returns
// true if no such transaction is known. A growing GTID set alone does not prove this: a clone may be older than the
// fault, and parallel workers apply other transactions meanwhile.
func (r *Rebuild) pastFailedTransaction(obs state.Observation) bool {
	failed := r.journal.Record.Cause.GTID
	if failed == "" {
		return true
	}
	missing, err := gtidset.Subtract(failed, obs.Executed)
	return err == nil && missing == ""
}

// threadStatus reports whether both replication threads run, and describes their state.
func threadStatus(obs state.Observation) (bool, string) {
	src := obs.Source()
	if !obs.Reachable || src == nil {
		return false, fmt.Sprintf("%d replication sources %s", len(obs.Sources), obs.Err)
	}
	threads := fmt.Sprintf("I/O thread %s, SQL thread %s: %s%s",
		src.Receiver.Running, src.Applier.Running, src.Receiver.Message, src.Applier.Message)
	return src.Receiver.Running == state.ThreadRunning && src.Applier.Running == state.ThreadRunning, threads
}

// restartMayHelp reports whether a replication thread has stopped on an error for which a restart is the first recovery
// step, such as a disk that was full for a moment. A thread that was stopped without an error must stay stopped.
func restartMayHelp(obs state.Observation) bool {
	src := obs.Source()
	if src == nil {
		return false
	}

	failed := false
	for _, thread := range []state.ThreadStatus{src.Receiver, src.Applier} {
		if thread.Running != state.ThreadStopped {
			continue
		}
		if thread.Errno == 0 {
			return false
		}
		failed = true
	}

	remedies := state.FromObservation(obs).Fault().ID.Remedies()
	return failed && len(remedies) > 0 && remedies[0] == state.RemedyRestart
}

// verifyIdentity checks that the new server has the expected server_uuid and file ownership, is read-only, and has
// no errant transactions.
func (r *Rebuild) verifyIdentity(ctx context.Context) error {
	obs := r.observeUntilReachable(ctx, r.opts.VerifyStall)
	if err := r.checkRebuiltServer(obs); err != nil {
		return err
	}

	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}

	confirmFor := max(r.opts.Policy().ErrantConfirm, time.Second)
	check := &gtids.ErrantCheck{Set: obs.Executed, ServerID: obs.ServerID}
	gtids.FindErrant(ctx, []*gtids.ErrantCheck{check}, primary.Observation,
		confirmFor, r.awaitPrimaryWithTimeout)
	if check.Err == nil && check.Errant != "" {
		return fmt.Errorf("the new server has errant transactions: %s", check.Errant)
	}
	return check.Err
}

// checkRebuiltServer checks that the new server is read-only, and has the expected server_uuid and file ownership.
func (r *Rebuild) checkRebuiltServer(obs state.Observation) error {
	switch {
	case !obs.Reachable:
		return fmt.Errorf("the new server is unreachable: %s", obs.Err)
	case obs.ServerUUID != r.journal.RebuiltUUID():
		return fmt.Errorf("server_uuid is %s, expected %s", obs.ServerUUID, r.journal.RebuiltUUID())
	case obs.Writable():
		return fmt.Errorf("%w: it is writable", errInUse)
	}
	return r.verifyOwnership()
}

// verifyOwnership checks that the new datadir has the owner and mode of the old one.
func (r *Rebuild) verifyOwnership() error {
	current, err := datadir.Inspect(r.journal.Live.Path)
	if err != nil {
		return err
	}
	old := r.journal.DatadirInfo
	if current.UID != old.UID || current.GID != old.GID || current.Mode != old.Mode {
		return fmt.Errorf("the datadir now has owner %d:%d and mode %o (was %d:%d and %o)",
			current.UID, current.GID, current.Mode, old.UID, old.GID, old.Mode)
	}
	return nil
}

// awaitPrimaryWithTimeout waits up to r.opts.VerifyStall for a writable primary, and returns its state.
func (r *Rebuild) awaitPrimaryWithTimeout(ctx context.Context) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, r.opts.VerifyStall)
	defer cancel()
	return r.awaitPrimary(ctx)
}

// catchUpProgress tracks whether a replica is advancing or has stalled.
type catchUpProgress struct {
	stallTimeout time.Duration
	executed     string    // executed GTIDs, as last seen with both threads running
	fetched      string    // retrieved GTIDs, likewise
	advances     int       // how often executed has changed since a thread was last seen not running
	runningSince time.Time // since when both threads have been running; zero if they are not
	lastApplied  time.Time // when executed last changed
	lastProgress time.Time // when the replica last applied or fetched something
}

// update records whether the replica has applied or fetched transactions since the previous observation. Fetching
// counts as progress too, because the executed GTID set does not change while a long transaction is applied. It counts
// only for a limited time after the last applied transaction. If a replication thread is not running, the count of
// advances starts again.
func (p *catchUpProgress) update(obs state.Observation, now time.Time) {
	if running, _ := threadStatus(obs); !running {
		p.executed = ""
		p.advances = 0
		p.runningSince = time.Time{}
		return
	}
	if p.runningSince.IsZero() {
		p.runningSince = now
	}
	if p.executed != "" && obs.Executed != p.executed {
		p.advances++
		p.lastApplied = now
		p.lastProgress = now
	}
	fetched := obs.Source().Retrieved
	if fetched != p.fetched && now.Sub(p.lastApplied) <= fetchOnlyStallFactor*p.stallTimeout {
		p.lastProgress = now
	}
	p.executed = obs.Executed
	p.fetched = fetched
}

// resetTimers records the given time as the replica's latest progress, which restarts the stall timeout. Callers use it
// in two cases: while the source is unreachable, and while the SQL thread works on a long transaction.
func (p *catchUpProgress) resetTimers(now time.Time) {
	p.lastApplied = now
	p.lastProgress = now
}

// extendStallTimeout postpones the stall timeout by d, the time that was spent reconnecting to the source. Restarting
// the I/O thread can itself block for as long as that timeout.
func (p *catchUpProgress) extendStallTimeout(d time.Duration) {
	p.lastApplied = p.lastApplied.Add(d)
	p.lastProgress = p.lastProgress.Add(d)
}

// stalled reports whether the replica has made no progress in catching up for longer than p.stallTimeout.
func (p *catchUpProgress) stalled(now time.Time) bool {
	return now.Sub(p.lastProgress) > p.stallTimeout
}

// sourceConnection tracks the new server's connection to its source during verification.
type sourceConnection struct {
	lastPoll           time.Time
	primaryUnavailable bool
	lastRestart        time.Time     // when a replication thread was last started
	restartInterval    time.Duration // minimum time until the next restart
}

// An I/O thread that cannot connect is restarted, because its own retries are a minute apart and eventually stop.
// The interval doubles each time, because a login may be slow, for example if the primary's DNS lookups time out.
const (
	minRestartInterval = 10 * time.Second
	maxRestartInterval = 80 * time.Second
)

// newSourceConnection returns the state for tracking a replica's connection to its source. Set the parameter
// partitioned after a recent network partition. The primary then starts out as unavailable, so that the I/O thread is
// restarted once the primary responds.
func newSourceConnection(partitioned bool) *sourceConnection {
	return &sourceConnection{
		lastPoll:           time.Now(),
		primaryUnavailable: partitioned,
		lastRestart:        time.Now(),
		restartInterval:    minRestartInterval,
	}
}

// recordRestart notes that a replication thread is being restarted now, and doubles the minimum time until the next
// restart.
func (c *sourceConnection) recordRestart() {
	c.lastRestart = time.Now()
	c.restartInterval = min(2*c.restartInterval, maxRestartInterval)
}

// pollSourceConnection restarts replication threads that need it, and returns true if the primary is unreachable. It
// checks at most once a second. It restarts the I/O thread when the primary returns or the thread stays disconnected,
// because the thread may have given up or be stuck on a dead connection. It also starts a thread that has stopped on an
// error that may be temporary, because nothing else does so during a rebuild.
func (r *Rebuild) pollSourceConnection(ctx context.Context, conn *sourceConnection, obs state.Observation) bool {
	if time.Since(conn.lastPoll) < clusterPollInterval {
		return conn.primaryUnavailable
	}

	conn.lastPoll = time.Now()
	_, err := r.findPrimary(ctx)
	if err != nil {
		conn.primaryUnavailable = true
		r.setWaiting("primary unavailable: "+err.Error(), "")
		return true
	}

	restartDue := time.Since(conn.lastRestart) >= conn.restartInterval
	switch {
	case conn.primaryUnavailable || restartDue && state.Disconnected(obs):
		conn.recordRestart()
		r.log.Info("restarting the I/O thread")
		if err := r.threads.Reconnect(ctx); err != nil {
			r.log.Warn("cannot restart the I/O thread", "error", err)
		}
	case restartDue && restartMayHelp(obs):
		conn.recordRestart()
		_, threads := threadStatus(obs)
		r.log.Info("starting the stopped replication threads", "threads", threads)
		if err := r.startThreads(ctx); err != nil {
			r.log.Warn("cannot start the replication threads", "error", err)
		}
	}

	conn.primaryUnavailable = false
	r.setWaiting("", "")
	return false
}
