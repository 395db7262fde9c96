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

// The directories of the staging area. Templates are named template-<version>.
const (
	NameNew       = "new"      // the staged copy, and after the exchange the old datadir
	NameScratch   = "scratch"  // the scratch server's datadir
	NameTestStart = "rehearse" // sockets, logs and temporary files of the private servers
	NameOld       = "old"      // quarantine
	NameDeleting  = "going"    // in the place of new, for a wipe that an earlier release has begun
)

// NameExternalArea is the area in a directory whose entries are moved one by one. MySQL leaves a
// hidden directory alone where it looks for tablespaces.
const NameExternalArea = ".resilver"

// StagingArea is the live datadir together with the staging area beside it.
type StagingArea struct {
	Live Dir
	Root string // the staging area: the datadir's path with .resilver added, or as configured; see StagingAreaInside
}

// StagingAreaInside is the place of a datadir that is a mount point: nothing else is
// on its mount, so that the area lies in it, and what is exchanged are its entries.
func StagingAreaInside(live Dir) StagingArea {
	return StagingArea{Live: live, Root: filepath.Join(live.Path, NameExternalArea)}
}

// Inside says that it is such a place.
func (p StagingArea) Inside() bool { return p.Root == filepath.Join(p.Live.Path, NameExternalArea) }

// Path is where name is in the staging area.
func (p StagingArea) Path(name string) string { return filepath.Join(p.Root, name) }

// LayoutError says why a datadir cannot be rebuilt where it is; it is what
// guard staging-place shows.
type LayoutError struct{ Reason string }

func (e *LayoutError) Error() string { return "staging area: " + e.Reason }

// WrapLayoutError makes a *LayoutError of an error, where there is one.
func WrapLayoutError(err error) error {
	if _, is := errors.AsType[*LayoutError](err); is || err == nil {
		return err
	}
	return &LayoutError{Reason: err.Error()}
}

// StagingAreaFor lays out the staging area of a datadir and touches nothing. An
// empty stagingDir means beside the datadir. It fails with a *LayoutError where
// the live datadir could not be exchanged with a directory of the area.
func StagingAreaFor(datadir, stagingDir string) (StagingArea, error) {
	live, err := Inspect(datadir)
	if err != nil {
		return StagingArea{}, err
	}
	p := StagingArea{Live: live, Root: live.Path + ".resilver"}
	if live.MountPoint {
		p = StagingAreaInside(live)
	}
	if stagingDir != "" {
		p.Root, err = resolveParent(trimTrailingSlashes(stagingDir))
	}
	if err == nil {
		err = p.checkLayout()
	}
	if err != nil {
		return StagingArea{}, WrapLayoutError(err)
	}
	return p, nil
}

