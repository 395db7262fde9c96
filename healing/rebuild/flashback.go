package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/archive"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// errNeedsClone means that a flashback is not possible, so the node must be cloned.
var errNeedsClone = errors.New("a rebuild is needed")

// errStartedWritable causes a retry after a server that started writable has been set read-only.
var errStartedWritable = errors.New("mysqld has been writable since it started")

// fallBackToClone gives up a flashback (rolling back errant transactions in place). It removes the flashback's archive
// and journal entries, so that the rebuild can start again with a clone.
func (r *Rebuild) fallBackToClone(cause error) error {
	r.log.Warn("falling back to a rebuild", "reason", cause)
	if err := r.dropArchive(); err != nil {
		return err
	}
	if err := r.lease.EndRepair(r.ctx); err != nil {
		r.log.Warn("cannot record the fallback in the rebuild lease; switchovers are refused until the rebuild ends", "error", err)
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Flashback = nil
		j.NewUUID = ""
		j.Archived = archive.Manifest{}
		j.ArchivedBinlog = ""
		j.Dataless = journal.DatalessGTIDs{}
	})
}

// archiveBeforeFlashback archives the errant transactions before a flashback rolls them back, and journals the server's
// GTID set with and without them. It returns errNeedsClone if they cannot be rolled back, so that the node is cloned
// instead.
func (r *Rebuild) archiveBeforeFlashback(ctx context.Context) error {
	if err := r.staging.Prepare(); err != nil {
		return err
	}

	finder := r.newErrantFinder(r.facts.Self, *r.facts.Primary)
	errant := r.facts.ErrantTransactions.GTIDs
	undo, err := r.readUndo(ctx, finder, errant)
	if err != nil {
		return fmt.Errorf("%w: %w", errNeedsClone, err)
	}

	if r.facts.Errant.Problem == "" {
		err = r.recordDataless(finder, errant, r.facts.ErrantTransactions.Changes)
	} else {
		err = r.archiveTransactions(ctx, finder, errant)
	}
	if err != nil {
		return outcomef(errCancelled, "safety check errant: %w", err)
	}

	beforeErrant, err := r.opts.Server.GTIDsBeforeErrant(ctx, r.facts.Self.Executed, errant, undo.From)
	if err != nil {
		return fmt.Errorf("%w: %w", errNeedsClone, err)
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Flashback.ErrantGTIDs = errant
		j.Flashback.OriginalGTIDs = r.facts.Self.Executed
		j.Executed = beforeErrant
		j.Record.Method = model.MethodFlashback
	})
}

// readUndo finds the given errant GTIDs in this node's logs, and returns the row changes that reverse their
// transactions. Unlike findErrant, it does not omit transactions that have already been archived.
func (r *Rebuild) readUndo(ctx context.Context, finder archive.Finder, errant string) (archive.Undo, error) {
	found, err := finder.Find(ctx, errant, "")
	if err != nil {
		return archive.Undo{}, err
	}
	return found.Undo(ctx)
}

// flashback rolls back the live server's errant transactions in place. It restores the rows and the GTID set to their
// state before those transactions, and on MySQL changes server_uuid so that no GTID is reused. Once begun, a flashback
// is resumed after any crash, and the server does not replicate until it is complete.
func (r *Rebuild) flashback(ctx context.Context) error {
	if !r.journal.Flashback.Begun {
		if err := r.beginFlashback(ctx); err != nil {
			return outcomef(errCancelled, "%w", err)
		}
	}
	if !r.journal.Flashback.Undone {
		if err := r.undoRows(ctx); err != nil {
			return err
		}
	}

	// The rows have changed and there is no old datadir to return to, so retry almost every error.
	retryable := func(err error) bool { return !errors.Is(err, errInUse) && !errors.Is(err, errCancelled) }
	return r.retryAndStartServer(ctx, retryable, r.resetGTIDsAndUUID)
}

