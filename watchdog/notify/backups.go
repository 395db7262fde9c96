package notify

import (
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// backupProblems returns the problems of the backups in backup.store, and of their restore test.
func backupProblems(backups *admin.BackupStatus) (all []Problem) {
	if backups == nil {
		return nil
	}

	newest := " The cluster has no backup."
	if backups.Newest != nil {
		newest = " The newest backup is " + backups.Newest.ID + "."
	}
	if backups.HasNoneGood() {
		all = append(all, Problem{Kind: KindBackupNoneGood, After: afterGossip, Text: "No good backup is left." + seeStatus})
	}
	if backups.IsFailing() {
		all = append(all, Problem{Kind: KindBackupFailed, After: afterGossip, Text: "A backup failed on " + backups.Failure.Node + "." + newest + seeStatus})
	}
	if backups.IsOverdue() {
		all = append(all, Problem{Kind: KindBackupOverdue, After: afterOutage, Text: "The backup that was due at " + backups.Due.String() + " is overdue." + newest + seeStatus})
	}
	if backups.IsIncomplete() {
		all = append(all, Problem{Kind: KindBackupIncomplete, After: afterGossip, Text: "The newest backup is " + backups.Newest.Incomplete.IncompleteText()})
	}
	if backups.TestFailed() {
		all = append(all, Problem{Kind: KindRestoreTestFailed, After: afterGossip, Text: "The restore test on " + backups.Test.Node + " failed." + seeStatus})
	}
	if backups.IsTestOverdue() {
		all = append(all, Problem{Kind: KindRestoreTestOverdue, After: afterOutage, Text: "A scheduled restore test is overdue." + seeStatus})
	}
	return all
}

// archiveProblems returns the problem of a binary log archive that is stuck.
func archiveProblems(archive *admin.ArchiveStatus) (all []Problem) {
	if archive.IsStuck() {
		all = append(all, Problem{Kind: KindArchiveStuck, After: afterOutage, Text: "The binary log archive is stuck, so recent transactions cannot be restored." + seeStatus})
	}
	return all
}

// archiveGapEvent returns the event for the last gap in the binary log archive, and false if there was none.
func archiveGapEvent(raft model.ConsensusState) (event, bool) {
	report, _ := raft.BinlogArchive()
	if report.Gap == nil {
		return event{}, false
	}
	return event{
		key:      string(KindArchiveGap) + ":" + report.Gap.Time.String(),
		kind:     KindArchiveGap,
		severity: Warning,
		at:       report.Gap.Time.Time,
		text:     "The binary log archive has a gap, so some past times cannot be restored." + seeStatus,
	}, true
}
