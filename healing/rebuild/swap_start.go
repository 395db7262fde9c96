package rebuild

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"resilver/config/secret"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
	"resilver/watchdog/sys/statedir"
)

// swap exchanges the clone and the live datadir. It ignores its context and has no deadline. Undoing a swap takes the
// same renames on the same disk, so giving up halfway would only extend the downtime. The swap is undone only after an
// error.
func (r *Rebuild) swap(context.Context) error { return r.journaledSwap().Apply() }

// journaledSwap returns the exchange of the live and the staged datadir, set up to record its renames in the journal
// and to call the hooks for crash tests.
func (r *Rebuild) journaledSwap() *swap.Swap {
	exchange := r.journal.JournaledSwap(r.updateJournal, func(point string) {
		if r.journal.Wiping() {
			r.opts.Failpoint("wipe.moving")
		} else {
			r.opts.Failpoint("swap." + point)
		}
	})
	exchange.Log = r.log
	return exchange
}

// start starts mysqld on the new data. If mysqld crashes maxStartCrashes times or its startup stalls, start fails and
// the datadir swap is reverted. If the service manager is unreachable, start waits for it, because a revert would need
// it too.
func (r *Rebuild) start(ctx context.Context) error {
	r.opts.Replication.ForgetIntent()

	unmarkErr := datadir.UnmarkNoStart(r.journal.Live.Path)
	unlockErr := r.locks.ReleaseIn(r.journal.Swap().DataHomeDir())
	if err := errors.Join(unmarkErr, unlockErr); err != nil {
		return err
	}

	started := time.Now()
	logged := false
	for {
		err := r.opts.Service.Start(ctx)
		if err == nil {
			return r.withStartupErrors(r.awaitNewServer(ctx), started)
		}
		if !errors.Is(err, service.ErrUnreachable) {
			return err
		}

		if !logged {
			r.log.Warn("cannot start the new server; will retry", "error", err)
			logged = true
		}
		if retry.Wait(ctx, serverPollInterval) != nil {
			return err
		}
	}
}

// withStartupErrors adds the messages from mysqld's error log to err, a failure to start mysqld. If the start timed out
// or stalled and mysqld logged no error, it instead adds which configuration key to increase.
func (r *Rebuild) withStartupErrors(err error, started time.Time) error {
	if err == nil || r.processCtx.Err() != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(r.processCtx, 5*time.Second)
	defer cancel()
	timedOut := errors.Is(err, errTimedOut)
	stalled := errors.Is(err, stall.ErrStalled)
	if logged := r.opts.StartupErrors(ctx, r.journal.Live.Path, r.journal.Paths["log_error"], started, !timedOut && !stalled); logged != "" {
		return fmt.Errorf("%w; mysqld logged: %s", err, logged)
	}

	if stalled {
		return fmt.Errorf("%w; mysqld logged no error: if it waits for something slow at startup, increase `rebuild.stall_timeout`", err)
	}
	if timedOut {
		return fmt.Errorf("%w; mysqld logged no error: if it is just slow to start, increase `rebuild.deadlines: {start: …}`", err)
	}
	return err
}

// maxStartCrashes is the number of crashes at startup after which a server is given up.
const maxStartCrashes = 3

// awaitNewServer waits until the new server responds, and checks that it is read-only and unused.
func (r *Rebuild) awaitNewServer(ctx context.Context) error {
	ctx, watch, stop := r.watchStartup(ctx)
	defer stop()

	failedStarts := 0
	for {
		obs := r.opts.Server.Observe(ctx)
		if obs.Reachable {
			return r.checkNotInUse(obs)
		}

		status, err := r.opts.Service.Status(ctx)
		watch.update(status, obs)
		if err == nil && status.GaveUp { // the service manager will not restart mysqld unless asked
			failedStarts++
			if failedStarts < maxStartCrashes {
				err = r.opts.Service.Start(ctx)
			}
		}
		if crashes := max(failedStarts, status.Crashes); crashes >= maxStartCrashes {
			return fmt.Errorf("%s crashed %d times: %s", r.journal.Incoming(), crashes, status.LastExit)
		}
		if err != nil {
			r.log.Debug("service manager request failed", "error", err)
		}

		if retry.Wait(ctx, 10*time.Millisecond) != nil { // poll quickly: this is downtime
			return fmt.Errorf("%s is unreachable: %s: %w", r.journal.Incoming(), obs.Err, context.Cause(ctx))
		}
	}
}

// checkNotInUse returns errInUse unless the new server is still as the rebuild started it: read-only, without
// replicas, and with no replication user other than the one that it was given.
func (r *Rebuild) checkNotInUse(obs state.Observation) error {
	if obs.Writable() {
		return fmt.Errorf("%w: it is writable", errInUse)
	}
	if err := r.checkSourceUser(obs); err != nil {
		return err
	}
	if r.journal.Rejoin { // ignore replicas without a sidecar, which reconnect as soon as mysqld is back
		obs = r.opts.Cluster.View().WithoutUnmanaged(obs)
	}
	if len(obs.Attached) > 0 && !r.overridden("no-replicas-attached") {
		return fmt.Errorf("%w: %d replicas are connected to it", errInUse, len(obs.Attached))
	}
	return nil
}

