package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/safefile"
)

// MaxSmallFileBytes limits the size of files that are read into memory whole, such as certificates, settings and
// metadata files.
const MaxSmallFileBytes = 1 << 20

// readSmallFile reads a regular file of at most MaxSmallFileBytes, regardless of its owner.
func readSmallFile(dir *asuser.Dir, name string) ([]byte, asuser.Info, error) {
	f, info, err := dir.OpenAnyOwner(name, os.O_RDONLY)
	if err != nil {
		return nil, info, err
	}
	data, err := safefile.ReadAll(f, MaxSmallFileBytes)
	return data, info, err
}

// EditFile replaces the content of a small file at the top of a datadir with the result of edit. The file keeps its
// owner and mode. EditFile does nothing if the file does not exist.
func EditFile(datadir Ref, name string, edit func([]byte) []byte) (err error) {
	defer wrapError(&err, "edit %s", name)

	return datadir.With(func(dir *asuser.Dir) error {
		data, info, err := readSmallFile(dir, name)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		edited := edit(data)
		current, err := dir.OwnerOf(name)
		if err != nil || bytes.Equal(edited, data) {
			return err
		}

		owner := asuser.Owner{UID: info.Uid, GID: info.Gid, SELinuxLabel: current.SELinuxLabel}
		return dir.WriteFor(owner, name, edited, info.Mode)
	})
}

// SyncFileSystem flushes the whole file system that contains dir to disk. The files of a clone are not synced when they
// are received. Without this call, a power failure after the clone has gone live would lose them.
func SyncFileSystem(dir string) error { return asuser.With(dir, (*asuser.Dir).SyncAll) }

// SyncFiles flushes the files at the top of a datadir that match pattern to disk. It is for files that the server
// never syncs itself. A match that is not a regular file is skipped, and reported in the error.
func SyncFiles(datadir, pattern string) (err error) {
	defer wrapError(&err, "sync %s", pattern)

	return asuser.With(datadir, func(dir *asuser.Dir) error {
		names, failures := dir.Names()
		for _, name := range names {
			if matches, _ := filepath.Match(pattern, name); !matches {
				continue
			}

			f, err := dir.Open(name)
			if err == nil {
				err = errors.Join(f.Sync(), f.Close())
			}
			if !errors.Is(err, fs.ErrNotExist) {
				failures = errors.Join(failures, err)
			}
		}
		return errors.Join(failures, dir.Sync())
	})
}

// readOnlyVariables are the server variables that block writes.
var readOnlyVariables = []string{"read_only", "super_read_only"}

// FindPersistedWritable returns "read_only" or "super_read_only" if the datadir's mysqld-auto.cnf sets that variable to
// anything but ON. Such a setting would make the server start writable. It returns "" if there is none, or if the
// datadir has no such file.
func FindPersistedWritable(datadir Ref) (string, error) {
	values, err := ReadPersistedVariables(datadir, readOnlyVariables...)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if values[name] != "ON" {
			return name, err
		}
	}
	return "", err
}

// ReadPersistedVariables returns the values of the named variables in mysqld-auto.cnf, or of all variables if none is named.
func ReadPersistedVariables(datadir Ref, names ...string) (values map[string]string, err error) {
	defer wrapError(&err, "read mysqld-auto.cnf in %s", datadir.Path)

	err = datadir.With(func(dir *asuser.Dir) error {
		data, _, err := readSmallFile(dir, "mysqld-auto.cnf")
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		var document any
		err = json.Unmarshal(data, &document)
		values = map[string]string{}
		collectPersisted(document, names, values)
		return err
	})
	return values, err
}

// collectPersisted adds the named variables of a decoded mysqld-auto.cnf to values, or all variables if names is
// empty. MySQL stores a variable as "name": {"Value": "text"}. Every nesting level is searched, because the names of
// the enclosing sections differ between versions.
func collectPersisted(node any, names []string, values map[string]string) {
	object, _ := node.(map[string]any)
	for name, child := range object {
		variable, _ := child.(map[string]any)
		value, hasValue := variable["Value"].(string)
		if hasValue && len(names) == 0 || slices.Contains(names, name) {
			values[name] = value
		}
		collectPersisted(child, names, values)
	}
}

// RemovePersistedWritable removes read_only=OFF and super_read_only=OFF from mysqld-auto.cnf, as
// RESET PERSIST would, and returns their names. mysqld must not be running: it would write them back.
func RemovePersistedWritable(datadir Ref) (removed []string, err error) {
	var jsonErr error
	err = EditFile(datadir, "mysqld-auto.cnf", func(data []byte) []byte {
		var document any
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber() // timestamps must stay integers
		if jsonErr = decoder.Decode(&document); jsonErr != nil {
			return data
		}

		removed = deleteWritableSettings(document)
		if len(removed) == 0 {
			return data
		}

		var edited []byte
		if edited, jsonErr = json.Marshal(document); jsonErr != nil {
			return data
		}
		return edited
	})

	slices.Sort(removed)
	return removed, errors.Join(err, jsonErr)
}

// deleteWritableSettings deletes the readOnlyVariables that are not ON from a decoded mysqld-auto.cnf, at every
// nesting level, and returns their names.
func deleteWritableSettings(node any) (removed []string) {
	object, _ := node.(map[string]any)
	for name, child := range object {
		variable, _ := child.(map[string]any)
		if slices.Contains(readOnlyVariables, name) && variable["Value"] != "ON" {
			delete(object, name)
			removed = append(removed, name)
			continue
		}
		removed = append(removed, deleteWritableSettings(child)...)
	}
	return removed
}
