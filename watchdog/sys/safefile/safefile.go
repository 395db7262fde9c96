// Package safefile opens files in directories that mysqld's user can write to, where a name can refer to anything.
// It opens only regular files, because open(2) can block forever on a FIFO and have side effects on a device. It
// refuses a file that this user has linked there but is not permitted to read.
//
// Other hard links are allowed: `cp -al` creates them for backups, and administrators link a tablespace before DROP
// TABLE.
//
// The package creates no files. Callers create them with O_EXCL, and replace them by renaming. It may import only
// watchdog/sys and config packages.
package safefile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/privatefile"
	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

// Open opens the regular file at path for reading. It refuses a symbolic link as the last element of path. It also
// refuses a hard link to a file that the users who can write to its directory may not read.
func Open(path string) (*os.File, error) {
	return openPath(path, unix.O_NOFOLLOW, true)
}

// OpenFollowingLinks opens the regular file at path for reading. Unlike [Open], it accepts a symbolic link, which an
// administrator may have put there. It refuses a symbolic or hard link to a file that the users who can write to the
// link's directory may not read.
func OpenFollowingLinks(path string) (*os.File, error) { return openPath(path, 0, true) }

// OpenAt opens the regular file name in dir for reading. It refuses a symbolic link. It also refuses a hard link to a
// file that the users who can write to dir may not read.
func OpenAt(dir *os.File, name string) (*os.File, error) {
	return open(dir, name, unix.O_RDONLY|unix.O_NOFOLLOW, true)
}

// OpenPrivateAt is like [OpenAt], for a file system that may hang. It accesses the file inside calls of runAs, which can
// change the calling thread's user.
func OpenPrivateAt(dir *os.File, name string, runAs func(func() error) error) (*privatefile.File, error) {
	var handle *os.File
	err := runAs(func() (err error) {
		handle, err = inspect(dir, name, unix.O_NOFOLLOW, true)
		return err
	})
	if err != nil {
		return nil, err
	}
	defer handle.Close()

	return privatefile.Open(func() (file *os.File, err error) {
		err = runAs(func() error {
			file, err = reopen(handle, unix.O_RDONLY)
			return err
		})
		return file, err
	})
}

// OpenAnyOwnerAt opens the regular file name in dir with the given open(2) flags, and refuses a symbolic link. Unlike
// [OpenAt], it accepts a hard link to any user's file. The caller must therefore not disclose the content: it may lock,
// sync or parse the file, or copy it with its owner and mode. Before writing, the caller must check the owner and
// [HardLinked].
func OpenAnyOwnerAt(dir *os.File, name string, flags int) (*os.File, error) {
	return open(dir, name, flags|unix.O_NOFOLLOW, false)
}

// maxConfigFileBytes limits ReadConfigFile. It is about twenty times the size of a distribution's CA bundle.
const maxConfigFileBytes = 4 << 20

// ReadConfigFile reads an option file, certificate or key that a server refers to. The file may have any owner and be
// behind symbolic links, so the caller may parse its content but must not show it.
func ReadConfigFile(path string) ([]byte, error) {
	f, err := openPath(path, 0, false)
	if err != nil {
		return nil, err
	}
	return ReadAll(f, maxConfigFileBytes)
}

// ReadFile returns the content of the regular file at path. It fails if the file is larger than maxBytes, or is a link
// that [Open] refuses.
func ReadFile(path string, maxBytes int64) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	return ReadAll(f, maxBytes)
}

// ReadAll reads and closes f. It fails if the file is larger than maxBytes.
func ReadAll(f *os.File, maxBytes int64) ([]byte, error) {
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err == nil && int64(len(data)) > maxBytes {
		return nil, fmt.Errorf("%s exceeds the size limit of %d bytes", f.Name(), maxBytes)
	}
	return data, err
}

// Tail returns up to maxBytes from the end of f, or "" on an error, and closes f.
func Tail(f *os.File, maxBytes int64) string {
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return ""
	}
	end, _ := io.ReadAll(io.NewSectionReader(f, max(0, size-maxBytes), maxBytes))
	return string(end)
}

