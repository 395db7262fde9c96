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

// errCopies means that a copy is made, as less does not help.
var errCopies = errors.New("a rebuild is needed")

// copies has the rebuild begin anew, as one that copies.
func (r *Rebuild) copies(why error) error {
	r.log.Warn("falling back to a rebuild", "reason", why)
	if err := r.dropArchive(); err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) {
		j.Flashback, j.NewUUID, j.Archived, j.ArchivedBinlog, j.Dataless = nil, "", archive.Manifest{}, "", journal.DatalessGTIDs{}
	})
}

// archiveBeforeRewind archives what only this node has, before anything of it is taken back, and notes what
// the server had executed before that.
func (r *Rebuild) archiveBeforeRewind(ctx context.Context) error {
	if err := r.place.Prepare(); err != nil {
		return err
	}
	t, own := r.trailOf(r.facts.Self, *r.facts.Primary, r.o.Server), r.facts.ErrantTransactions.GTIDs
	undo, err := r.undo(ctx, t, own)
	if err != nil {
		return fmt.Errorf("%w: %w", errCopies, err)
	}
	if r.facts.Errant.Problem == "" { // without data
		if err := r.leaveBehind(ctx, t, own, r.facts.ErrantTransactions.Changes); err != nil {
			return endf(errCancelled, "safety check errant: %w", err)
		}
	} else if err := r.archive(ctx, t, own); err != nil {
		return endf(errCancelled, "safety check errant: %w", err)
	}
	fork, err := r.o.Server.GTIDsBeforeErrant(ctx, r.facts.Self.Executed, own, undo.From)
	if err != nil {
		return fmt.Errorf("%w: %w", errCopies, err)
	}
	return r.note(func(j *journal.Journal) {
		j.Flashback.ErrantGTIDs, j.Flashback.OriginalGTIDs, j.Executed = own, r.facts.Self.Executed, fork
		j.Record.Method = model.MethodFlashback
	})
}

// undo reads what takes transactions back, all that there are of them.
func (r *Rebuild) undo(ctx context.Context, t archive.Finder, own string) (archive.Undo, error) {
	found, err := t.Find(ctx, own, "")
	if err != nil {
		return archive.Undo{}, err
	}
	return found.Undo(ctx)
}

// rewind takes back what only this server has done, and has it begin from there: its rows, its
// GTIDs, and on MySQL its server_uuid, so that no number is given twice. Where it was begun it
// is finished, whatever dies: until then the server replicates from nobody.
func (r *Rebuild) rewind(ctx context.Context) error {
	if !r.j.Flashback.Begun {
		if err := r.mayRewind(ctx); err != nil {
			return endf(errCancelled, "%w", err)
		}
	}
	if !r.j.Flashback.Undone {
		if err := r.undoRows(ctx); err != nil {
			return err
		}
	}
	// There is no way back any more, nor another server.
	return r.patiently(ctx, func(err error) bool { return !errors.Is(err, errTaken) && !errors.Is(err, errCancelled) }, r.beginThere)
}

// mayRewind looks once more, and has the server follow nobody.
func (r *Rebuild) mayRewind(ctx context.Context) error {
	err := r.ready(ctx)
	if err == nil && r.facts.Down != nil {
		err = errors.New("mysqld became unreachable")
	}
	if err == nil {
		err = r.keepPassword()
	}
	if err == nil {
		err = r.keepRunTime(ctx)
	}
	if err == nil { // what came in since must not go with its logs
		err = r.ask(ctx, policy.AfterOffline, fewFacts)
	}
	if err != nil {
		return err
	}
	obs := r.o.Server.Observe(ctx)
	if !obs.Reachable || obs.Executed != r.j.Flashback.OriginalGTIDs {
		return fmt.Errorf("mysqld has executed more transactions since the check: %s%s", obs.Executed, obs.Err)
	}
	open, err := r.o.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) {
		j.Flashback.Begun, j.PreviousAccess, j.OfflineSince = true, &open, state.StampOf(time.Now())
	})
}

// undoRows changes the rows, all of them or none. Where an earlier process, or a connection that
// broke, may have done that already, there is no way back: the archive may be all that is left.
// Where the server refuses, the next rebuild copies.
func (r *Rebuild) undoRows(ctx context.Context) error {
	r.o.Failpoint("rewind.ready")
	sent := r.left != ""
	again := func(err error) bool {
		return passes(err) || sent && !errors.Is(err, errTaken) && !errors.Is(err, mysql.ErrUndoStateUnknown)
	}
	err := r.patiently(ctx, again, func(ctx context.Context) error {
		switch obs := r.o.Server.Observe(ctx); {
		case sent && obs.Writable() && obs.MadeWritable:
			return fmt.Errorf("%w: it is writable", errTaken)
		case sent && obs.Writable():
			return errors.Join(r.o.Server.SetReadOnly(ctx, false), errStillOpen)
		}
		if err := r.o.Server.ResetSource(ctx); err != nil {
			return err
		}
		t, err := r.trailNow(ctx)
		if err != nil {
			return err
		}
		undo, err := r.undo(ctx, t, r.j.Flashback.ErrantGTIDs)
		if err == nil {
			err = r.o.Server.Undo(ctx, undo.From.File, r.j.Flashback.OriginalGTIDs, undo.Changes, sent)
			sent = sent || passes(err) && !mysql.IsServerError(err) // else nothing has changed
		}
		return err
	})
	if err != nil && (!sent || errors.Is(err, mysql.ErrUndoStateUnknown)) { // the archive stays all the same
		return endf(errCancelled, "%w", err)
	}
	if err != nil {
		return err
	}
	r.o.Failpoint("rewind.undone")
	return r.note(func(j *journal.Journal) { j.Flashback.Undone = true })
}

