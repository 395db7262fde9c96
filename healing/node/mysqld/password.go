package mysqld

import (
	"path/filepath"
)

// PasswordPath is where the source's password waits from the end of rehearse on, for
// the process that may have to go on: apart from the journal, readable by the
// sidecar alone, and gone with the rebuild.
func PasswordPath(stateDir string) string { return filepath.Join(stateDir, "attach.secret") }
