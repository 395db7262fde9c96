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
	"resilver/watchdog/sys/asuser"

	"github.com/go-sql-driver/mysql"
)

// StallError is a copy in which nothing moved for too long.
type StallError struct {
	After   time.Duration
	ConnErr error // why the last connection to the donor was lost; nil: it was not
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

// transientErrorHints are the numbers of a donor that cannot give a copy right now: it has no
// connection left, is locked, serves another clone, is restarting, or out of disk.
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
	// A CLONE that does not refuse such a path itself (8.0) is stopped there by the kernel.
	fileHint = "the temporary mysqld cannot write a file of the clone; if the file is in the staging area, check that disk and mysqld's permissions; if it is outside, the write was blocked because " +
		unknownTablespaceHint + unknownTablespaceFix
)

// localFileErrorHints are the numbers by which the scratch server says that it cannot write the copy. Where
// it quotes them, they are of the donor's files, and mean something else.
var localFileErrorHints = map[int]string{
	erFileExists: "the clone would overwrite an existing file, which was left unchanged: " + unknownTablespaceHint + unknownTablespaceFix,
	erCreateFile: fileHint,
	erCreateDir:  fileHint,
	erOpenFile:   fileHint,
	erWriteFile:  fileHint,
	erDiskFull:   spaceHint,
	erCloneSpace: spaceHint,
}

// donorErrorPattern is how the recipient quotes the donor's own error:
// "Clone Donor Error: 3634 : Too many …", or "… Error: Connect failed: 1698 :
// Access denied …".
var donorErrorPattern = regexp.MustCompile(`Clone Donor Error: (?:[A-Za-z ]+: )?(\d+) ?: ?(.*)`)

// parseCloneError is the number and text of a clone's error, the donor's own where the
// server quotes it.
func parseCloneError(err error) (int, string) {
	var own *mysql.MySQLError
	if !errors.As(err, &own) {
		return 0, ""
	}
	number, text := int(own.Number), own.Message
	if m := donorErrorPattern.FindStringSubmatch(text); number == erCloneDonor && m != nil {
		if _, err := fmt.Sscan(m[1], &number); err == nil {
			text = m[2]
		}
	}
	return number, strings.TrimSuffix(strings.Join(strings.Fields(text), " "), ".")
}

// isDonorError says that the error is the donor's.
func isDonorError(err error) bool {
	var own *mysql.MySQLError
	return errors.As(err, &own) && own.Number == erCloneDonor && donorErrorPattern.MatchString(own.Message)
}

// isDonorBusy says that the donor serves another clone: it allows one.
func isDonorBusy(err error) bool {
	number, _ := parseCloneError(err)
	return number == erTooManyClones || number == erCloneRunning
}

// configErrorPattern is the server's text of ER_CLONE_CONFIG.
var configErrorPattern = regexp.MustCompile(`Clone Configuration ([a-z_]+): Donor value: ([A-Za-z0-9_]+) is different from Recipient value`)

// adoptableSettings are the settings that a scratch server can be given to be like
// the donor: they change nothing in the copy. (MySQL manual, "Cloning Remote
// Data", names what must be alike.)
var adoptableSettings = []string{"character_set_server", "collation_server", "character_set_filesystem", "innodb_page_size"}

// adoptDonorSetting takes the donor's value of a setting out of a refusal. False: there
// is nothing to learn, or it was learned already and did not help.
func (r *cloneRun) adoptDonorSetting(err error) bool {
	_, text := parseCloneError(err)
	m := configErrorPattern.FindStringSubmatch(text)
	if m == nil || !slices.Contains(adoptableSettings, m[1]) || r.settings[m[1]] == m[2] || len(r.settings) >= maxAdoptedSettings {
		return false
	}
	r.settings = maps.Clone(r.settings)
	r.settings[m[1]] = m[2]
	return true
}