// trailNow is where this server's transactions are, also for a process that has not begun this.
func (r *Rebuild) trailNow(ctx context.Context) (archive.Finder, error) {
	obs := r.o.Server.Observe(ctx)
	if !obs.Reachable {
		return archive.Finder{}, fmt.Errorf("%w: %s", mysql.ErrDown, obs.Err)
	}
	paths, err := r.o.Server.Paths(ctx)
	if err != nil {
		return archive.Finder{}, err
	}
	primary, err := r.presentPrimary(ctx)
	t := r.trailOf(obs, primary, r.o.Server)
	t.Paths = paths
	return t, err
}

// beginThere sets the GTIDs back to what was executed before, and gives the server another
// identity where it needs one.
func (r *Rebuild) beginThere(ctx context.Context) error {
	obs := r.o.Server.Observe(ctx)
	if !obs.Reachable {
		return fmt.Errorf("%w: %s", mysql.ErrDown, obs.Err)
	}
	if obs.Writable() && obs.MadeWritable {
		return r.promotedAmid(ctx, obs)
	}
	if obs.Writable() { // it was started again, as its option file says
		return errors.Join(r.o.Server.SetReadOnly(ctx, false), errStillOpen)
	}
	more, err := r.o.Server.GTIDSubtract(ctx, obs.Executed, r.j.Flashback.OriginalGTIDs)
	if err != nil {
		return err
	}
	if more != "" {
		return endf(errCancelled, "new transactions were written on %s in the meantime: %s", r.o.Node, more)
	}
	if obs.Executed != r.j.Executed {
		if err := r.o.Server.ResetGTIDExecuted(ctx, obs.Executed, r.j.Executed); err != nil {
			return err
		}
		r.o.Failpoint("rewind.set-back")
	}
	if obs.Flavor == "mariadb" {
		if err := r.o.ClearErrant(); err != nil {
			return err
		}
	}
	if r.j.NewUUID == "" || obs.ServerUUID == r.j.NewUUID {
		return nil
	}
	return r.startAnew(ctx, obs)
}

// startAnew has the server read its new server_uuid. It comes up closed.
func (r *Rebuild) startAnew(ctx context.Context, obs state.Observation) error {
	err := r.o.Server.PersistOfflineLive(ctx, func(before mysql.Persisted) error {
		if r.j.Persisted != nil { // an earlier try has closed it
			return nil
		}
		return r.note(func(j *journal.Journal) { j.Persisted = before })
	})
	if err == nil {
		err = datadir.EditFile(r.j.Live, autoCnf, func([]byte) []byte { return autoText(r.j.NewUUID) })
	}
	if err != nil {
		return err
	}
	process, err := r.o.Find(ctx, obs)
	if err != nil {
		return err
	}
	defer process.Close()
	if obs := r.o.Server.Observe(ctx); obs.Writable() {
		return r.promotedAmid(ctx, obs)
	}
	r.o.Failpoint("rewind.ending")
	if err := r.o.Service.Stop(ctx, process, service.Shutdown); err != nil {
		return errors.Join(err, r.o.Service.Start(ctx))
	}
	r.o.Failpoint("rewind.ended")
	if err := r.o.Service.Start(ctx); err != nil {
		return err
	}
	return r.answers(ctx)
}

// promotedAmid leaves a server alone that somebody has made writable. Its next start is to be
// that of the server which it is, and as open as before.
func (r *Rebuild) promotedAmid(ctx context.Context, obs state.Observation) error {
	err := fmt.Errorf("%w: it is writable", errTaken)
	if r.j.Persisted == nil || obs.ServerUUID != r.j.UUID {
		return err
	}
	if err := r.o.Server.BringOnline(ctx, r.j.Persisted, obs.OfflineMode); err != nil {
		r.log.Debug("restored the client access settings for mysqld's next start", "error", err) // it says that the server is writable
	}
	return errors.Join(err, datadir.EditFile(r.j.Live, autoCnf, func([]byte) []byte { return autoText(r.j.UUID) }))
}

// errStillOpen has a server looked at again that was just closed.
var errStillOpen = errors.New("mysqld has been writable since it started")

// passes says of an error that the server, or its manager, does not answer now.
func passes(err error) bool {
	return errors.Is(err, mysql.ErrDown) || errors.Is(err, service.ErrUnreachable) || mysql.IsTransient(err) && !errors.Is(err, mysql.ErrPosition)
}

// patiently tries again what fails by such an error, for as long as the step may take.
func (r *Rebuild) patiently(ctx context.Context, again func(error) bool, do func(context.Context) error) error {
	defer r.waitFor("", "")
	for {
		err := do(ctx)
		if err == nil || !again(err) || retry.Wait(ctx, bootPause) != nil {
			return err
		}
		r.waitFor(err.Error(), "")
		if err := r.o.Service.Start(ctx); err != nil {
			r.log.Debug("cannot start mysqld", "error", err)
		}
	}
}