// beginFlashback prepares a flashback, which rolls back errant transactions in place. It takes the rebuild past its
// point of no return, and saves the replication password and the variables set at runtime. It then checks that no new
// transaction has arrived, and journals that the flashback has begun.
func (r *Rebuild) beginFlashback(ctx context.Context) error {
	if err := r.enterCritical(ctx); err != nil {
		return err
	}
	if r.facts.Down != nil {
		return errors.New("mysqld became unreachable")
	}
	if err := r.savePassword(); err != nil {
		return err
	}
	if err := r.saveRuntimeSettings(ctx); err != nil {
		return err
	}

	// Transactions that arrived after archiving would be lost when the logs are reset.
	if err := r.requireGuards(ctx, policy.AfterOffline, quickFacts); err != nil {
		return err
	}
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable || obs.Executed != r.journal.Flashback.OriginalGTIDs {
		return fmt.Errorf("mysqld has executed more transactions since the check: %s%s", obs.Executed, obs.Err)
	}

	access, err := r.opts.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Flashback.Begun = true
		j.PreviousAccess = &access
		j.OfflineSince = state.StampOf(time.Now())
		j.OfflineRun = obs.RunID
	})
}

// undoRows atomically reverses the row changes of the errant transactions. If the server refuses and the rows are
// certainly unchanged, the flashback is cancelled and the next rebuild clones. But an earlier sidecar process, or an
// attempt whose connection broke, may already have reversed the changes. In that case undoRows keeps trying, because
// the archive of errant transactions may be the only copy of the rows. It gives up if someone has made the server
// writable, or if the state of the rows cannot be determined.
func (r *Rebuild) undoRows(ctx context.Context) error {
	r.opts.Failpoint("rewind.ready")

	r.opts.Replication.ForgetIntent()

	maybeApplied := r.recovery != ""
	retryable := func(err error) bool {
		permanent := errors.Is(err, errInUse) || errors.Is(err, mysql.ErrUndoStateUnknown)
		return isTransient(err) || (maybeApplied && !permanent)
	}
	err := r.retryAndStartServer(ctx, retryable, func(ctx context.Context) error {
		obs := r.opts.Server.Observe(ctx)
		if maybeApplied && obs.Writable() {
			if obs.MadeWritable {
				return fmt.Errorf("%w: it is writable", errInUse)
			}
			return errors.Join(r.opts.Server.SetReadOnly(ctx, false), errStartedWritable)
		}

		if err := r.threads.RemoveSource(ctx); err != nil {
			return err
		}
		finder, err := r.currentErrantFinder(ctx)
		if err != nil {
			return err
		}
		undo, err := r.readUndo(ctx, finder, r.journal.Flashback.ErrantGTIDs)
		if err != nil {
			return err
		}

		err = r.opts.Server.Undo(ctx, undo.From.File, r.journal.Flashback.OriginalGTIDs, undo.Changes, maybeApplied)
		if !maybeApplied {
			// If the server itself returned the error, nothing has changed.
			maybeApplied = isTransient(err) && !mysql.ServerResponded(err)
		}
		return err
	})
	if err != nil {
		if !maybeApplied || errors.Is(err, mysql.ErrUndoStateUnknown) {
			if !r.journal.NoSource { // the next rebuild needs the replica's delay and filters
				r.opts.Replication.KeepRemovedSettings(r.journal.Primary, r.journal.Source)
			}
			return outcomef(errCancelled, "%w", err) // the archive is still kept
		}
		return err
	}

	r.opts.Failpoint("rewind.undone")
	return r.updateJournal(func(j *journal.Journal) { j.Flashback.Undone = true })
}

// currentErrantFinder returns a finder for this node's errant transactions, built from fresh observations of this
// server and the primary. A flashback that was resumed after a crash no longer has the observations from preflight.
func (r *Rebuild) currentErrantFinder(ctx context.Context) (archive.Finder, error) {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return archive.Finder{}, fmt.Errorf("%w: %s", mysql.ErrDown, obs.Err)
	}
	paths, err := r.opts.Server.PathVariables(ctx)
	if err != nil {
		return archive.Finder{}, err
	}
	primary, err := r.awaitPrimary(ctx)
	finder := r.newErrantFinder(obs, primary)
	finder.Paths = paths
	return finder, err
}

