package schemadir

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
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

	moveOut   = "move the directory out of the datadir with `mv`"
	fixAccess = "correct its owner and mode with `chown` and `chmod`"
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
	// Copies lists the foreign directories that have table files, including those that the server ignores or that a
	// clone cannot leave out.
	Copies []string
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

	var foreign []string
	err = asuser.RunAs(statOf(info).Uid, statOf(info).Gid, func() error {
		entries, err := os.ReadDir(datadir)
		for _, entry := range entries {
			name := entry.Name()
			if entry.Type().IsRegular() || IsEngineDir(name) {
				continue
			}

			path := filepath.Join(datadir, name)
			isForeign, obstacle := examine(path, innodb)
			if isForeign {
				foreign = append(foreign, name)
			}
			if slices.Contains(ignored, name) {
				continue
			}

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

	// This process may see table files that the datadir's owner cannot, as in a copy that belongs to root.
	survey.Copies = slices.DeleteFunc(foreign, func(name string) bool {
		return isHidden(name) || !HasServerFiles(filepath.Join(datadir, name))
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
			Fix:     fixAccess,
		}
	case err != nil:
		return errors.Is(err, fs.ErrPermission), none
	case hasInnoDBTables:
		return false, none
	case lacksSchema(path, info, entries):
		return true, none
	case isRecordedCopy(path) && classifyFiles(path, entries, innodb).readableTable == "":
		return true, none
	case !isSettled(path, innodb.ReadAt):
		return false, none
	}
	return examineTables(path, entries, innodb)
}

// examineTables is examine for a directory that has table files, but no table that InnoDB knows. With db.opt or a view,
// it may be a real schema that holds stray files, so it is foreign only if it is evidently a copy.
func examineTables(path string, entries []fs.DirEntry, innodb Dictionary) (isForeign bool, obstacle state.CloneObstacle) {
	files := classifyFiles(path, entries, innodb)
	hasCopiedTablespace := len(files.copiedTablespaces) > 0
	mayBeSchema := files.hasOptions || len(files.views) > 0

	switch {
	case files.readableTable != "" && hasCopiedTablespace:
		return false, state.CloneObstacle{
			Problem: fmt.Sprintf("%q has copied InnoDB files, which stop mariadb-backup, beside the readable table %q", path, files.readableTable),
			Fix:     moveOut,
		}
	case files.readableTable != "":
		return false, none
	case !mayBeSchema:
		return files.hasUnreadableTable || files.hasTablespace, none
	case !files.hasUnreadableTable:
		return false, none
	case hasCopiedTablespace && files.hasOnlyCopiedViews(path, innodb):
		return true, none
	case hasCopiedTablespace:
		return false, state.CloneObstacle{
			Problem: fmt.Sprintf("%q has copied InnoDB files, which stop mariadb-backup, beside views that may belong to a real schema", path),
			Fix:     fmt.Sprintf("if it is a schema, remove the files of copied tables such as %q; otherwise %s", files.copiedTablespaces[0], moveOut),
		}
	case files.forbidden != "":
		return false, state.CloneObstacle{
			Problem: fmt.Sprintf("mysqld's user cannot read %q", filepath.Join(path, files.forbidden)),
			Fix:     fixAccess,
		}
	}
	return false, none
}

// tableFiles describes the files of a directory in which InnoDB knows no table.
type tableFiles struct {
	hasOptions         bool
	hasTablespace      bool
	hasUnreadableTable bool
	readableTable      string   // one table that mysqld may be able to read
	forbidden          string   // one definition file that mysqld's user may not read
	views              []string // file names
	copiedTablespaces  []string // file names; see isCopiedTablespace
}

func classifyFiles(path string, entries []fs.DirEntry, innodb Dictionary) (files tableFiles) {
	var definitions []string
	hasTablespace := map[string]bool{}
	for _, entry := range entries {
		name := entry.Name()
		switch filepath.Ext(name) {
		case ".opt":
			files.hasOptions = true
		case ".frm":
			definitions = append(definitions, name)
		case ".ibd", ".isl":
			files.hasTablespace = true
			hasTablespace[TableOf(name)] = true
			if isCopiedTablespace(filepath.Join(path, name), innodb) {
				files.copiedTablespaces = append(files.copiedTablespaces, name)
			}
		}
	}

	// Any table without a tablespace may be readable, because some engines keep no file beside the definition.
	for _, name := range definitions {
		header, err := readAt(filepath.Join(path, name), 0, len(viewHeader))
		switch {
		case errors.Is(err, fs.ErrPermission):
			files.hasUnreadableTable = true
			files.forbidden = name
		case string(header) == viewHeader:
			files.views = append(files.views, name)
		case hasTablespace[TableOf(name)]:
			files.hasUnreadableTable = true
		default:
			files.readableTable = TableOf(name)
		}
	}
	return files
}

// hasOnlyCopiedViews reports whether every view in path is a copy from one live schema, which also has one of the copied
// tablespaces. A view's file does not name its schema, but holds its creation time, so only a copy has the same bytes.
// Tablespace ids alone would not tell, because a table's files can be copied into a real schema.
func (f tableFiles) hasOnlyCopiedViews(path string, innodb Dictionary) bool {
	if len(f.views) == 0 {
		return true
	}

	for dir := range innodb.Dirs {
		original := filepath.Join(filepath.Dir(path), dir)
		isInOriginal := func(name string) bool {
			_, err := os.Lstat(filepath.Join(original, name))
			return err == nil
		}
		differs := func(name string) bool { return !isSameView(filepath.Join(original, name), filepath.Join(path, name)) }
		if !slices.ContainsFunc(f.views, differs) && slices.ContainsFunc(f.copiedTablespaces, isInOriginal) {
			return true
		}
	}
	return false
}

// isSameView reports whether two files are readable and have the same content.
func isSameView(a, b string) bool {
	first, err := digest(a)
	if err != nil {
		return false
	}
	second, err := digest(b)
	return err == nil && bytes.Equal(first, second)
}

func digest(path string) ([]byte, error) {
	file, err := safefile.OpenFollowingLinks(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()

	hash := sha256.New()
	_, err = io.Copy(hash, file)
	return hash.Sum(nil), err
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

// TableOf returns the encoded name of the table to which a file belongs. The file's name must have an extension.
func TableOf(file string) string { return file[:strings.IndexAny(file, "#.")] }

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
