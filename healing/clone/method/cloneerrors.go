package method

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/healing/clone/transfer"
	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"

	"github.com/go-sql-driver/mysql"
)

// StallError means that a clone received no data for too long.
type StallError struct {
	After   time.Duration
	ConnErr error // why the last connection to the donor was lost, if it was
}

func (e *StallError) Error() string {
	text := fmt.Sprintf("the clone stalled: no data received for %s", e.After)
	if e.ConnErr != nil {
		text += ": " + e.ConnErr.Error()
	}
	return text
}

func (e *StallError) Unwrap() error { return e.ConnErr }

// Error numbers of MySQL 9.7 (perror).
const (
	erCreateFile     = 1004
	erCreateDir      = 1006
	erOpenFile       = 1016
	erDiskFull       = 1021
	erWriteFile      = 1026
	erAccessDenied   = 1045
	erFileExists     = 1086
	erNoPrivilege    = 1227
	erPluginMissing  = 1524
	erWrongValue     = 1525
	erNetRead        = 1158
	erAuthSocket     = 1698
	erTooManyClones  = 3634
	erCloneDonor     = 3862
	erClonePlugin    = 3870
	erCloneConfig    = 3868
	erCloneCollation = 3867
	erCloneVersion   = 3864
	erCloneOS        = 3865
	erClonePlatform  = 3866
	erCloneSystem    = 3869
	erCloneEncrypted = 3872
	erCloneSpace     = 3873
	erCloneRunning   = 3874
)

// transientErrorHints describes the MySQL errors that mean that the donor is only temporarily unable to serve a clone.
var transientErrorHints = map[int]string{
	1040: "the donor has too many connections (max_connections)",
	1203: "the account has too many connections on the donor (max_user_connections)",
	1226: "the account has reached its resource limits on the donor",
	1205: "the donor is locked, possibly by a backup",
	1053: "the donor is shutting down",
	2002: "the donor's mysqld is unreachable",
	2003: "the donor's mysqld is unreachable",
	2006: "the connection to the donor was lost",
	2013: "the connection to the donor was lost",

	erDiskFull:      "the donor's disk is full",
	erTooManyClones: "the donor is busy with another clone",
}

const (
	unknownTablespaceHint = "the donor has an external tablespace that was unknown when the rebuild began"
	unknownTablespaceFix  = ": retry the rebuild or, if the primary has no tablespace at that path, use another donor (`resilver rebuild --from NODE`)"
	spaceHint             = "not enough disk space for the clone in the staging area: free some space, or change rebuild.staging_dir"
	// MySQL 8.0 does not reject an unknown tablespace path itself, so the kernel denies the write.
	fileHint = "the temporary mysqld cannot write a file of the clone; if the file is in the staging area, check that disk and mysqld's permissions; if it is outside, the write was blocked because " +
		unknownTablespaceHint + unknownTablespaceFix
)

// localFileErrorHints describes the MySQL errors that mean that the scratch server cannot write the clone. The hints do
// not apply if the scratch server quotes such an error from the donor.
var localFileErrorHints = map[int]string{
	erFileExists: "the clone would overwrite an existing file, which was left unchanged: " + unknownTablespaceHint + unknownTablespaceFix,
	erCreateFile: fileHint,
	erCreateDir:  fileHint,
	erOpenFile:   fileHint,
	erWriteFile:  fileHint,
	erDiskFull:   spaceHint,
	erCloneSpace: spaceHint,
}

// donorErrorPattern matches an error of the donor as the scratch server quotes it, such as "Clone Donor Error: 3634 :
// Too many ..." or "Clone Donor Error: Connect failed: 1698 : Access denied ...".
var donorErrorPattern = regexp.MustCompile(`Clone Donor Error: (?:[A-Za-z ]+: )?(\d+) ?: ?(.*)`)