// resolveParent resolves the links of all components but the last.
func resolveParent(path string) (string, error) {
	if err := CheckPath(path); err != nil {
		return "", err
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	return filepath.Join(parent, filepath.Base(path)), err
}

func (p StagingArea) checkLayout() error {
	switch d := p.Live; {
	case len(d.Mounts) > 0:
		return fmt.Errorf("a file system is mounted inside the datadir, at %s", d.Mounts[0])
	case len(d.LinkedDirs) > 0:
		return fmt.Errorf("%s in the datadir %s is a symbolic link to a directory elsewhere", d.LinkedDirs[0], d.Path)
	case d.MountPoint && !p.Inside():
		return fmt.Errorf("the datadir %s is a mount point, so the staging area must be inside it: leave rebuild.staging_dir empty", d.Path)
	case d.MountPoint && d.Mode&0o002 != 0:
		return fmt.Errorf("%s is world-writable", d.Path)
	case d.MountPoint:
	case !d.ParentWritable:
		return fmt.Errorf("no write permission on %s, the datadir's parent directory", filepath.Dir(d.Path))
	case Within(p.Root, d.Path):
		return fmt.Errorf("%s is inside the datadir %s", p.Root, d.Path)
	case Within(d.Path, p.Root):
		return fmt.Errorf("the datadir %s is inside %s", d.Path, p.Root)
	}
	return asuser.With(filepath.Dir(p.Root), func(parent *asuser.Dir) error {
		return CheckArea(parent, filepath.Base(p.Root), p.Live.Ref, p.Live.UID)
	})
}

// CheckArea checks an area, or the directory that it would be made in: it is on the file
// system of the directory that it is for, and no user but that one could put something there.
func CheckArea(parent *asuser.Dir, name string, of Ref, user uint32) error {
	area, err := parent.Stat(name)
	switch path := parent.Join(name); {
	case errors.Is(err, fs.ErrNotExist):
		area = parent.Info
	case err != nil:
		return err
	case !area.IsDir():
		return fmt.Errorf("%s is not a directory", path)
	case area.Uid != 0 && area.Uid != user && area.Uid != uint32(os.Geteuid()):
		return fmt.Errorf("%s belongs to user %d, not to the datadir's owner %d", path, area.Uid, user)
	case area.Mode&0o002 != 0:
		return fmt.Errorf("%s is world-writable", path)
	}
	if area.Dev != of.Dev {
		return fmt.Errorf("%s is not on the same file system as %s", parent.Join(name), of.Path)
	}
	return nil
}

// Prepare makes the area with its directories rehearse and old where they are
// missing, owned like the datadir. A failure is a *LayoutError.
func (p StagingArea) Prepare() error {
	top, inner := uint32(0o755), uint32(0o750)
	if p.Inside() {
		top, inner = 0o700, 0o700 // as the areas elsewhere
	}
	_, err := os.Lstat(p.Root)
	if err != nil || p.Inside() || p.Root == p.Live.Path+".resilver" { // one that an administrator has made stays as it is
		_, err = p.ensureDir(p.Root, top)
	}
	for _, name := range []string{NameTestStart, NameOld} {
		if err == nil {
			_, err = p.ensureDir(p.Path(name), inner)
		}
	}
	if err != nil {
		return &LayoutError{Reason: "prepare the staging area: " + err.Error()}
	}
	return nil
}

// ensureDir makes a directory for the datadir's owner.
func (p StagingArea) ensureDir(path string, mode uint32) (ref Ref, err error) {
	err = asuser.With(filepath.Dir(path), func(parent *asuser.Dir) error {
		dir, err := parent.Ensure(filepath.Base(path), mode, p.Live.Owner)
		if err == nil {
			ref = RefOfDir(dir)
			dir.Close()
		}
		return err
	})
	return ref, err
}

var idPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}$`)

// CheckID wants the id of a rebuild, which names directories.
func CheckID(id string) error {
	if !idPattern.MatchString(id) {
		return fmt.Errorf("%q is not a rebuild id", id)
	}
	return nil
}

// isRemovableName says whether name is that of a directory which may be removed of the area.
func isRemovableName(name string) bool {
	id, old := strings.CutPrefix(name, NameOld+"/")
	return old && CheckID(id) == nil || slices.Contains([]string{NameNew, NameScratch, NameDeleting}, name)
}

// Find returns the reference of the directory name of the area; the error is
// fs.ErrNotExist where there is none.
func (p StagingArea) Find(name string) (Ref, error) {
	if !isRemovableName(name) {
		return Ref{}, fmt.Errorf("%q is not a known staging directory", name)
	}
	return RefOf(p.Path(name))
}

// Adopt returns the reference of a directory that the journal says this
// rebuild caused to be made, but whose inode it does not know: CLONE makes new
// itself, and a crash can come between the making and the journal. It refuses
// unless the live datadir still is the one that the journal recorded before
// anything was made: then what is in the area cannot be the live data.
func (p StagingArea) Adopt(name string, live Ref) (_ Ref, err error) {
	defer wrapError(&err, "adopt a staging directory")
	now, err := RefOf(p.Live.Path)
	if err != nil {
		return Ref{}, err
	}
	if now != live {
		return Ref{}, fmt.Errorf("%w: the live datadir changed from %s to %s", ErrDirReplaced, live, now)
	}
	return p.Find(name)
}

// Discard removes a directory of the staging area, named by path, device and inode as the
// journal has it. One that is gone already is fine. It refuses a path that is not one of the
// area's, a directory that is another than the one named, the live datadir by whatever name,
// one that a process has open as its datadir, and one with something mounted inside.
func (p StagingArea) Discard(ref Ref) (err error) {
	defer wrapError(&err, "discard %s", ref.Path)
	if name, inside := strings.CutPrefix(ref.Path, p.Root+"/"); !inside || !isRemovableName(name) {
		return errors.New("it is not a directory of the staging area")
	}
	if live, err := RefOf(p.Live.Path); err == nil && live.Same(ref) {
		return errors.New("it is the live datadir")
	}
	return ref.remove()
}

// VerifyExchange does with empty entries what a swap will do with the datadir. Before
// the area exists, its parent stands for it. A failure is a *LayoutError.
func (p StagingArea) VerifyExchange() error {
	area := p.Root
	if _, err := os.Lstat(area); err != nil {
		area = filepath.Dir(area)
	}
	if p.Inside() {
		return WrapLayoutError(VerifyMove(p.Live.Path, area))
	}
	err := withProbeNames(filepath.Dir(p.Live.Path), area, func(here, there *asuser.Dir, a, b string) error {
		one, noA := here.Mkdir(a, 0o700, p.Live.Owner)
		other, noB := there.Mkdir(b, 0o700, p.Live.Owner)
		one.Close()
		other.Close()
		return errors.Join(noA, noB, here.Exchange(a, there, b))
	})
	switch {
	case errors.Is(err, unix.EXDEV):
		err = fmt.Errorf("the datadir and %s are not on the same mount: %w", p.Root, err)
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOSYS):
		err = fmt.Errorf("the file system cannot swap directories atomically: %w", err)
	}
	return WrapLayoutError(err)
}

// VerifyMove makes a file in a directory, and moves it to its area. A server sees no schema in
// a file.
func VerifyMove(dir, area string) error {
	return withProbeNames(dir, area, func(here, there *asuser.Dir, a, b string) error {
		f, err := here.Create(a, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(f.Close(), here.Rename(a, there, b))
	})
}

// VerifyMode gives an empty directory beside the datadir the owner and mode of
// the datadir, where that mode is more than permissions: a process without
// CAP_FSETID, or in systemd's RestrictSUIDSGID=, cannot make a set-group-ID
// directory, and should know that before it has copied anything. A failure is
// a *LayoutError.
func (p StagingArea) VerifyMode() error {
	mode, parent := p.Live.Mode, filepath.Dir(p.Live.Path)
	if mode&^0o777 == 0 || p.Inside() { // a mount point keeps its own
		return nil
	}
	err := withProbeNames(parent, parent, func(here, _ *asuser.Dir, a, _ string) error {
		dir, err := here.Mkdir(a, mode, p.Live.Owner)
		if err != nil {
			return err
		}
		if dir.Close(); dir.Mode&0o7777 != mode {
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

// withProbeNames has something tried with a fresh name in each of two directories, and removes what
// has these names then.
func withProbeNames(one, other string, try func(here, there *asuser.Dir, a, b string) error) error {
	return asuser.With(one, func(here *asuser.Dir) error {
		return asuser.With(other, func(there *asuser.Dir) error {
			a, b := ".resilver-probe-"+rand.Text(), ".resilver-probe-"+rand.Text()
			defer func() { _, _ = here.Remove(a), there.Remove(b) }()
			return try(here, there, a, b)
		})
	})
}
