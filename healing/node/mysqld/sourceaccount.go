package mysqld

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/safefile"
	"resilver/watchdog/sys/statedir"
)

// PasswordPath returns the path of the file in which a rebuild saves the replication password, once it has validated
// the clone. A restarted sidecar needs the password to resume the rebuild. The file is separate from the record of the
// rebuild's progress (its journal). Only the sidecar can read it, and it is deleted when the rebuild ends.
func PasswordPath(stateDir string) string { return filepath.Join(stateDir, "attach.secret") }

// sourceAccount is the replication account, as stored in the file at sourceAccountPath. A promotion removes the
// account from this server's settings, but the former primary, which never had one, needs it to rejoin.
type sourceAccount struct {
	User     string `json:"user"`
	Password string `json:"password"` //nolint:gosec // the file has mode 0600
}

func sourceAccountPath(stateDir string) string {
	return filepath.Join(stateDir, "source-account.secret")
}

// saveSourceAccount saves to disk the user and password with which the server logs in to its replication source. It
// does nothing if they are already saved, or if the password is unknown.
func saveSourceAccount(stateDir string, source mysql.SourceConfig) error {
	if source.Password.IsZero() {
		return nil
	}
	saved, _ := SavedSourceAccount(stateDir) // a damaged file is replaced
	if saved.User == source.User && saved.Password.Reveal() == source.Password.Reveal() {
		return nil
	}
	return statedir.Store(sourceAccountPath(stateDir), sourceAccount{source.User, source.Password.Reveal()})
}

// SavedSourceAccount returns the account with which this node's server last replicated, or the zero Login if none was
// saved.
func SavedSourceAccount(stateDir string) (mysql.Login, error) {
	path := sourceAccountPath(stateDir)
	content, err := safefile.ReadConfigFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return mysql.Login{}, nil
	}
	if err != nil {
		return mysql.Login{}, err
	}

	var account sourceAccount
	if json.Unmarshal(content, &account) != nil { // its error may quote the password
		return mysql.Login{}, fmt.Errorf("%s is damaged", path)
	}
	return mysql.Login{User: account.User, Password: secret.New(account.Password)}, nil
}
