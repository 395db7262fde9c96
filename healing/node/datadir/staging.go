package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
)

// These are the subdirectories of the staging area. Templates are named template-<version>.
const (
	NameNew       = "new"      // the staged clone; after the swap, the old datadir
	NameScratch   = "scratch"  // the scratch server's datadir
	NameTestStart = "rehearse" // sockets, logs and temporary files of temporary mysqld processes
	NameOld       = "old"      // the quarantine
	NameDeleting  = "going"    // takes the place of NameNew in a wipe that an earlier release has begun
)

// NameInnerStagingArea is the name of the staging area inside a directory whose entries are swapped one by one. It is
// hidden because MySQL skips hidden directories when it scans for tablespaces.
const NameInnerStagingArea = ".resilver"

// StagingArea is the directory in which clones are prepared and old datadirs are kept, with the datadir it serves.
type StagingArea struct {
	Live Dir
	// Root is the path of the staging area. It is <datadir>.resilver, unless rebuild.staging_dir is set or the datadir
	// is a mount point (see StagingAreaInside).
	Root string
}

// StagingAreaInside returns the staging area of a datadir that is a mount point. Files cannot be renamed across
// mounts, so the staging area is inside the datadir, and a swap moves the datadir's entries one by one.
func StagingAreaInside(live Dir) StagingArea {
	return StagingArea{Live: live, Root: filepath.Join(live.Path, NameInnerStagingArea)}
}

// IsInsideDatadir reports whether the staging area is inside the datadir; see StagingAreaInside.
func (s StagingArea) IsInsideDatadir() bool {
	return s.Root == filepath.Join(s.Live.Path, NameInnerStagingArea)
}

// Path returns the path of name in the staging area.
func (s StagingArea) Path(name string) string { return filepath.Join(s.Root, name) }

// LayoutError explains why the location of a server's files prevents a rebuild. The safety check staging-place shows
// it to the operator.
type LayoutError struct{ Reason string }

func (e *LayoutError) Error() string { return "staging area: " + e.Reason }

// WrapLayoutError converts err to a *LayoutError, unless it is nil or already wraps one.
func WrapLayoutError(err error) error {
	_, isLayoutError := errors.AsType[*LayoutError](err)
	if isLayoutError || err == nil {
		return err
	}
	return &LayoutError{Reason: err.Error()}
}

// StagingAreaFor determines the staging area of a datadir, without changing anything on disk. An empty stagingDir
// selects the default location. It returns a *LayoutError if the datadir could not be swapped with a directory in
// that staging area.
func StagingAreaFor(datadir, stagingDir string) (StagingArea, error) {
	live, err := Inspect(datadir)
	if err != nil {
		return StagingArea{}, err
	}

	staging := StagingArea{Live: live, Root: live.Path + ".resilver"}
	if live.MountPoint {
		staging = StagingAreaInside(live)
	}
	if stagingDir != "" {
		if staging.Root, err = resolveParent(trimTrailingSlashes(stagingDir)); err != nil {
			return StagingArea{}, WrapLayoutError(err)
		}
	}

	if err := staging.checkLayout(); err != nil {
		return StagingArea{}, WrapLayoutError(err)
	}
	return staging, nil
}

// resolveParent resolves the symbolic links in all components of path but the last.
func resolveParent(path string) (string, error) {
	if err := CheckPath(path); err != nil {
		return "", err
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	return filepath.Join(parent, filepath.Base(path)), err
}

// checkLayout returns an error if mounts, links, permissions or the location of the staging area would prevent swapping
// the datadir with a clone in the staging area.
func (s StagingArea) checkLayout() error {
	live := s.Live
	switch {
	case len(live.Mounts) > 0:
		return fmt.Errorf("a file system is mounted inside the datadir, at %s", live.Mounts[0])
	case len(live.LinkedDirs) > 0:
		return fmt.Errorf("%s in the datadir %s is a symbolic link to a directory elsewhere", live.LinkedDirs[0], live.Path)
	}

	if live.MountPoint {
		switch {
		case !s.IsInsideDatadir():
			return fmt.Errorf("the datadir %s is a mount point, so the staging area must be inside it: leave rebuild.staging_dir empty", live.Path)
		case live.Mode&0o002 != 0:
			return fmt.Errorf("%s is world-writable", live.Path)
		}
	} else {
		switch {
		case !live.ParentWritable:
			return fmt.Errorf("no write permission on %s, the datadir's parent directory", filepath.Dir(live.Path))
		case IsWithin(s.Root, live.Path):
			return fmt.Errorf("%s is inside the datadir %s", s.Root, live.Path)
		case IsWithin(live.Path, s.Root):
			return fmt.Errorf("the datadir %s is inside %s", live.Path, s.Root)
		}
	}

	return asuser.With(filepath.Dir(s.Root), func(parent *asuser.Dir) error {
		return CheckStagingDir(parent, filepath.Base(s.Root), live.Ref, live.UID)
	})
}

// CheckStagingDir returns an error unless the entry name in parent is suitable as the staging area for liveDir. It must be
// a directory on the same file system. So that no other user can put files there, it must not be world-writable, and
// must belong to ownerUID, root or this process's user. If it does not exist yet, only parent's file system is checked.
func CheckStagingDir(parent *asuser.Dir, name string, liveDir Ref, ownerUID uint32) error {
	path := parent.Join(name)
	area, err := parent.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		area = parent.Info
	case err != nil:
		return err
	case !area.IsDir():
		return fmt.Errorf("%s is not a directory", path)
	case area.Uid != 0 && area.Uid != ownerUID && area.Uid != uint32(os.Geteuid()):
		return fmt.Errorf("%s belongs to user %d, not to the datadir's owner %d", path, area.Uid, ownerUID)
	case area.Mode&0o002 != 0:
		return fmt.Errorf("%s is world-writable", path)
	}

	if area.Dev != liveDir.Dev {
		return fmt.Errorf("%s is not on the same file system as %s", path, liveDir.Path)
	}
	return nil
}

