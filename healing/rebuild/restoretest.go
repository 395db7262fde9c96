package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/backup"
	"resilver/healing/backup/store"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// A restore test restores both ends of what can be restored, and discards the data: first the backup that a restore would
// use now, then the oldest of the window with the whole archive. Last it reads the rest of the store back.

// readBackLimit leaves the rest of a large store to the next test, so that a test ends before the next backup is due.
const readBackLimit = 4 * time.Hour

// runRestoreTest runs a restore test. steps restore one backup.
func (r *Rebuild) runRestoreTest(ctx context.Context, steps job) error {
	ctx = store.OutlastOutages(ctx)
	repo, err := backup.Open(r.opts.BackupConfig.WithIdentity(r.plan.Identity))
	if err != nil {
		return err
	}
	cluster := r.opts.Leases.State()
	test := &backup.Test{Repository: repo, ID: r.ID(), Evidence: model.BackupEvidenceOf(cluster, r.opts.Cluster.View())}
	if last := cluster.Backups.Test; last != nil {
		r.noteTested(func(p *model.TestedPeriod) { p.ReadNext = last.ReadNext })
	}

	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), attemptTimeout)
		defer cancel()
		if err := test.Close(ctx); err != nil {
			r.log.Warn("cannot record the restore test's result in the store", "error", err)
		}
	}()

	// A fault of the data does not end the test, or the status would go on promising other faulty data. The second restore
	// also shows whether the first has failed because of its backup or of the archive.
	var failure error
	for _, part := range []func() error{
		func() error { return r.testRestore(ctx, test, steps) },
		func() error { return r.testOldest(ctx, test, steps.from(state.StepStage)) },
		func() error {
			return r.runSteps(ctx, job{{name: state.StepStage, run: func(r *Rebuild, ctx context.Context) error { return r.readBack(ctx, test) }}})
		},
	} {
		err := part()
		if failure = cmp.Or(failure, err); ctx.Err() != nil || err != nil && !r.isFaultOfData(err) {
			break
		}
	}
	return failure
}

// testRestore restores the backup in the journal, and records the result in the store.
func (r *Rebuild) testRestore(ctx context.Context, test *backup.Test, steps job) error {
	err := r.runSteps(ctx, steps)
	r.releaseSegments()

	restore := r.journal.Restore
	r.noteTested(func(p *model.TestedPeriod) {
		if leavesUntested(err) {
			return
		}
		*p = model.TestedPeriod{Backup: restore.Backup.ID, FirstBackup: p.Backup, From: restore.Backup.Taken, Until: restore.Reached, ReadNext: p.ReadNext}
		if restore.Replayed != nil {
			p.Transactions = restore.Replayed.Transactions
		}
	})

	var storeErr error
	switch {
	case err == nil:
		storeErr = test.Passed(ctx, r.archived)
	case ctx.Err() == nil && r.archived != nil && r.isFaultOfData(err):
		segment := 0
		if rejected, ok := errors.AsType[*sandbox.RejectedError](err); ok {
			segment = rejected.Piece
		}
		storeErr = test.Failed(ctx, r.archived, segment, err)
	}
	if storeErr != nil {
		r.log.Warn("cannot record the restore test's result in the store", "error", storeErr)
	}
	return err
}

// testOldest restores the oldest backup of the window, unless that is done or this node lacks its keys.
func (r *Rebuild) testOldest(ctx context.Context, test *backup.Test, steps job) error {
	oldest, found, err := test.Oldest(ctx)
	if leavesUntested(err) || err == nil && (!found || oldest.ID == r.journal.Restore.Backup.ID || !r.hasKeysOf(oldest)) {
		return nil
	}
	if err == nil {
		err = r.discardClone(r.journal.Record.Method)
	}
	if err == nil {
		err = r.updateJournal(func(j *journal.Journal) {
			j.Restore = &journal.Restore{Ref: oldest.ID, Backup: oldest}
			r.archived, r.replayed, r.bytesCopied = nil, replayProgress{}, 0
		})
	}
	if err != nil {
		return err
	}

	if err := r.testRestore(ctx, test, steps); err != nil && !leavesUntested(err) {
		return fmt.Errorf("from backup %s: %w", oldest.ID, err)
	}
	return nil
}

// hasKeysOf reports whether the keys that were found for the first backup of the test also fit another.
func (r *Rebuild) hasKeysOf(b model.BackupSummary) bool {
	if !b.Encrypted || b.MasterKey == "" {
		return !b.Encrypted || r.methodFacts.Encrypted
	}
	has, err := r.keys.HasKey(b.MasterKey)
	return has && err == nil
}

// readBack verifies the checksums of what the test has not restored.
func (r *Rebuild) readBack(ctx context.Context, test *backup.Test) error {
	if err := r.discardClone(r.journal.Record.Method); err != nil {
		return err
	}
	done := r.bytesCopied
	next, err := test.ReadBack(ctx, r.tested.ReadNext, readBackLimit, func(bytes int64) {
		done += bytes
		r.reportProgress(done, 0)
	})
	r.noteTested(func(p *model.TestedPeriod) { p.ReadNext = next })
	return err
}

// isFaultOfData reports whether a restore that ended with err would fail on any host. Servers report a wrong key as they
// do corrupt data, and the test-start also depends on this node's options.
func (r *Rebuild) isFaultOfData(err error) bool {
	server, serverFailed := errors.AsType[*sandbox.ServerError](err)
	_, rejected := errors.AsType[*sandbox.RejectedError](err)
	_, notUpgraded := errors.AsType[*sandbox.UpgradeError](err)
	switch {
	case errors.Is(err, errCancelled), errors.Is(err, datadir.ErrNoSpace):
		return false
	case errors.Is(err, backup.ErrDamaged), errors.Is(err, backup.ErrDiscarded), rejected:
		return true
	}
	gaveUp := serverFailed && server.GaveUp() && (r.journal.At(state.StepUpgrade) || r.journal.At(state.StepReplay))
	return !r.methodFacts.Encrypted && (errors.Is(err, mysql.ErrUnreadable) || notUpgraded || gaveUp)
}

func (r *Rebuild) noteTested(change func(*model.TestedPeriod)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.tested)
}

// testRun returns what a restore test has covered, for its history entry. The caller must hold r.mu.
func (r *Rebuild) testRun() *model.TestRun {
	run := &model.TestRun{TestedPeriod: r.tested, CancelledBy: r.journal.CancelledBy}
	if run.Backup == "" { // the sidecar has restarted
		run.Backup, run.From = r.journal.Restore.Backup.ID, r.journal.Restore.Backup.Taken
	}
	return run
}

// leavesUntested reports whether a restore test that ended with err says nothing about the store: this node lacks a key,
// or the backup has expired since the test was planned.
func leavesUntested(err error) bool {
	return errors.Is(err, backup.ErrIdentity) || errors.Is(err, backup.ErrNotFound) || errors.Is(err, backup.ErrUnreachable) && !errors.Is(err, backup.ErrDiscarded)
}
