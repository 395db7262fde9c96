package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
)

// InUseError says that a process has a datadir open.
type InUseError struct {
	Datadir string
	PID     int // 0: another part of resilver, or a process that cannot be seen from here
}

func (e *InUseError) Error() string {
	if e.PID == 0 {
		return fmt.Sprintf("datadir %s is in use", e.Datadir)
	}
	return fmt.Sprintf("datadir %s is in use by process %d", e.Datadir, e.PID)
}

// LockSystemTablespace takes the lock on ibdata1 that InnoDB takes
// (os_file_lock: a write lock on the whole file), so that a mysqld started by
// mistake does not boot: it says "Unable to lock ./ibdata1" and tries again
// for 100 seconds, so it must be dealt with before unlock. The lock stays with
// the file when its directory is exchanged or renamed, and ends with unlock or
// with this process. A datadir in use gives an *InUseError.
//
// It belongs to the open file, not to the process as mysqld's own does, so
// that looking at the file elsewhere in this process does not lose it.
func LockSystemTablespace(datadir string) (unlock func() error, err error) {
	defer wrapError(&err, "lock system tablespace")
	err = asuser.With(trimTrailingSlashes(datadir), func(dir *asuser.Dir) error {
		f, _, err := dir.OpenAny(SystemTablespace, os.O_RDWR)
		if err != nil {
			return err
		}
		err = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
			pid, _, _ := lockHolder(dir)
			err = &InUseError{Datadir: dir.Path, PID: pid}
		}
		if err != nil {
			return errors.Join(err, f.Close())
		}
		unlock = f.Close
		return nil
	})
	return unlock, err
}

// lockHolder tells which process holds the lock on the system tablespace of dir, by
// F_GETLK, checked against /proc where it can be read; one that cannot be
// named, such as this process itself, has pid 0. The error is fs.ErrNotExist
// where there is no ibdata1. It asks again where the lock and /proc do not
// agree: the process may have ended in between.
func lockHolder(dir *asuser.Dir) (pid int, held bool, err error) {
	f, st, err := dir.OpenAny(SystemTablespace, os.O_RDONLY)
	if err != nil {
		return 0, false, err
	}
	defer f.Close()
	for range 3 {
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		if err := unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock); err != nil {
			return 0, false, &os.PathError{Op: "read lock", Path: f.Name(), Err: err}
		}
		if lock.Type == unix.F_UNLCK {
			return 0, false, nil
		}
		if lock.Pid <= 0 {
			return 0, true, nil
		}
		pid = int(lock.Pid)
		if err = checkFileIsOpen(pid, Ref{Dev: st.Dev, Ino: st.Ino}); err == nil {
			return pid, true, nil
		}
	}
	return pid, true, err
}

// checkFileIsOpen fails where /proc shows that process pid does not have the file
// open. Where it cannot be read nothing is known, and the lock stands alone.
func checkFileIsOpen(pid int, file Ref) error {
	fds := proc.Path(pid, "fd")
	entries, err := os.ReadDir(fds)
	if err != nil {
		if errors.Is(err, fs.ErrPermission) {
			return nil
		}
		return fmt.Errorf("cannot inspect process %d, which holds the lock: %w", pid, err)
	}
	for _, e := range entries {
		var st unix.Stat_t
		err := unix.Stat(filepath.Join(fds, e.Name()), &st)
		if errors.Is(err, fs.ErrPermission) {
			return nil
		}
		if err == nil && st.Dev == file.Dev && st.Ino == file.Ino {
			return nil
		}
	}
	return fmt.Errorf("process %d is reported to hold the lock but does not have the file open", pid)
}

// SystemTablespace is the file that every server locks before it opens any
// other: the first of innodb_data_file_path.
const SystemTablespace = "ibdata1"

// CheckSystemTablespace wants the system tablespace where the server says that it is; else
// the error is a *LayoutError.
func CheckSystemTablespace(home string) error {
	if info, err := os.Lstat(filepath.Join(home, SystemTablespace)); err != nil || !info.Mode().IsRegular() {
		return &LayoutError{Reason: fmt.Sprintf("no file %s in %s", SystemTablespace, home)}
	}
	return nil
}
