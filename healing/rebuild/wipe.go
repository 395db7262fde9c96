package rebuild

import (
	"context"
	"errors"
	"fmt"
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

// A wipe-first rebuild swaps in an empty placeholder and deletes the old data before it clones. It is the only
// operation that leaves a node without data. The lease stays in its copying phase, because cloning may take hours.
//
// Until the journal shows the placeholder in place, any failure restores the complete old data. From then on the
// wipe is completed, even after a crash. The node then counts as a dead server without data, and any rebuild can
// restore it.

// wipe takes the live server offline, checks it once more, stops it and deletes its data.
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

	if err := r.commitWipe(ctx); err != nil {
		return err
	}
	if err := r.journaledSwap().Apply(); err != nil {
		return err
	}

	r.opts.Failpoint("wipe.exchanged")
	return r.removeData()
}

// commitWipe sets r.wipeBegun, which says that the deletion of the node's data has begun. If ctx has ended, it returns
// the cause instead. This is the last point at which a cancellation of ctx prevents the deletion. It holds r.mu, so
// that [Rebuild.Cancel] can tell whether a cancellation came in time.
func (r *Rebuild) commitWipe(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	err := context.Cause(ctx)
	r.wipeBegun = err == nil
	return err
}

// lateCancelError returns an error if a cancellation comes too late to keep the node's data, because --wipe-first has
// begun to delete it. The caller must hold r.mu.
func (r *Rebuild) lateCancelError() error {
	if !r.wipeBegun && !r.journal.Wiped && r.recovery != journal.AwaitCopy {
		return nil
	}
	return CancelledAfterWipe(r.journal.Record.Node)
}

// CancelledAfterWipe returns the error that tells an operator that a cancellation came too late. The clone is
// cancelled, but --wipe-first has already deleted the data of the named node.
func CancelledAfterWipe(node string) error {
	return fmt.Errorf("the clone is cancelled, but it is too late to keep the data: --wipe-first has deleted it, "+
		"and %[1]s stays down until it is rebuilt; run `resilver rebuild` on %[1]s", node)
}

// prepareWipe runs every check that can refuse the deletion of the node's data (--wipe-first). On success the server is
// offline, and the empty placeholder directory that will replace the datadir is ready.
func (r *Rebuild) prepareWipe(ctx context.Context) error {
	// There is no clone yet, so the safety checks use the donor's GTIDs in place of the clone's. The checks of the
	// preflight step are repeated too.
	donorGTIDs, err := r.donorExecuted(ctx)
	if err != nil {
		return err
	}
	if err := r.updateJournal(func(j *journal.Journal) { j.Executed = donorGTIDs }); err != nil {
		return err
	}
	if err := r.checkBeforeOffline(ctx, policy.AtPreflight|policy.BeforeOffline); err != nil {
		return err
	}
	if r.facts.Down != nil {
		return outcomef(errCancelled, "safety check wipe-first: mysqld became unreachable")
	}

	if err := r.probeDonor(ctx); err != nil {
		return err
	}
	if err := r.holdThreads(ctx); err != nil {
		return err
	}
	if err := r.requireSourceLogin(ctx); err != nil {
		return err
	}
	if err := r.savePassword(); err != nil {
		return err
	}

	if err := r.leaveSemiSync(ctx); err != nil {
		return err
	}
	if err := r.quiesceApplier(ctx); err != nil {
		return err
	}
	if err := r.saveRuntimeSettings(ctx); err != nil {
		return err
	}
	if err := r.takeOfflineAndRecheck(ctx); err != nil {
		return err
	}
	return r.makePlaceholder(ctx)
}

// donorTimeout limits one attempt to reach the donor's mysqld.
const donorTimeout = 10 * time.Second

// probeDonor checks, before any data is deleted, that the donor accepts the lease token and its mysqld responds.
func (r *Rebuild) probeDonor(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, donorTimeout)
	defer cancel()
	conn, err := r.opts.Tunnel(ctx, r.journal.Record.Donor, r.journal.ClusterID, r.journal.Token)
	if err == nil {
		_ = conn.SetReadDeadline(time.Now().Add(donorTimeout))
		_, err = io.ReadFull(conn, make([]byte, 4)) // the header of the handshake packet
		_ = conn.Close()
	}
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: the donor %s cannot provide a clone: %w",
			r.journal.Record.Donor, err)
	}
	return nil
}

// requireSourceLogin tests the replication login that the rebuilt server will use, and returns an error that cancels
// the rebuild if the login fails. The sidecar cannot test every login itself (ErrLoginUntested). If the live server
// uses the same account, it then restarts that server's I/O thread and waits for the thread to log in.
func (r *Rebuild) requireSourceLogin(ctx context.Context) error {
	source := r.journal.Source
	source.Password = r.password
	err := r.opts.Server.TryLogin(ctx, source)
	if errors.Is(err, mysql.ErrLoginUntested) && r.journal.SamePassword && !r.journal.Rejoin {
		if err = r.threads.Reconnect(ctx); err == nil {
			err = mysql.WaitForReceiverLogin(ctx, r.opts.Server.Observe)
		}
	}
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: log in to the source: %w; fix the replication account on the source, or set the correct password on the replica (CHANGE REPLICATION SOURCE, CHANGE MASTER), then retry", err)
	}
	return nil
}

