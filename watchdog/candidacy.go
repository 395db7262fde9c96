package watchdog

import "fmt"

// Candidacy is what the promotion planner needs to know of a node beyond its state and its duties.
type Candidacy struct {
	// Priority is node.priority.
	Priority int  `json:"priority,omitempty"`
	Lock     Lock `json:"lock,omitzero"`
	// Diverged says that the primary has refused this replica for GTIDs that it lacked, and has gone on
	// taking writes. They carry the primary's id, and would otherwise pass for its last transactions.
	Diverged bool `json:"diverged,omitempty"`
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
