package swap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/healing/node/datadir"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/sys/asuser"
)

// ManagedDir is a directory of the server that cannot be exchanged as a whole. It is either a datadir that is a mount
// point, or an external directory for logs, redo, undo or tablespaces, which may also hold unrelated files.
//
// A swap moves the server's entries one by one between the directory and the staging area inside it. New entries come
// from .resilver/new, and old ones go to .resilver/old/<rebuild id>, all on one file system. These are two levels
// down, so that a server that scans one level of subdirectories does not find them.
type ManagedDir struct {
	Dir datadir.Ref `json:"dir"`
	// Patterns are regular expressions for the names of the server's entries. A directory's name ends in a slash.
	Patterns []string `json:"own"`
	// IsDatadir is true for the datadir itself, whose entries belong to the server without matching a pattern.
	IsDatadir bool `json:"whole,omitempty"`

	// UID, GID and SELinuxLabel are those of the server's entries.
	UID          uint32 `json:"uid"`
	GID          uint32 `json:"gid"`
	SELinuxLabel string `json:"label"`

	// HasTablespaces is true if the directory holds external tablespaces before or after the swap.
	HasTablespaces bool `json:"scattered,omitempty"`
	// Files are the exact names of the old server's tablespaces in the directory.
	Files []string `json:"files,omitempty"`
}

// DatadirAsManagedDir describes the live datadir as a ManagedDir, a directory whose entries a swap moves one by one. It
// is for a datadir that is a mount point, and so cannot be renamed. The staging area must be inside the datadir.
func DatadirAsManagedDir(staging datadir.StagingArea) ManagedDir {
	return ManagedDir{
		Dir:          staging.Live.Ref,
		IsDatadir:    true,
		UID:          staging.Live.UID,
		GID:          staging.Live.GID,
		SELinuxLabel: staging.Live.SELinuxLabel,
	}
}

// ManagedDatadir returns the element of dirs that is the datadir. The datadir is among dirs only if its entries must be
// moved one by one. Otherwise the result is nil, and the datadir is exchanged as a whole with one atomic rename.
func ManagedDatadir(dirs []ManagedDir) *ManagedDir {
	if len(dirs) > 0 && dirs[0].IsDatadir {
		return &dirs[0]
	}
	return nil
}

// InspectExternalDir inspects a directory outside the datadir, in which the entries that match patterns belong to the server. It
// changes nothing on disk. It returns a *datadir.LayoutError if those entries cannot be identified or moved.
func InspectExternalDir(staging datadir.StagingArea, path string, patterns []string) (_ ManagedDir, err error) {
	defer func() { err = datadir.WrapLayoutError(err) }()

	managed := ManagedDir{Patterns: patterns, UID: staging.Live.UID, GID: staging.Live.GID}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return managed, err
	}
	if managed.Dir, err = datadir.RefOf(resolved); err != nil {
		return managed, err
	}
	if err := checkLocation(staging, managed.Dir); err != nil {
		return managed, err
	}

	err = managed.inspect()
	return managed, err
}

// checkLocation returns an error if dir is part of the datadir or of a staging area, and so cannot be treated as a
// directory of the server outside the datadir.
func checkLocation(staging datadir.StagingArea, dir datadir.Ref) error {
	switch {
	case dir.Same(staging.Live.Ref):
		return fmt.Errorf("%s is another path to the datadir %s", dir.Path, staging.Live.Path)
	case datadir.IsWithin(dir.Path, staging.Live.Path):
		return fmt.Errorf("%s is a subdirectory of the datadir that a clone would not contain", dir.Path)
	case datadir.IsWithin(dir.Path, staging.Root):
		return fmt.Errorf("%s is in the staging area %s", dir.Path, staging.Root)
	case strings.Contains(dir.Path+"/", "/"+datadir.NameInnerStagingArea+"/"):
		return fmt.Errorf("%s is inside a directory reserved for resilver", dir.Path)
	}
	return nil
}

// inspect checks that mysqld's files and subdirectories in m's directory can be moved to the staging area and back. It
// also sets m.UID, m.GID and m.SELinuxLabel to those of the first such file. If there is none, it sets only the label,
// to that of the directory.
func (m *ManagedDir) inspect() error {
	return m.Dir.With(func(dir *asuser.Dir) error {
		if err := checkWritable(dir); err != nil {
			return err
		}
		names, err := m.listServerEntries(dir)
		if err != nil {
			return err
		}
		if err := checkMovable(dir, names); err != nil {
			return err
		}

		dirOwner, err := dir.OwnerOf(".")
		m.SELinuxLabel = dirOwner.SELinuxLabel
		if len(names) > 0 {
			if owner, err := dir.OwnerOf(names[0]); err == nil {
				m.UID, m.GID, m.SELinuxLabel = owner.UID, owner.GID, owner.SELinuxLabel
			}
		}

		return errors.Join(err, datadir.CheckStagingDir(dir, datadir.NameInnerStagingArea, m.Dir, m.UID))
	})
}

