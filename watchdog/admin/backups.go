package admin

import (
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// BackupStatus describes the cluster's backups in backup.store. It comes from Raft, so it never waits for the store.
type BackupStatus struct {
	Summary string `json:"summary" api:"public"`
	// Newest and AgeSeconds are null if there is no backup.
	Newest     *model.StoredBackup `json:"newest" api:"public"`
	AgeSeconds *float64            `json:"age_seconds"`
	// Running is the ID of the backup that is being taken.
	Running string `json:"running" api:"always,public"`
	// Due is the first scheduled time that has no backup yet; null without backup.schedule.
	Due     state.Stamp `json:"due"`
	Overdue bool        `json:"overdue"`
	// Waiting says why no replica is taking the backup that is due.
	Waiting string `json:"waiting" api:"always,status"`
	// Failure is the last failure, unless a backup has succeeded since.
	Failure *model.BackupFailure `json:"failure" api:"public"`
	Fix     string               `json:"fix" api:"always,public"`
	// Incomplete says which rows the newest backup lacks, and IncompleteFix how to get a complete one.
	Incomplete    string `json:"incomplete" api:"always,status"`
	IncompleteFix string `json:"incomplete_fix" api:"always"`
}

// NewBackupStatus returns the status of the backups in backup.store, or nil if the cluster has neither a schedule nor
// a backup.
func NewBackupStatus(cluster model.ConsensusState, view state.View, maxAge time.Duration, now time.Time) *BackupStatus {
	backups := cluster.Backups
	running := model.RunningBackup(cluster.History, view, maxAge)
	s := &BackupStatus{Newest: backups.Newest, Failure: backups.Failure, Due: backups.Due(cluster.Members, now)}
	if s.Newest == nil && s.Failure == nil && s.Due.IsZero() && running == nil {
		return nil
	}
	s.Overdue = model.BackupOverdue(s.Due, running, now)

	s.Summary = "backups: the store has none of this cluster"
	if s.Newest != nil {
		age := max(0, now.Sub(s.Newest.Taken.Time)).Round(time.Second)
		s.AgeSeconds = new(age.Seconds())
		s.Summary = "backups: the newest is " + s.Newest.ID + ", " + state.FormatDuration(age) + " old"
	}
	if s.IsIncomplete() {
		s.Incomplete = "it lacks the rows of " + s.Newest.Incomplete.String()
		s.IncompleteFix = "before the next `resilver backup`, " + s.Newest.Incomplete.Conversion()
	}

	switch {
	case running != nil:
		s.Running = running.ID
		s.Summary += "; " + running.Node + " is taking one now"
	case s.Due.IsZero():
		s.Summary += "; none is scheduled"
	case now.Before(s.Due.Time):
		s.Summary += "; the next is due in " + state.FormatDuration(s.Due.Sub(now).Round(time.Second))
	default:
		s.Summary += "; one has been due for " + state.FormatDuration(now.Sub(s.Due.Time).Round(time.Second))
		s.Waiting = backupBlockers(cluster, view, maxAge, now)
	}

	const retry = "run `resilver backup --follow` on a replica"
	switch {
	case running != nil:
	case s.Failure != nil && s.Failure.ID != "":
		s.Fix = "fix the cause (see `resilver history " + quote.Shell(s.Failure.ID) + "`), then " + retry
	case s.Failure != nil, s.Overdue:
		s.Fix = retry + ": it takes the backup, or says what to fix"
	}
	return s
}

// backupBlockers lists why each node with a schedule does not take the backup that is due. Nodes with the same reason
// share an item. It omits the primary, unless no other node has a schedule.
func backupBlockers(cluster model.ConsensusState, view state.View, maxAge time.Duration, now time.Time) string {
	scheduled := slices.DeleteFunc(slices.Clone(cluster.Members), func(name string) bool {
		return cluster.Backups.Schedules[name].Cron == ""
	})
	if cluster.Primary != nil {
		scheduled = slices.DeleteFunc(scheduled, func(name string) bool { return name == cluster.Primary.Node })
		if len(scheduled) == 0 {
			return "backup.schedule is set only on the primary " + cluster.Primary.Node + ", but a replica must take the backup"
		}
	}

	var reasons []string
	nodes := map[string][]string{}
	for _, name := range scheduled {
		entry, node := cluster.Backups.Schedules[name], view.Nodes[name]
		reason := entry.Blocker
		if !node.Fresh(maxAge) {
			reason = "sidecar unreachable"
		}
		if reason == "" || entry.Due.After(now) {
			continue
		}
		if nodes[reason] == nil {
			reasons = append(reasons, reason)
		}
		nodes[reason] = append(nodes[reason], name)
	}
	for i, reason := range reasons {
		reasons[i] = strings.Join(nodes[reason], ", ") + ": " + reason
	}
	return strings.Join(reasons, "; ")
}

// IsOverdue reports whether a scheduled backup is overdue. s may be nil.
func (s *BackupStatus) IsOverdue() bool { return s != nil && s.Overdue }

// IsIncomplete reports whether the newest backup lacks the rows of some tables. s may be nil.
func (s *BackupStatus) IsIncomplete() bool {
	return s != nil && s.Newest != nil && s.Newest.Incomplete != nil
}

// IsFailing reports whether a backup has failed since the last success. s may be nil.
func (s *BackupStatus) IsFailing() bool { return s != nil && s.Failure != nil }