// parseCloneError returns the MySQL error number and text of a failed CLONE, or 0 if err is not a MySQL error. The
// local mysqld that runs CLONE quotes a donor's error inside its own. In that case the donor's number and text are
// returned.
func parseCloneError(err error) (number int, text string) {
	var sqlErr *mysql.MySQLError
	if !errors.As(err, &sqlErr) {
		return 0, ""
	}

	number, text = int(sqlErr.Number), sqlErr.Message
	quoted := donorErrorPattern.FindStringSubmatch(text)
	if number == erCloneDonor && quoted != nil {
		if _, err := fmt.Sscan(quoted[1], &number); err == nil {
			text = quoted[2]
		}
	}
	return number, strings.TrimSuffix(strings.Join(strings.Fields(text), " "), ".")
}

// isDonorError reports whether the error of a failed CLONE came from the donor. The local mysqld that runs CLONE quotes
// such an error inside its own.
func isDonorError(err error) bool {
	var sqlErr *mysql.MySQLError
	return errors.As(err, &sqlErr) && sqlErr.Number == erCloneDonor && donorErrorPattern.MatchString(sqlErr.Message)
}

// isDonorBusy reports whether the donor is serving another clone. It allows only one at a time.
func isDonorBusy(err error) bool {
	number, _ := parseCloneError(err)
	return number == erTooManyClones || number == erCloneRunning
}

// configErrorPattern matches the message of ER_CLONE_CONFIG, and captures the variable and the donor's value.
var configErrorPattern = regexp.MustCompile(`Clone Configuration ([a-z_]+): Donor value: ([A-Za-z0-9_]+) is different from Recipient value`)

// adoptableSettings lists the variables that the scratch server may take from the donor, because they do not affect the
// cloned data. "Cloning Remote Data" in the MySQL manual lists those that must match.
var adoptableSettings = []string{"character_set_server", "collation_server", "character_set_filesystem", "innodb_page_size"}

// adoptDonorSetting handles a CLONE that has failed with err because a setting differs from the donor's. It stores the
// donor's value in r.settings, for the temporary mysqld of the next attempt, and returns true. It returns false for any
// other error, or if a retry with the donor's value cannot help.
func (r *cloneRun) adoptDonorSetting(err error) bool {
	_, text := parseCloneError(err)
	match := configErrorPattern.FindStringSubmatch(text)
	if match == nil {
		return false
	}

	name, donorValue := match[1], match[2]
	alreadyAdopted := r.settings[name] == donorValue
	if !slices.Contains(adoptableSettings, name) || alreadyAdopted || len(r.settings) >= maxAdoptedSettings {
		return false
	}

	r.settings = maps.Clone(r.settings)
	r.settings[name] = donorValue
	return true
}

// explainError makes the error of a failed CLONE more informative. If the connection to the donor has failed, the
// result wraps transfer.ErrConnectionLost. Another known MySQL error becomes a *RefusedError with advice for the
// operator. An unknown one, such as for a file that DDL has renamed, matches [ErrCopyFailed].
func (r *cloneRun) explainError(err error) error {
	number, text := parseCloneError(err)
	if number == erNetRead {
		if connErr := r.relay.Err(); connErr != nil {
			return fmt.Errorf("%w: %w (%w)", transfer.ErrConnectionLost, connErr, err)
		}
	}
	if hint := localFileErrorHints[number]; hint != "" && !isDonorError(err) {
		if hint != spaceHint {
			err = fmt.Errorf("%w: %w", ErrCopyFailed, err)
		}
		return &RefusedError{Errno: number, Hint: hint, Text: text, Err: err, isLocalFileError: true}
	}

	hint := r.hintFor(number)
	if hint == "" && isDonorError(err) {
		hint = transientErrorHints[number]
	}
	switch {
	case number == 0:
		return err
	case hint == "":
		return fmt.Errorf("%w: %w", ErrCopyFailed, err)
	}

	connErr := r.relay.Err()
	if connErr != nil && transientErrorHints[number] != "" {
		err = errors.Join(connErr, err)
	}
	return &RefusedError{Errno: number, Hint: hint, Text: text, Err: err}
}

