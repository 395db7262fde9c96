package watchdog

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	backupTick = 5 * time.Second
	// backupRetryInterval separates a node's tries while a safety check fails or the store is unusable.
	backupRetryInterval = 30 * time.Second
	// takeoverDelay is how long a replica waits after a backup seems to have ended without success. A sidecar that
	// has only restarted, or was briefly unreachable, can report the outcome meanwhile.
	takeoverDelay = 20 * time.Second
	// firstChoiceDelay is the head start of the node that took the newest backup. Backups then stay on one node,
	// which matters if backup.store is a local directory.
	firstChoiceDelay = 15 * time.Second
	// ownRetryDelay is how long a node leaves a slot to the other replicas after its own attempt has failed.
	ownRetryDelay = 5 * time.Minute

	// Each attempt makes a full clone, so a slot is given up after this many failures, or attempts of any outcome.
	maxBackupFailures = 3
	maxBackupAttempts = 6

	// A fault may outlast the backup that is to cure it, or recur. So each such backup quadruples the time until the next.
	firstCureDelay = time.Minute
	maxCureDelay   = 6 * time.Hour
	cureMemory     = 24 * time.Hour
)

// BackupScheduler takes the backups of backup.schedule. It runs on every data node, and the Raft leader lets one
// replica make each attempt. Unlike a drill, a backup that was missed is made up for as soon as possible. Several
// missed slots get one backup. A fault that a new backup would cure adds a slot.
type BackupScheduler struct {
	Starter
	Node string
	// Schedule returns the current value of backup.schedule and its meaning, or "" if it is not set.
	Schedule func() (cron string, schedule Schedule)
	// Config returns a comparable value that changes whenever the configuration does.
	Config func() any
	// CheckStore returns an error, with a fix, unless this node can write to the store.
	CheckStore   func(context.Context) error
	View         func() state.View
	State        func() model.ConsensusState
	Update       func(context.Context, model.BackupUpdate) error
	MaxReportAge func() time.Duration

	notBefore time.Time // of this node's next try
	blockedBy string    // identifies the blocker that was last published, whose text may change at every try

	ahead             lookAhead
	obstaclePublished time.Time
}

// Run takes the scheduled backups that fall to this node, until ctx ends.
func (b *BackupScheduler) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(backupTick)) == nil {
		if err := b.tick(ctx, time.Now()); err != nil && ctx.Err() == nil {
			b.Logger.Warn("scheduled backups need a Raft leader that runs this release", "error", err)
			_ = retry.Wait(ctx, backupRetryInterval)
		}
	}
	return nil
}

// tick keeps this node's schedule in Raft up to date, with any obstacle to its next backup. It starts a backup if one is
// due and it is this node's turn.
func (b *BackupScheduler) tick(ctx context.Context, now time.Time) error {
	cluster := b.State()
	if !cluster.Quorum {
		return nil
	}

	cron, schedule := b.Schedule()
	entry := cluster.Backups.Schedules[b.Node]
	served := cluster.Backups.ServedUntil(now)
	due := nextDue(entry, cron, schedule, served, now)
	wanted := cluster.BackupWanted(now)
	switch {
	case due.IsZero():
	case !wanted.IsZero():
		due = earliest(due, latest(wanted, nextCure(cluster.History, schedule, now)))
	case !isSlot(schedule, due) && cluster.Backups.Failure == nil: // the fault is gone, and only a backup ends a failure
		due = schedule.Next(due)
	}
	if cron != entry.Cron || !due.Equal(entry.Due.Time) {
		b.blockedBy = ""
		entry = model.BackupSchedule{Cron: cron, Due: state.StampOf(due), Obstacle: entry.Obstacle}
		if !due.IsZero() {
			entry.Next = state.StampOf(schedule.Next(due))
		}
		return b.Update(ctx, model.BackupUpdate{Schedule: &entry})
	}
	if entry.Due.IsZero() {
		return nil
	}
	if obstacle := b.checkAhead(ctx, cluster, entry, now); obstacle != entry.Obstacle && ctx.Err() == nil {
		if obstacle.ID != "" && obstacle.ID != entry.Obstacle.ID {
			b.Logger.Warn("this node cannot take the next backup", "reason", obstacle.Reason)
		}
		entry.Obstacle = obstacle
		err := b.Update(ctx, model.BackupUpdate{Schedule: &entry})
		if err != nil {
			b.ahead.notBefore = now
		}
		return err
	}
	if now.Before(entry.Due.Time) {
		return nil
	}
	if model.RunningBackup(cluster.History, b.View(), b.MaxReportAge()) != nil {
		b.notBefore = now.Add(takeoverDelay)
		return nil
	}

	slot := latestSlot(schedule, entry.Due.Time, now)
	entry.Next = state.StampOf(schedule.Next(slot))
	attempts := model.BackupAttempts(cluster.History, slot)
	if reason := whyGivenUp(attempts); reason != "" {
		next := entry.Next.Time
		if !wanted.IsZero() { // the next slot may be a week away, and nothing can be restored until then
			next = earliest(next, attempts[0].Ended.Add(maxCureDelay))
		}
		if now.Before(next) {
			reason += "; the next attempt is at " + state.StampOf(next).String()
			return b.publishBlocker(ctx, entry, reason, reason)
		}
	}
	if now.Before(b.notBefore) || now.Before(b.turn(cluster.Backups, slot, attempts)) {
		return nil
	}

	b.notBefore = now.Add(backupRetryInterval + rand.N(backupRetryInterval/4))
	attempt := 1
	if len(attempts) > 0 {
		attempt = attempts[0].Store.Attempt + 1
	}
	return b.try(ctx, entry, model.StoreBackup{Slot: state.StampOf(slot), Attempt: attempt})
}

