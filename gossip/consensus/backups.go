package consensus

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
)

// checkBackupSlot refuses a scheduled backup if its slot has a backup, or if another node has made this attempt at it.
// Of the replicas that act on the same history, only one therefore gets the lease.
func (s *clusterState) checkBackupSlot(backup *model.StoreBackup) *model.Refusal {
	if backup == nil || backup.Attempt == 0 {
		return nil
	}

	served := !s.Backups.ServedUntil(time.UnixMilli(s.Clock)).Before(backup.Slot.Time)
	taken := slices.ContainsFunc(model.BackupAttempts(s.History, backup.Slot.Time), func(r model.Record) bool {
		return r.Store.Attempt >= backup.Attempt
	})
	if served || taken {
		return refusalf("lease", "another node has taken the backup that was due at %s", backup.Slot)
	}
	return nil
}

// updateBackups applies the sender's change to the record of backups.
func (s *clusterState) updateBackups(_ uint64, cmd command) commandResult {
	if cmd.Backups == nil {
		return invalid("no update of the backups")
	}

	update := *cmd.Backups
	update.Failure = truncateText(update.Failure)
	if update.Schedule != nil {
		update.Schedule = new(*update.Schedule)
		update.Schedule.Blocker = truncateText(update.Schedule.Blocker)
		obstacle := &update.Schedule.Obstacle
		obstacle.ID, obstacle.Reason, obstacle.Fix = truncateText(obstacle.ID), truncateText(obstacle.Reason), truncateText(obstacle.Fix)
	}
	if update.TestSchedule != nil {
		update.TestSchedule = new(*update.TestSchedule)
		update.TestSchedule.Blocker = truncateText(update.TestSchedule.Blocker)
	}
	if update.Archive != nil && (s.Primary == nil || s.Primary.Node != cmd.Node) {
		return refused("not-primary", "only the primary reports on the binary log archive")
	}
	s.Backups = s.Backups.WithUpdate(cmd.Node, update, time.UnixMilli(s.Clock))
	return commandResult{Code: codeOK}
}

// UpdateBackups changes what Raft records about backups. It fails while the leader runs an older release.
func (n *Node) UpdateBackups(ctx context.Context, update model.BackupUpdate) error {
	return n.submitAndWait(ctx, "record the state of backups", command{Op: opBackups, Backups: &update})
}
