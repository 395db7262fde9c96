package events

import (
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// reportedBackups is the state of the backups in backup.store that was last reported.
type reportedBackups struct {
	Overdue  bool        `json:"overdue,omitempty"`
	FailedAt state.Stamp `json:"failed_at,omitzero"`
}

// backupEvents returns events if a scheduled backup has become overdue or could not start, or if backups work again.
// The start and the end of each backup come from the history instead.
func (r *ReportedState) backupEvents(s Snapshot, now time.Time) (events []model.Event) {
	if !s.Lease.Quorum || s.Lease.Applied < r.Applied { // see raftEvents
		return nil
	}
	add := func(node, text, hint string) {
		events = append(events, model.Event{Time: state.StampOf(now), Node: node, Kind: model.EventBackup, Text: text, Hint: hint})
	}

	backups, previous := s.Lease.Backups, r.Backups
	due := backups.Due(s.Lease.Members, now)
	running := model.RunningBackup(s.Lease.History, s.View, s.MaxReportAge)
	r.Backups = reportedBackups{Overdue: model.BackupOverdue(due, running, now)}

	if failure := backups.Failure; failure != nil {
		r.Backups.FailedAt = failure.Time
		if failure.ID == "" && !failure.Time.Equal(previous.FailedAt.Time) {
			add(failure.Node, "the scheduled backup could not start: "+abbreviateError(failure.Reason), "")
		}
	}

	switch {
	case r.Backups.Overdue && !previous.Overdue:
		add("", "the backup that was due at "+due.String()+" is overdue", "run `resilver status` for the reason")
	case r.Backups != (reportedBackups{}), previous == (reportedBackups{}):
	case previous.FailedAt.IsZero():
		add("", "no backup is overdue any more", "")
	default:
		add("", "backups work again: the newest is "+backups.NewestID(), "")
	}
	return events
}
