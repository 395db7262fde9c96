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

// RealPath resolves the symlinks in a path, whose last elements need not exist. It refuses a symlink that another user
// may have created. With such a link, mysqld's user could make root read, write or chown any file.
func RealPath(path string) (string, error) { return resolveSymlinks(path, new(maxSymlinks)) }

// resolveSymlinks implements [RealPath]. It decrements linksLeft for each symlink that it follows.
func resolveSymlinks(path string, linksLeft *int) (string, error) {
	dir, name := filepath.Split(strings.TrimRight(path, "/"))
	if name == "" {
		return filepath.Abs(path)
	}
	dir, err := resolveSymlinks(dir, linksLeft)
	if err != nil {
		return "", err
	}

	path = filepath.Join(dir, name)
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return path, nil
	case err != nil:
		return "", err
	case info.Mode()&fs.ModeSymlink == 0:
		return path, nil
	case !hasTrustedOwner(info) && isWritableByOthers(dir):
		return "", fmt.Errorf("%s is a symlink owned by user %d, which resilver does not follow as root: remove it, or make root its owner with `chown --no-dereference`", path, ownerOf(info))
	}

	*linksLeft--
	if *linksLeft < 0 {
		return "", &fs.PathError{Op: "follow", Path: path, Err: syscall.ELOOP}
	}

	target, err := os.Readlink(path)
	if err != nil {
		return "", err
	}
	if !filepath.IsAbs(target) {
		target = dir + "/" + target // not cleaned, because ".." after a symlink is relative to that link's target
	}
	return resolveSymlinks(target, linksLeft)
}

// hasTrustedOwner reports whether root or the current user owns the file.
func hasTrustedOwner(info fs.FileInfo) bool {
	return ownerOf(info) == 0 || int(ownerOf(info)) == os.Geteuid()
}

// isWritableByOthers reports whether a user other than root and the current one may create entries in dir.
func isWritableByOthers(dir string) bool {
	info, err := os.Stat(dir)
	return err != nil || !hasTrustedOwner(info) || info.Mode()&0o022 != 0
}

// openOptionFile opens an option file, which may be in a directory that mysqld's user can write to. It refuses a pipe,
// which would block. In such a directory it also refuses a hard link, which may lead to a file that mysqld's user is
// not allowed to read or write.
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

	f, info, err := dir.OpenAnyOwner(filepath.Base(path), flag)
	if err == nil && info.Nlink != 1 && isWritableByOthers(dir.Path) {
		return nil, errors.Join(fmt.Errorf(notRegularFileFormat, path), f.Close())
	}
	return f, err
}

const notRegularFileFormat = "%s is not a regular file, or has several hard links: replace it with a regular file, then retry"

// readOptionFile returns the content of a mysqld option file. Like openOptionFile, it refuses a pipe, and links with
// which mysqld's user could make root read another file.
func readOptionFile(path string) ([]byte, error) {
	f, err := openOptionFile(path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(f)
}
