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

// sourceAccount is the content of the file at sourceAccountPath. A promotion removes the account
// from the server, and the former primary, which never had one, needs it to rejoin.
type sourceAccount struct {
	User     string `json:"user"`
	Password string `json:"password"` //nolint:gosec // the file has mode 0600
}

func sourceAccountPath(stateDir string) string {
	return filepath.Join(stateDir, "source-account.secret")
}

// saveSourceAccount stores the account of a source if it has changed and its password is known.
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

// SavedSourceAccount is the account with which this node's server last replicated; the zero Login if
// none was saved.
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
