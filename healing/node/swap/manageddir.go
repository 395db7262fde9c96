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
	"resilver/watchdog/sys/asuser"
)

// ManagedDir is a directory that the server looks in and that cannot be exchanged: one elsewhere, with
// logs, redo or undo, maybe beside files of others, or the datadir where that is a mount point.
// The server's own entries are moved between it and its area's new/ and old/<rebuild id>/, all
// on one file system. The area is two levels deep, so that a server that reads one level of its
// directories sees nothing.
type ManagedDir struct {
	Dir          datadir.Ref `json:"dir"`
	Patterns     []string    `json:"own"`             // regular expressions for the names of the server's entries, a directory's with a slash
	IsDatadir    bool        `json:"whole,omitempty"` // it is the datadir, and all of its entries are the server's
	UID          uint32      `json:"uid"`             // whom its entries belong to
	GID          uint32      `json:"gid"`
	SELinuxLabel string      `json:"label"`
	// HasTablespaces says that tablespaces at paths of their own lie here, or will:
	// Files are the names of the old ones, exactly.
	HasTablespaces bool     `json:"scattered,omitempty"`
	Files          []string `json:"files,omitempty"`
}

// WholeDatadir is the datadir as a Part. Its area is the staging area.
func WholeDatadir(p datadir.StagingArea) ManagedDir {
	return ManagedDir{Dir: p.Live.Ref, IsDatadir: true, UID: p.Live.UID, GID: p.Live.GID, SELinuxLabel: p.Live.SELinuxLabel}
}

// ByEntry is the datadir where it is moved entry by entry, nil where it is
// exchanged at once.
func ByEntry(parts []ManagedDir) *ManagedDir {
	if len(parts) > 0 && parts[0].IsDatadir {
		return &parts[0]
	}
	return nil
}

// Find looks at a directory outside the datadir of p in which the
// entries that match own are the server's, and touches nothing. It fails with
// a *datadir.LayoutError where they could not be told or moved.
func Find(p datadir.StagingArea, path string, own []string) (ManagedDir, error) {
	part := ManagedDir{Patterns: own, UID: p.Live.UID, GID: p.Live.GID}
	path, err := filepath.EvalSymlinks(path)
	if err == nil {
		part.Dir, err = datadir.RefOf(path)
	}
	if err == nil {
		err = checkLocation(p, part.Dir)
	}
	if err == nil {
		err = part.inspect()
	}
	return part, datadir.WrapLayoutError(err)
}

// checkLocation says why a directory cannot be one of its own.
func checkLocation(p datadir.StagingArea, dir datadir.Ref) error {
	switch {
	case dir.Same(p.Live.Ref):
		return fmt.Errorf("%s is another path to the datadir %s", dir.Path, p.Live.Path)
	case datadir.Within(dir.Path, p.Live.Path):
		return fmt.Errorf("%s is a subdirectory of the datadir that a clone would not contain", dir.Path)
	case datadir.Within(dir.Path, p.Root):
		return fmt.Errorf("%s is in the staging area %s", dir.Path, p.Root)
	case strings.Contains(dir.Path+"/", "/"+datadir.NameExternalArea+"/"):
		return fmt.Errorf("%s is inside a directory reserved for resilver", dir.Path)
	}
	return nil
}

// inspect looks whether the server's entries can be moved to the area and back,
// and learns whom they belong to.
func (p *ManagedDir) inspect() error {
	return p.Dir.With(func(dir *asuser.Dir) error {
		if err := checkWritable(dir); err != nil {
			return err
		}
		names, err := p.listServerEntries(dir)
		if err != nil {
			return err
		}
		for _, name := range names {
			switch e, err := dir.Stat(name); {
			case err != nil: // a live server: entries come and go
			case e.IsLink():
				return fmt.Errorf("%s is a symbolic link", dir.Join(name))
			case !e.IsDir() && !e.IsFile():
				return fmt.Errorf("%s is neither a file nor a directory", dir.Join(name))
			case e.Dev != dir.Dev:
				return fmt.Errorf("%s is not on the same file system as %s", dir.Join(name), dir.Path)
			}
		}
		owner, err := dir.OwnerOf(".")
		p.SELinuxLabel = owner.SELinuxLabel
		if len(names) > 0 {
			if owner, err := dir.OwnerOf(names[0]); err == nil {
				p.UID, p.GID, p.SELinuxLabel = owner.UID, owner.GID, owner.SELinuxLabel
			}
		}
		return errors.Join(err, datadir.CheckArea(dir, datadir.NameExternalArea, p.Dir, p.UID))
	})
}