// explainError says in one line what to do about a refusal.
func (r *cloneRun) explainError(err error) error {
	number, text := parseCloneError(err)
	account := r.method.opts.Account + "@localhost"
	hint := ""
	switch number {
	case erAccessDenied, erAuthSocket:
		hint = fmt.Sprintf("the donor denied access to %s: the account must use auth_socket and map to the donor's donor.os_user (see resilver grants)", account)
	case erNoPrivilege:
		hint = fmt.Sprintf("%s lacks BACKUP_ADMIN on the donor (see resilver grants)", account)
	case erPluginMissing:
		hint = "the donor lacks a plugin: add plugin_load_add=mysql_clone.so and auth_socket.so to its option file"
	case erWrongValue: // of a path: the scratch server knows the covers alone
		hint = unknownTablespaceHint + unknownTablespaceFix
	case erClonePlugin:
		hint = "the donor has a plugin that is missing from the recipient's plugin_dir"
	case erCloneConfig, erCloneCollation, erCloneVersion, erCloneSystem, erCloneOS, erClonePlatform:
		hint = "the donor and the recipient are incompatible"
	case erCloneEncrypted:
		hint = "the donor has encrypted tablespaces, which resilver cannot clone: use another donor (`resilver rebuild --from NODE`)"
	case erNetRead:
		if line := r.relay.Err(); line != nil {
			return fmt.Errorf("%w: %w (%w)", transfer.ErrConnectionLost, line, err)
		}
		hint = "the connection to the donor was lost"
	}
	if own := localFileErrorHints[number]; own != "" && !isDonorError(err) {
		return &RefusedError{Errno: number, Hint: own, Text: text, Err: err, isLocalFileError: true}
	}
	if hint == "" && isDonorError(err) {
		hint = transientErrorHints[number]
	}
	if hint == "" {
		return err
	}
	if line := r.relay.Err(); line != nil && transientErrorHints[number] != "" {
		err = errors.Join(line, err)
	}
	return &RefusedError{Errno: number, Hint: hint, Text: text, Err: err}
}

// RefusedError is a clone that the donor, or the server that clones, refused.
type RefusedError struct {
	Errno int    // the donor's own where it is quoted
	Hint  string // what is wrong and what to do
	Text  string // the server's words
	Err   error

	isLocalFileError bool // of the scratch server's files
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s: error %d: %s", e.Hint, e.Errno, e.Text)
}

// RecipientAtFault says that the recipient is at fault, and another donor would not help, or that
// it may be so.
func (e *RefusedError) RecipientAtFault() bool {
	return e.Errno == erClonePlugin || e.isLocalFileError && e.Errno != erFileExists
}

// Transient says that the donor may give a copy in a moment.
func (e *RefusedError) Transient() bool {
	return !e.isLocalFileError && transientErrorHints[e.Errno] != ""
}

func (e *RefusedError) Unwrap() error { return e.Err }

// concurrentDDLPattern is what the tools say where a table was dropped, or made anew, under
// them.
var concurrentDDLPattern = regexp.MustCompile(`(?i)can(no|')t open datafile|out-of-order chunk`)

// IsConcurrentDDL says of a tool's complaint that the schema changed beneath it: no
// donor is to blame for that.
func IsConcurrentDDL(complaint string) bool { return concurrentDDLPattern.MatchString(complaint) }

// redoOverrunPattern is what mariadb-backup and xtrabackup say if the server overwrote redo log before they had copied it.
// They give this failure no exit status of its own.
var redoOverrunPattern = regexp.MustCompile(`try increasing innodb_log_file_size|log block numbers mismatch`)

// IsRedoOverrun reports whether a tool's complaint is about such an overrun, which a burst of writes can cause.
func IsRedoOverrun(complaint string) bool { return redoOverrunPattern.MatchString(complaint) }

// checkCloneComplete checks the marks that CLONE leaves in a directory: one of a clone
// in progress, or none at all, is no copy.
func checkCloneComplete(staging string) error {
	at := func(name string) (info asuser.Info, err error) {
		path := filepath.Join(staging, name)
		err = asuser.With(filepath.Dir(path), func(dir *asuser.Dir) error {
			info, err = dir.Stat(filepath.Base(path))
			return err
		})
		return info, err
	}
	if _, err := at("#clone/#status_in_progress"); !errors.Is(err, os.ErrNotExist) {
		return errors.Join(errors.New("check the clone: it is marked as unfinished"), err)
	}
	for _, name := range []string{"#clone/#status_fix", "ibdata1", "mysql.ibd"} {
		if info, err := at(name); err != nil {
			return fmt.Errorf("check the clone: %w", err)
		} else if !info.IsFile() {
			return fmt.Errorf("check the clone: %s is not a file", name)
		}
	}
	return nil
}