// makePlaceholder creates the empty directory that replaces the datadir when --wipe-first deletes the node's data. It
// also saves the server state that is still needed after that deletion.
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

	preserved, err := r.preservedFiles(ctx)
	if err != nil {
		return outcomef(errCancelled, "safety check wipe-first: %w", err)
	}

	placeholder, err := swap.CreatePlaceholder(r.staging, r.journal.ManagedDirs, r.wipeInfo().Condition().Message(), preserved)
	if err != nil {
		return err
	}
	if err := r.updateJournal(func(j *journal.Journal) {
		j.Staged = placeholder
		j.FinalState = &r.finalState
	}); err != nil {
		return err
	}
	return r.writeWipeMarker(last)
}

// writeWipeMarker writes the marker file that says that --wipe-first deleted this node's data. The file also stores
// lastSeen, the server's last known state, without its GTIDs and external tablespaces.
func (r *Rebuild) writeWipeMarker(lastSeen mysqld.LastSeen) error {
	_, offline, err := r.originalAccess()
	if err != nil {
		return err
	}

	// The GTIDs disappear with the data. Save offline_mode as it was before resilver took the server offline.
	lastSeen.Observation.Executed = ""
	lastSeen.Observation.OfflineMode = offline
	lastSeen.Observation.Sources = slices.Clone(lastSeen.Observation.Sources) // shared with other readers
	for i := range lastSeen.Observation.Sources {
		src := &lastSeen.Observation.Sources[i]
		src.Retrieved = ""
		src.Applier.GTID = ""
	}

	lastSeen.Datadir = r.journal.Live.Path
	lastSeen.Inode = r.datadirAfterSwap().Ino
	lastSeen.ExternalTablespaces = []string{}
	marker := mysqld.WipeMarker{Wiped: *r.wipeInfo(), Placeholder: r.datadirAfterSwap(), LastSeen: lastSeen}
	return statedir.Store(mysqld.WipeMarkerPath(r.opts.StateDir), marker)
}

// wipeInfo returns which rebuild and operator wiped the node's data, and when.
func (r *Rebuild) wipeInfo() *model.Wiped {
	return &model.Wiped{Rebuild: r.journal.Record.ID, By: r.journal.Record.By, Since: r.journal.OfflineSince}
}

// removeData deletes the node's old data for --wipe-first, once the empty placeholder directory has replaced the
// datadir. If the sidecar dies meanwhile, any later process can finish the deletion.
func (r *Rebuild) removeData() error {
	if r.journal.Wiped {
		return nil
	}

	// The completed swap must be on disk first. Otherwise the next process would revert to partly deleted data.
	if err := r.updateJournal(func(*journal.Journal) {}); err != nil {
		return err
	}
	markerErr := r.moveOfflineMarker(map[uint64]uint64{r.journal.Live.Ino: r.datadirAfterSwap().Ino})
	unlockErr := r.locks.Release()
	if err := errors.Join(markerErr, unlockErr); err != nil {
		return err
	}

	r.log.Warn("wiping this node's data", "by", r.journal.Record.By)
	r.opts.Failpoint("wipe.removing")
	if err := r.journal.Swap().Discard(r.staging); err != nil {
		return err
	}

	live := r.datadirAfterSwap()
	reason := func([]byte) []byte { return []byte(r.wipeInfo().Condition().Message() + "\n") }
	// A datadir that is a mount point stays in place, so its no-start marker file still gives the old reason.
	if err := datadir.EditFile(live, datadir.NoStartMarkerName, reason); err != nil {
		r.log.Warn("cannot record the wipe in the marker file", "error", err)
	}

	r.staging.Live.Ref = live
	dirs, err := swap.ClaimTablespaces(r.journal.ManagedDirs, nil, nil) // the node no longer has tablespaces
	if err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Live = live
		j.Wiped = true
		j.ManagedDirs = dirs
		j.Staged = datadir.Ref{}
		j.Renames = swap.RenamePlan{}
		j.OfflineCount = 0

		// The variables set at runtime count as lost until this rebuild restores them, because a later rebuild
		// would not know them.
		for _, setting := range j.RuntimeSettings {
			j.Record.LostSettings = append(j.Record.LostSettings, setting.Name)
		}
	})
}

// recoverWipe handles a --wipe-first rebuild that was interrupted in the step that deletes the node's data. If the
// journal shows that the deletion may have begun (AwaitCopy), it completes the deletion. Otherwise it restores the old
// data. The parameter cause is the error that interrupted the step.
func (r *Rebuild) recoverWipe(cause error) error {
	r.mu.Lock()
	r.committed = true // if the sidecar exits now, the next process continues from the journal
	r.mu.Unlock()
	if r.journal.RecoveryAction() == journal.AwaitCopy {
		return errors.Join(cause, r.removeData()) // the settle step retries on failure
	}
	r.limitLeaseForRevert()
	return r.revert(cause)
}

// limitLeaseForRevert puts a time limit on the cluster's rebuild lease before an offline server is returned to service.
// Without a limit, a hung server would make the sidecar renew the lease forever. That would block all rebuilds without
// alerting an operator. The limit is the configuration key lease.critical_max, which applies once the lease enters its
// critical phase. A failure is only logged.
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
