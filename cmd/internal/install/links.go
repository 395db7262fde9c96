package install

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"resilver/healing/private"
)

// RealPath is where a path leads, whose end need not exist. It refuses a link of another user:
// mysqld's would have root read, write or give away whatever it names.
func RealPath(path string) (string, error) {
	if filepath.Dir(path) == path {
		return filepath.Abs(path)
	}
	dir, err := RealPath(filepath.Dir(path))
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, filepath.Base(path))
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && info.Mode()&fs.ModeSymlink == 0:
		return path, nil
	case err != nil:
		return "", err
	case ownerOf(info) != 0 && int(ownerOf(info)) != os.Geteuid():
		return "", fmt.Errorf("%s is a link of user %d, which root does not follow: remove it, or make it root's by `chown --no-dereference`", path, ownerOf(info))
	}
	return filepath.EvalSymlinks(path)
}

// openOptions opens an option file, which may lie where mysqld's user can write: a pipe is not
// waited for, and a file with a second name may be one that this user cannot read or write.
func openOptions(path string, flag int) (*os.File, error) {
	path, err := RealPath(path)
	if err != nil {
		return nil, err
	}
	dir, err := private.OpenArea(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }()
	f, err := dir.OpenFile(filepath.Base(path), flag|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && (!info.Mode().IsRegular() || info.Sys().(*syscall.Stat_t).Nlink != 1) {
		err = fmt.Errorf("%s is no plain file with a single name: put one in its place, and run this again", path)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func readOptions(path string) ([]byte, error) {
	f, err := openOptions(path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(f)
}
