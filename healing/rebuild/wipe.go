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
	if err := r.prepareWipe(ctx); err != nil {
		return err
	}
	r.opts.Failpoint("wipe.ending")
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := r.stopOldServer(ctx); err != nil {
		return err
	}
	// The lease, and the operator who may have cancelled, have the
	// last word.
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := r.journaledSwap().Apply(); err != nil {
		return err
	}
	r.opts.Failpoint("wipe.exchanged")
	return r.removeData()
}

// prepareWipe is everything that can say no, with the server closed at last.
func (r *Rebuild) prepareWipe(ctx context.Context) error {
	// There is no copy yet: the guards hold the server against what the donor has, which the copy
	// will be, and all that preflight wanted must still hold.
	donor, err := r.donorExecuted(ctx)
	if err == nil {
		err = r.updateJournal(func(j *journal.Journal) { j.Executed = donor })
	}
	if err == nil {
		err = r.checkBeforeOffline(ctx, policy.AtPreflight|policy.BeforeOffline)
	}
	if err == nil && r.facts.Down != nil {
		err = outcomef(errCancelled, "safety check wipe-first: mysqld became unreachable")
	}
	if err == nil {
		err = r.probeDonor(ctx)
	}
	if err == nil {
		err = r.requireSourceLogin(ctx)
	}
	if err == nil {
		err = r.savePassword()
	}
	if err == nil {
		err = r.takeOfflineAndRecheck(ctx)
	}
	if err != nil {
		return err
	}
	return r.makePlaceholder(ctx)
}

// requireSourceLogin wants the login that attach will use to succeed now. Where only the server can
// try it, its receiver connects anew, which tells of the account that it has stored.
func (r *Rebuild) requireSourceLogin(ctx context.Context) error {
	source := r.journal.Source
	source.Password = r.password
	err := r.opts.Server.TryLogin(ctx, source)
	if errors.Is(err, mysql.ErrLoginUntested) && r.journal.SamePassword && !r.journal.Rejoin {
		if err = r.opts.Server.Reconnect(ctx); err == nil {
			err = mysql.ReceiverLogin(ctx, r.opts.Server.Observe)
		}
	}
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: log in to the source: %w; fix the replication account on the source, or set the correct password on the replica (CHANGE REPLICATION SOURCE, CHANGE MASTER), then retry", err)
	}
	return nil
}

// makePlaceholder makes what will stand in the datadir's place, and writes down all
// that must outlive the data.
func (r *Rebuild) makePlaceholder(ctx context.Context) error {
	last, err := r.opts.LastSeenReader.LastSeen()
	if err == nil {
		err = last.CheckComplete()
	}
	if err == nil && last.Source == nil {
		err = errors.New("its replication settings have not been saved")
	}
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: the server state needed after the wipe is unavailable: %w", err)
	}
	belongings, err := r.preservedFiles(ctx)
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: %w", err)
	}
	placeholder, err := swap.Placeholder(r.staging, r.journal.ExternalDirs, r.wipeInfo().Condition().Message(), belongings)
	if err != nil {
		return err
	}
	if err := r.updateJournal(func(j *journal.Journal) { j.Staged, j.FinalState = placeholder, &r.finalState }); err != nil {
		return err
	}
	return r.writeWipeMarker(last)
}

// donorTimeout bounds one try to reach the donor's server.
const donorTimeout = 10 * time.Second

// probeDonor has the donor open its server to this rebuild once, before anything
// is lost: a greeting of it must come through.
func (r *Rebuild) probeDonor(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, donorTimeout)
	defer cancel()
	conn, err := r.opts.Tunnel(ctx, r.journal.Record.Donor, r.journal.ClusterID, r.journal.Token)
	if err == nil {
		_ = conn.SetReadDeadline(time.Now().Add(donorTimeout))
		_, err = io.ReadFull(conn, make([]byte, 4)) // the header of its first packet
		_ = conn.Close()
	}
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: the donor %s cannot provide a clone: %w", r.journal.Record.Donor, err)
	}
	return nil
}

// removeData removes the old data, once the placeholder is in their place. It is finished by any
// process that finds it half done.
func (r *Rebuild) removeData() error {
	if r.journal.Wiped {
		return nil
	}
	// Unless the journal on disk says "placed", the next process goes back to what is left of them.
	err := r.updateJournal(func(*journal.Journal) {})
	if err == nil {
		err = errors.Join(r.moveOfflineMarker(map[uint64]uint64{r.journal.Live.Ino: r.datadirAfterSwap().Ino}), r.locks.Release())
	}
	if err != nil {
		return err
	}
	r.log.Warn("wiping this node's data", "by", r.journal.Record.By)
	r.opts.Failpoint("wipe.removing")
	if err := r.journal.Swap().Discard(r.staging); err != nil {
		return err
	}
	live := r.datadirAfterSwap()
	reason := func([]byte) []byte { return []byte(r.wipeInfo().Condition().Message() + "\n") }
	if err := datadir.EditFile(live, datadir.MarkerName, reason); err != nil { // that of a mount point has stayed
		r.log.Warn("cannot record the wipe in the marker file", "error", err)
	}
	r.staging.Live.Ref = live
	parts, err := swap.ClaimTablespaces(r.journal.ExternalDirs, nil, nil) // it has no tablespaces any more
	if err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Live, j.Wiped, j.ExternalDirs, j.Staged, j.Renames, j.OfflineCount = live, true, parts, datadir.Ref{}, swap.RenamePlan{}, 0
	})
}

// recoverWipe is the answer to a wipe that did not come to its end: back to the old
// data as long as nothing of them was removed, else forward.
func (r *Rebuild) recoverWipe(why error) error {
	r.mu.Lock()
	r.committed = true // a process that ends now leaves it to its journal
	r.mu.Unlock()
	if r.journal.RecoveryAction() == journal.AwaitCopy {
		return errors.Join(why, r.removeData()) // settle tries again
	}
	r.limitLeaseForRevert()
	return r.revert(why)
}

// limitLeaseForRevert makes the lease critical before the way back of a server that is
// closed. That way may be long, where the server hangs, and a copying lease
// would be renewed all the time: no node could be rebuilt, and no operator told.
// A lease that is lost is no hindrance: what is closed is opened without one.
func (r *Rebuild) limitLeaseForRevert() {
	if r.lease == nil || r.journal.PreviousAccess == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.processCtx), attemptTimeout)
	defer cancel()
	if err := r.lease.EnterCritical(ctx); err != nil {
		r.log.Warn("cannot apply lease.critical_max to the rebuild lease", "error", err)
	}
}

// writeWipeMarker writes down, before the wipe, what of the server must outlive it.
func (r *Rebuild) writeWipeMarker(last mysqld.LastSeen) error {
	_, offline, err := r.originalAccess()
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
	last.Datadir, last.Inode, last.ExternalTablespaces = r.journal.Live.Path, r.datadirAfterSwap().Ino, []string{}
	note := mysqld.WipeMarker{Wiped: *r.wipeInfo(), Placeholder: r.datadirAfterSwap(), LastSeen: last}
	return statedir.Store(mysqld.WipeMarkerPath(r.opts.StateDir), note)
}

func (r *Rebuild) wipeInfo() *model.Wiped {
	return &model.Wiped{Rebuild: r.journal.Record.ID, By: r.journal.Record.By, Since: r.journal.OfflineSince}
}
