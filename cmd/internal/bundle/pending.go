package bundle

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// ResumableChange is a change of all nodes that setup resumes after an interruption. Its value is the name of a marker file,
// which is in the CA directory until the change has finished.
type ResumableChange string

// The changes that setup can resume: a new replication password, and a new CA.
const (
	PasswordChange ResumableChange = "replication-password.pending"
	CAReplacement  ResumableChange = "replace-ca.pending"
)

// IsPending reports whether setup has begun the given change and has not finished it. The change is a new replication
// password or a CA replacement.
func (c *Cluster) IsPending(change ResumableChange) bool {
	_, err := os.Lstat(filepath.Join(c.Dir, string(change)))
	return err == nil
}

// markPending records that setup has begun the given change, by creating a marker file in c.Dir. An interrupted setup
// can then resume the change.
func (c *Cluster) markPending(change ResumableChange) error { return c.writeSecret(string(change), "") }

// Finish records that setup has completed the given change, by deleting the change's marker file in c.Dir. The change
// is either [PasswordChange] or [CAReplacement].
func (c *Cluster) Finish(change ResumableChange) error {
	err := os.Remove(filepath.Join(c.Dir, string(change)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
