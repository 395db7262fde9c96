package events

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// reportedBackups is the state of the backups in backup.store that was last reported.
type reportedBackups struct {
	Overdue  bool        `json:"overdue,omitempty"`
	FailedAt state.Stamp `json:"failed_at,omitzero"`
	NoneGood bool        `json:"none_good,omitempty"`
}

// backupEvents returns events if no good backup is left, if a scheduled backup has become overdue or could not start, or
// if backups work again. The start and the end of each backup come from the history instead.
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
	r.Backups = reportedBackups{Overdue: model.BackupOverdue(due, running, now), NoneGood: backups.HasNoGoodBackup()}

	if failure := backups.Failure; failure != nil {
		r.Backups.FailedAt = failure.Time
		if failure.ID == "" && !failure.Time.Equal(previous.FailedAt.Time) {
			add(failure.Node, "the scheduled backup could not start: "+abbreviateError(failure.Reason), "")
		}
	}

	if r.Backups.NoneGood && !previous.NoneGood {
		add("", "no good backup is left", "run `resilver status` for the reason")
	}

	switch {
	case r.Backups.Overdue && !previous.Overdue:
		add("", "the backup that was due at "+due.String()+" is overdue", "run `resilver status` for the reason")
	case r.Backups != (reportedBackups{}), previous == (reportedBackups{}):
	case previous.FailedAt.IsZero() && !previous.NoneGood:
		add("", "no backup is overdue any more", "")
	default:
		add("", "backups work again: the newest is "+backups.NewestID(), "")
	}
	return events
}

// reportedArchive is the state of the binary log archive that was last reported.
type reportedArchive struct {
	Timeline int         `json:"timeline,omitempty"`
	GapAt    state.Stamp `json:"gap_at,omitzero"`
	Stuck    bool        `json:"stuck,omitempty"`
}

// archiveEvents returns events for a gap and a new timeline in the binary log archive, and if it is stuck or works again.
func (r *ReportedState) archiveEvents(s Snapshot, now time.Time) (events []model.Event) {
	if !s.Lease.Quorum || s.Lease.Applied < r.Applied { // see raftEvents
		return nil
	}
	add := func(text, hint string) {
		events = append(events, model.Event{Time: state.StampOf(now), Kind: model.EventBackup, Text: text, Hint: hint})
	}

	report, _ := s.Lease.BinlogArchive()
	previous := r.Archive
	r.Archive = reportedArchive{Timeline: report.Timeline, Stuck: s.Lease.ArchiveStuck(now)}

	if gap := report.Gap; gap != nil {
		r.Archive.GapAt = gap.Time
		if !gap.Time.Equal(previous.GapAt.Time) {
			add("the binary log archive has a gap: "+abbreviateError(gap.Reason), "run `resilver backup list` to see what can be restored")
		}
	}
	if report.Timeline != previous.Timeline {
		add(fmt.Sprintf("the binary log archive has begun timeline %d, which is restorable after its first backup", report.Timeline), "")
	}

	switch {
	case r.Archive.Stuck && !previous.Stuck:
		add("the binary log archive is stuck", "run `resilver status` for the reason")
	case !r.Archive.Stuck && previous.Stuck:
		add("the binary log archive is no longer stuck", "")
	}
	return events
}