// HardLinked reports whether the open file f, whose stat is st, has a name other than the one by which it was opened. A
// link count of 1 does not rule that out: a user may have planted a hard link, and removed it after f was opened
// through it. In that case /proc shows f's name as deleted.
func HardLinked(f *os.File, st *unix.Stat_t) bool {
	if st.Nlink != 1 {
		return st.Nlink > 1
	}
	name, err := os.Readlink(proc.FDPath(int(f.Fd())))
	return err != nil || strings.HasSuffix(name, " (deleted)")
}

// openPath opens the regular file at path with the given open(2) flags. Users who can write to the parent directory
// could plant a link there to a file that they may not read. If checkLinks is true, such a link is refused.
func openPath(path string, flags int, checkLinks bool) (*os.File, error) {
	parent, name := filepath.Split(path)
	dir, err := os.OpenFile(parent+".", unix.O_PATH|unix.O_DIRECTORY, 0)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		pathErr.Path = path
	}
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	return open(dir, name, flags, checkLinks)
}

// open opens the entry name in dir with the given open(2) flags, and fails unless it is a regular file. Users who can
// write to dir could plant a link there to a file that they may not read. With checkLinks, such a link is refused. The
// entry is first inspected through an O_PATH descriptor, which has no side effects. That descriptor is then reopened,
// so the result is the inspected file even if the name has been replaced meanwhile.
func open(dir *os.File, name string, flags int, checkLinks bool) (*os.File, error) {
	handle, err := inspect(dir, name, flags, checkLinks)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	return reopen(handle, flags)
}

// inspect makes the checks of [open], and returns the O_PATH descriptor.
func inspect(dir *os.File, name string, flags int, checkLinks bool) (_ *os.File, err error) {
	path := filepath.Join(dir.Name(), name)
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_PATH|unix.O_CLOEXEC|flags&unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	handle := os.NewFile(uintptr(fd), path)
	defer func() {
		if err != nil {
			_ = handle.Close()
		}
	}()

	var stat, dirStat unix.Stat_t
	if err := errors.Join(unix.Fstat(fd, &stat), unix.Fstat(int(dir.Fd()), &dirStat)); err != nil {
		return nil, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	switch kind := stat.Mode & unix.S_IFMT; {
	case kind == unix.S_IFLNK:
		return nil, fmt.Errorf("%s is a symbolic link", path)
	case kind != unix.S_IFREG:
		return nil, fmt.Errorf("%s is not a regular file", path)
	case checkLinks && unreadableByDirWriters(&dirStat, &stat) && (HardLinked(handle, &stat) || !isDirectEntry(dir, name, &stat)):
		return nil, fmt.Errorf("%s is a link to a file of uid %d that users who can write to the directory may not read: remove the link", path, stat.Uid)
	}
	return handle, nil
}

// reopen opens the file of an O_PATH descriptor with the given open(2) flags.
func reopen(handle *os.File, flags int) (*os.File, error) {
	// O_NONBLOCK avoids waiting for the holder of a file lease; see fcntl(2).
	fd, err := unix.Open(proc.FDPath(handle.Fd()), flags&^unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) { // callers would conclude that the file does not exist
		err = errors.New("/proc is not mounted")
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: handle.Name(), Err: err}
	}

	_ = unix.SetNonblock(fd, false) // or Go would add the file to its poller, which waits for a FUSE server
	return os.NewFile(uintptr(fd), handle.Name()), nil
}

// unreadableByDirWriters reports whether a user who can create entries in dir lacks the permission to read file. Such a
// user must not get the file's content by planting a link to it. If dir belongs to root and is writable by a group or
// by all, those users are unknown. The result is then true only for a file that root owns.
func unreadableByDirWriters(dir, file *unix.Stat_t) bool {
	switch {
	case file.Mode&unix.S_IROTH != 0, file.Mode&unix.S_IRGRP != 0 && file.Gid == dir.Gid && dir.Gid != 0:
		return false
	case dir.Uid != 0:
		return file.Uid != dir.Uid
	}
	return file.Uid == 0 && dir.Mode&(unix.S_IWGRP|unix.S_IWOTH) != 0
}

// isDirectEntry reports whether the entry name in dir is the very file whose stat is given, and not a symbolic link to
// it.
func isDirectEntry(dir *os.File, name string, file *unix.Stat_t) bool {
	var st unix.Stat_t
	return unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Dev == file.Dev && st.Ino == file.Ino
}
