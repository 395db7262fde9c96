package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/retry"
	"resilver/healing/statedir"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// wipe closes the live server, looks once more, ends it, and removes its data.
func (r *Rebuild) wipe(ctx context.Context) error {
	if err := r.beforeWipe(ctx); err != nil {
		return err
	}
	r.o.Failpoint("wipe.ending")
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := r.end(ctx); err != nil {
		return err
	}
	// The lease, and the operator who may have cancelled, have the
	// last word.
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if _, err := datadir.Wipe(r.j.Live, r.j.Placeholder); err != nil {
		return err
	}
	r.o.Failpoint("wipe.exchanged")
	return r.removeData()
}

// beforeWipe is everything that can say no, with the server closed at last.
func (r *Rebuild) beforeWipe(ctx context.Context) error {
	dead, err := r.still(ctx)
	if err == nil && dead {
		err = endf(errCancelled, "guard wipe-first: mysqld does not answer any more")
	}
	if err == nil {
		err = r.admitted(ctx)
	}
	if err == nil {
		err = r.loggedIn(ctx)
	}
	if err != nil {
		return err
	}
	// There is no copy yet: the rules of stop are held against what the donor
	// has, which the copy will be.
	donor, err := r.donorExecuted(ctx)
	if err == nil {
		err = r.note(func(j *journal.Journal) { j.Executed = donor })
	}
	if err == nil {
		err = r.keepPassword()
	}
	if err == nil {
		err = r.closeAndLook(ctx)
	}
	if err != nil {
		return err
	}
	return r.makePlaceholder(ctx)
}

// loggedIn wants the login that attach will use to succeed now. Where only the server can
// try it, its receiver connects anew, which tells of the account that it has stored.
func (r *Rebuild) loggedIn(ctx context.Context) error {
	source := r.j.Source
	source.Password = r.password
	err := r.o.Server.TryLogin(ctx, source)
	if errors.Is(err, replica.ErrUntried) && len(source.Changes(r.set)) == 0 {
		if err = r.o.Server.Reconnect(ctx); err == nil {
			err = replica.ReceiverLogin(ctx, r.o.Server.Observe)
		}
	}
	if err != nil {
		return endf(errCancelled, "guard wipe-first: the login at the source: %w; mend the account at the source, or give the replica its password (CHANGE REPLICATION SOURCE, CHANGE MASTER), and ask again", err)
	}
	return nil
}

// makePlaceholder makes what will stand in the datadir's place, and writes down all
// that must outlive the data.
func (r *Rebuild) makePlaceholder(ctx context.Context) error {
	last, err := r.o.Known.Last()
	if err == nil {
		err = last.Enough()
	}
	if err == nil && last.Source == nil {
		err = errors.New("its source configuration is not kept")
	}
	if err != nil {
		return endf(errCancelled, "guard wipe-first: what must be known of the server afterwards: %w", err)
	}
	by := r.wipedBy()
	belongings, err := r.belongings(ctx)
	if err != nil {
		return endf(errCancelled, "guard wipe-first: %w", err)
	}
	placeholder, err := r.place.Placeholder(by.Condition().Words(), belongings)
	if err != nil {
		return err
	}
	if err := r.note(func(j *journal.Journal) { j.Placeholder, j.Leaves = placeholder, &r.leaves }); err != nil {
		return err
	}
	return r.noteWiped(last)
}

// donorTimeout bounds one try to reach the donor's server.
const donorTimeout = 10 * time.Second

// admitted has the donor open its server to this rebuild once, before anything
// is lost: a greeting of it must come through.
func (r *Rebuild) admitted(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, donorTimeout)
	defer cancel()
	conn, err := r.o.Tunnel(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token)
	if err == nil {
		_ = conn.SetReadDeadline(time.Now().Add(donorTimeout))
		_, err = io.ReadFull(conn, make([]byte, 4)) // the header of its first packet
		_ = conn.Close()
	}
	if err != nil {
		return endf(errCancelled, "guard wipe-first: the donor %s does not give: %w", r.j.Record.Donor, err)
	}
	return nil
}

