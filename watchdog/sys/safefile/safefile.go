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

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

// Open opens the file at path for reading, as OpenAt does.
func Open(path string) (*os.File, error) {
	return within(os.OpenFile, path, unix.O_NOFOLLOW, true)
}

// OpenFollowingLinks is Open for a file that an administrator may have put behind a symbolic
// link, which counts as one more name of it.
func OpenFollowingLinks(path string) (*os.File, error) { return within(os.OpenFile, path, 0, true) }

// OpenAt opens the file name of dir for reading. It follows no symbolic link, and
// refuses a hard link to a file that those who write to dir may not read.
func OpenAt(dir *os.File, name string) (*os.File, error) {
	return open(dir, name, unix.O_RDONLY|unix.O_NOFOLLOW, true)
}

// OpenAnyOwnerAt is OpenAt of anybody's file, with flags of open(2), for a caller that passes
// none of its bytes on: it locks, syncs or parses it, or copies it with its owner
// and mode. One that writes asks first whose it is, and whether it is Linked.
func OpenAnyOwnerAt(dir *os.File, name string, flags int) (*os.File, error) {
	return open(dir, name, flags|unix.O_NOFOLLOW, false)
}

// maxSetting bounds what ReadConfigFile reads, in bytes: the authorities of a
// distribution have a twentieth of it.
const maxSetting = 4 << 20

// ReadConfigFile reads an option file, a certificate or a key that a server names,
// to be parsed and not shown. It may be anybody's, and behind symbolic links.
func ReadConfigFile(path string) ([]byte, error) {
	f, err := within(os.OpenFile, path, 0, false)
	if err != nil {
		return nil, err
	}
	return ReadAll(f, maxSetting)
}

// ReadFile reads the file at path, which Open opens and ReadAll bounds.
func ReadFile(path string, most int64) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	return ReadAll(f, most)
}

// ReadAll reads and closes f. More than most bytes are an error.
func ReadAll(f *os.File, most int64) ([]byte, error) {
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, most+1))
	if err == nil && int64(len(data)) > most {
		return nil, fmt.Errorf("%s exceeds the size limit of %d bytes", f.Name(), most)
	}
	return data, err
}

// Tail reads the last bytes of f, at most so many, and closes it. It is empty where
// they cannot be read.
func Tail(f *os.File, most int64) string {
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return ""
	}
	end, _ := io.ReadAll(io.NewSectionReader(f, max(0, size-most), most))
	return string(end)
}

// HardLinked says whether an open file, of which st was asked, has another name than the
// one that it was opened by. The count alone does not tell: whoever planted that
// name may have removed it since.
func HardLinked(f *os.File, st *unix.Stat_t) bool {
	if st.Nlink != 1 {
		return st.Nlink > 1
	}
	name, err := os.Readlink(proc.FDPath(int(f.Fd())))
	return err != nil || strings.HasSuffix(name, " (deleted)")
}

// within opens the directory of path by openFile, and in it the file, for reading.
func within(openFile func(string, int, fs.FileMode) (*os.File, error), path string, flags int, guarded bool) (*os.File, error) {
	parent, name := filepath.Split(path)
	dir, err := openFile(parent+".", unix.O_PATH|unix.O_DIRECTORY, 0)
	if failed, is := errors.AsType[*fs.PathError](err); is {
		failed.Path = path
	}
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return open(dir, name, flags, guarded)
}

// open looks at the file through a descriptor that opens nothing, and then opens
// that very file, whatever has its name by then.
func open(dir *os.File, name string, flags int, guarded bool) (*os.File, error) {
	path := filepath.Join(dir.Name(), name)
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_PATH|unix.O_CLOEXEC|flags&unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	found := os.NewFile(uintptr(fd), path)
	defer found.Close()
	var st, parent unix.Stat_t
	if err := errors.Join(unix.Fstat(fd, &st), unix.Fstat(int(dir.Fd()), &parent)); err != nil {
		return nil, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	switch kind := st.Mode & unix.S_IFMT; {
	case kind == unix.S_IFLNK:
		return nil, fmt.Errorf("%s is a symbolic link", path)
	case kind != unix.S_IFREG:
		return nil, fmt.Errorf("%s is not a regular file", path)
	case guarded && closedTo(&parent, &st) && (HardLinked(found, &st) || !named(dir, name, &st)):
		return nil, fmt.Errorf("%s is a link to a file of uid %d that users who can write to the directory may not read: remove the link", path, st.Uid)
	}
	// Without O_NONBLOCK it would wait for the holder of a lease, too (fcntl(2)).
	fd, err = unix.Open(proc.FDPath(fd), flags&^unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) { // which callers would take for a file that is not there
		err = errors.New("/proc is not mounted")
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// closedTo says that somebody who can make names in dir may not read file. Of the
// members of groups nothing is known here, so that in a directory that root shares
// with them only root's own files count.
func closedTo(dir, file *unix.Stat_t) bool {
	switch {
	case file.Mode&unix.S_IROTH != 0, file.Mode&unix.S_IRGRP != 0 && file.Gid == dir.Gid && dir.Gid != 0:
		return false
	case dir.Uid != 0:
		return file.Uid != dir.Uid
	}
	return file.Uid == 0 && dir.Mode&(unix.S_IWGRP|unix.S_IWOTH) != 0
}

// named says that name is the file itself, and no symbolic link to it.
func named(dir *os.File, name string, file *unix.Stat_t) bool {
	var st unix.Stat_t
	return unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Dev == file.Dev && st.Ino == file.Ino
}
