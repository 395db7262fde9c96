package swap

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"resilver/healing/node/datadir"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/sys/asuser"
)

// A datadir can hold foreign directories, such as .ssh or one with dumps. They belong to neither the old nor the new
// data, and keep their paths: they would otherwise be deleted with the old data.

// isForeign reports whether the named entry of m's directory is a foreign directory of the datadir.
func (m ManagedDir) isForeign(name string) bool {
	return m.IsDatadir && schemadir.IsForeign(filepath.Join(m.Dir.Path, name))
}

// withoutForeign removes the renames that would move a foreign directory out of m's directory, or another in its place.
func (m ManagedDir) withoutForeign(renames []Rename) []Rename {
	return slices.DeleteFunc(renames, func(r Rename) bool { return m.isForeign(filepath.Base(r.From)) })
}

// foreignNames returns the names of the foreign directories in a datadir.
func foreignNames(dir *asuser.Dir) ([]string, error) {
	names, err := dir.Names()
	return slices.DeleteFunc(names, func(name string) bool { return !schemadir.IsForeign(dir.Join(name)) }), err
}

// clearIncomingNames renames each foreign directory whose name a schema or file of the new data needs, to
// NAME.before-ID. It must run before the swap's renames are planned.
func (s *Swap) clearIncomingNames() error {
	return s.Live.With(func(live *asuser.Dir) error {
		names, err := foreignNames(live)
		if err != nil {
			return err
		}

		for _, name := range names {
			incoming := filepath.Join(s.Incoming.Path, name)
			info, err := os.Lstat(incoming)
			isNeeded := err == nil && !schemadir.IsForeign(incoming) && (!info.IsDir() || schemadir.HasServerFiles(incoming))
			if !isNeeded {
				continue
			}
			renamed := name + schemadir.RenamedInfix + s.ID
			if err := errors.Join(live.Rename(name, live, renamed), live.Sync()); err != nil {
				return err
			}
			if s.Log != nil {
				s.Log.Warn("renamed a directory whose name the new data needs; resilver will not delete it",
					"from", live.Join(name), "to", live.Join(renamed))
			}
		}
		return nil
	})
}

// RecordCopies records the named directories of a datadir as copies of schemas, which makes them foreign directories
// for this and later swaps. It replaces an earlier record.
func RecordCopies(live datadir.Ref, names []string) error {
	return writeRecord(live, schemadir.Record(live.Path, names))
}

// passOnRecord gives the record of copies to the directory that becomes the datadir, and so will hold them.
func (s *Swap) passOnRecord() error {
	if ManagedDatadir(s.Dirs) != nil {
		return nil
	}
	record, _ := schemadir.ReadRecord(s.Live.Path) // an unreadable record makes no directory foreign
	return writeRecord(s.Incoming, record)
}

// writeRecord writes only what has changed, so that it normally needs no disk space.
func writeRecord(target datadir.Ref, record []byte) error {
	if old, _ := schemadir.ReadRecord(target.Path); bytes.Equal(old, record) {
		return nil
	}
	return target.With(func(dir *asuser.Dir) error { return dir.Write(schemadir.RecordName, record, 0o640) })
}

// HideDir renames a directory to .NAME.before-ID, which MySQL does not scan for tablespaces, and returns its new path.
func HideDir(path, id string) (string, error) {
	hidden := schemadir.HiddenPath(path) + schemadir.RenamedInfix + id
	return hidden, asuser.With(filepath.Dir(path), func(parent *asuser.Dir) error {
		return errors.Join(parent.Rename(filepath.Base(path), parent, filepath.Base(hidden)), parent.Sync())
	})
}

// returnForeignDirs moves the foreign directories back to the datadir's path, after an exchange of the whole datadir
// has taken them along. It may be repeated, and serves an exchange in either direction.
func (s *Swap) returnForeignDirs() error {
	if ManagedDatadir(s.Dirs) != nil {
		return nil
	}

	return asuser.With(s.Incoming.Path, func(displaced *asuser.Dir) error {
		names, err := foreignNames(displaced)
		if err != nil || len(names) == 0 {
			return err
		}
		return asuser.With(s.Live.Path, func(live *asuser.Dir) error { return s.mergeInto(live, displaced, names) })
	})
}

// mergeInto moves the named entries from one directory to another. If a directory exists in both, as one of
// rebuild.preserve does, it moves the entries that the target lacks. An entry that this process may not move is
// logged and skipped, because it must not keep mysqld down.
func (s *Swap) mergeInto(to, from *asuser.Dir, names []string) error {
	for _, name := range names {
		err := from.Rename(name, to, name)
		if errors.Is(err, fs.ErrExist) {
			err = s.mergeSubdir(to, from, name)
		}

		isUnmovable := errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.EXDEV)
		if err != nil && !isUnmovable {
			return err
		}
		if isUnmovable && s.Log != nil {
			s.Log.Warn("cannot keep an entry in the datadir; it stays with the replaced data and will be deleted with it",
				"path", to.Join(name), "error", err)
		}
	}
	return errors.Join(to.Sync(), from.Sync())
}

// mergeSubdir merges an entry that both directories have, if it is a directory in both. It adds nothing to a schema.
func (s *Swap) mergeSubdir(to, from *asuser.Dir, name string) error {
	target, _ := to.Stat(name)
	source, _ := from.Stat(name)
	if !target.IsDir() || !source.IsDir() || schemadir.HasServerFiles(to.Join(name)) {
		return nil
	}

	return asuser.With(from.Join(name), func(fromSubdir *asuser.Dir) error {
		names, err := fromSubdir.Names()
		if err != nil {
			return err
		}
		return asuser.With(to.Join(name), func(toSubdir *asuser.Dir) error { return s.mergeInto(toSubdir, fromSubdir, names) })
	})
}
