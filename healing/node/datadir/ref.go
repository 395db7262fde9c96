package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/asuser"
)

// ErrDirReplaced means that a path holds another directory than the one referred to.
var ErrDirReplaced = errors.New("the directory at this path has been replaced")

// Ref names one directory for good: where it is expected, and which it is.
type Ref struct {
	Path string `json:"path"`
	Dev  uint64 `json:"dev"`
	Ino  uint64 `json:"ino"`
}

// Same says that both are the same directory, wherever each is expected.
func (r Ref) Same(o Ref) bool { return r.Ino != 0 && r.Dev == o.Dev && r.Ino == o.Ino }

// At is the same directory, expected at another path.
func (r Ref) At(path string) Ref { return Ref{path, r.Dev, r.Ino} }

func (r Ref) String() string { return fmt.Sprintf("%s (device %d, inode %d)", r.Path, r.Dev, r.Ino) }

// RefOf returns the reference of the directory that is now at path. No
// component of path may be a symbolic link.
func RefOf(path string) (ref Ref, err error) {
	if err = CheckPath(path); err == nil {
		err = asuser.With(path, func(dir *asuser.Dir) error {
			ref = RefOfDir(dir)
			return nil
		})
	}
	return ref, err
}

// RefOfDir is the reference of an open directory.
func RefOfDir(dir *asuser.Dir) Ref { return Ref{dir.Path, dir.Dev, dir.Ino} }

// With opens the directory for do, and fails where another one is at its path.
func (r Ref) With(do func(*asuser.Dir) error) error {
	return asuser.With(r.Path, func(dir *asuser.Dir) error {
		if !r.Same(RefOfDir(dir)) {
			return fmt.Errorf("%w: expected %s, found device %d, inode %d", ErrDirReplaced, r, dir.Dev, dir.Ino)
		}
		return do(dir)
	})
}

// Verify fails where the directory is not at its path.
func (r Ref) Verify() error { return r.With(func(*asuser.Dir) error { return nil }) }

// remove removes a directory that nothing uses, with everything in it; none is fine.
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

// RemoveContents removes all that is in a directory, unless a server runs on it or something is mounted in it.
func RemoveContents(dir *asuser.Dir) error {
	if err := checkNotInUse(dir); err != nil {
		return err
	}
	names, err := dir.Names()
	for i := 0; err == nil && i < len(names); i++ {
		err = dir.Remove(names[i])
	}
	return errors.Join(err, dir.Sync())
}

// checkNotInUse fails where a process holds the system tablespace of dir, or a file
// system is mounted inside.
func checkNotInUse(dir *asuser.Dir) error {
	self, below, err := mountsAt(dir.Path)
	if err != nil {
		return err
	}
	if self || len(below) > 0 {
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

// CheckPath wants an absolute, clean path below the root directory.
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

// withResolvedDir opens a directory that an administrator has named, and may well have put behind
// a link.
func withResolvedDir(path string, do func(*asuser.Dir) error) error {
	path = trimTrailingSlashes(path)
	err := CheckPath(path)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err == nil {
		err = CheckPath(path)
	}
	if err != nil {
		return err
	}
	return asuser.With(path, do)
}

// trimTrailingSlashes removes the slash that the server's own @@datadir ends with.
func trimTrailingSlashes(path string) string {
	return path[:max(len(strings.TrimRight(path, "/")), min(len(path), 1))]
}

// Within says that a path is that of a directory, or lies in it.
func Within(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }

// wrapError puts before an error what was being done. It is deferred:
//
//	defer explain(&err, "mark the datadir")
func wrapError(err *error, format string, args ...any) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), *err)
	}
}