// Prepare creates the staging area and two subdirectories if they are missing, with the datadir's owner. One
// subdirectory is for the logs and sockets of temporary mysqld processes, and the other for replaced datadirs. Any
// error is a *LayoutError.
func (s StagingArea) Prepare() error {
	if err := s.ensureBaseDirs(); err != nil {
		return &LayoutError{Reason: "prepare the staging area: " + err.Error()}
	}
	return nil
}

// ensureBaseDirs creates the directories that every staging area has, or corrects their owner and mode.
func (s StagingArea) ensureBaseDirs() error {
	rootMode, subdirMode := uint32(0o755), uint32(0o750)
	if s.IsInsideDatadir() {
		rootMode, subdirMode = 0o700, 0o700 // like the staging areas in external directories
	}

	// An existing directory that the configuration key rebuild.staging_dir names keeps its owner and mode.
	_, statErr := os.Lstat(s.Root)
	isDefaultLocation := s.IsInsideDatadir() || s.Root == s.Live.Path+".resilver"
	if statErr != nil || isDefaultLocation {
		if _, err := s.ensureDir(s.Root, rootMode); err != nil {
			return err
		}
	}

	for _, name := range []string{NameTestStart, NameOld} {
		if _, err := s.ensureDir(s.Path(name), subdirMode); err != nil {
			return err
		}
	}
	return nil
}

// ensureDir creates a directory if it is missing, and gives it mode and the datadir's owner.
func (s StagingArea) ensureDir(path string, mode uint32) (ref Ref, err error) {
	err = asuser.With(filepath.Dir(path), func(parent *asuser.Dir) error {
		dir, err := parent.Ensure(filepath.Base(path), mode, s.Live.Owner)
		if err != nil {
			return err
		}
		ref = RefOfDir(dir)
		dir.Close()
		return nil
	})
	return ref, err
}