func checkWritable(dir *asuser.Dir) error {
	switch {
	case dir.Mode&0o002 != 0:
		return fmt.Errorf("%s is world-writable", dir.Path)
	case !datadir.Writable(dir.Path):
		return fmt.Errorf("no write permission on %s", dir.Path)
	}
	return nil
}

func (p ManagedDir) owner() asuser.Owner {
	return asuser.Owner{UID: p.UID, GID: p.GID, SELinuxLabel: p.SELinuxLabel}
}

// Owns says that a file of that name is the server's in this directory.
func (p ManagedDir) Owns(name string) bool { return p.serverEntryMatcher()(name) }

// serverEntryMatcher matches the name of an entry of the server's, a directory's with a slash.
//
// Of a datadir that is all but what a server makes nothing of: hidden names, which are the
// area's, the file system's or the operator's, what the file system has found, and the marker,
// which must be there as long as anything is moved.
func (p ManagedDir) serverEntryMatcher() func(name string) bool {
	own, err := regexp.Compile("^(?:" + strings.Join(p.Patterns, "|") + ")$")
	files := map[string]bool{}
	for _, name := range p.Files {
		files[name] = true
	}
	return func(name string) bool {
		switch bare := strings.TrimSuffix(name, "/"); {
		case bare == datadir.NameExternalArea:
			return false
		case p.IsDatadir:
			return !strings.HasPrefix(bare, ".") && bare != "lost+found" && bare != datadir.MarkerName
		}
		return files[name] || err == nil && own.MatchString(name)
	}
}

// listServerEntries are the names of the server's entries in a directory. A schema may have the name of a
// file of InnoDB's.
func (p ManagedDir) listServerEntries(dir *asuser.Dir) ([]string, error) {
	owns := p.serverEntryMatcher()
	names, err := dir.Names()
	return slices.DeleteFunc(names, func(name string) bool {
		file, directory := owns(name), owns(name+"/")
		if file == directory {
			return !file
		}
		e, _ := dir.Stat(name)
		return e.IsDir() && file || e.IsFile() && directory
	}), err
}

// planMoves are those of the server's entries from one directory to another.
func (p ManagedDir) planMoves(stage Stage, from, to string) (out []Rename, err error) {
	err = asuser.With(from, func(dir *asuser.Dir) error {
		names, err := p.listServerEntries(dir)
		for _, name := range names {
			e, gone := dir.Stat(name)
			out, err = append(out, Rename{Stage: stage, From: dir.Join(name), To: filepath.Join(to, name), Ino: e.Ino}), errors.Join(err, gone)
		}
		return err
	})
	return out, err
}

// planIncomingMoves are the moves of the new entries that wait in a directory. Data in quarantine may
// have had none here.
func (p ManagedDir) planIncomingMoves(waiting string) ([]Rename, error) {
	if p.IsDatadir {
		return p.planMoves(StageData, waiting, p.Dir.Path)
	}
	if _, err := os.Lstat(waiting); errors.Is(err, fs.ErrNotExist) && len(p.Patterns) == 0 {
		return nil, nil
	}
	if p.HasTablespaces {
		p.Patterns = append(slices.Clip(p.Patterns), `.+\.ibd`)
	}
	return p.planMoves(StageIn, waiting, p.Dir.Path)
}

// QuarantineDir is where the old entries of a rebuild are kept.
func (p ManagedDir) QuarantineDir(id string) string {
	return filepath.Join(p.Dir.Path, datadir.NameExternalArea, datadir.NameOld, id)
}

