package model

import (
	"time"

	"resilver/watchdog/state"
)

// BinlogArchive is what the primary last reported about the binary log archive in backup.store.
type BinlogArchive struct {
	Node     string        `json:"node"`     // the primary
	Interval time.Duration `json:"interval"` // its backup.archive_interval
	Timeline int           `json:"timeline"` // the current one; 0 if none could be started yet
	// Store is the backup.store in which the primary has last found that timeline.
	Store string `json:"store,omitempty"`
	// Until is the end of the archive. From is the start of the timeline's restorable window, or zero while it has none.
	From  state.Stamp `json:"from,omitzero"`
	Until state.Stamp `json:"until,omitzero"`
	// Problem says why the archive does not advance, and how to fix that. It is empty after a success.
	Problem      string      `json:"problem,omitempty"`
	ProblemSince state.Stamp `json:"problem_since,omitzero"`
	// Caveat says which of the archived transactions may not restore correctly.
	Caveat string `json:"caveat,omitempty"`
	// Gap is the last time that a timeline could not continue, other than after an operator's restore or accept.
	Gap *ArchiveGap `json:"gap,omitempty"`

	// BackupWanted is when the primary last asked for a backup, because the timeline had no good one. It is zero while
	// there is a window.
	BackupWanted state.Stamp `json:"backup_wanted,omitzero"`
	// Wanted asks the replicas to archive up to these GTIDs, because the primary's binary logs lack some of them.
	Wanted string `json:"wanted,omitempty"`
}

// ArchiveGap describes the forced end of a timeline.
type ArchiveGap struct {
	// From is the end of the old timeline, if that is known. Time is the start of the new one.
	From   state.Stamp `json:"from"`
	Time   state.Stamp `json:"time"`
	Reason string      `json:"reason" api:"status"`
}

// BackupWanted returns since when a new backup would cure a fault: no good one is left, or the binary log archive has none
// to replay from. It is zero if there is no such fault, or if a backup has been taken since.
func (s ConsensusState) BackupWanted(now time.Time) (since time.Time) {
	faults := []state.Stamp{s.Backups.NoneGoodSince}
	if report, enabled := s.BinlogArchive(); enabled {
		faults = append(faults, report.BackupWanted)
	}
	for _, at := range faults {
		if at.After(s.Backups.ServedUntil(now)) && (since.IsZero() || at.Before(since)) {
			since = at.Time
		}
	}
	return since
}

// archiveGrace is how long the archive may fall behind, or have a problem, before it counts as stuck. It covers a failover,
// and a short outage of the store.
const archiveGrace = 10 * time.Minute

// BinlogArchive returns the primary's last report, and whether any member has backup.archive_binlogs.
func (s ConsensusState) BinlogArchive() (report BinlogArchive, enabled bool) {
	if s.Backups.Archive != nil {
		report = *s.Backups.Archive
	}
	return report, !s.archivingSince().IsZero()
}

func (s ConsensusState) archivingSince() (since time.Time) {
	for _, name := range s.Members {
		if at := s.Backups.Archivers[name]; !at.IsZero() && (since.IsZero() || at.Before(since)) {
			since = at.Time
		}
	}
	return since
}

// ArchiveStuck reports whether the binary log archive is on, but has not worked for too long.
func (s ConsensusState) ArchiveStuck(now time.Time) bool {
	report, enabled := s.BinlogArchive()
	if !enabled || now.Sub(s.archivingSince()) < archiveGrace {
		return false
	}
	return now.Sub(report.Until.Time) > archiveGrace+report.Interval || report.Problem != "" && now.Sub(report.ProblemSince.Time) > archiveGrace
}
