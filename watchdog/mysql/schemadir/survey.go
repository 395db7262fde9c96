package schemadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/safefile"
)

const (
	// settleTime is how long a directory with table files must have been unchanged to count as foreign. During DDL,
	// the files and InnoDB's dictionary disagree for a moment.
	settleTime = 2 * time.Second
	// spaceIDOffset is the position of the tablespace id in an InnoDB page.
	spaceIDOffset = 34
	// viewHeader starts the .frm file of a view.
	viewHeader = "TYPE=VIEW"

	moveOut = "move the directory out of the datadir with `mv`"
)

var none state.CloneObstacle

// Dictionary is what MariaDB's InnoDB knows about its tables.
type Dictionary struct {
	ReadAt   time.Time // when the query began
	Dirs     map[string]bool
	SpaceIDs map[uint32]bool
}

// Survey describes the entries of a MariaDB datadir that are not schemas.
type Survey struct {
	At time.Time
	// Foreign lists the directories that a clone leaves out. No name contains a comma.
	Foreign []string
	// Obstacles lists the entries that make mariadb-backup fail and cannot be left out.
	Obstacles []state.CloneObstacle
}

// Take surveys a MariaDB datadir with the permissions of its owner. ignored holds the server's ignore_db_dirs.
func Take(datadir string, ignored []string, innodb Dictionary) (Survey, error) {
	survey := Survey{At: innodb.ReadAt}
	info, err := os.Stat(datadir)
	if err != nil {
		return survey, err
	}

	err = asuser.RunAs(statOf(info).Uid, statOf(info).Gid, func() error {
		entries, err := os.ReadDir(datadir)
		for _, entry := range entries {
			name := entry.Name()
			if entry.Type().IsRegular() || IsEngineDir(name) || slices.Contains(ignored, name) {
				continue
			}

			path := filepath.Join(datadir, name)
			isForeign, obstacle := examine(path, innodb)
			if isForeign && strings.Contains(name, ",") { // the tool splits its list at commas
				isForeign, obstacle = false, unskippableObstacle(path)
			}
			if isForeign {
				survey.Foreign = append(survey.Foreign, name)
			}
			if obstacle != none {
				survey.Obstacles = append(survey.Obstacles, obstacle)
			}
		}
		return err
	})
	return survey, err
}

// examine reports whether an entry of the datadir is a foreign directory. If not, obstacle says why the entry stops
// mariadb-backup, if it does.
func examine(path string, innodb Dictionary) (isForeign bool, obstacle state.CloneObstacle) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ELOOP) {
		return false, state.CloneObstacle{
			Problem: fmt.Sprintf("mysqld's user cannot follow the link %q", path),
			Fix:     "remove the link with `rm`",
		}
	}
	if err != nil || !info.IsDir() {
		return false, none
	}

	hasInnoDBTables := innodb.Dirs[filepath.Base(path)]
	entries, err := os.ReadDir(path)
	switch {
	case errors.Is(err, fs.ErrPermission) && (hasInnoDBTables || mayBeCreatedByServer(path, info)):
		return false, state.CloneObstacle{
			Problem: fmt.Sprintf("mysqld's user cannot read the schema directory %q", path),
			Fix:     "correct its owner and mode with `chown` and `chmod`",
		}
	case err != nil:
		return errors.Is(err, fs.ErrPermission), none
	case hasInnoDBTables:
		return false, none
	case lacksSchema(path, info, entries):
		return true, none
	case time.Unix(statOf(info).Ctim.Unix()).After(innodb.ReadAt.Add(-settleTime)):
		return false, none
	}
	return examineTables(path, entries, innodb)
}

// examineTables is examine for a directory that has table files, but no table that InnoDB knows.
func examineTables(path string, entries []fs.DirEntry, innodb Dictionary) (isForeign bool, obstacle state.CloneObstacle) {
	var definitions []string
	hasTablespace := map[string]bool{}
	hasOptions, hasCopiedTablespace := false, false
	for _, entry := range entries {
		name := entry.Name()
		switch filepath.Ext(name) {
		case ".opt":
			hasOptions = true
		case ".frm":
			definitions = append(definitions, name)
		case ".ibd", ".isl":
			hasTablespace[tableOf(name)] = true
			hasCopiedTablespace = hasCopiedTablespace || isCopiedTablespace(filepath.Join(path, name), innodb)
		}
	}

	// Any table without a tablespace may be readable, because some engines keep no file beside the definition.
	readable, hasUnreadable := "", false
	for _, name := range definitions {
		header, err := readAt(filepath.Join(path, name), 0, len(viewHeader))
		switch {
		case errors.Is(err, fs.ErrPermission), hasTablespace[tableOf(name)]:
			hasUnreadable = true
		case string(header) != viewHeader:
			readable = tableOf(name)
		}
	}

	if readable == "" {
		hasOnlyTablespaces := len(hasTablespace) > 0 && len(definitions) == 0 && !hasOptions
		return hasUnreadable || hasOnlyTablespaces, none
	}
	if hasCopiedTablespace {
		return false, state.CloneObstacle{
			Problem: fmt.Sprintf("%q has copied InnoDB files, which stop mariadb-backup, beside the readable table %q", path, readable),
			Fix:     moveOut,
		}
	}
	return false, none
}

// unskippableObstacle returns the obstacle that a foreign directory is if the tool enters it, or none.
func unskippableObstacle(path string) state.CloneObstacle {
	if _, err := os.ReadDir(path); err == nil && !HasServerFiles(path) {
		return none
	}
	return state.CloneObstacle{Problem: fmt.Sprintf("mariadb-backup cannot skip %q, because the name has a comma", path), Fix: moveOut}
}

// isCopiedTablespace reports whether a file that InnoDB does not know has, or links to, the id of a live tablespace. A
// file that the tool could not read counts too.
func isCopiedTablespace(path string, innodb Dictionary) bool {
	if filepath.Ext(path) == ".isl" {
		return true
	}
	id, err := readAt(path, spaceIDOffset, 4)
	if err != nil {
		return errors.Is(err, fs.ErrPermission)
	}
	return innodb.SpaceIDs[binary.BigEndian.Uint32(id)]
}

// tableOf returns the encoded name of the table to which a file belongs. The file's name must have an extension.
func tableOf(file string) string { return file[:strings.IndexAny(file, "#.")] }

func readAt(path string, offset int64, length int) ([]byte, error) {
	file, err := safefile.OpenFollowingLinks(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()

	data := make([]byte, length)
	_, err = file.ReadAt(data, offset)
	return data, err
}
