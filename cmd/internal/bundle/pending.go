package bundle

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Procedure is a change of all nodes that setup resumes after an interruption. It names a marker file, which is in the
// CA directory until the change has finished.
type Procedure string

// The procedures.
const (
	PasswordChange Procedure = "replication-password.pending"
	CAReplacement  Procedure = "replace-ca.pending"
)

// IsPending reports whether the procedure has begun and not finished.
func (c *Cluster) IsPending(p Procedure) bool {
	_, err := os.Lstat(filepath.Join(c.Dir, string(p)))
	return err == nil
}

// markPending creates the procedure's marker file.
func (c *Cluster) markPending(p Procedure) error { return c.writeSecret(string(p), "") }

// Finish records that setup has nothing left to do for the procedure.
func (c *Cluster) Finish(p Procedure) error {
	err := os.Remove(filepath.Join(c.Dir, string(p)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
