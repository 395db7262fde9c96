package model

import "fmt"

// Candidacy is what the promotion planner needs to know of a node beyond its state and its duties.
type Candidacy struct {
	// Priority is node.priority.
	Priority int  `json:"priority,omitempty"`
	Lock     Lock `json:"lock,omitzero"`
	// Diverged says that the primary has refused this replica for GTIDs that it lacked, and has gone on
	// taking writes. They carry the primary's id, and would otherwise pass for its last transactions.
	Diverged bool `json:"diverged,omitempty"`
	// Skipped is only checked on a replica that the primary has refused, and that is not Diverged.
	Skipped SkippedPosition `json:"skipped,omitzero"`
}

// SkippedPosition describes a MariaDB replica whose gtid_slave_pos claims transactions that it never
// applied. The zero value means that none were found.
type SkippedPosition struct {
	// Applied are the GTIDs that it really has, and Correct is the gtid_slave_pos that matches them.
	Applied string `json:"applied,omitempty"`
	Correct string `json:"correct,omitempty"`
	// StrictConflict says that gtid_strict_mode rejects Correct, because the binary log has a later GTID.
	StrictConflict bool `json:"strict_conflict,omitempty"`
	// CheckError is why the position could not be checked. The other fields are empty then.
	CheckError string `json:"check_error,omitempty"`
}

// Lock is held by a client, usually a backup, and blocks a server's promotion. The zero Lock is none.
type Lock struct {
	Kind LockKind `json:"kind"`
	// Session is the holder's connection id; 0 if the server does not tell.
	Session uint64 `json:"session,omitempty"`
}

// LockKind says what a Lock blocks.
type LockKind string

const (
	// GlobalReadLock blocks the applier and every commit.
	GlobalReadLock LockKind = "global-read-lock"
	// BackupLock is MySQL's LOCK INSTANCE FOR BACKUP. The applier goes on, and cannot be stopped.
	BackupLock LockKind = "backup-lock"
)

// Describe says in a sentence that a node's server is locked.
func (l Lock) Describe(node string) string {
	holder, statement := "a session", "FLUSH TABLES WITH READ LOCK or a backup stage"
	if l.Session != 0 {
		holder, statement = fmt.Sprintf("session %d", l.Session), "FLUSH TABLES WITH READ LOCK"
	}
	if l.Kind == BackupLock {
		statement = "LOCK INSTANCE FOR BACKUP"
	}
	return fmt.Sprintf("%s on %s holds a lock (%s)", holder, node, statement)
}
