package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/backup/restoredir"
	"resilver/healing/backup/store"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

// replayError is a failure after the backup has been unpacked and verified.
type replayError struct{ error }

func (e replayError) Unwrap() error { return e.error }

// restoreToTarget carries out a point-in-time restore. ref names the backup to start from, and may be empty.
func (r *directoryRestore) restoreToTarget(ctx context.Context, cfg *config.Config, ref string) error {
	r.say("Target: %s", targetText(*r.flags.until))
	repo, req, err := openArchive(ctx, cfg, ref, *r.flags.until)
	if err != nil {
		return err
	}
	plan, err := repo.PlanRecovery(ctx, req)
	if err != nil {
		return withDamagedArchiveHint(err)
	}
	r.sayPlan(plan)
	ctx = store.OutlastOutages(ctx)

	server, err := r.planServer(ctx, &plan.Backup.Manifest)
	if err != nil {
		return err
	}
	release, err := plan.Hold(ctx)
	if err != nil {
		r.warnf("the segments may expire during the restore: %v", err)
		release = func() {}
	}
	err = r.unpack(ctx, plan.Backup.Backup, func(datadir string, m *backup.Manifest) (*restoredir.Replayed, error) {
		replayed, err := r.replay(ctx, plan, server, datadir, m)
		if err != nil {
			return nil, replayError{withDamagedArchiveHint(r.withServerHint(err, server, m))}
		}
		return replayed, nil
	})
	release()

	if _, inReplay := errors.AsType[replayError](err); inReplay {
		return errors.Join(err, errors.New("nothing was restored"))
	}
	if err != nil {
		return err
	}
	r.sayResult(r.target.Replayed)
	if r.flags.serve {
		return r.serve(ctx, server)
	}
	return r.printUsage()
}

func withDamagedArchiveHint(err error) error {
	if errors.Is(err, backup.ErrDamaged) {
		return errors.Join(err, errors.New("put that file back from a copy of the store, or choose a target before it or after a later backup from `resilver backup list`"))
	}
	return err
}

func (r *directoryRestore) sayPlan(plan *backup.Recovery) {
	r.sayBackup("Backup", plan.Backup, plan.Warnings...)
	if plan.Timeline == nil {
		return
	}
	r.say("Archive: %s, of which the restore needs %s", plan.Timeline.Location(), segmentCount(plan.Segments()))
	if *r.flags.until == (backup.Target{}) {
		r.say("The archive ends at %s (%s ago).", timeText(plan.Time.Local()), takenAgoText(plan.Time))
	}
	zone := zoneOf(*r.flags.until)
	if t := plan.LastIncluded; t != nil {
		r.say("Last transaction restored:  %s, committed %s", t.GTID, timeText(t.Committed.In(zone)))
	}
	if t := plan.FirstExcluded; t != nil {
		r.say("First transaction left out: %s, committed %s", t.GTID, timeText(t.Committed.In(zone)))
	}
}

func segmentCount(n int) string { return countOf(n, "segment") }

// countOf returns a number with a noun, such as "1 table" or "2 tables".
func countOf(n int, noun string) string {
	switch stem, endsInY := strings.CutSuffix(noun, "y"); {
	case n == 1:
	case endsInY:
		noun = stem + "ies"
	default:
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// replay applies the plan's transactions to the backup m, which is unpacked in datadir.
func (r *directoryRestore) replay(ctx context.Context, plan *backup.Recovery, server sandbox.ServeOptions, datadir string, m *backup.Manifest) (*restoredir.Replayed, error) {
	if m.Encryption != nil {
		if err := (restoredir.Keys{File: server.KeyFile, PasswordFile: server.KeyPasswordFile}).Check(m, datadir); err != nil {
			return nil, err
		}
	}

	if err := r.upgrade(ctx, server, datadir, m); err != nil {
		return nil, err
	}
	return r.applyArchive(ctx, plan, server, datadir, m)
}

// applyArchive is the replay itself, on data of the server's release series.
func (r *directoryRestore) applyArchive(ctx context.Context, plan *backup.Recovery, server sandbox.ServeOptions, datadir string, m *backup.Manifest) (*restoredir.Replayed, error) {
	r.say("Applying the archived transactions in a temporary mysqld")
	progress := r.newProgressLine()
	defer progress.end()
	var read atomic.Int64
	result, err := sandbox.ReplayInDirectory(ctx, server, datadir, sandbox.Replay{
		Executed:   m.Executed,
		Events:     m.Events,
		Settings:   m.Settings,
		Incomplete: m.Incomplete.Names(),
		Source:     plan.Source(func(done, _ int64) { read.Store(done) }),
		Progress: func(applied int) {
			progress.show(fmt.Sprintf("%s applied, %d of %s read", state.TransactionCount(int64(applied)), read.Load(), segmentCount(plan.Segments())), false)
		},
	})
	if err != nil {
		return nil, err
	}

	return &restoredir.Replayed{
		TargetTime: state.StampOf(r.flags.until.Time), Before: beforeText(*r.flags.until), Timeline: plan.TimelineNumber(),
		Time: plan.Time, LastIncluded: plan.LastIncluded, FirstExcluded: plan.FirstExcluded,
		Executed: result.Executed, Transactions: result.Transactions, PreparedXA: result.PreparedXA,
	}, nil
}

func (r *directoryRestore) sayResult(replayed *restoredir.Replayed) {
	verdict := "Verified"
	if len(r.target.Faults) > 0 {
		verdict = "Replayed onto a doubtful backup"
	}
	r.say("%s: %s applied, and the data has the GTID set %s", verdict, state.TransactionCount(int64(replayed.Transactions)), orDash(replayed.Executed))
	if replayed.PreparedXA > 0 {
		r.say("Prepared XA transactions at the target: %d. Their changes are not visible, and they keep their locks. "+
			"If this data gets a writable server, list them there with XA RECOVER, and end each with XA COMMIT or XA ROLLBACK.", replayed.PreparedXA)
	}
}

// beforeText returns the target's GTID, or "" if it has none.
func beforeText(target backup.Target) string {
	if target.Before.IsZero() {
		return ""
	}
	return target.Before.String()
}

// hasTarget reports whether a directory was restored to this target. replayed may be nil.
func hasTarget(replayed *restoredir.Replayed, target backup.Target) bool {
	return replayed != nil && replayed.TargetTime.Equal(target.Time) && replayed.Before == beforeText(target)
}

// replayedText describes the target to which a directory was restored.
func replayedText(replayed *restoredir.Replayed) string {
	text := timeText(replayed.Time.Local().Truncate(time.Second))
	if replayed.Before != "" {
		return "just before transaction " + replayed.Before + " of " + text
	}
	return text
}
