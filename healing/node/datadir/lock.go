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

// SystemTablespace is the first file of innodb_data_file_path. Every server locks it before it opens any other file.
const SystemTablespace = "ibdata1"

// CheckSystemTablespace returns a *LayoutError unless the system tablespace is a regular file in dataHome.
func CheckSystemTablespace(dataHome string) error {
	if info, err := os.Lstat(filepath.Join(dataHome, SystemTablespace)); err != nil || !info.Mode().IsRegular() {
		return &LayoutError{Reason: fmt.Sprintf("no file %s in %s", SystemTablespace, dataHome)}
	}
	return nil
}

// InUseError means that a process holds the lock on a datadir's system tablespace.
type InUseError struct {
	Datadir string
	PID     int // 0 if the holder is another part of resilver, or is not visible from this process
}

func (e *InUseError) Error() string {
	if e.PID == 0 {
		return fmt.Sprintf("datadir %s is in use", e.Datadir)
	}
	return fmt.Sprintf("datadir %s is in use by process %d", e.Datadir, e.PID)
}

// LockSystemTablespace prevents mysqld from starting on a datadir. It takes the lock on ibdata1 that InnoDB takes (a
// write lock on the whole file; see os_file_lock), or returns an *InUseError if that lock is held.
//
// A mysqld that is started by mistake logs "Unable to lock ./ibdata1" and retries for 100 seconds, so the caller must
// deal with it before calling unlock. The lock follows the file when its directory is exchanged or renamed. It lasts
// until unlock is called or this process exits.
//
// Unlike mysqld's lock, this one belongs to the open file rather than to the process. It is therefore not lost when
// other code in this process opens and closes the same file.
func LockSystemTablespace(datadir string) (unlock func() error, err error) {
	defer wrapError(&err, "lock system tablespace")

	err = asuser.With(trimTrailingSlashes(datadir), func(dir *asuser.Dir) error {
		f, _, err := dir.OpenAnyOwner(SystemTablespace, os.O_RDWR)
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

// lockHolder reports whether the system tablespace in dir is locked, and by which process. The pid is 0 if the kernel
// does not name the holder, as for a lock of this process. The error is fs.ErrNotExist if there is no ibdata1.
//
// The answer of F_GETLK is checked against /proc if that is readable. If the two disagree, lockHolder tries again,
// because the process may have exited in between.
func lockHolder(dir *asuser.Dir) (pid int, held bool, err error) {
	f, info, err := dir.OpenAnyOwner(SystemTablespace, os.O_RDONLY)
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
		err = checkFileIsOpen(pid, Ref{Dev: info.Dev, Ino: info.Ino})
		if err == nil {
			return pid, true, nil
		}
	}
	return pid, true, err
}

// checkFileIsOpen returns an error if /proc shows that process pid, the reported holder of the lock, does not have
// the file open. Without permission to read /proc it returns nil, and the report is accepted unchecked.
func checkFileIsOpen(pid int, file Ref) error {
	fdDir := proc.Path(pid, "fd")
	descriptors, err := os.ReadDir(fdDir)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot inspect process %d, which holds the lock: %w", pid, err)
	}

	for _, fd := range descriptors {
		var stat unix.Stat_t
		err := unix.Stat(filepath.Join(fdDir, fd.Name()), &stat)
		if errors.Is(err, fs.ErrPermission) {
			return nil
		}
		if err == nil && stat.Dev == file.Dev && stat.Ino == file.Ino {
			return nil
		}
	}
	return fmt.Errorf("process %d is reported to hold the lock but does not have the file open", pid)
}
