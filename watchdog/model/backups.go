package model

import (
	"maps"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// ByBackupSchedule is the requester of a scheduled backup, in [Record.By].
const ByBackupSchedule = "backup.schedule"

const (
	// BackupGrace is how late a scheduled backup may start before it is overdue.
	BackupGrace = time.Hour
	// uploadReportDelay is how long gossip may take to show an upload that Raft has recorded.
	uploadReportDelay = 30 * time.Second
)

// StoreBackup is the part of a [Record] that only a backup into backup.store has.
type StoreBackup struct {
	// Slot is the time for which the backup was scheduled, and Attempt counts the attempts at that slot from 1. Both
	// are zero in a manual backup.
	Slot    state.Stamp `json:"slot,omitzero"`
	Attempt int         `json:"attempt,omitempty"`
	// Uploading means that the node has released the rebuild lease, and will report the outcome after its upload.
	// Until then the record is [Cancelled] and Expired. That is accurate if the node never returns, and makes a Raft
	// leader of an older release accept the late outcome too.
	Uploading bool `json:"uploading,omitempty"`
	// Taken is the time in the manifest of a backup that has passed.
	Taken state.Stamp `json:"taken,omitzero"`
	// Incomplete lists the tables whose rows the backup lacks, abbreviated.
	Incomplete *EngineTables `json:"incomplete,omitempty"`
	// CancelledBy is the operator who cancelled the backup.
	CancelledBy string `json:"cancelled_by,omitempty"`
}

// IsScheduledBackup reports whether backup.schedule has started the operation.
func (r *Record) IsScheduledBackup() bool {
	return r.Kind() == state.KindBackup && r.By == ByBackupSchedule
}

// AwaitsUpload reports whether the record lacks its final outcome, because the backup was still being uploaded.
func (r *Record) AwaitsUpload() bool { return r.Store != nil && r.Store.Uploading }

// IsUploading reports whether the record's node is uploading this backup now, according to gossip.
func (r *Record) IsUploading(view state.View, maxAge time.Duration) bool {
	node := view.Nodes[r.Node]
	if !r.AwaitsUpload() || !node.Fresh(maxAge) {
		return false
	}
	return node.Progress != nil && node.Progress.ID == r.ID || node.Time.Before(r.Ended.Add(uploadReportDelay))
}

// RunningBackup returns the backup into backup.store that is being cloned or uploaded now, or nil.
func RunningBackup(history []Record, view state.View, maxAge time.Duration) *Record {
	i := slices.IndexFunc(history, func(r Record) bool {
		return r.Store != nil && (r.Outcome == "" || r.IsUploading(view, maxAge))
	})
	if i < 0 {
		return nil
	}
	return &history[i]
}

// Backups is what Raft records about the backups in backup.store. It outlasts the history, and lets every node report
// on backups without access to the store. Its methods never modify what its fields point to, so copies may share it.
type Backups struct {
	// Newest is the newest backup with nothing against it, or else the best of the others. It is nil if there is none.
	Newest *StoredBackup `json:"newest,omitempty"`
	// NoneGoodSince is when the last good backup was found to be gone or faulty. It is zero while there is one, and before
	// the first.
	NoneGoodSince state.Stamp `json:"none_good_since,omitzero"`
	// Drifts has the periods in which each node's data may have differed from the primary's, oldest first.
	Drifts map[string][]Drift `json:"drifts,omitempty"`
	// Failure is nil if no backup has failed since the last success.
	Failure *BackupFailure `json:"failure,omitempty"`
	// Served is the time up to which all slots have their backup.
	Served state.Stamp `json:"served,omitzero"`
	// Schedules has an entry for each node on which backup.schedule is set.
	Schedules map[string]BackupSchedule `json:"schedules,omitempty"`
	// Archivers has an entry for each node on which backup.archive_binlogs is set: since when.
	Archivers map[string]state.Stamp `json:"archivers,omitempty"`
	// Archive is nil until a primary has reported on the binary log archive.
	Archive *BinlogArchive `json:"archive,omitempty"`
	// Test is the last restore test that has passed or failed, or nil.
	Test *RestoreTest `json:"test,omitempty"`
	// TestSchedules has an entry for each node on which backup.test_schedule is in effect.
	TestSchedules map[string]TestSchedule `json:"test_schedules,omitempty"`
}

// StoredBackup identifies a backup that was saved.
type StoredBackup struct {
	ID       string      `json:"id" api:"public"`
	Node     string      `json:"node" api:"public"` // the node that took it
	Taken    state.Stamp `json:"taken"`
	Location string      `json:"location" api:"always"`
	// Incomplete lists the tables whose rows it lacks, abbreviated.
	Incomplete *EngineTables `json:"incomplete,omitempty"`
	// Faults are what is known against it. PassedOver says why a newer backup does not count.
	Faults     BackupFaults `json:"faults,omitempty" api:"public"`
	PassedOver string       `json:"passed_over,omitempty" api:"status"`
}

// IsGood reports whether there is a backup, and nothing is known against it. b may be nil.
func (b *StoredBackup) IsGood() bool { return b != nil && len(b.Faults) == 0 }

// BackupFailure describes a backup that failed.
type BackupFailure struct {
	ID     string      `json:"id,omitempty" api:"always,public"` // empty if the store was unusable, so that nothing started
	Node   string      `json:"node" api:"public"`
	Time   state.Stamp `json:"time"`
	Reason string      `json:"reason" api:"status"`
}

// BackupSchedule is the state of one node's backup.schedule.
type BackupSchedule struct {
	Cron string `json:"cron"`
	// Due is the first slot that had no backup when the node wrote this entry.
	Due state.Stamp `json:"due"`
	// Next is the slot after that backup. It stands in for Due until the node has noticed the backup.
	Next state.Stamp `json:"next"`
	// Blocker says why the node cannot take that backup; empty if nothing is known to prevent it.
	Blocker string `json:"blocker,omitempty"`
	// Obstacle is known before the backup is due. Release 0.6 neither writes nor stores it.
	Obstacle BackupObstacle `json:"obstacle,omitzero"`
}

// BackupObstacle keeps a node from taking backups until an operator removes it. The zero value is none.
type BackupObstacle struct {
	// ID identifies the cause, whose text may change at every check.
	ID     string `json:"id"`
	Reason string `json:"reason"`
	Fix    string `json:"fix,omitempty"` // empty if Reason includes it
}

// BackupUpdate is a node's change of [Backups]. It has one of the changes below.
type BackupUpdate struct {
	// Schedule replaces the sender's entry. One without Cron removes it.
	Schedule *BackupSchedule `json:"schedule,omitempty"`
	// TestSchedule does the same for restore tests.
	TestSchedule *TestSchedule `json:"test_schedule,omitempty"`
	// Failure is why the sender could not use the store for a scheduled backup.
	Failure string `json:"failure,omitempty"`
	// Found corrects the newest backup.
	Found *FoundBackup `json:"found,omitempty"`
	// Drifts replaces the sender's entry.
	Drifts []Drift `json:"drifts,omitempty"`
	// Archiver is the sender's value of backup.archive_binlogs.
	Archiver *bool `json:"archiver,omitempty"`
	// Archive replaces the report on the binary log archive. Only the recorded primary may send it.
	Archive *BinlogArchive `json:"archive,omitempty"`
}

// FoundBackup is the result of listing the store.
type FoundBackup struct {
	Newest *StoredBackup `json:"newest"` // nil if the store has no backup of this cluster
	// Replaces is the ID of the newest backup from before the listing. If that has changed, the listing is outdated.
	Replaces string `json:"replaces"`
}

// NewestID returns the ID of the newest backup, or "" if there is none.
func (b Backups) NewestID() string {
	if b.Newest == nil {
		return ""
	}
	return b.Newest.ID
}

// HasNoGoodBackup reports whether the cluster has had a backup, but is left without a good one.
func (b Backups) HasNoGoodBackup() bool {
	return !b.Newest.IsGood() && (b.Newest != nil || !b.Served.IsZero())
}

// ServedUntil returns the time up to which all slots have their backup. It disregards a time far in the future, which
// comes from a wrong clock and would otherwise suspend the schedule unnoticed.
func (b Backups) ServedUntil(now time.Time) time.Time {
	if b.Served.After(now.Add(BackupGrace)) {
		return time.Time{}
	}
	return b.Served.Time
}

// Due returns the first slot of any member's schedule that has no backup yet, or zero if nothing is scheduled.
func (b Backups) Due(members []string, now time.Time) (due state.Stamp) {
	for _, name := range members {
		next := b.Schedules[name].Due
		if !next.After(b.ServedUntil(now)) {
			next = b.Schedules[name].Next
		}
		if next.After(b.ServedUntil(now)) && (due.IsZero() || next.Before(due.Time)) {
			due = next
		}
	}
	return due
}

// WithOutcome returns b after the operation in rec has ended.
func (b Backups) WithOutcome(rec Record, now time.Time) Backups {
	switch {
	case rec.IsRestoreTest():
		return b.withTestOutcome(rec)
	case rec.Store == nil:
	case rec.Outcome == Passed:
		b.Newest = &StoredBackup{ID: rec.ID, Node: rec.Node, Taken: rec.Store.Taken, Location: rec.Backup, Incomplete: rec.Store.Incomplete}
		b.Failure, b.NoneGoodSince = nil, state.Stamp{}
		b.serve(now, rec.Store.Slot.Time, rec.Started.Time)
	case rec.Outcome == Failed:
		b.Failure = &BackupFailure{ID: rec.ID, Node: rec.Node, Time: state.StampOf(now), Reason: rec.Error}
	}
	return b
}

// WithUpdate returns b after the given node's update.
func (b Backups) WithUpdate(node string, update BackupUpdate, now time.Time) Backups {
	switch {
	case update.Schedule != nil:
		schedules := map[string]BackupSchedule{}
		maps.Copy(schedules, b.Schedules)
		schedules[node] = *update.Schedule
		maps.DeleteFunc(schedules, func(_ string, s BackupSchedule) bool { return s.Cron == "" })
		b.Schedules = schedules
	case update.TestSchedule != nil:
		return b.withTestSchedule(node, *update.TestSchedule)
	case update.Failure != "":
		b.Failure = &BackupFailure{Node: node, Time: state.StampOf(now), Reason: update.Failure}
	case update.Found != nil && update.Found.Replaces == b.NewestID():
		if b.Newest = update.Found.Newest; !b.HasNoGoodBackup() {
			b.NoneGoodSince = state.Stamp{}
		} else if b.NoneGoodSince.IsZero() {
			b.NoneGoodSince = state.StampOf(now)
		}
	case update.Drifts != nil:
		drifts := map[string][]Drift{}
		maps.Copy(drifts, b.Drifts)
		drifts[node] = update.Drifts
		b.Drifts = drifts
	case update.Archiver != nil:
		archivers := map[string]state.Stamp{node: state.StampOf(now)}
		maps.Copy(archivers, b.Archivers)
		if !*update.Archiver {
			delete(archivers, node)
		}
		b.Archivers = archivers
	case update.Archive != nil:
		b.Archive = update.Archive
	}
	return b
}

func (b *Backups) serve(now time.Time, times ...time.Time) {
	b.Served = state.StampOf(slices.MaxFunc(append(times, b.ServedUntil(now)), time.Time.Compare))
}

// BackupAttempts returns the records of the attempts at the backup that was scheduled for slot, newest first.
func BackupAttempts(history []Record, slot time.Time) (attempts []Record) {
	for _, r := range history {
		if r.Store != nil && r.Store.Attempt > 0 && r.Store.Slot.Equal(slot) {
			attempts = append(attempts, r)
		}
	}
	return attempts
}

// BackupOverdue reports whether the backup that was scheduled for due is more than [BackupGrace] late. A backup that
// started in time is not overdue while it runs, however long that takes. running may be nil.
func BackupOverdue(due state.Stamp, running *Record, now time.Time) bool {
	deadline := due.Add(BackupGrace)
	return !due.IsZero() && now.After(deadline) && (running == nil || running.Started.After(deadline))
}
