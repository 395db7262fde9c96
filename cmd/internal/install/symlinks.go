package install

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"resilver/watchdog/sys/asuser"
)

// maxSymlinks is how many symlinks are followed in one path. The kernel has the same limit.
const maxSymlinks = 40

// RealPath is where a path leads, whose end need not exist. It refuses a link that another user
// may have made: mysqld's would have root read, write or give away whatever it names.
func RealPath(path string) (string, error) { return resolveSymlinks(path, new(maxSymlinks)) }

func resolveSymlinks(path string, links *int) (string, error) {
	dir, name := filepath.Split(strings.TrimRight(path, "/"))
	if name == "" {
		return filepath.Abs(path)
	}
	dir, err := resolveSymlinks(dir, links)
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, name)
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && info.Mode()&fs.ModeSymlink == 0:
		return path, nil
	case err != nil:
		return "", err
	case !hasTrustedOwner(info) && isWritableByOthers(dir):
		return "", fmt.Errorf("%s is a symlink owned by user %d, which resilver does not follow as root: remove it, or make root its owner with `chown --no-dereference`", path, ownerOf(info))
	}
	if *links--; *links < 0 {
		return "", &fs.PathError{Op: "follow", Path: path, Err: syscall.ELOOP}
	}
	to, err := os.Readlink(path)
	if err != nil {
		return "", err
	}
	if !filepath.IsAbs(to) {
		to = dir + "/" + to // not cleaned: .. counts from where a link leads
	}
	return resolveSymlinks(to, links)
}

func hasTrustedOwner(info fs.FileInfo) bool {
	return ownerOf(info) == 0 || int(ownerOf(info)) == os.Geteuid()
}

// isWritableByOthers reports whether a user other than root and the current one may create entries in dir.
func isWritableByOthers(dir string) bool {
	info, err := os.Stat(dir)
	return err != nil || !hasTrustedOwner(info) || info.Mode()&0o022 != 0
}

// openOptionFile opens an option file, which may lie where mysqld's user can write: a pipe is not
// waited for, and a file with a second name there may be one that this user cannot read or write.
func openOptionFile(path string, flag int) (*os.File, error) {
	path, err := RealPath(path)
	if err != nil {
		return nil, err
	}
	dir, err := asuser.Open(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	if info, err := dir.Stat(filepath.Base(path)); err == nil && !info.IsFile() {
		return nil, fmt.Errorf(notRegularFileFormat, path)
	}
	f, info, err := dir.OpenAny(filepath.Base(path), flag)
	if err == nil && info.Nlink != 1 && isWritableByOthers(dir.Path) {
		return nil, errors.Join(fmt.Errorf(notRegularFileFormat, path), f.Close())
	}
	return f, err
}

const notRegularFileFormat = "%s is not a regular file, or has several hard links: replace it with a regular file, then retry"

// readOptionFile reads an option file with the precautions of openOptionFile.
func readOptionFile(path string) ([]byte, error) {
	f, err := openOptionFile(path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(f)
}
