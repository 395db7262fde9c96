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

// The metadata files in a backup. Newer versions of MariaDB use the second name. The first file that exists is used.
var (
	slaveInfoNames   = []string{"xtrabackup_slave_info", "mariadb_backup_slave_info"}
	binlogInfoNames  = []string{"xtrabackup_binlog_info", "mariadb_backup_binlog_info"}
	checkpointsNames = []string{"xtrabackup_checkpoints", "mariadb_backup_checkpoints"}
)

// maxInfoFileSize limits the size of a metadata file. It is generous because a GTID set can be long.
const maxInfoFileSize = 4 << 20

// readPosition returns the GTID set at which the backup in dir is consistent. If the donor is a MariaDB replica, that is
// the donor's replication position, and the boolean result is true. Otherwise it is the position of the donor's
// binary log.
//
// The table mysql.gtid_slave_pos inside the backup is not a fallback, because it is empty or outdated on a primary.
func readPosition(dir *asuser.Dir, toolName tool.Name) (gtids string, replicated bool, err error) {
	type infoFile struct {
		names      []string
		parse      func(text string, validate func(string) error) (string, error)
		replicated bool
	}
	files := []infoFile{
		{names: slaveInfoNames, parse: parseSlaveInfo, replicated: true},
		{names: binlogInfoNames, parse: parseBinlogInfo},
	}
	if toolName == tool.Xtrabackup {
		slices.Reverse(files) // MySQL's executed set covers both replicated and local transactions
	}

	for _, file := range files {
		name, text, err := readInfoFile(dir, file.names)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			gtids, err = file.parse(text, gtidValidators[toolName])
		}
		if err != nil {
			return "", false, fmt.Errorf("read the clone's GTID position: %s: %w", name, err)
		}
		return gtids, file.replicated, nil
	}
	return "", false, fmt.Errorf("read the clone's GTID position: neither %s nor %s exists", slaveInfoNames[0], binlogInfoNames[0])
}

// slaveInfoSet matches the statement in xtrabackup_slave_info. MariaDB's tool writes SET GLOBAL gtid_slave_pos =
// '0-1-2363', and Percona's writes SET GLOBAL gtid_purged='...'.
var slaveInfoSet = regexp.MustCompile(`(?i)\bSET\s+GLOBAL\s+(gtid_slave_pos|gtid_purged)\s*=\s*'([^']*)'`)

// parseSlaveInfo returns the GTID set in text, the content of xtrabackup_slave_info, and checks the set with validate.
func parseSlaveInfo(text string, validate func(string) error) (string, error) {
	matches := slaveInfoSet.FindAllStringSubmatch(text, -1)
	switch len(matches) {
	case 0:
		return "", errors.New("no GTID found: the donor does not use GTID replication")
	case 1:
		set := removeWhitespace(matches[0][2])
		return set, validate(set)
	}
	return "", fmt.Errorf("found %d positions: the donor has several sources", len(matches))
}

// parseBinlogInfo returns the GTID set in text, the content of xtrabackup_binlog_info, and checks the set with
// validate. The format is "file TAB position TAB GTIDs". MySQL's set may span several lines.
func parseBinlogInfo(text string, validate func(string) error) (string, error) {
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
	return set, validate(set)
}

func removeWhitespace(set string) string { return strings.Join(strings.Fields(set), "") }

func shorten(text string) string {
	if len(text) > 80 {
		return text[:80] + "..."
	}
	return text
}

// gtidValidators holds the syntax check for each tool's GTID sets. The check matters because the set is later used in
// SQL.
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

// The values of backup_type in xtrabackup_checkpoints.
const (
	typeBackup   = "full-backuped" // not yet prepared
	typeApplied  = "log-applied"   // prepared by MariaDB's tool
	typePrepared = "full-prepared" // prepared by Percona's tool
)

// checkpoints is the content of xtrabackup_checkpoints.
type checkpoints struct {
	backupType string
	fromLSN    uint64
	toLSN      uint64
	lastLSN    uint64
}

// readCheckpoints reads the file in which the backup tool records the backup's type and log sequence numbers, such as
// xtrabackup_checkpoints.
func readCheckpoints(dir *asuser.Dir) (checkpoints, error) {
	name, text, err := readInfoFile(dir, checkpointsNames)
	if err != nil {
		return checkpoints{}, fmt.Errorf("read %s: %w", name, err)
	}
	parsed, err := parseCheckpoints(text)
	if err != nil {
		return checkpoints{}, fmt.Errorf("read %s: %w", name, err)
	}
	return parsed, nil
}

// parseCheckpoints parses xtrabackup_checkpoints, and fails unless it describes a consistent full backup.
func parseCheckpoints(text string) (checkpoints, error) {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, hasValue := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		_, isDuplicate := values[name]
		if !hasValue || isDuplicate {
			return checkpoints{}, fmt.Errorf("cannot parse line %q", shorten(line))
		}
		values[name] = strings.TrimSpace(value)
	}

	c := checkpoints{backupType: values["backup_type"]}
	for name, field := range map[string]*uint64{"from_lsn": &c.fromLSN, "to_lsn": &c.toLSN, "last_lsn": &c.lastLSN} {
		lsn, err := strconv.ParseUint(values[name], 10, 64)
		if err != nil {
			return checkpoints{}, fmt.Errorf("%s is %q", name, values[name])
		}
		*field = lsn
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

// readInfoFile returns the name and content of the first of the named metadata files that exists in dir, a backup's
// directory. The content is untrusted, because the system user that owns dir can replace the files with anything.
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
