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

const (
	// NameRepairs is a directory of the staging area: the rows that repairs have
	// replaced, in a file for each rebuild.
	NameRepairs = "repairs"
	// NameExtraRows is one for the rows that only this replica had, in a file for each rebuild
	// that has copied over them. Nothing prunes it.
	NameExtraRows = "only-here"
)

// maxRowFileBytes bounds what is read of a file of rows, in bytes: a server's largest packet.
const maxRowFileBytes = 1 << 30

// OpenReplacedRows opens the file for the rows that a rebuild replaces, to add to it.
func (p StagingArea) OpenReplacedRows(id string) (*os.File, error) {
	return p.openRowFile(NameRepairs, id, func(dir *asuser.Dir, name string) error {
		info, err := dir.Stat(name)
		if err == nil && info.IsFile() && info.Nlink == 1 && info.Uid == dir.Uid {
			return nil
		}
		text, err := dir.Read(name, maxRowFileBytes) // it may be linked, as by a backup, which keeps what it has
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: move it away", err)
		}
		return dir.Write(name, text, 0o600)
	})
}

// CreateExtraRows makes the file for the rows that only this replica has, and a rebuild will not, in
// place of that of an earlier try.
func (p StagingArea) CreateExtraRows(id string) (*os.File, error) {
	return p.openRowFile(NameExtraRows, id, func(dir *asuser.Dir, name string) error { return dir.Write(name, nil, 0o600) })
}

// WriteDifferingRows writes the rows that a replica has otherwise than the primary, in place of what the
// file had, and returns its path.
func (p StagingArea) WriteDifferingRows(id, text string) (string, error) {
	f, err := p.openRowFile(NameRepairs, id, func(dir *asuser.Dir, name string) error { return dir.Write(name, []byte(text), 0o600) })
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// openRowFile opens a file of rows to add to it, once it is made. It is for the datadir's owner alone.
func (p StagingArea) openRowFile(folder, id string, made func(dir *asuser.Dir, name string) error) (f *os.File, err error) {
	defer wrapError(&err, "save rows")
	if err := errors.Join(CheckID(id), p.Prepare()); err != nil {
		return nil, err
	}
	ref, err := p.ensureDir(p.Path(folder), 0o750)
	if err != nil {
		return nil, err
	}
	err = ref.With(func(dir *asuser.Dir) (err error) {
		if err = made(dir, id+".sql"); err == nil {
			f, err = dir.Append(id + ".sql")
		}
		return err
	})
	return f, err
}

// ReadDifferingRows reads the file at a path that Differing has returned.
func (p StagingArea) ReadDifferingRows(path string) (_ string, err error) {
	defer wrapError(&err, "read the file of differing rows")
	var text []byte
	err = asuser.With(filepath.Dir(path), func(dir *asuser.Dir) (err error) {
		text, err = dir.Read(filepath.Base(path), maxRowFileBytes)
		return err
	})
	return string(text), err
}

// DiscardExtraRows removes the file of a rebuild that left the datadir in its place; none there is
// fine.
func (p StagingArea) DiscardExtraRows(id string) (err error) {
	defer wrapError(&err, "discard saved rows")
	return p.withSubdirIfExists(NameExtraRows, func(dir *asuser.Dir) error { return dir.Remove(id + ".sql") })
}

// PruneReplacedRows removes the files of repairs before a time.
func (p StagingArea) PruneReplacedRows(before time.Time) (err error) {
	defer wrapError(&err, "remove old files of replaced rows")
	return p.withSubdirIfExists(NameRepairs, func(dir *asuser.Dir) error {
		names, err := dir.Names()
		for _, name := range names {
			ours := filepath.Ext(name) == ".sql" || strings.HasPrefix(name, asuser.TempPrefix)
			if info, _ := dir.Stat(name); ours && info.IsFile() && time.Unix(info.Mtim.Unix()).Before(before) {
				err = errors.Join(err, dir.Remove(name))
			}
		}
		return err
	})
}

// withSubdirIfExists does something in a directory of the area, where there is one.
func (p StagingArea) withSubdirIfExists(folder string, do func(*asuser.Dir) error) error {
	dir, err := asuser.Open(p.Path(folder))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}