// hintFor returns the advice for the MySQL error number of a failed CLONE, or "". It covers only errors whose meaning
// does not depend on whether the donor or the local temporary mysqld raised them.
func (r *cloneRun) hintFor(number int) string {
	account := r.method.opts.Account + "@localhost"
	switch number {
	case erAccessDenied, erAuthSocket:
		return fmt.Sprintf("the donor denied access to %s: the account must use auth_socket and map to the donor's donor.os_user (see resilver grants)", account)
	case erNoPrivilege:
		return fmt.Sprintf("%s lacks BACKUP_ADMIN on the donor (see resilver grants)", account)
	case erPluginMissing:
		return "the donor lacks a plugin: add plugin_load_add=mysql_clone.so and auth_socket.so to its option file"
	case erWrongValue: // the value is a tablespace's path outside the directories that the temporary mysqld accepts
		return unknownTablespaceHint + unknownTablespaceFix
	case erClonePlugin:
		return "the donor has a plugin that is missing from the recipient's plugin_dir"
	case erCloneConfig, erCloneCollation, erCloneVersion, erCloneSystem, erCloneOS, erClonePlatform:
		return "the donor and the recipient are incompatible"
	case erCloneEncrypted:
		return "the donor has encrypted data, and this node had no keyring for it: configure component_keyring_file, or use another donor (`resilver rebuild --from NODE`)"
	case erNetRead:
		return "the connection to the donor was lost"
	}
	return ""
}

// RefusedError means that the donor or the scratch server refused a CLONE.
type RefusedError struct {
	Errno int    // the MySQL error number; the donor's, if the scratch server quotes one
	Hint  string // what is wrong, and how to fix it
	Text  string // the server's message
	Err   error

	isLocalFileError bool // the scratch server could not write the clone
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s: error %d: %s", e.Hint, e.Errno, e.Text)
}

// RecipientAtFault reports whether the cause is, or may be, on the recipient, so that another donor would not help.
func (e *RefusedError) RecipientAtFault() bool {
	return e.Errno == erClonePlugin || e.isLocalFileError && e.Errno != erFileExists
}

// Transient reports whether the cause of the failed CLONE is temporary, so that a retry with the same donor may succeed
// soon.
func (e *RefusedError) Transient() bool {
	return !e.isLocalFileError && transientErrorHints[e.Errno] != ""
}

func (e *RefusedError) Unwrap() error { return e.Err }

// redoOverrunPattern matches the tools' messages about overwritten redo log. That failure has no distinct exit status.
var redoOverrunPattern = regexp.MustCompile(`try increasing innodb_log_file_size|log block numbers mismatch`)

// IsRedoOverrun reports whether a tool failed because the server overwrote redo log that the tool had not yet copied.
// A burst of writes can cause that.
func IsRedoOverrun(toolOutput string) bool { return redoOverrunPattern.MatchString(toolOutput) }

// checkCloneComplete checks that the status files in cloneDir show a finished CLONE, and that the system tablespaces
// exist.
func checkCloneComplete(cloneDir string) error {
	stat := func(name string) (info asuser.Info, err error) {
		path := filepath.Join(cloneDir, name)
		err = asuser.With(filepath.Dir(path), func(dir *asuser.Dir) error {
			info, err = dir.Stat(filepath.Base(path))
			return err
		})
		return info, err
	}

	if _, err := stat("#clone/#status_in_progress"); !errors.Is(err, os.ErrNotExist) {
		return errors.Join(errors.New("check the clone: it is marked as unfinished"), err)
	}

	for _, name := range []string{datadir.FirstStartMarker, "ibdata1", "mysql.ibd"} {
		info, err := stat(name)
		if err != nil {
			return fmt.Errorf("check the clone: %w", err)
		}
		if !info.IsFile() {
			return fmt.Errorf("check the clone: %s is not a file", name)
		}
	}
	return nil
}
