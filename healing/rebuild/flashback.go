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
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// errNeedsCopy means that a copy is made, as less does not help.
var errNeedsCopy = errors.New("a rebuild is needed")

// fallBackToCopy has the rebuild begin anew, as one that copies.
func (r *Rebuild) fallBackToCopy(why error) error {
	r.log.Warn("falling back to a rebuild", "reason", why)
	if err := r.dropArchive(); err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Flashback, j.NewUUID, j.Archived, j.ArchivedBinlog, j.Dataless = nil, "", archive.Manifest{}, "", journal.DatalessGTIDs{}
	})
}

// archiveBeforeFlashback archives what only this node has, before anything of it is taken back, and notes what
// the server had executed before that.
func (r *Rebuild) archiveBeforeFlashback(ctx context.Context) error {
	if err := r.staging.Prepare(); err != nil {
		return err
	}
	t, own := r.newErrantFinder(r.facts.Self, *r.facts.Primary, r.opts.Server), r.facts.ErrantTransactions.GTIDs
	undo, err := r.readUndo(ctx, t, own)
	if err != nil {
		return fmt.Errorf("%w: %w", errNeedsCopy, err)
	}
	if r.facts.Errant.Problem == "" { // without data
		if err := r.recordDataless(ctx, t, own, r.facts.ErrantTransactions.Changes); err != nil {
			return outcomef(errCancelled, "safety check errant: %w", err)
		}
	} else if err := r.archiveTransactions(ctx, t, own); err != nil {
		return outcomef(errCancelled, "safety check errant: %w", err)
	}
	fork, err := r.opts.Server.GTIDsBeforeErrant(ctx, r.facts.Self.Executed, own, undo.From)
	if err != nil {
		return fmt.Errorf("%w: %w", errNeedsCopy, err)
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Flashback.ErrantGTIDs, j.Flashback.OriginalGTIDs, j.Executed = own, r.facts.Self.Executed, fork
		j.Record.Method = model.MethodFlashback
	})
}

// readUndo reads what takes transactions back, all that there are of them.
func (r *Rebuild) readUndo(ctx context.Context, t archive.Finder, own string) (archive.Undo, error) {
	found, err := t.Find(ctx, own, "")
	if err != nil {
		return archive.Undo{}, err
	}
	return found.Undo(ctx)
}

// flashback takes back what only this server has done, and has it begin from there: its rows, its
// GTIDs, and on MySQL its server_uuid, so that no number is given twice. Where it was begun it
// is finished, whatever dies: until then the server replicates from nobody.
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
	// There is no way back any more, nor another server.
	return r.retryAndStartServer(ctx, func(err error) bool { return !errors.Is(err, errInUse) && !errors.Is(err, errCancelled) }, r.resetGTIDsAndUUID)
}

// beginFlashback looks once more, and has the server follow nobody.
func (r *Rebuild) beginFlashback(ctx context.Context) error {
	err := r.enterCritical(ctx)
	if err == nil && r.facts.Down != nil {
		err = errors.New("mysqld became unreachable")
	}
	if err == nil {
		err = r.savePassword()
	}
	if err == nil {
		err = r.saveRuntimeSettings(ctx)
	}
	if err == nil { // what came in since must not go with its logs
		err = r.requireGuards(ctx, policy.AfterOffline, quickFacts)
	}
	if err != nil {
		return err
	}
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable || obs.Executed != r.journal.Flashback.OriginalGTIDs {
		return fmt.Errorf("mysqld has executed more transactions since the check: %s%s", obs.Executed, obs.Err)
	}
	open, err := r.opts.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Flashback.Begun, j.PreviousAccess, j.OfflineSince = true, &open, state.StampOf(time.Now())
	})
}

