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

// IsPending reports whether setup has begun the password change or CA replacement p, and has not finished it.
func (c *Cluster) IsPending(p ResumableChange) bool {
	_, err := os.Lstat(filepath.Join(c.Dir, string(p)))
	return err == nil
}

// markPending records that the password change or CA replacement p has begun, by creating its marker file.
func (c *Cluster) markPending(p ResumableChange) error { return c.writeSecret(string(p), "") }

// Finish records that the password change or CA replacement p is complete, by deleting its marker file.
func (c *Cluster) Finish(p ResumableChange) error {
	err := os.Remove(filepath.Join(c.Dir, string(p)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