// checkMovable returns an error unless each named entry is a regular file or a directory on dir's file system.
func checkMovable(dir *asuser.Dir, names []string) error {
	for _, name := range names {
		entry, err := dir.Stat(name)
		if err != nil {
			continue // a running server may have deleted it
		}

		switch {
		case entry.IsLink():
			return fmt.Errorf("%s is a symbolic link", dir.Join(name))
		case !entry.IsDir() && !entry.IsFile():
			return fmt.Errorf("%s is neither a file nor a directory", dir.Join(name))
		case entry.Dev != dir.Dev:
			return fmt.Errorf("%s is not on the same file system as %s", dir.Join(name), dir.Path)
		}
	}
	return nil
}

// checkWritable returns an error unless dir is writable by this process but not by all users.
func checkWritable(dir *asuser.Dir) error {
	switch {
	case dir.Mode&0o002 != 0:
		return fmt.Errorf("%s is world-writable", dir.Path)
	case !datadir.IsWritable(dir.Path):
		return fmt.Errorf("no write permission on %s", dir.Path)
	}
	return nil
}

func (m ManagedDir) owner() asuser.Owner {
	return asuser.Owner{UID: m.UID, GID: m.GID, SELinuxLabel: m.SELinuxLabel}
}

// IsServerFile reports whether a file with this name in the directory belongs to the server.
func (m ManagedDir) IsServerFile(name string) bool { return m.serverEntryMatcher()(name) }

// serverEntryMatcher returns a function that reports whether a file or subdirectory of m's directory belongs to mysqld.
// The name of a subdirectory must be passed with a trailing slash.
//
// In a datadir, everything belongs to mysqld except:
//   - hidden names other than a storage engine's, which belong to the staging area, the file system or the operator
//   - lost+found
//   - the marker file that forbids starting mysqld, which must stay in place throughout the swap
//   - the foreign directories that only their contents reveal; see [ManagedDir.isForeign]
//
// In any other directory, only the names that m.Files lists or m.Patterns match belong to mysqld.
func (m ManagedDir) serverEntryMatcher() func(name string) bool {
	pattern, compileErr := regexp.Compile("^(?:" + strings.Join(m.Patterns, "|") + ")$")
	isTablespace := map[string]bool{}
	for _, name := range m.Files {
		isTablespace[name] = true
	}

	return func(name string) bool {
		base := strings.TrimSuffix(name, "/")
		switch {
		case base == datadir.NameInnerStagingArea:
			return false
		case m.IsDatadir:
			isHidden := strings.HasPrefix(base, ".") && !schemadir.IsEngineDir(base)
			return !isHidden && base != "lost+found" && base != datadir.NoStartMarkerName
		}
		return isTablespace[name] || compileErr == nil && pattern.MatchString(name)
	}
}

// listServerEntries returns the names of the entries in dir that belong to the server. It also checks their type,
// because a schema's directory may have the name of an InnoDB file.
func (m ManagedDir) listServerEntries(dir *asuser.Dir) ([]string, error) {
	isServerEntry := m.serverEntryMatcher()
	isUnrelated := func(name string) bool {
		matchesAsFile := isServerEntry(name)
		matchesAsDir := isServerEntry(name + "/")
		if matchesAsFile == matchesAsDir {
			return !matchesAsFile // the type makes no difference
		}

		entry, _ := dir.Stat(name)
		hasWrongType := entry.IsDir() && matchesAsFile || entry.IsFile() && matchesAsDir
		return hasWrongType
	}

	names, err := dir.Names()
	return slices.DeleteFunc(names, isUnrelated), err
}

// planMoves returns a Rename from fromDir to toDir for each file or subdirectory of fromDir that belongs to mysqld. It
// moves nothing.
func (m ManagedDir) planMoves(stage Stage, fromDir, toDir string) (renames []Rename, err error) {
	err = asuser.With(fromDir, func(dir *asuser.Dir) error {
		names, err := m.listServerEntries(dir)
		for _, name := range names {
			entry, statErr := dir.Stat(name)
			err = errors.Join(err, statErr)
			renames = append(renames, Rename{
				Stage: stage,
				From:  dir.Join(name),
				To:    filepath.Join(toDir, name),
				Ino:   entry.Ino,
			})
		}
		return err
	})
	return renames, err
}