// removeData takes note of the wipe, and removes the old data. It is done once, and
// finished by any process that finds it half done.
func (r *Rebuild) removeData() error {
	if !r.j.Bare {
		err := r.inheritLeftClosed()
		if err == nil {
			err = r.note(func(j *journal.Journal) {
				j.Going = datadir.Ref{Path: r.place.Path(datadir.NameGoing), Dev: j.Live.Dev, Ino: j.Live.Ino}
				j.Live.Dev, j.Live.Ino, j.Bare = j.Placeholder.Dev, j.Placeholder.Ino, true
			})
		}
		if err != nil {
			return err
		}
		r.log.Warn("the data of this node are removed", "by", r.j.Record.By, "going", r.j.Going.Path)
	}
	place, err := r.j.Place()
	if err != nil {
		return err
	}
	r.place = place
	if err := r.locks.Release(); err != nil {
		return err
	}
	r.o.Failpoint("wipe.removing")
	return r.discardGoing()
}

// discardGoing removes the old data. Once they are gone the journal forgets
// them: the copy may get their inode.
func (r *Rebuild) discardGoing() error {
	if r.j.Going.Ino == 0 {
		return nil
	}
	_, err := r.place.Find(datadir.NameGoing)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	} else if err == nil {
		err = r.place.Discard(r.j.Going)
	}
	if err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) { j.Going = datadir.Ref{} })
}

// inheritLeftClosed has the note of an earlier rebuild that failed, if there is
// one of the data that go, stand for the placeholder.
func (r *Rebuild) inheritLeftClosed() error {
	note, err := mysqld.ReadClosedNote(r.o.StateDir, r.j.Live)
	if err != nil || note == nil {
		return err
	}
	note.Datadir.Dev, note.Datadir.Ino = r.j.Placeholder.Dev, r.j.Placeholder.Ino
	return statedir.Store(mysqld.ClosedNotePath(r.o.StateDir), note)
}

// unwipe is the answer to a wipe that did not come to its end: back to the old
// data where they are still live, else forward. Which it is, is told by inode.
func (r *Rebuild) unwipe(why error) error {
	r.mu.Lock()
	r.past = true // a process that ends now leaves it to its journal
	r.mu.Unlock()
	for {
		state, err := r.j.Wiped()
		if err == nil && state == datadir.NotYet {
			r.boundBack()
			return r.back(why)
		}
		if err == nil {
			if err := r.removeData(); err != nil { // settle tries again
				return errors.Join(why, err)
			}
			return why
		}
		r.log.Error("whether the data are gone is not known yet", "error", err)
		if retry.Wait(r.life, backPause) != nil {
			return fmt.Errorf("%w: %w", ErrStopping, why)
		}
	}
}

// boundBack makes the lease critical before the way back of a server that is
// closed. That way may be long, where the server hangs, and a copying lease
// would be renewed all the time: no node could be rebuilt, and no operator told.
// A lease that is lost is no hindrance: what is closed is opened without one.
func (r *Rebuild) boundBack() {
	if r.lease == nil || r.j.Closed == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.life), settleAttempt)
	defer cancel()
	if err := r.lease.EnterCritical(ctx); err != nil {
		r.log.Warn("the lease is not bound by lease.critical_max", "error", err)
	}
}

// tidyWipe removes what is left of a wipe: the data that were to go, or the
// placeholder that was not used.
func (r *Rebuild) tidyWipe() error {
	switch {
	case !r.j.WipeFirst:
		return nil
	case r.j.Bare:
		return r.discardGoing()
	case r.j.EndedIn == state.StepWipe:
		return r.place.DropPlaceholder()
	}
	return nil
}

// dropPlaceholder removes the placeholder that the copy has replaced. What is none is kept
// like any old datadir.
func (r *Rebuild) dropPlaceholder() error {
	ref := datadir.Ref{Path: r.place.Path(datadir.NameNew), Dev: r.j.Live.Dev, Ino: r.j.Live.Ino}
	there, err := r.place.Find(datadir.NameNew)
	if err != nil || !there.Same(ref) { // gone already, or another's
		return nil //nolint:nilerr // see above
	}
	if is, err := datadir.IsPlaceholder(ref); err != nil || !is {
		return errors.Join(err, r.keepOld())
	}
	return r.place.Discard(ref)
}
