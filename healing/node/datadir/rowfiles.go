package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/watchdog/sys/asuser"
)

// These subdirectories of the staging area hold saved rows, in one SQL file per rebuild.
const (
	// NameRepairs holds the rows that row repairs have replaced.
	NameRepairs = "repairs"
	// NameExtraRows holds the rows that only this replica had before a clone replaced its data. It is never pruned.
	NameExtraRows = "only-here"
)

// maxRowFileBytes limits how much of a file of rows is read. It is the largest packet that a server accepts.
const maxRowFileBytes = 1 << 30

// OpenReplacedRows opens the file in which row repair id saves the rows that it replaces. The file is opened for
// appending, and is created if it is missing.
func (s StagingArea) OpenReplacedRows(id string) (*os.File, error) {
	return s.openRowFile(NameRepairs, id, func(dir *asuser.Dir, name string) error {
		info, err := dir.Stat(name)
		if err == nil && info.IsFile() && info.Nlink == 1 && info.Uid == dir.Uid {
			return nil
		}

		// The file may have another hard link, for example in a backup, which must not change. So append to a copy.
		text, err := dir.Read(name, maxRowFileBytes)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: move it away", err)
		}
		return dir.Write(name, text, 0o600)
	})
}

// CreateExtraRows creates an empty file for the rows that only this replica has, and that a rebuild would lose. id
// identifies the rebuild. The file of an earlier attempt is replaced.
func (s StagingArea) CreateExtraRows(id string) (*os.File, error) {
	return s.openRowFile(NameExtraRows, id, func(dir *asuser.Dir, name string) error {
		return dir.Write(name, nil, 0o600)
	})
}

// WriteDifferingRows saves the rows in which a replica differs from the primary, and returns the path of the file. It
// replaces an existing file with that id.
func (s StagingArea) WriteDifferingRows(id, text string) (string, error) {
	f, err := s.openRowFile(NameRepairs, id, func(dir *asuser.Dir, name string) error {
		return dir.Write(name, []byte(text), 0o600)
	})
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// openRowFile opens <subdir>/<id>.sql in the staging area for appending. It first creates the subdirectory, and calls
// createFile, which must leave a file that only the datadir's owner can read.
func (s StagingArea) openRowFile(
	subdir, id string, createFile func(dir *asuser.Dir, name string) error,
) (f *os.File, err error) {
	defer wrapError(&err, "save rows")

	if err := errors.Join(CheckID(id), s.Prepare()); err != nil {
		return nil, err
	}
	ref, err := s.ensureDir(s.Path(subdir), 0o750)
	if err != nil {
		return nil, err
	}

	err = ref.With(func(dir *asuser.Dir) (err error) {
		if err := createFile(dir, id+".sql"); err != nil {
			return err
		}
		f, err = dir.Append(id + ".sql")
		return err
	})
	return f, err
}

// ReadDifferingRows returns the saved rows in which a replica differs from the primary. path is the file to which
// WriteDifferingRows has written them.
func (s StagingArea) ReadDifferingRows(path string) (_ string, err error) {
	defer wrapError(&err, "read the file of differing rows")

	var text []byte
	err = asuser.With(filepath.Dir(path), func(dir *asuser.Dir) (err error) {
		text, err = dir.Read(filepath.Base(path), maxRowFileBytes)
		return err
	})
	return string(text), err
}

// DiscardExtraRows deletes the file in which rebuild id saved the rows that only this replica has. It is for a rebuild
// that did not replace the datadir. A missing file is not an error.
func (s StagingArea) DiscardExtraRows(id string) (err error) {
	defer wrapError(&err, "discard saved rows")
	return s.withSubdirIfExists(NameExtraRows, func(dir *asuser.Dir) error { return dir.Remove(id + ".sql") })
}

// PruneReplacedRows deletes the files in which row repairs saved the rows that they replaced, if they were last
// modified before cutoff.
func (s StagingArea) PruneReplacedRows(cutoff time.Time) (err error) {
	defer wrapError(&err, "remove old files of replaced rows")

	return s.withSubdirIfExists(NameRepairs, func(dir *asuser.Dir) error {
		names, err := dir.Names()
		for _, name := range names {
			isRowFile := filepath.Ext(name) == ".sql" || strings.HasPrefix(name, asuser.TempPrefix)
			info, _ := dir.Stat(name)
			if isRowFile && info.IsFile() && time.Unix(info.Mtim.Unix()).Before(cutoff) {
				err = errors.Join(err, dir.Remove(name))
			}
		}
		return err
	})
}
