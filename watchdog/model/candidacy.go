package model

import "fmt"

// Candidacy is what the promotion planner needs to know about a node besides its state and [PrimarySettings].
type Candidacy struct {
	// Priority is node.priority.
	Priority int  `json:"priority,omitempty"`
	Lock     Lock `json:"lock,omitzero"`
	// Diverged means that the primary refused this replica over GTIDs that the primary lacked, and kept accepting
	// writes. Those GTIDs carry the primary's id and could be mistaken for its latest transactions.
	Diverged bool `json:"diverged,omitempty"`
	// Skipped is only checked on a replica that the primary has refused and that is not Diverged.
	Skipped SkippedPosition `json:"skipped,omitzero"`
	// Stopping means that the service manager is about to stop this node's mysqld, or has just done so.
	Stopping bool `json:"stopping,omitempty"`
	// PrimarySeries is the release series that the primary last reported to this node, such as 1108; 0 if unknown.
	PrimarySeries int `json:"primary_series,omitempty"`
	// ApplierBlocked means that the SQL thread waits for a lock, and has applied nothing since an earlier check.
	ApplierBlocked bool `json:"applier_blocked,omitempty"`
	// SettingsUnknown means that [FailoverStatus.PrimarySettings] could not be read.
	SettingsUnknown bool `json:"settings_unknown,omitempty"`
	// Logins holds, by replica, the outcome of this node's last test login to it. Only a [FailoverStatus] has it.
	Logins map[string]LoginOutcome `json:"logins,omitempty"`
}

// SkippedPosition describes a MariaDB replica whose gtid_slave_pos claims transactions that it never applied. The
// zero value means that none were found.
type SkippedPosition struct {
	// Applied holds the GTIDs that the replica really has.
	Applied string `json:"applied,omitempty"`
	// Correct is the gtid_slave_pos that matches Applied.
	Correct string `json:"correct,omitempty"`
	// StrictConflict means that gtid_strict_mode rejects Correct, because the binary log has a later GTID.
	StrictConflict bool `json:"strict_conflict,omitempty"`
	// CheckError is why the position could not be checked. If it is set, the other fields are empty.
	CheckError string `json:"check_error,omitempty"`
}

// Lock is a lock that blocks a server's promotion, usually held by a backup. The zero value means no lock.
type Lock struct {
	Kind LockKind `json:"kind"`
	// Session is the holder's connection id; 0 if the server does not report it.
	Session uint64 `json:"session,omitempty"`
}

// LockKind says what a [Lock] blocks.
type LockKind string

const (
	// GlobalReadLock blocks the applier and every commit.
	GlobalReadLock LockKind = "global-read-lock"
	// BackupLock is MySQL's LOCK INSTANCE FOR BACKUP. The applier keeps running and cannot be stopped.
	BackupLock LockKind = "backup-lock"
)

// Describe returns a sentence that says who holds the lock on node.
func (l Lock) Describe(node string) string {
	holder := "a session"
	statement := "FLUSH TABLES WITH READ LOCK or a backup stage"
	if l.Session != 0 {
		holder = fmt.Sprintf("session %d", l.Session)
		statement = "FLUSH TABLES WITH READ LOCK"
	}

	if l.Kind == BackupLock {
		statement = "LOCK INSTANCE FOR BACKUP"
	}

	return fmt.Sprintf("%s on %s holds a lock (%s)", holder, node, statement)
}

// Failed reports whether the login is known not to work.
func (o LoginOutcome) Failed() bool { return o == LoginRefused || o == LoginUnreachable }
