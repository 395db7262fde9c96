package method

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"resilver/healing/clone/tool"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/sys/asuser"
)

// The files that the tools leave in a copy. MariaDB renames them in newer
// versions; the first that is there counts.
var (
	slaveInfoNames   = []string{"xtrabackup_slave_info", "mariadb_backup_slave_info"}
	binlogInfoNames  = []string{"xtrabackup_binlog_info", "mariadb_backup_binlog_info"}
	checkpointsNames = []string{"xtrabackup_checkpoints", "mariadb_backup_checkpoints"}
)

// maxInfoFileSize bounds such a file: a GTID set can be long.
const maxInfoFileSize = 4 << 20

// readPosition is the GTID set at which the copy is consistent: what the donor had
// executed of its source where it is a replica, else what it had written
// itself; MySQL's executed set is both. There is no third place to look: the table inside a copy of a
// primary is empty or old. replicated says which of the two it is.
func readPosition(dir *asuser.Dir, by tool.Name) (set string, replicated bool, err error) {
	type place struct {
		names      []string
		parse      func(text string, valid func(string) error) (string, error)
		replicated bool
	}
	places := []place{{slaveInfoNames, parseSlaveInfo, true}, {binlogInfoNames, parseBinlogInfo, false}}
	if by == tool.Xtrabackup {
		slices.Reverse(places) // its executed set holds all, from any source
	}
	for _, from := range places {
		name, text, err := readInfoFile(dir, from.names)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		set := ""
		if err == nil {
			set, err = from.parse(text, gtidValidators[by])
		}
		if err != nil {
			return "", false, fmt.Errorf("read the clone's GTID position: %s: %w", name, err)
		}
		return set, from.replicated, nil
	}
	return "", false, fmt.Errorf("read the clone's GTID position: neither %s nor %s exists", slaveInfoNames[0], binlogInfoNames[0])
}

// slaveInfoSet is the statement that MariaDB's and Percona's tool write:
// SET GLOBAL gtid_slave_pos = '0-1-2363'; SET GLOBAL gtid_purged='…';
var slaveInfoSet = regexp.MustCompile(`(?i)\bSET\s+GLOBAL\s+(gtid_slave_pos|gtid_purged)\s*=\s*'([^']*)'`)

func parseSlaveInfo(text string, valid func(string) error) (string, error) {
	found := slaveInfoSet.FindAllStringSubmatch(text, -1)
	switch len(found) {
	case 0:
		return "", errors.New("no GTID found: the donor does not use GTID replication")
	case 1:
		set := removeWhitespace(found[0][2])
		return set, valid(set)
	}
	return "", fmt.Errorf("found %d positions: the donor has several sources", len(found))
}

// parseBinlogInfo reads "file TAB position TAB GTID"; MySQL's set may go over
// several lines.
func parseBinlogInfo(text string, valid func(string) error) (string, error) {
	fields := strings.SplitN(strings.TrimSpace(text), "\t", 3)
	if len(fields) < 2 || strings.TrimSpace(fields[0]) == "" {
		return "", fmt.Errorf("cannot parse %q", shorten(text))
	}
	if _, err := strconv.ParseUint(strings.TrimSpace(fields[1]), 10, 64); err != nil {
		return "", fmt.Errorf("cannot parse %q", shorten(text))
	}
	if len(fields) < 3 || removeWhitespace(fields[2]) == "" {
		return "", errors.New("no GTID found: the donor does not log GTIDs")
	}
	set := removeWhitespace(fields[2])
	return set, valid(set)
}

func removeWhitespace(set string) string { return strings.Join(strings.Fields(set), "") }

func shorten(text string) string {
	if len(text) > 80 {
		return text[:80] + "..."
	}
	return text
}

// gtidValidators says, by the tool, whether a text can be a GTID set. It goes into
// SQL later.
var gtidValidators = map[tool.Name]func(string) error{
	tool.Mariabackup: func(set string) error {
		list, _ := gtidset.ParseMariaDB(set)
		domains := map[uint32]bool{}
		for _, gtid := range list {
			domains[gtid.Domain] = true
		}

		// A position has exactly one GTID per domain.
		if len(list) == 0 || len(domains) != len(list) {
			return fmt.Errorf("%q is not a GTID position", shorten(set))
		}
		return nil
	},
	tool.Xtrabackup: func(set string) error {
		if !gtidset.ValidMySQL(set) {
			return fmt.Errorf("%q is not a GTID set", shorten(set))
		}
		return nil
	},
}

// What backup_type says of a copy. MariaDB's tool writes log-applied where
// Percona's writes full-prepared (P28).
const (
	typeBackup   = "full-backuped"
	typeApplied  = "log-applied"
	typePrepared = "full-prepared"
)

// checkpoints is what xtrabackup_checkpoints says.
type checkpoints struct {
	backupType              string
	fromLSN, toLSN, lastLSN uint64 // log sequence numbers
}

func readCheckpoints(dir *asuser.Dir) (checkpoints, error) {
	name, text, err := readInfoFile(dir, checkpointsNames)
	var c checkpoints
	if err == nil {
		c, err = parseCheckpoints(text)
	}
	if err != nil {
		return c, fmt.Errorf("read %s: %w", name, err)
	}
	return c, nil
}

func parseCheckpoints(text string) (checkpoints, error) {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		if _, twice := values[name]; !ok || twice {
			return checkpoints{}, fmt.Errorf("cannot parse line %q", shorten(line))
		}
		values[name] = strings.TrimSpace(value)
	}
	c := checkpoints{backupType: values["backup_type"]}
	for name, into := range map[string]*uint64{"from_lsn": &c.fromLSN, "to_lsn": &c.toLSN, "last_lsn": &c.lastLSN} {
		n, err := strconv.ParseUint(values[name], 10, 64)
		if err != nil {
			return checkpoints{}, fmt.Errorf("%s is %q", name, values[name])
		}
		*into = n
	}
	switch {
	case c.backupType != typeBackup && c.backupType != typeApplied && c.backupType != typePrepared:
		return checkpoints{}, fmt.Errorf("backup_type is %q", c.backupType)
	case c.fromLSN != 0:
		return checkpoints{}, fmt.Errorf("from_lsn is %d: not a full backup", c.fromLSN)
	case c.toLSN == 0 || c.lastLSN < c.toLSN:
		return checkpoints{}, fmt.Errorf("last_lsn %d and to_lsn %d are inconsistent", c.lastLSN, c.toLSN)
	}
	return c, nil
}

// readInfoFile reads the first of the named files, which the copy's owner may have
// made into anything.
func readInfoFile(dir *asuser.Dir, names []string) (name, text string, err error) {
	for _, name := range names {
		b, err := dir.Read(name, maxInfoFileSize)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		return name, string(b), err
	}
	return names[0], "", fs.ErrNotExist
}
