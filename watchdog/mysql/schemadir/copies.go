package schemadir

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/safefile"
)

// Only the server from whose schema a copy was made can tell the copy from a schema. That server is down during a swap,
// and the next one has the donor's dictionary. So its verdict is recorded in the datadir, where it outlasts the
// rebuild's journal.

const (
	// RecordName is the file in a datadir that lists the copies which rebuilds keep there.
	RecordName = ".resilver-copies"
	// RenamedInfix is between the name of a foreign directory and the id of the rebuild that had to rename it.
	RenamedInfix = ".before-"

	maxRecordBytes = 1 << 20
)

// Copies describes the directories of a datadir that have table files, but are not schemas.
type Copies struct {
	// Names lists those at the top of the datadir, which their files alone do not tell from a schema.
	Names []string
	// Scanned lists the paths of those, at any depth, whose tablespaces MySQL would find at its next start. It refuses to
	// start if a tablespace id occurs twice, and otherwise may use and change a copy in place of the original.
	Scanned []string
}

// Record returns the content of [RecordName] for the named directories of a datadir.
func Record(datadir string, names []string) (record []byte) {
	for _, name := range names {
		if sum, err := fingerprint(filepath.Join(datadir, name)); err == nil {
			record = fmt.Appendf(record, "%s %q\n", sum, name)
		}
	}
	return record
}

// ReadRecord returns the content of [RecordName] in a datadir.
func ReadRecord(datadir string) ([]byte, error) {
	return safefile.ReadFile(filepath.Join(datadir, RecordName), maxRecordBytes)
}

// isRecordedCopy reports whether a directory is in its datadir's record, and has not changed since.
func isRecordedCopy(path string) bool {
	record, err := ReadRecord(filepath.Dir(path))
	if err != nil || len(record) == 0 {
		return false
	}
	sum, err := fingerprint(path)
	return err == nil && bytes.Contains(record, []byte(sum))
}

// fingerprint identifies a directory and its table files. It changes if the directory may have become a schema: if a
// table or view is created or written there, or if the operator changes a name, an owner or a mode. The inode tells a
// copy from its original.
func fingerprint(path string) (string, error) {
	dir, err := os.Lstat(path)
	if err != nil {
		return "", err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return "", err
	}

	name, _, _ := strings.Cut(dir.Name(), RenamedInfix)
	text := fmt.Appendf(nil, "%q %d %s\n", name, statOf(dir).Ino, access(dir))
	for _, entry := range entries {
		if !isServerFile(entry) {
			continue
		}
		file, err := entry.Info()
		if err != nil {
			return "", err
		}
		text = fmt.Appendf(text, "%q %d %d %s\n", file.Name(), file.Size(), file.ModTime().UnixNano(), access(file))
	}
	return fmt.Sprintf("%x", sha256.Sum256(text)), nil
}

func access(info fs.FileInfo) string {
	return fmt.Sprintf("%d:%d %s", statOf(info).Uid, statOf(info).Gid, info.Mode())
}

// HiddenPath returns the path to which a directory can be renamed so that MySQL no longer scans it.
func HiddenPath(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path))
}

// Catalog is what a MySQL server knows about its datadir. The zero value is for a server that cannot be asked.
type Catalog struct {
	ReadAt   time.Time // when the queries began
	IsSchema func(dir string) bool
	// Paths lists files and directories that the server's options name.
	Paths []string
	// Tablespaces holds the path of each InnoDB file by tablespace id.
	Tablespaces map[uint32]string
}

// withRealPaths returns the catalog without symbolic links in its paths, so that they can be compared as text.
func (c Catalog) withRealPaths() Catalog {
	var paths []string
	for _, path := range c.Paths {
		paths = append(paths, realPath(path))
	}
	tablespaces := make(map[uint32]string, len(c.Tablespaces))
	for id, path := range c.Tablespaces {
		tablespaces[id] = realPath(path)
	}
	c.Paths, c.Tablespaces = paths, tablespaces
	return c
}

