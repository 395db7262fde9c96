package cli

import (
	"io"
	"strings"

	"resilver/watchdog/admin"
)

// printBackupProblems prints what is wrong with the backups and their test, the last failure, and why the backup that is
// due has not started.
func printBackupProblems(w io.Writer, backups *admin.BackupStatus) {
	if backups == nil {
		return
	}

	printBackupNotices(w, "backups", backups.Notices)
	if backups.Incomplete != "" {
		safeFprintf(w, "backups: the newest is INCOMPLETE: %s\n", backups.Incomplete)
		printStatusFix(w, backups.IncompleteFix)
	}
	if failure := backups.Failure; failure != nil {
		safeFprintf(w, "backups: the last one failed on %s at %s: %s\n", failure.Node, stampText(failure.Time), failure.Reason)
	}
	waiting := ""
	if backups.Waiting != "" {
		waiting = ": " + backups.Waiting
	}
	if backups.Overdue {
		safeFprintf(w, "backups: OVERDUE since %s%s\n", stampText(backups.Due), waiting)
	} else if waiting != "" {
		safeFprintf(w, "backups: the one due at %s is waiting%s\n", stampText(backups.Due), waiting)
	}
	printStatusFix(w, backups.Fix)
}

// printArchiveNotices prints the problems and warnings of the binary log archive.
func printArchiveNotices(w io.Writer, archive *admin.ArchiveStatus) {
	if archive != nil {
		printBackupNotices(w, "binary logs", archive.Notices)
	}
}

func printBackupNotices(w io.Writer, subject string, notices []admin.BackupNotice) {
	for _, notice := range notices {
		text, fix, _ := strings.Cut(notice.Text, ". Fix: ")
		safeFprintf(w, "%s: %s: %s\n", subject, notice.Title, text)
		printStatusFix(w, fix)
	}
}