// IncomingDir is where new entries wait: on the shelf of that rebuild, or without one in new/.
func (p ManagedDir) IncomingDir(from string) string {
	if from != "" {
		return p.QuarantineDir(from)
	}
	return filepath.Join(p.Dir.Path, datadir.NameExternalArea, datadir.NameNew)
}

// ensureStagingDir makes a directory in the area, and those above it, for the server's user alone.
func (p ManagedDir) ensureStagingDir(names ...string) (datadir.Ref, error) {
	at := p.Dir
	for _, name := range append([]string{datadir.NameExternalArea}, names...) {
		err := at.With(func(parent *asuser.Dir) error {
			dir, err := parent.Ensure(name, 0o700, p.owner())
			if err == nil {
				at = datadir.RefOfDir(dir)
				dir.Close()
			}
			return err
		})
		if err != nil {
			return at, err
		}
	}
	return at, nil
}

// setAsidePath is a free place for an entry that belongs to neither data.
func (p ManagedDir) setAsidePath(id, name string) (string, error) {
	for n, shelf := 2, "found-"+id; ; n, shelf = n+1, fmt.Sprintf("found-%s-%d", id, n) {
		if _, err := os.Lstat(filepath.Join(p.QuarantineDir(shelf), name)); err != nil {
			dir, err := p.ensureStagingDir(datadir.NameOld, shelf)
			return filepath.Join(dir.Path, name), err
		}
	}
}

// Prepare makes the area and proves that what lies in the directory can be
// moved to it. What is in new/, which no journal knows, is set aside
// to old/found-<id>, because a state directory may have been lost in the
// middle of a swap; for a whole datadir the rebuild does that with any staging area.
func (p ManagedDir) Prepare(id string) error {
	old, err := p.ensureStagingDir(datadir.NameOld)
	if err == nil {
		err = datadir.VerifyMove(p.Dir.Path, old.Path)
	}
	if err == nil && !p.IsDatadir {
		err = asuser.With(filepath.Dir(old.Path), func(area *asuser.Dir) error {
			err := area.RemoveEmpty(datadir.NameNew)
			if errors.Is(err, fs.ErrExist) {
				err = old.With(func(old *asuser.Dir) error {
					return errors.Join(area.Rename(datadir.NameNew, old, "found-"+id), old.Sync())
				})
			}
			return err
		})
	}
	if err == nil && !p.IsDatadir {
		_, err = p.ensureStagingDir(datadir.NameNew)
	}
	if err != nil {
		return fmt.Errorf("prepare %s: %w", p.Dir.Path, err)
	}
	return nil
}

// StageFrom takes what belongs into the directory out of a flat copy and puts it into the area's
// new/, owned like the server's entries there are: by a rename on the same file system, else
// copied, with keep(size of that file system) bytes left free. What is left in the copy is the
// datadir's.
func (p ManagedDir) StageFrom(flat datadir.Ref, keep func(total int64) int64) error {
	if p.IsDatadir {
		return nil
	}
	p.Files = nil
	return p.stageEntries(flat, keep)
}

func (p ManagedDir) stageEntries(copied datadir.Ref, keep func(total int64) int64) error {
	err := copied.With(func(from *asuser.Dir) error {
		names, err := p.listServerEntries(from)
		if err == nil && from.Dev != p.Dir.Dev {
			err = datadir.CheckSpace(from, names, p.Dir.Path, keep)
		}
		if err != nil || len(names) == 0 {
			return err
		}
		return asuser.With(p.IncomingDir(""), func(to *asuser.Dir) error {
			for _, name := range names {
				if err := moveOrCopy(from, to, name); err != nil {
					return err
				}
			}
			return errors.Join(to.ChownTree(context.Background(), p.owner(), names...), to.SyncAll(), from.Sync())
		})
	})
	if err != nil {
		return fmt.Errorf("stage the clone's files for %s: %w", p.Dir.Path, err)
	}
	return nil
}

// moveOrCopy renames an entry, or copies it to another file system.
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