// withSubdirIfExists opens a subdirectory of the staging area and calls do with it. It does nothing if the
// subdirectory is missing.
func (s StagingArea) withSubdirIfExists(name string, do func(*asuser.Dir) error) error {
	dir, err := asuser.Open(s.Path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()

	return do(dir)
}

var idPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}$`)

// CheckID returns an error unless id is a valid rebuild id, and therefore safe to use as a directory name.
func CheckID(id string) error {
	if !idPattern.MatchString(id) {
		return fmt.Errorf("%q is not a rebuild id", id)
	}
	return nil
}

// isRemovableName reports whether name, a path relative to the staging area, is a directory that resilver may delete.
func isRemovableName(name string) bool {
	id, inQuarantine := strings.CutPrefix(name, NameOld+"/")
	return inQuarantine && CheckID(id) == nil || slices.Contains([]string{NameNew, NameScratch, NameDeleting}, name)
}

// Find returns the Ref of a subdirectory of the staging area. name must be one of the subdirectories that resilver may
// delete. The error is fs.ErrNotExist if the directory is missing.
func (s StagingArea) Find(name string) (Ref, error) {
	if !isRemovableName(name) {
		return Ref{}, fmt.Errorf("%q is not a known staging directory", name)
	}
	return RefOf(s.Path(name))
}

// FindUnjournaled returns the Ref of a subdirectory of the staging area that the current rebuild has created, but has
// not recorded in its journal. There are two causes. CLONE creates the subdirectory new/ itself, and a crash can come
// between creating a directory and recording its inode.
//
// recordedLive is the live datadir as the journal recorded it before anything was created. FindUnjournaled fails if
// another directory is the live datadir now, because the staging area could then hold the formerly live data.
func (s StagingArea) FindUnjournaled(name string, recordedLive Ref) (_ Ref, err error) {
	defer wrapError(&err, "adopt a staging directory")

	currentLive, err := RefOf(s.Live.Path)
	if err != nil {
		return Ref{}, err
	}
	if currentLive != recordedLive {
		return Ref{}, fmt.Errorf("%w: the live datadir changed from %s to %s", ErrDirReplaced, recordedLive, currentLive)
	}
	return s.Find(name)
}

// Discard deletes a directory of the staging area. A missing directory is not an error. It refuses:
//   - a path that is not one of the staging area's removable directories
//   - a directory with another device or inode than ref
//   - the live datadir, under any name
//   - a directory that a process uses as its datadir, or that contains a mount
func (s StagingArea) Discard(ref Ref) (err error) {
	defer wrapError(&err, "discard %s", ref.Path)

	name, inStagingArea := strings.CutPrefix(ref.Path, s.Root+"/")
	if !inStagingArea || !isRemovableName(name) {
		return errors.New("it is not a directory of the staging area")
	}
	if live, err := RefOf(s.Live.Path); err == nil && live.Same(ref) {
		return errors.New("it is the live datadir")
	}
	return ref.remove()
}

// VerifyExchange tests that the file system can swap the datadir with a clone in the staging area, by trying that with
// empty directories or files. If the staging area does not exist yet, the test uses its parent directory. Any error is
// a *LayoutError.
func (s StagingArea) VerifyExchange() error {
	stagingPath := s.Root
	if _, err := os.Lstat(stagingPath); err != nil {
		stagingPath = filepath.Dir(stagingPath)
	}
	if s.IsInsideDatadir() {
		return WrapLayoutError(VerifyMove(s.Live.Path, stagingPath))
	}

	exchangeEmptyDirs := func(liveParent, staging *asuser.Dir, liveName, stagedName string) error {
		live, liveErr := liveParent.Mkdir(liveName, 0o700, s.Live.Owner)
		staged, stagedErr := staging.Mkdir(stagedName, 0o700, s.Live.Owner)
		live.Close()
		staged.Close()
		return errors.Join(liveErr, stagedErr, liveParent.Exchange(liveName, staging, stagedName))
	}

	err := withProbeNames(filepath.Dir(s.Live.Path), stagingPath, exchangeEmptyDirs)
	switch {
	case errors.Is(err, unix.EXDEV):
		err = fmt.Errorf("the datadir and %s are not on the same mount: %w", s.Root, err)
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOSYS):
		err = fmt.Errorf("the file system cannot swap directories atomically: %w", err)
	}
	return WrapLayoutError(err)
}

// VerifyMove tests that a file can be renamed from dir into stagingDir. The test uses an empty file rather than a
// directory, because a running server would treat a directory as a schema.
func VerifyMove(dir, stagingDir string) error {
	return withProbeNames(dir, stagingDir, func(from, to *asuser.Dir, fromName, toName string) error {
		f, err := from.Create(fromName, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(f.Close(), from.Rename(fromName, to, toName))
	})
}

// VerifyMode tests that a clone can be given the datadir's mode, if that has special bits. A process without
// CAP_FSETID, or under systemd's RestrictSUIDSGID=, cannot create a set-group-ID directory, and should find that out
// before it clones anything. The test uses an empty directory next to the datadir. Any error is a *LayoutError.
func (s StagingArea) VerifyMode() error {
	mode := s.Live.Mode
	// A datadir that contains its staging area is a mount point. It is never replaced, so it keeps its mode.
	if mode&^0o777 == 0 || s.IsInsideDatadir() {
		return nil
	}

	parentPath := filepath.Dir(s.Live.Path)
	err := withProbeNames(parentPath, parentPath, func(parent, _ *asuser.Dir, name, _ string) error {
		dir, err := parent.Mkdir(name, mode, s.Live.Owner)
		if err != nil {
			return err
		}
		dir.Close()

		if dir.Mode&0o7777 != mode {
			return fmt.Errorf("the resulting mode is %04o", dir.Mode&0o7777)
		}
		return nil
	})
	if err != nil {
		return &LayoutError{Reason: fmt.Sprintf("cannot apply the datadir's mode %04o to a clone (%v): chmod the datadir to %04o, or allow the sidecar to set such modes (RestrictSUIDSGID=, CAP_FSETID)",
			mode, err, mode&0o777)}
	}
	return nil
}

// withProbeNames opens two directories, and calls probe with a random unused name for each. Afterwards it removes
// whatever probe has created under those names.
func withProbeNames(pathA, pathB string, probe func(dirA, dirB *asuser.Dir, nameA, nameB string) error) error {
	return asuser.With(pathA, func(dirA *asuser.Dir) error {
		return asuser.With(pathB, func(dirB *asuser.Dir) error {
			nameA := ".resilver-probe-" + rand.Text()
			nameB := ".resilver-probe-" + rand.Text()
			defer func() {
				_ = dirA.Remove(nameA)
				_ = dirB.Remove(nameB)
			}()

			return probe(dirA, dirB, nameA, nameB)
		})
	})
}