// realPath resolves the symbolic links in the part of an absolute path that exists.
func realPath(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(realPath(parent), filepath.Base(path))
	}
	return path
}

// FindCopies finds the copies in a MySQL datadir. The paths that it returns contain no symbolic link.
func FindCopies(datadir string, catalog Catalog) (Copies, error) {
	var copies Copies
	datadir, catalog = realPath(datadir), catalog.withRealPaths()
	info, err := os.Stat(datadir)
	if err != nil {
		return copies, err
	}
	entries, err := os.ReadDir(datadir)
	if err != nil {
		return copies, err
	}

	var foreign []string
	for _, entry := range entries {
		name := entry.Name()
		path := filepath.Join(datadir, name)
		isSchema := catalog.IsSchema != nil && catalog.IsSchema(name)
		if !entry.IsDir() || isHidden(name) || IsEngineDir(name) || isSchema {
			continue
		}

		if HasServerFiles(path) {
			isCopy := isRecordedCopy(path) || isSettled(path, catalog.ReadAt)
			if !isCopy || catalog.uses(path) {
				continue
			}
			copies.Names = append(copies.Names, name)
		}
		foreign = append(foreign, path)
	}

	// What mysqld's user cannot read is harmless, and so need not be renamed.
	err = asuser.RunAs(statOf(info).Uid, statOf(info).Gid, func() error {
		for _, path := range foreign {
			copies.Scanned = append(copies.Scanned, catalog.scannedDirs(path)...)
		}
		return nil
	})
	return copies, err
}

// scannedDirs returns the outermost directories in a tree that hold a tablespace file and nothing that the server uses.
func (c Catalog) scannedDirs(root string) (dirs []string) {
	walkTablespaces(root, func(file string) {
		dir := filepath.Dir(file)
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	})
	dirs = slices.DeleteFunc(dirs, c.uses)

	all := slices.Clone(dirs)
	return slices.DeleteFunc(dirs, func(dir string) bool {
		return slices.ContainsFunc(all, func(other string) bool { return other != dir && isWithin(dir, other) })
	})
}

// uses reports whether the server uses anything in a directory.
func (c Catalog) uses(dir string) bool {
	isUsed := slices.ContainsFunc(c.Paths, func(path string) bool { return isWithin(path, dir) })
	for _, path := range c.Tablespaces {
		isUsed = isUsed || isWithin(path, dir)
	}

	// If a tablespace's file is missing, crash recovery uses any other with its id, and MySQL still reports the old path.
	walkTablespaces(dir, func(file string) {
		id, err := readAt(file, spaceIDOffset, 4)
		if err != nil {
			return
		}
		if original, isKnown := c.Tablespaces[binary.BigEndian.Uint32(id)]; isKnown {
			_, err := os.Stat(original)
			isUsed = isUsed || os.IsNotExist(err)
		}
	})
	return isUsed
}

// scannedFile matches the names of the files that MySQL reads when it scans for tablespaces.
var scannedFile = regexp.MustCompile(`\.ib[du]$|^undo_?[0-9]+$`)

// walkTablespaces visits the tablespace files in a tree. Like MySQL, it skips hidden and unreadable directories.
func walkTablespaces(root string, visit func(file string)) {
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil, entry.IsDir() && isHidden(entry.Name()):
			return fs.SkipDir
		case !entry.IsDir() && scannedFile.MatchString(entry.Name()):
			visit(path)
		}
		return nil
	})
}

func isHidden(name string) bool { return strings.HasPrefix(name, ".") }

func isWithin(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

// isSettled reports whether a directory was unchanged for settleTime before a dictionary was read.
func isSettled(path string, readAt time.Time) bool {
	info, err := os.Stat(path)
	return err == nil && !time.Unix(statOf(info).Ctim.Unix()).After(readAt.Add(-settleTime))
}