// planIncomingMoves returns the renames that move the server's new files from incomingDir into m's directory.
func (m ManagedDir) planIncomingMoves(incomingDir string) ([]Rename, error) {
	if m.IsDatadir {
		return m.planMoves(StageData, incomingDir, m.Dir.Path)
	}

	// A rollback restores the files that an earlier rebuild replaced. There may be none, and so no incomingDir, if m's
	// directory holds only tablespaces (it has no Patterns).
	if _, err := os.Lstat(incomingDir); errors.Is(err, fs.ErrNotExist) && len(m.Patterns) == 0 {
		return nil, nil
	}
	if m.HasTablespaces {
		m.Patterns = append(slices.Clip(m.Patterns), `.+\.ibd`)
	}
	return m.planMoves(StageIn, incomingDir, m.Dir.Path)
}

// QuarantineDir returns the directory that keeps the old files which a rebuild has moved out of m's directory. id
// identifies the rebuild.
func (m ManagedDir) QuarantineDir(id string) string {
	return filepath.Join(m.Dir.Path, datadir.NameInnerStagingArea, datadir.NameOld, id)
}

// IncomingDir returns the directory from which a swap moves files into m's directory. Normally restoredID is empty, and
// the result is the subdirectory new/ of m's staging area. In a rollback, restoredID identifies the rebuild to undo,
// and the result is the directory that keeps the files which it replaced.
func (m ManagedDir) IncomingDir(restoredID string) string {
	if restoredID != "" {
		return m.QuarantineDir(restoredID)
	}
	return filepath.Join(m.Dir.Path, datadir.NameInnerStagingArea, datadir.NameNew)
}

// ensureStagingDir returns a subdirectory of m's staging area, and creates it and its parents if they are missing.
// components holds the elements of its relative path, such as "old" and a rebuild id. Only the server's user can access
// these directories.
func (m ManagedDir) ensureStagingDir(components ...string) (datadir.Ref, error) {
	current := m.Dir
	for _, name := range append([]string{datadir.NameInnerStagingArea}, components...) {
		err := current.With(func(parent *asuser.Dir) error {
			dir, err := parent.Ensure(name, 0o700, m.owner())
			if err != nil {
				return err
			}
			current = datadir.RefOfDir(dir)
			dir.Close()
			return nil
		})
		if err != nil {
			return current, err
		}
	}
	return current, nil
}

// setAsidePath returns an unused path to which a file that belongs to neither the old nor the new data can be moved.
// The path is old/found-<id>/<name> in m's staging area. If that is taken, the directory is old/found-<id>-2, and so
// on. setAsidePath creates the directory.
func (m ManagedDir) setAsidePath(id, name string) (string, error) {
	dirName := "found-" + id
	for next := 2; ; next++ {
		if _, err := os.Lstat(filepath.Join(m.QuarantineDir(dirName), name)); err != nil {
			break
		}
		dirName = fmt.Sprintf("found-%s-%d", id, next)
	}

	dir, err := m.ensureStagingDir(datadir.NameOld, dirName)
	return filepath.Join(dir.Path, name), err
}

// Prepare creates the staging area inside m's directory for the rebuild with this id, and tests that files can be moved
// into it.
//
// The staging area's subdirectory new/ receives the clone's files. Any files that are already there belong to no known
// rebuild. They may be real data, if the rebuild's journal was lost with the state directory in the middle of a swap.
// So Prepare moves them to old/found-<id> rather than deleting them. If m is the datadir, Prepare leaves new/ alone,
// because the rebuild itself sets such files aside.
func (m ManagedDir) Prepare(id string) error {
	if err := m.prepareStagingArea(id); err != nil {
		return fmt.Errorf("prepare %s: %w", m.Dir.Path, err)
	}
	return nil
}

