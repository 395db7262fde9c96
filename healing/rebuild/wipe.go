package rebuild

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/sys/statedir"
)

// A rebuild that wipes first places nothing, and then does both jobs: the one way to a node without
// data. That is done under a lease that is copying, because the copy after it may take hours. Until
// the placeholder is noted to be in their place everything leads back to the old data, whole; from
// there on forward, whatever dies: the node is a dead server that holds nothing, and any rebuild of it
// goes on.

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
	if err := r.swapping().Apply(); err != nil {
		return err
	}
	r.o.Failpoint("wipe.exchanged")
	return r.removeData()
}

// beforeWipe is everything that can say no, with the server closed at last.
func (r *Rebuild) beforeWipe(ctx context.Context) error {
	// There is no copy yet: the guards hold the server against what the donor has, which the copy
	// will be, and all that preflight wanted must still hold.
	donor, err := r.donorExecuted(ctx)
	if err == nil {
		err = r.note(func(j *journal.Journal) { j.Executed = donor })
	}
	if err == nil {
		err = r.beforeClosing(ctx, policy.AtPreflight|policy.BeforeOffline)
	}
	if err == nil && r.facts.Down != nil {
		err = endf(errCancelled, "safety check wipe-first: mysqld became unreachable")
	}
	if err == nil {
		err = r.admitted(ctx)
	}
	if err == nil {
		err = r.loggedIn(ctx)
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
	if errors.Is(err, mysql.ErrLoginUntested) && r.j.SamePassword && !r.j.Rejoin {
		if err = r.o.Server.Reconnect(ctx); err == nil {
			err = mysql.ReceiverLogin(ctx, r.o.Server.Observe)
		}
	}
	if err != nil {
		return endf(errCancelled, "safety check wipe-first: log in to the source: %w; fix the replication account on the source, or set the correct password on the replica (CHANGE REPLICATION SOURCE, CHANGE MASTER), then retry", err)
	}
	return nil
}

// makePlaceholder makes what will stand in the datadir's place, and writes down all
// that must outlive the data.
func (r *Rebuild) makePlaceholder(ctx context.Context) error {
	last, err := r.o.LastSeenReader.LastSeen()
	if err == nil {
		err = last.CheckComplete()
	}
	if err == nil && last.Source == nil {
		err = errors.New("its replication settings have not been saved")
	}
	if err != nil {
		return endf(errCancelled, "safety check wipe-first: the server state needed after the wipe is unavailable: %w", err)
	}
	belongings, err := r.belongings(ctx)
	if err != nil {
		return endf(errCancelled, "safety check wipe-first: %w", err)
	}
	placeholder, err := swap.Placeholder(r.place, r.j.ExternalDirs, r.wipedBy().Condition().Message(), belongings)
	if err != nil {
		return err
	}
	if err := r.note(func(j *journal.Journal) { j.Staged, j.FinalState = placeholder, &r.leaves }); err != nil {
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
		return endf(errCancelled, "safety check wipe-first: the donor %s cannot provide a clone: %w", r.j.Record.Donor, err)
	}
	return nil
}

// removeData removes the old data, once the placeholder is in their place. It is finished by any
// process that finds it half done.
func (r *Rebuild) removeData() error {
	if r.j.Wiped {
		return nil
	}
	// Unless the journal on disk says "placed", the next process goes back to what is left of them.
	err := r.note(func(*journal.Journal) {})
	if err == nil {
		err = errors.Join(r.moveClosed(map[uint64]uint64{r.j.Live.Ino: r.swapped().Ino}), r.locks.Release())
	}
	if err != nil {
		return err
	}
	r.log.Warn("wiping this node's data", "by", r.j.Record.By)
	r.o.Failpoint("wipe.removing")
	if err := r.j.Swap().Discard(r.place); err != nil {
		return err
	}
	live := r.swapped()
	reason := func([]byte) []byte { return []byte(r.wipedBy().Condition().Message() + "\n") }
	if err := datadir.EditFile(live, datadir.MarkerName, reason); err != nil { // that of a mount point has stayed
		r.log.Warn("cannot record the wipe in the marker file", "error", err)
	}
	r.place.Live.Ref = live
	parts, err := swap.ClaimTablespaces(r.j.ExternalDirs, nil, nil) // it has no tablespaces any more
	if err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) {
		j.Live, j.Wiped, j.ExternalDirs, j.Staged, j.Renames, j.OfflineCount = live, true, parts, datadir.Ref{}, swap.RenamePlan{}, 0
	})
}

// unwipe is the answer to a wipe that did not come to its end: back to the old
// data as long as nothing of them was removed, else forward.
func (r *Rebuild) unwipe(why error) error {
	r.mu.Lock()
	r.past = true // a process that ends now leaves it to its journal
	r.mu.Unlock()
	if r.j.RecoveryAction() == journal.AwaitCopy {
		return errors.Join(why, r.removeData()) // settle tries again
	}
	r.boundBack()
	return r.back(why)
}

// boundBack makes the lease critical before the way back of a server that is
// closed. That way may be long, where the server hangs, and a copying lease
// would be renewed all the time: no node could be rebuilt, and no operator told.
// A lease that is lost is no hindrance: what is closed is opened without one.
func (r *Rebuild) boundBack() {
	if r.lease == nil || r.j.PreviousAccess == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.life), settleAttempt)
	defer cancel()
	if err := r.lease.EnterCritical(ctx); err != nil {
		r.log.Warn("cannot apply lease.critical_max to the rebuild lease", "error", err)
	}
}

// noteWiped writes down, before the wipe, what of the server must outlive it.
func (r *Rebuild) noteWiped(last mysqld.LastSeen) error {
	_, offline, err := r.openAs()
	if err != nil {
		return err
	}
	// What it had executed goes with it, and it was closed by resilver.
	last.Observation.Executed, last.Observation.OfflineMode = "", offline
	last.Observation.Sources = slices.Clone(last.Observation.Sources) // others read them
	for i := range last.Observation.Sources {
		src := &last.Observation.Sources[i]
		src.Retrieved, src.Applier.GTID = "", ""
	}
	last.Datadir, last.Inode, last.ExternalTablespaces = r.j.Live.Path, r.swapped().Ino, []string{}
	note := mysqld.WipeMarker{Wiped: *r.wipedBy(), Placeholder: r.swapped(), LastSeen: last}
	return statedir.Store(mysqld.WipeMarkerPath(r.o.StateDir), note)
}

func (r *Rebuild) wipedBy() *model.Wiped {
	return &model.Wiped{Rebuild: r.j.Record.ID, By: r.j.Record.By, Since: r.j.OfflineSince}
}
