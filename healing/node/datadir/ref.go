package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/asuser"
)

// ErrDirReplaced means that the directory at a path does not have the expected inode.
var ErrDirReplaced = errors.New("the directory at this path has been replaced")

// Ref identifies a directory by device and inode, which survive a rename, and holds the path where it is expected.
type Ref struct {
	Path string `json:"path"`
	Dev  uint64 `json:"dev"`
	Ino  uint64 `json:"ino"`
}

// Same reports whether r and other identify the same directory, regardless of their paths. The zero Ref matches nothing.
func (r Ref) Same(other Ref) bool { return r.Ino != 0 && r.Dev == other.Dev && r.Ino == other.Ino }

// At returns a Ref that expects the same directory at another path.
func (r Ref) At(path string) Ref { return Ref{path, r.Dev, r.Ino} }

func (r Ref) String() string { return fmt.Sprintf("%s (device %d, inode %d)", r.Path, r.Dev, r.Ino) }

// RefOf returns the Ref of the directory that is now at path. No component of path may be a symbolic link.
func RefOf(path string) (ref Ref, err error) {
	if err := CheckPath(path); err != nil {
		return Ref{}, err
	}

	err = asuser.With(path, func(dir *asuser.Dir) error {
		ref = RefOfDir(dir)
		return nil
	})
	return ref, err
}

// RefOfDir returns the Ref of an open directory.
func RefOfDir(dir *asuser.Dir) Ref { return Ref{dir.Path, dir.Dev, dir.Ino} }

// With opens the directory and calls do with it. It returns ErrDirReplaced if another directory is at the path.
func (r Ref) With(do func(*asuser.Dir) error) error {
	return asuser.With(r.Path, func(dir *asuser.Dir) error {
		if !r.Same(RefOfDir(dir)) {
			return fmt.Errorf("%w: expected %s, found device %d, inode %d", ErrDirReplaced, r, dir.Dev, dir.Ino)
		}
		return do(dir)
	})
}

// Verify returns an error unless the directory is at its expected path.
func (r Ref) Verify() error { return r.With(func(*asuser.Dir) error { return nil }) }

// remove deletes the directory with its contents, unless it is in use. A missing directory is not an error.
func (r Ref) remove() error {
	err := r.With(RemoveContents)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	return asuser.With(filepath.Dir(r.Path), func(parent *asuser.Dir) error {
		return errors.Join(parent.RemoveEmpty(filepath.Base(r.Path)), parent.Sync())
	})
}

// RemoveContents deletes everything in dir. It refuses if a server runs on dir or a file system is mounted in it.
func RemoveContents(dir *asuser.Dir) error {
	if err := checkNotInUse(dir); err != nil {
		return err
	}

	names, err := dir.Names()
	if err != nil {
		return errors.Join(err, dir.Sync())
	}
	for _, name := range names {
		if err := dir.Remove(name); err != nil {
			return errors.Join(err, dir.Sync())
		}
	}
	return dir.Sync()
}

// checkNotInUse returns an error if a file system is mounted at or below dir, or if a process has locked the system
// tablespace in dir.
func checkNotInUse(dir *asuser.Dir) error {
	isMountPoint, mountsBelow, err := mountsAt(dir.Path)
	if err != nil {
		return err
	}
	if isMountPoint || len(mountsBelow) > 0 {
		return errors.New("a file system is mounted in it")
	}

	pid, held, err := lockHolder(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && held:
		return &InUseError{Datadir: dir.Path, PID: pid}
	}
	return err
}

// CheckPath returns an error unless path is absolute, clean, and not the root directory.
func CheckPath(path string) error {
	switch {
	case path == "":
		return errors.New("the path is empty")
	case !filepath.IsAbs(path):
		return fmt.Errorf("%q is not an absolute path", path)
	case filepath.Clean(path) == "/":
		return errors.New("the path is the root directory")
	case filepath.Clean(path) != path:
		return fmt.Errorf("%q is not a clean path", path)
	}
	return nil
}

// withResolvedDir resolves the symbolic links in path, opens the directory and calls do with it. It is for paths that
// an administrator has configured, which may legitimately contain links.
func withResolvedDir(path string, do func(*asuser.Dir) error) error {
	path = trimTrailingSlashes(path)
	if err := CheckPath(path); err != nil {
		return err
	}

	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	if err := CheckPath(resolved); err != nil {
		return err
	}
	return asuser.With(resolved, do)
}

// trimTrailingSlashes removes trailing slashes, such as the one in @@datadir. The root directory stays "/".
func trimTrailingSlashes(path string) string {
	trimmed := strings.TrimRight(path, "/")
	if trimmed == "" && path != "" {
		return "/"
	}
	return trimmed
}

// IsWithin reports whether path is dir or a path below dir. It compares only the strings.
func IsWithin(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }

// wrapError prefixes *err, unless it is nil, with the operation that failed. Use it with defer and a named result:
//
//	defer wrapError(&err, "mark the datadir")
func wrapError(err *error, format string, args ...any) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), *err)
	}
}