// nextDue returns the first slot without a backup, or zero if there is no schedule. entry is what this node has last
// recorded. A new or changed schedule begins now.
func nextDue(entry model.BackupSchedule, cron string, schedule Schedule, served, now time.Time) time.Time {
	switch {
	case cron == "":
		return time.Time{}
	case cron != entry.Cron:
		return schedule.Next(latest(now, served))
	case !entry.Due.After(served):
		return schedule.Next(served)
	case entry.Due.After(schedule.Next(latest(now, served))): // the clock was wrong
		return schedule.Next(latest(now, served))
	}
	return entry.Due.Time
}

// nextCure returns the earliest time for a backup outside the schedule. The delay starts again after a regular or a manual
// backup, so a daily schedule gains at most nine a day.
func nextCure(history []model.Record, schedule Schedule, now time.Time) time.Time {
	var last time.Time
	var delay time.Duration
	for _, r := range history {
		if r.Store == nil || r.Outcome != model.Passed || r.Started.After(now) {
			continue
		}
		slot := r.Store.Slot.Time
		if slot.IsZero() || isSlot(schedule, slot) || now.Sub(r.Started.Time) > cureMemory {
			break
		}
		last, delay = latest(last, r.Started.Time), min(max(firstCureDelay, 4*delay), maxCureDelay)
	}
	return last.Add(delay)
}

func isSlot(schedule Schedule, t time.Time) bool { return schedule.Next(t.Add(-time.Second)).Equal(t) }

func latest(times ...time.Time) time.Time   { return slices.MaxFunc(times, time.Time.Compare) }
func earliest(times ...time.Time) time.Time { return slices.MinFunc(times, time.Time.Compare) }

// latestSlot returns the last slot that is not after now. first is such a slot.
func latestSlot(schedule Schedule, first, now time.Time) time.Time {
	for {
		next := schedule.Next(first)
		if next.IsZero() || next.After(now) {
			return first
		}
		first = next
	}
}

// whyGivenUp returns why no further attempt is made at a slot, or "".
func whyGivenUp(attempts []model.Record) string {
	failures := 0
	for _, r := range attempts {
		if operator := r.CancelledBy(); operator != "" {
			return operator + " cancelled " + r.Trigger + " " + r.ID
		}
		if r.Outcome == model.Failed {
			failures++
		}
	}
	if failures >= maxBackupFailures || len(attempts) >= maxBackupAttempts {
		return fmt.Sprintf("%d attempts did not succeed (see `resilver history`)", len(attempts))
	}
	return ""
}

// turn returns the time from which this node may try to take the backup for slot.
func (b *BackupScheduler) turn(backups model.Backups, slot time.Time, attempts []model.Record) time.Time {
	if i := slices.IndexFunc(attempts, func(r model.Record) bool { return r.Node == b.Node }); i >= 0 {
		if attempts[i].Outcome == model.Failed {
			return attempts[i].Ended.Add(ownRetryDelay)
		}
		return attempts[i].Ended.Add(2 * takeoverDelay)
	}
	if backups.Newest != nil && backups.Newest.Node != b.Node {
		return slot.Add(firstChoiceDelay)
	}
	return slot
}

// try makes one attempt to start the backup, and records what prevents it.
func (b *BackupScheduler) try(ctx context.Context, entry model.BackupSchedule, backup model.StoreBackup) error {
	// The schedule is an operator's request, and a backup changes no server. It therefore also runs in observe mode.
	request := policy.RebuildRequest{Kind: state.KindBackup, Manual: true}

	var storeErr, raftErr error
	record, failing, err := b.start(ctx, request, func(plan *RebuildPlan) error {
		plan.By, plan.Store = model.ByBackupSchedule, &backup
		if storeErr = b.CheckStore(ctx); storeErr != nil {
			return storeErr
		}
		// Write even if nothing changes: a leader of an older release refuses this, and would not check the slot.
		b.blockedBy, entry.Blocker, entry.Obstacle = "", "", model.BackupObstacle{}
		raftErr = b.Update(ctx, model.BackupUpdate{Schedule: &entry})
		return raftErr
	})

	switch {
	case ctx.Err() != nil, raftErr != nil:
		return raftErr
	case storeErr != nil:
		if b.blockedBy != "store" {
			if err := b.Update(ctx, model.BackupUpdate{Failure: storeErr.Error()}); err != nil {
				return err
			}
		}
		return b.publishBlocker(ctx, entry, "store", "it cannot write to backup.store")
	case err != nil:
		return b.publishBlocker(ctx, entry, "error", err.Error())
	case refusedAsPrimary(failing):
		return b.publishBlocker(ctx, entry, "primary", "it is the primary")
	case len(failing) > 0:
		return b.publishBlocker(ctx, entry, policy.JoinGuardIDs(failing), "safety check "+failing[0].ID+": "+failing[0].Reason)
	}
	b.Logger.Info("scheduled backup started", "id", record.ID, "donor", record.Donor, "slot", backup.Slot, "attempt", backup.Attempt)
	return nil
}

// publishBlocker records in Raft why this node cannot take the backup that is due, unless the last reason had the same
// id.
func (b *BackupScheduler) publishBlocker(ctx context.Context, entry model.BackupSchedule, id, reason string) error {
	if id == b.blockedBy {
		return nil
	}

	b.Logger.Info("this node cannot take the scheduled backup now", "reason", reason)
	entry.Blocker = reason
	err := b.Update(ctx, model.BackupUpdate{Schedule: &entry})
	if err == nil {
		b.blockedBy = id
	}
	return err
}
