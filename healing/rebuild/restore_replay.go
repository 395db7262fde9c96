package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/backup"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// A point-in-time restore applies archived transactions to the unpacked backup, before its test-start. A restore test
// does the same, and then discards the data.

// replayProgress says how far the replay step is.
type replayProgress struct {
	segmentsRead, segments int64
	applied                int
}

func (p replayProgress) String() string {
	return fmt.Sprintf("%s applied, %d of %d segments read", state.TransactionCount(int64(p.applied)), p.segmentsRead, p.segments)
}

// planReplay finds the planned segments in the store again, and keeps them from expiring until r.releaseSegments is called.
func (r *Rebuild) planReplay(ctx context.Context) error {
	repo, err := backup.Open(r.opts.BackupConfig)
	if err != nil {
		return err
	}
	planned := r.journal.Restore.Backup
	if planned.Replay.Executed == "" { // a test of an archive that could not be planned, which is to fail with the reason
		r.archived, err = repo.PlanRecovery(ctx, backup.RecoveryRequest{Backup: planned.ID})
	} else {
		r.archived, err = repo.PlanAgain(ctx, planned.ID, *planned.Replay)
	}
	if err != nil {
		return err
	}

	if r.endSegmentHold, err = r.archived.Hold(ctx); err != nil {
		r.log.Warn("cannot protect the archived binary logs from expiry while they are restored", "error", err)
	}
	return r.updateJournal(func(j *journal.Journal) { j.Restore.Reached = r.archived.Time })
}

// releaseSegments ends the hold of planReplay, if there is one.
func (r *Rebuild) releaseSegments() {
	if r.endSegmentHold != nil {
		r.endSegmentHold()
	}
}

// replay applies the archived transactions to the unpacked backup, and journals what the data has then.
func (r *Rebuild) replay(ctx context.Context) error {
	defer r.releaseSegments()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer r.watchFreeSpace(ctx, cancel)()

	report := func(change func(*replayProgress)) {
		r.mu.Lock()
		defer r.mu.Unlock()
		change(&r.replayed)
	}
	report(func(p *replayProgress) { p.segments = int64(r.archived.Segments()) })

	restore := r.journal.Restore
	result, err := sandbox.ReplayOnClone(ctx, r.sandboxOptions(), r.journal.Staged.Path, sandbox.Replay{
		Executed:   restore.Backup.Executed,
		Events:     restore.Events,
		Incomplete: restore.Backup.Incomplete.Names(),
		Source:     r.archived.Source(func(read, _ int64) { report(func(p *replayProgress) { p.segmentsRead = read }) }),
		Progress:   func(applied int) { report(func(p *replayProgress) { p.applied = applied }) },
	})
	if err != nil {
		return r.explainTestStartError(ctx, err)
	}

	r.log.Info("archived transactions applied", "transactions", result.Transactions, "gtid_executed", result.Executed)
	return r.updateJournal(func(j *journal.Journal) {
		j.Restore.Events = result.Events
		j.Restore.Replayed = &journal.Replayed{Executed: result.Executed, Transactions: result.Transactions, PreparedXA: result.PreparedXA}
	})
}

// replaySummary describes the data after the replay step, to follow "went back to".
func replaySummary(restore *journal.Restore) string {
	moment := restore.Reached.UTC().Format(time.DateTime) + " UTC"
	if before := restore.Backup.Replay.Target.Before; before != "" {
		moment = "just before transaction " + before + " of " + moment
	}
	text := fmt.Sprintf("%s (backup %s and %s)", moment, restore.Backup.ID, state.TransactionCount(int64(restore.Replayed.Transactions)))
	if prepared := restore.Replayed.PreparedXA; prepared > 0 {
		text += fmt.Sprintf("; prepared XA transactions (%d) keep their locks until you commit them or roll them back: see XA RECOVER", prepared)
	}
	return text
}

// testRun returns what a restore test has covered, for its history entry. The caller must hold r.mu.
func (r *Rebuild) testRun() *model.TestRun {
	restore := r.journal.Restore
	run := &model.TestRun{CancelledBy: r.journal.CancelledBy}
	run.Backup, run.From, run.Until = restore.Backup.ID, restore.Backup.Taken, restore.Reached
	if restore.Replayed != nil {
		run.Transactions = restore.Replayed.Transactions
	}
	return run
}

// leavesUntested reports whether a restore test that ended with err says nothing about the archive: this node lacks a
// key, or the backup has expired since the test was planned.
func leavesUntested(err error) bool {
	return errors.Is(err, backup.ErrIdentity) || errors.Is(err, backup.ErrNotFound) || errors.Is(err, backup.ErrUnreachable)
}