// resetGTIDsAndUUID removes the errant GTIDs from the server's executed set, and restarts mysqld with a new server_uuid
// if one was chosen. It fails if the server is writable or has executed new transactions. A server that is writable
// only because it has restarted is set read-only, so that the next attempt can succeed.
func (r *Rebuild) resetGTIDsAndUUID(ctx context.Context) error {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return fmt.Errorf("%w: %s", mysql.ErrDown, obs.Err)
	}

	if obs.Writable() && obs.MadeWritable {
		return r.abortAfterPromotion(ctx, obs)
	}

	if obs.Writable() { // mysqld has restarted, and its option files make it writable
		return errors.Join(r.opts.Server.SetReadOnly(ctx, false), errStartedWritable)
	}

	newGTIDs, err := gtidset.Subtract(obs.Executed, r.journal.Flashback.OriginalGTIDs)
	if err != nil {
		return err
	}

	if newGTIDs != "" {
		return outcomef(errCancelled, "new transactions were written on %s in the meantime: %s", r.opts.Node, newGTIDs)
	}

	if obs.Executed != r.journal.Executed {
		if err := r.opts.Server.ResetGTIDExecuted(ctx, obs.Executed, r.journal.Executed); err != nil {
			return err
		}
		r.opts.Failpoint("rewind.set-back")
	}

	if obs.Flavor == "mariadb" {
		if err := r.opts.ClearErrant(); err != nil {
			return err
		}
	}

	if r.journal.NewUUID == "" || obs.ServerUUID == r.journal.NewUUID {
		return nil
	}
	return r.restartWithNewUUID(ctx, obs)
}

// restartWithNewUUID writes the new server_uuid and restarts mysqld to load it. The server starts offline.
func (r *Rebuild) restartWithNewUUID(ctx context.Context, obs state.Observation) error {
	err := r.opts.Server.PersistOfflineModeLive(ctx, func(before mysql.Persisted) error {
		if r.journal.Persisted != nil { // an earlier attempt has journaled the original values
			return nil
		}
		return r.updateJournal(func(j *journal.Journal) { j.Persisted = before })
	})
	if err == nil {
		err = datadir.EditFile(r.journal.Live, autoCnf, func([]byte) []byte { return autoCnfContents(r.journal.NewUUID) })
	}
	if err != nil {
		return err
	}

	process, err := r.opts.Find(ctx, obs)
	if err != nil {
		return err
	}
	defer process.Close()
	if obs := r.opts.Server.Observe(ctx); obs.Writable() {
		return r.abortAfterPromotion(ctx, obs)
	}

	r.opts.Failpoint("rewind.ending")
	if err := r.opts.Service.Stop(ctx, process, service.Shutdown); err != nil {
		return errors.Join(err, r.opts.Service.Start(ctx))
	}

	r.opts.Failpoint("rewind.ended")
	if err := r.opts.Service.Start(ctx); err != nil {
		return err
	}
	return r.awaitNewServer(ctx)
}

// abortAfterPromotion returns errInUse for a server that someone made writable during the flashback. The flashback may
// already have written a new server_uuid and offline settings for mysqld's next start. If so, abortAfterPromotion
// restores the original ones.
func (r *Rebuild) abortAfterPromotion(ctx context.Context, obs state.Observation) error {
	err := fmt.Errorf("%w: it is writable", errInUse)
	if r.journal.Persisted == nil || obs.ServerUUID != r.journal.UUID {
		return err
	}
	if err := r.opts.Server.BringOnline(ctx, r.journal.Persisted, obs.OfflineMode); err != nil {
		r.log.Debug("restored the client access settings for mysqld's next start",
			"error", err) // expected: the server is writable
	}

	originalUUID := func([]byte) []byte { return autoCnfContents(r.journal.UUID) }
	return errors.Join(err, datadir.EditFile(r.journal.Live, autoCnf, originalUUID))
}

// isTransient reports whether err means that mysqld or the service manager is temporarily unavailable.
func isTransient(err error) bool {
	if errors.Is(err, mysql.ErrDown) || errors.Is(err, service.ErrUnreachable) {
		return true
	}
	return mysql.IsTransient(err) && !errors.Is(err, mysql.ErrWrongPosition)
}

// retryAndStartServer calls attemptFunc until it succeeds, the function retryable rejects its error, or ctx ends.
// Before each retry it starts mysqld, in case mysqld is down.
func (r *Rebuild) retryAndStartServer(
	ctx context.Context, retryable func(error) bool, attemptFunc func(context.Context) error,
) error {
	defer r.setWaiting("", "")
	for {
		err := attemptFunc(ctx)
		if err == nil || !retryable(err) {
			return err
		}
		if retry.Wait(ctx, serverPollInterval) != nil {
			return err
		}
		r.setWaiting(err.Error(), "")
		if err := r.opts.Service.Start(ctx); err != nil {
			r.log.Debug("cannot start mysqld", "error", err)
		}
	}
}