// prepareStagingArea creates the subdirectory old/ of m's staging area, for the files that a swap replaces, and tests
// that files can be moved there. Unless m is the datadir, it also creates an empty new/ for the clone's files. If new/
// already holds files, it is first renamed to old/found-<id>.
func (m ManagedDir) prepareStagingArea(id string) error {
	quarantineRef, err := m.ensureStagingDir(datadir.NameOld)
	if err != nil {
		return err
	}
	if err := datadir.VerifyMove(m.Dir.Path, quarantineRef.Path); err != nil {
		return err
	}
	if m.IsDatadir {
		return nil
	}

	err = asuser.With(filepath.Dir(quarantineRef.Path), func(staging *asuser.Dir) error {
		err := staging.RemoveEmpty(datadir.NameNew)
		if !errors.Is(err, fs.ErrExist) {
			return err
		}

		// new/ is not empty, so set it aside.
		return quarantineRef.With(func(quarantine *asuser.Dir) error {
			return errors.Join(staging.Rename(datadir.NameNew, quarantine, "found-"+id), quarantine.Sync())
		})
	})
	if err != nil {
		return err
	}

	_, err = m.ensureStagingDir(datadir.NameNew)
	return err
}

// StageFrom moves the files that belong in m's directory out of a clone, into the subdirectory new/ of m's staging
// area. That is needed because a clone arrives with all its files in one directory. Whatever remains in the clone
// belongs in the datadir. Files are copied if m's directory is on another file system. The function minFree gets the
// size of that file system, and returns how many bytes must remain free on it.
func (m ManagedDir) StageFrom(clone datadir.Ref, minFree func(total int64) int64) error {
	if m.IsDatadir {
		return nil
	}
	m.Files = nil // tablespaces are staged separately
	return m.stageEntries(clone, minFree)
}

// stageEntries moves the files and subdirectories that belong in m's directory from source, a directory of a clone, to
// new/ in m's staging area. It gives them the owner of the server's files. They are copied if m's directory is on
// another file system. The function minFree gets the size of that file system, and returns how many bytes must remain
// free on it.
func (m ManagedDir) stageEntries(source datadir.Ref, minFree func(total int64) int64) error {
	err := source.With(func(from *asuser.Dir) error {
		names, err := m.listServerEntries(from)
		if err != nil {
			return err
		}
		if from.Dev != m.Dir.Dev {
			if err := datadir.CheckSpace(from, names, m.Dir.Path, minFree); err != nil {
				return err
			}
		}
		if len(names) == 0 {
			return nil
		}

		return asuser.With(m.IncomingDir(""), func(to *asuser.Dir) error {
			for _, name := range names {
				if err := moveOrCopy(from, to, name); err != nil {
					return err
				}
			}
			return errors.Join(to.ChownTree(context.Background(), m.owner(), names...), to.SyncAll(), from.Sync())
		})
	})
	if err != nil {
		return fmt.Errorf("stage the clone's files for %s: %w", m.Dir.Path, err)
	}
	return nil
}

// moveOrCopy renames an entry into another directory. Across file systems, it copies the entry and deletes the original.
func moveOrCopy(from, to *asuser.Dir, name string) error {
	err := from.Rename(name, to, name)
	if !errors.Is(err, unix.EXDEV) {
		return err
	}

	if err := from.Copy(context.Background(), name, asuser.CopyOptions{To: to, As: name, Sync: true}); err != nil {
		return err
	}
	return from.Remove(name)
}

// cleanStagingArea removes what a swap has left in m's staging area. If hasClone is true, it deletes the clone's files
// in the subdirectory new/. It also removes the subdirectory old/<quarantineID> if that is empty. If m is the datadir,
// new/ is left alone: it is the clone itself, which the caller deletes.
func (m ManagedDir) cleanStagingArea(hasClone bool, quarantineID string) error {
	if err := m.Dir.Verify(); err != nil {
		return fmt.Errorf("clear the staging area in %s: %w", m.Dir.Path, err)
	}

	var err error
	if hasClone && !m.IsDatadir {
		err = asuser.With(m.IncomingDir(""), datadir.RemoveContents)
	}
	if quarantineID != "" && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		err = asuser.With(m.QuarantineDir(""), func(quarantine *asuser.Dir) error {
			return errors.Join(quarantine.RemoveEmpty(quarantineID), quarantine.Sync())
		})
	}

	// It is not an error if nothing was ever staged, or if the quarantine directory is not empty.
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// TotalSize returns the total size of the files and subdirectories in m's directory that belong to mysqld. The function
// sizeOf returns the size to count for one file, such as the space that deleting it would free.
func (m ManagedDir) TotalSize(sizeOf func(asuser.Info) int64) (sum int64, err error) {
	err = m.Dir.With(func(dir *asuser.Dir) error {
		names, err := m.listServerEntries(dir)
		if err != nil {
			return err
		}
		sum, err = datadir.TotalSize(dir, slices.DeleteFunc(names, m.isForeign), sizeOf)
		return err
	})
	return sum, err
}
