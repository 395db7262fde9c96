package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
)

// MaxSmallFileBytes bounds the files that are copied or read whole, in bytes: certificates,
// settings, labels.
const MaxSmallFileBytes = 1 << 20

const (
	// MarkerName is the file that says that no mysqld may start on the datadir it
	// is in, even where the state directory is lost. MySQL leaves ordinary files
	// in its datadir alone.
	MarkerName = "resilver.no-start"
	// RepairMarkerName is a note in a datadir whose rows may not be the primary's, because a
	// repair of them has not come to its end. It goes where the data go.
	RepairMarkerName = "resilver.repair"
)

// MarkNoStart puts the marker into a datadir, with a reason for the operator. Where it
// is already, it stays as it is.
func MarkNoStart(datadir, reason string) (err error) {
	defer wrapError(&err, "write the datadir's marker file")
	return asuser.With(trimTrailingSlashes(datadir), func(dir *asuser.Dir) error {
		f, err := dir.Create(MarkerName, 0o640)
		if errors.Is(err, fs.ErrExist) {
			return dir.Sync()
		}
		if err != nil {
			return err
		}
		defer f.Close()
		// On a full disk it may have no text: its presence is the message.
		if _, err := f.WriteString(reason + "\n"); err != nil && !errors.Is(err, unix.ENOSPC) {
			return err
		}
		return errors.Join(f.Sync(), dir.Sync())
	})
}

// UnmarkNoStart removes the marker, whatever it is; none is fine.
func UnmarkNoStart(datadir string) (err error) {
	defer wrapError(&err, "remove the datadir's marker file")
	return asuser.With(trimTrailingSlashes(datadir), func(dir *asuser.Dir) error { return errors.Join(dir.Remove(MarkerName), dir.Sync()) })
}

// MarkedNoStart says whether the marker is in a datadir, and its reason. Anything of
// that name counts, readable or not.
func MarkedNoStart(datadir string) (marked bool, reason string, err error) {
	defer wrapError(&err, "check for the marker file")
	err = withResolvedDir(datadir, func(dir *asuser.Dir) error {
		_, err := dir.Stat(MarkerName)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		marked, reason = err == nil, "the marker file cannot be read"
		if text, err := dir.Read(MarkerName, MaxSmallFileBytes); err == nil {
			reason = strings.TrimSuffix(string(text), "\n")
		}
		return err
	})
	return marked, reason, err
}

// WriteRepairMarker puts the note into a datadir, or another one in its place.
func WriteRepairMarker(datadir string, text []byte) (err error) {
	defer wrapError(&err, "write the row repair record")
	return withResolvedDir(datadir, func(dir *asuser.Dir) error { return dir.Write(RepairMarkerName, text, 0o640) })
}

// ReadRepairMarker is the note in a datadir, nil for none.
func ReadRepairMarker(datadir string) (text []byte, err error) {
	defer wrapError(&err, "read the row repair record")
	err = withResolvedDir(datadir, func(dir *asuser.Dir) (err error) {
		if text, err = dir.Read(RepairMarkerName, MaxSmallFileBytes); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return text, err
}

// RemoveRepairMarker removes the note; none is fine.
func RemoveRepairMarker(datadir string) (err error) {
	defer wrapError(&err, "remove the row repair record")
	return withResolvedDir(datadir, func(dir *asuser.Dir) error { return errors.Join(dir.Remove(RepairMarkerName), dir.Sync()) })
}

// RemoveRepairMarkerBefore removes the note where it was last written before an operator's decision,
// and says whether it did.
func RemoveRepairMarkerBefore(datadir string, decided time.Time) (forgotten bool, err error) {
	defer wrapError(&err, "clear the row repair record")
	err = withResolvedDir(datadir, func(dir *asuser.Dir) error {
		note, err := dir.Stat(RepairMarkerName)
		if errors.Is(err, fs.ErrNotExist) || err == nil && !time.Unix(note.Mtim.Unix()).Before(decided) {
			return nil
		}
		if err == nil {
			err = dir.Remove(RepairMarkerName)
		}
		forgotten = err == nil
		return errors.Join(err, dir.Sync())
	})
	return forgotten, err
}

// EditFile replaces a small file at the top of a datadir with what edit makes of
// it. A file that is not there stays so.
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
		owner, err := dir.OwnerOf(name)
		if err != nil || bytes.Equal(edited, data) {
			return err
		}
		return dir.WriteFor(asuser.Owner{UID: info.Uid, GID: info.Gid, SELinuxLabel: owner.SELinuxLabel}, name, edited, info.Mode)
	})
}