// cleanStagingArea empties the area's new/ where a copy was there, and removes a shelf that is empty. The
// new/ of a whole datadir is the copy, which is discarded by its own name.
func (p ManagedDir) cleanStagingArea(copied bool, shelf string) error {
	err := p.Dir.Verify()
	if err != nil {
		return fmt.Errorf("clear the staging area in %s: %w", p.Dir.Path, err)
	}
	if copied && !p.IsDatadir {
		err = asuser.With(p.IncomingDir(""), datadir.RemoveContents)
	}
	if shelf != "" && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		err = asuser.With(p.QuarantineDir(""), func(old *asuser.Dir) error { return errors.Join(old.RemoveEmpty(shelf), old.Sync()) })
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) { // nothing was ever put there, or something is
		return nil
	}
	return err
}

// Bytes sums up datadir.ReclaimableSize or datadir.CopySize of the server's entries.
func (p ManagedDir) Bytes(by func(asuser.Info) int64) (sum int64, err error) {
	err = p.Dir.With(func(dir *asuser.Dir) error {
		names, err := p.listServerEntries(dir)
		if err == nil {
			sum, err = datadir.Measure(dir, names, by)
		}
		return err
	})
	return sum, err
}

// ForRollback is the swap by which data in quarantine go live again, in the place of those of a
// server with these parts and tablespaces. It touches nothing, and fails with a
// *datadir.LayoutError where not all of them are there and known.
func ForRollback(p datadir.StagingArea, k datadir.Quarantined, parts []ManagedDir, tablespaces []string) (s Swap, err error) {
	s = Swap{Live: p.Live.Ref, Copy: k.Ref, From: k.ID}
	for _, part := range parts {
		if !part.IsDatadir && !slices.ContainsFunc(k.ExternalQuarantines, func(shelf datadir.Ref) bool { return shelf.Path == part.QuarantineDir(k.ID) }) {
			return s, datadir.WrapLayoutError(fmt.Errorf("old datadir %s has no files in %s", k.ID, part.Dir.Path))
		}
	}
	for _, shelf := range k.ExternalQuarantines {
		part := ManagedDir{Dir: datadir.Ref{Path: filepath.Join(shelf.Path, "../../..")}, UID: p.Live.UID}
		if i := slices.IndexFunc(parts, func(known ManagedDir) bool { return known.Dir.Path == part.Dir.Path }); i >= 0 {
			part = parts[i]
		}
		more, err := part.quarantinedTablespaces(shelf, k.ID)
		if err != nil {
			return s, datadir.WrapLayoutError(fmt.Errorf("check the files of old datadir %s in %s: %w", k.ID, part.Dir.Path, err))
		}
		s.Tablespaces = append(s.Tablespaces, more...)
	}
	for _, path := range k.Tablespaces {
		if !slices.Contains(s.Tablespaces, path) {
			return s, datadir.WrapLayoutError(fmt.Errorf("tablespace %s of old datadir %s is missing", path, k.ID))
		}
	}
	if s.Dirs, err = AddTablespaceDirs(p, parts, tablespaces, s.Tablespaces); err != nil {
		return s, err
	}
	for _, home := range s.systemTablespaceDirs()[:2] {
		if err := datadir.CheckSystemTablespace(home); err != nil {
			return s, err
		}
	}
	return s, nil
}

// quarantinedTablespaces are the paths of the tablespaces on a shelf, all of whose other entries must be the
// server's in this directory.
func (p ManagedDir) quarantinedTablespaces(shelf datadir.Ref, id string) (tablespaces []string, err error) {
	if shelf, err = datadir.FindExternalQuarantine(shelf, id, p.UID); err != nil {
		return nil, err
	}
	owns := p.serverEntryMatcher()
	err = shelf.With(func(dir *asuser.Dir) error {
		names, err := dir.Names()
		for _, name := range names {
			switch {
			case owns(name), owns(name + "/"):
			case strings.HasSuffix(name, tablespaceSuffix):
				tablespaces = append(tablespaces, filepath.Join(p.Dir.Path, name))
			default:
				return fmt.Errorf("mysqld's current configuration does not expect %s in that directory", name)
			}
		}
		return err
	})
	return tablespaces, err
}
