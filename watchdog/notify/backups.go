package notify

import "resilver/watchdog/admin"

// backupProblems returns the problems of the backups in backup.store: the last one has failed, or one is overdue.
func backupProblems(backups *admin.BackupStatus) (all []Problem) {
	if backups == nil {
		return nil
	}

	newest := " The cluster has no backup."
	if backups.Newest != nil {
		newest = " The newest backup is " + backups.Newest.ID + "."
	}
	if backups.IsFailing() {
		all = append(all, Problem{Kind: KindBackupFailed, After: afterGossip, Text: "A backup failed on " + backups.Failure.Node + "." + newest + seeStatus})
	}
	if backups.IsOverdue() {
		all = append(all, Problem{Kind: KindBackupOverdue, After: afterOutage, Text: "The backup that was due at " + backups.Due.String() + " is overdue." + newest + seeStatus})
	}
	return all
}