// checkSourceUser returns errInUse if the server replicates as a user that this rebuild did not configure. It checks
// nothing during a rollback, because the restored datadir brings its own replication configuration.
func (r *Rebuild) checkSourceUser(obs state.Observation) error {
	if r.journal.RollbackID != "" {
		return nil
	}
	for _, src := range obs.Sources {
		if src.User != r.journal.Source.User {
			return fmt.Errorf("%w: it replicates from %s as %s", errInUse, src.Address(), src.User)
		}
	}
	return nil
}

// replicationFiles matches the files in which MariaDB stores a replica's source and position. It syncs master.info
// only every 10,000 events (sync_master_info), so a power failure could leave the new server without a source.
const replicationFiles = "*.info"

// attach makes the new server a replica of the current primary, with this node's own account and options. The
// server does not replicate before this step. If it crashes, attach waits for the service manager to restart it and
// tries again. A server that is already in use is left alone.
func (r *Rebuild) attach(ctx context.Context) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	source, err := r.currentSource(&primary)
	if err != nil {
		return err
	}

	for {
		obs := r.opts.Server.Observe(ctx)
		if obs.Reachable {
			if err := r.checkNotInUse(obs); err != nil {
				return err
			}
			err = r.startReplication(ctx, &primary, source.WithLongRetry(obs.Flavor))
			if err == nil || !isUnavailable(err) {
				return err
			}
		} else {
			err = errors.New(obs.Err)
		}

		if retry.Wait(ctx, serverPollInterval) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// startReplication makes the new server replicate from the given source. Before that, it restores the variables that
// had been set on the old server with SET GLOBAL.
func (r *Rebuild) startReplication(ctx context.Context, primary *model.PeerState, source mysql.SourceConfig) error {
	if err := r.restoreRuntimeSettings(ctx); err != nil {
		return err
	}
	// Skip the primary's errant transactions that change no data. They must not be replicated, and the primary may
	// have purged them.
	if err := r.opts.Server.InjectEmptyTransactions(ctx, primary.SkippableGTIDs()); err != nil {
		return err
	}
	if err := r.threads.Attach(ctx, source); err != nil {
		return err
	}

	if err := datadir.SyncFiles(r.journal.Live.Path, replicationFiles); err != nil {
		r.log.Warn("cannot sync the replication metadata files to disk", "error", err)
	}
	return nil
}

// currentSource returns the replication source, with its password, to configure on the new server. That is the source
// in the journal. If another node has become the primary since the journal recorded one, the result has that node's
// address instead.
func (r *Rebuild) currentSource(primary *model.PeerState) (mysql.SourceConfig, error) {
	source, err := r.sourceWithPassword()
	if err != nil || primary.Report.Node == r.journal.Primary {
		return source, err
	}
	return withAddress(source, primary.Observation.Address)
}

// sourceWithPassword returns the journaled source, completed with the replication password.
func (r *Rebuild) sourceWithPassword() (source mysql.SourceConfig, err error) {
	source = r.journal.Source
	source.Password, err = r.loadPassword()
	return source, err
}

// savePassword stores the replication password for the attach step, in a file separate from the journal.
func (r *Rebuild) savePassword() error {
	return statedir.Save(mysqld.PasswordPath(r.opts.StateDir), []byte(r.password.Reveal()))
}

// loadPassword returns the replication password from memory, else from the saved file, else from the configuration.
func (r *Rebuild) loadPassword() (secret.Secret, error) {
	if !r.password.IsZero() {
		return r.password, nil
	}
	saved, err := os.ReadFile(mysqld.PasswordPath(r.opts.StateDir))
	if err == nil {
		return secret.New(string(saved)), nil
	}
	if r.opts.ConfiguredPassword().IsZero() {
		return secret.Secret{}, fmt.Errorf("read the replication password: %w", err)
	}
	return r.opts.ConfiguredPassword(), nil
}

// saveRuntimeSettings journals the variables that were set on the live server with SET GLOBAL. If they cannot be
// read, the rebuild continues, and the log and history say so.
func (r *Rebuild) saveRuntimeSettings(ctx context.Context) error {
	if r.journal.Record.IsRollback() {
		return nil // the old datadir has its own settings
	}
	settings, err := r.opts.Server.RuntimeSettings(ctx)
	if err != nil {
		r.log.Warn("cannot read the variables set at runtime; their values will be lost", "error", err)
		return r.updateJournal(func(j *journal.Journal) { j.Record.LostSettings = []string{"unknown"} })
	}

	if semiSync := r.facts.Self.SemiSync; r.journal.NoSource && semiSync.On {
		// As a replica, this former primary would wait for an acknowledgement of each transaction that it applies.
		settings = slices.DeleteFunc(settings, func(s mysql.Setting) bool { return s.Name == semiSync.SourceVariable })
		settings = append(settings, mysql.Setting{Name: semiSync.SourceVariable, Value: "OFF"})
	}
	return r.updateJournal(func(j *journal.Journal) { j.RuntimeSettings = settings })
}

// restoreRuntimeSettings restores, on the new server, the replication variables that had been set on the old server
// with SET GLOBAL. Any other variable that was set that way, or that the server rejects, is listed in the history as
// lost. It must run before replication starts, because semi-sync is negotiated when the replica connects.
func (r *Rebuild) restoreRuntimeSettings(ctx context.Context) error {
	if len(r.journal.RuntimeSettings) == 0 {
		return nil
	}
	lost, err := r.opts.Server.RestoreSettings(ctx, r.journal.RuntimeSettings)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		r.log.Warn("variables set at runtime were lost because they are in no option file", "variables", lost)
	}
	return r.updateJournal(func(j *journal.Journal) { j.Record.LostSettings = lost })
}