// Sync writes everything of the file system that holds dir to disk: files that were received but
// never synced are lost with the power after the exchange.
func Sync(dir string) error { return asuser.With(dir, (*asuser.Dir).SyncAll) }

// SyncFiles writes the regular files at the top of a datadir that the pattern
// matches to disk, for a server that never does so itself.
// What is no regular file is left alone, and said.
func SyncFiles(datadir, pattern string) (err error) {
	defer wrapError(&err, "sync %s", pattern)
	return asuser.With(datadir, func(dir *asuser.Dir) error {
		names, all := dir.Names()
		for _, name := range names {
			if is, _ := filepath.Match(pattern, name); !is {
				continue
			}
			f, err := dir.Open(name)
			if err == nil {
				err = errors.Join(f.Sync(), f.Close())
			}
			if !errors.Is(err, fs.ErrNotExist) {
				all = errors.Join(all, err)
			}
		}
		return errors.Join(all, dir.Sync())
	})
}

// readOnlyVariables are the variables that keep writers out.
var readOnlyVariables = []string{"read_only", "super_read_only"}

// PersistedWritable names a variable by which mysqld-auto.cnf of a datadir would
// have its server come up open to writers; empty for none, and where there is
// no such file. Its format is MySQL's: the name of a variable, and in its
// object the value as a text.
func PersistedWritable(dir Ref) (string, error) {
	all, err := PersistedOf(dir, readOnlyVariables...)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name] != "ON" {
			return name, err
		}
	}
	return "", err
}

// PersistedOf returns the values of these variables in mysqld-auto.cnf, or of all variables if none is named.
func PersistedOf(datadir Ref, names ...string) (out map[string]string, err error) {
	defer wrapError(&err, "read mysqld-auto.cnf in %s", datadir.Path)
	err = datadir.With(func(dir *asuser.Dir) error {
		data, _, err := readSmallFile(dir, "mysqld-auto.cnf")
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		var all any
		err, out = json.Unmarshal(data, &all), map[string]string{}
		collectPersisted(all, names, out)
		return err
	})
	return out, err
}

// collectPersisted looks for the variables on every level, because the levels are named
// otherwise from version to version.
func collectPersisted(v any, names []string, out map[string]string) {
	object, _ := v.(map[string]any)
	for name, inner := range object {
		variable, _ := inner.(map[string]any)
		if value, found := variable["Value"].(string); found && len(names) == 0 || slices.Contains(names, name) {
			out[name] = value
		}
		collectPersisted(inner, names, out)
	}
}

// RemovePersistedWritable removes read_only=OFF and super_read_only=OFF from mysqld-auto.cnf, as
// RESET PERSIST would, and returns their names. mysqld must not be running: it would write them back.
func RemovePersistedWritable(datadir Ref) (removed []string, err error) {
	var invalid error
	err = EditFile(datadir, "mysqld-auto.cnf", func(data []byte) []byte {
		var all any
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber() // timestamps must stay integers
		if invalid = decoder.Decode(&all); invalid != nil {
			return data
		}
		if removed = deleteWritableSettings(all); len(removed) == 0 {
			return data
		}
		edited, err := json.Marshal(all)
		if invalid = err; err != nil {
			return data
		}
		return edited
	})
	slices.Sort(removed)
	return removed, errors.Join(err, invalid)
}

// deleteWritableSettings searches every level, as collectPersisted does.
func deleteWritableSettings(v any) (removed []string) {
	object, _ := v.(map[string]any)
	for name, inner := range object {
		if set, _ := inner.(map[string]any); slices.Contains(readOnlyVariables, name) && set["Value"] != "ON" {
			delete(object, name)
			removed = append(removed, name)
			continue
		}
		removed = append(removed, deleteWritableSettings(inner)...)
	}
	return removed
}