// undoRows changes the rows, all of them or none. Where an earlier process, or a connection that
// broke, may have done that already, there is no way back: the archive may be all that is left.
// Where the server refuses, the next rebuild copies.
func (r *Rebuild) undoRows(ctx context.Context) error {
	r.opts.Failpoint("rewind.ready")
	sent := r.recovery != ""
	again := func(err error) bool {
		return isTransient(err) || sent && !errors.Is(err, errInUse) && !errors.Is(err, mysql.ErrUndoStateUnknown)
	}
	err := r.retryAndStartServer(ctx, again, func(ctx context.Context) error {
		switch obs := r.opts.Server.Observe(ctx); {
		case sent && obs.Writable() && obs.MadeWritable:
			return fmt.Errorf("%w: it is writable", errInUse)
		case sent && obs.Writable():
			return errors.Join(r.opts.Server.SetReadOnly(ctx, false), errStartedWritable)
		}
		if err := r.opts.Server.ResetSource(ctx); err != nil {
			return err
		}
		t, err := r.currentErrantFinder(ctx)
		if err != nil {
			return err
		}
		undo, err := r.readUndo(ctx, t, r.journal.Flashback.ErrantGTIDs)
		if err == nil {
			err = r.opts.Server.Undo(ctx, undo.From.File, r.journal.Flashback.OriginalGTIDs, undo.Changes, sent)
			sent = sent || isTransient(err) && !mysql.IsServerError(err) // else nothing has changed
		}
		return err
	})
	if err != nil && (!sent || errors.Is(err, mysql.ErrUndoStateUnknown)) { // the archive stays all the same
		return outcomef(errCancelled, "%w", err)
	}
	if err != nil {
		return err
	}
	r.opts.Failpoint("rewind.undone")
	return r.updateJournal(func(j *journal.Journal) { j.Flashback.Undone = true })
}

// currentErrantFinder is where this server's transactions are, also for a process that has not begun this.
func (r *Rebuild) currentErrantFinder(ctx context.Context) (archive.Finder, error) {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return archive.Finder{}, fmt.Errorf("%w: %s", mysql.ErrDown, obs.Err)
	}
	paths, err := r.opts.Server.Paths(ctx)
	if err != nil {
		return archive.Finder{}, err
	}
	primary, err := r.awaitPrimary(ctx)
	t := r.newErrantFinder(obs, primary, r.opts.Server)
	t.Paths = paths
	return t, err
}

// resetGTIDsAndUUID sets the GTIDs back to what was executed before, and gives the server another
// identity where it needs one.
func (r *Rebuild) resetGTIDsAndUUID(ctx context.Context) error {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return fmt.Errorf("%w: %s", mysql.ErrDown, obs.Err)
	}
	if obs.Writable() && obs.MadeWritable {
		return r.abortAfterPromotion(ctx, obs)
	}
	if obs.Writable() { // it was started again, as its option file says
		return errors.Join(r.opts.Server.SetReadOnly(ctx, false), errStartedWritable)
	}
	more, err := r.opts.Server.GTIDSubtract(ctx, obs.Executed, r.journal.Flashback.OriginalGTIDs)
	if err != nil {
		return err
	}
	if more != "" {
		return outcomef(errCancelled, "new transactions were written on %s in the meantime: %s", r.opts.Node, more)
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

// restartWithNewUUID has the server read its new server_uuid. It comes up closed.
func (r *Rebuild) restartWithNewUUID(ctx context.Context, obs state.Observation) error {
	err := r.opts.Server.PersistOfflineLive(ctx, func(before mysql.Persisted) error {
		if r.journal.Persisted != nil { // an earlier try has closed it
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

// abortAfterPromotion leaves a server alone that somebody has made writable. Its next start is to be
// that of the server which it is, and as open as before.
func (r *Rebuild) abortAfterPromotion(ctx context.Context, obs state.Observation) error {
	err := fmt.Errorf("%w: it is writable", errInUse)
	if r.journal.Persisted == nil || obs.ServerUUID != r.journal.UUID {
		return err
	}
	if err := r.opts.Server.BringOnline(ctx, r.journal.Persisted, obs.OfflineMode); err != nil {
		r.log.Debug("restored the client access settings for mysqld's next start", "error", err) // it says that the server is writable
	}
	return errors.Join(err, datadir.EditFile(r.journal.Live, autoCnf, func([]byte) []byte { return autoCnfContents(r.journal.UUID) }))
}

// errStartedWritable has a server looked at again that was just closed.
var errStartedWritable = errors.New("mysqld has been writable since it started")

// isTransient says of an error that the server, or its manager, does not answer now.
func isTransient(err error) bool {
	return errors.Is(err, mysql.ErrDown) || errors.Is(err, service.ErrUnreachable) || mysql.IsTransient(err) && !errors.Is(err, mysql.ErrPosition)
}

// retryAndStartServer tries again what fails by such an error, for as long as the step may take.
func (r *Rebuild) retryAndStartServer(ctx context.Context, again func(error) bool, do func(context.Context) error) error {
	defer r.setWaiting("", "")
	for {
		err := do(ctx)
		if err == nil || !again(err) || retry.Wait(ctx, serverPollInterval) != nil {
			return err
		}
		r.setWaiting(err.Error(), "")
		if err := r.opts.Service.Start(ctx); err != nil {
			r.log.Debug("cannot start mysqld", "error", err)
		}
	}
}
