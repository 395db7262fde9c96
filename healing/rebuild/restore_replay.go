package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/backup"
	"resilver/healing/backup/store"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/state"
)

// A point-in-time restore applies archived transactions to the unpacked backup, before its test-start.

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
	repo, err := backup.Open(r.opts.BackupConfig.WithIdentity(r.plan.Identity))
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
	ctx, cancel := context.WithCancelCause(store.OutlastOutages(ctx))
	defer cancel(nil)
	defer r.watchFreeSpace(ctx, cancel)()

	report := func(change func(*replayProgress)) {
		r.mu.Lock()
		defer r.mu.Unlock()
		change(&r.replayed)
	}
	report(func(p *replayProgress) { p.segments = int64(r.archived.Segments()) })

	restore := r.journal.Restore
	result, err := r.runReplay(ctx, sandbox.Replay{
		Settings:   r.unpacked.Settings,
		Executed:   restore.Backup.Executed,
		Events:     restore.Events,
		Incomplete: restore.Backup.Incomplete.Names(),
		Source:     r.archived.Source(func(read, _ int64) { report(func(p *replayProgress) { p.segmentsRead = read }) }),
		Progress:   func(applied int) { report(func(p *replayProgress) { p.applied = applied }) },
	})
	if _, rejected := errors.AsType[*sandbox.RejectedError](err); rejected {
		return err
	} else if err != nil {
		return r.explainTestStartError(ctx, err)
	}

	r.log.Info("archived transactions applied", "transactions", result.Transactions, "gtid_executed", result.Executed)
	return r.updateJournal(func(j *journal.Journal) {
		j.Restore.Events = result.Events
		j.Restore.Replayed = &journal.Replayed{Executed: result.Executed, Transactions: result.Transactions, PreparedXA: result.PreparedXA}
	})
}

// runReplay runs the replay's temporary mysqld. A restore test uses none of this node's options, because they would hide
// what the backup lacks.
func (r *Rebuild) runReplay(ctx context.Context, replay sandbox.Replay) (sandbox.ReplayResult, error) {
	if r.journal.Record.IsRestoreTest() {
		return sandbox.ReplayAsOnBareHost(ctx, r.sandboxOptions(), r.unpacked.MysqldOptions(), r.journal.Staged.Path, replay)
	}
	return sandbox.ReplayOnClone(ctx, r.sandboxOptions(), r.journal.Staged.Path, replay)
}

// warnOfSettings logs the settings that the unpacked backup lacks, and those that this node's server does not share.
func (r *Rebuild) warnOfSettings(ctx context.Context) {
	if warning := r.unpacked.SettingsWarning(); warning != "" {
		r.log.Warn("the backup lacks settings", "detail", warning)
	}
	if r.unpacked.Settings == nil {
		return
	}
	if own, err := r.opts.Server.DataSettings(ctx); err == nil {
		if names := r.unpacked.Settings.Differences(own); len(names) > 0 {
			r.log.Warn("this node's mysqld has other settings than the backup's primary, so the same queries can give other results", "settings", names)
		}
	}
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
