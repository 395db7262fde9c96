package sandbox

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
)

// landlockWriteRights lists Landlock's access rights that change files, by the ABI version that introduced them.
var landlockWriteRights = []struct {
	since  int
	rights uint64
}{
	{1, unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_REMOVE_DIR | unix.LANDLOCK_ACCESS_FS_REMOVE_FILE |
		unix.LANDLOCK_ACCESS_FS_MAKE_CHAR | unix.LANDLOCK_ACCESS_FS_MAKE_DIR | unix.LANDLOCK_ACCESS_FS_MAKE_REG |
		unix.LANDLOCK_ACCESS_FS_MAKE_SOCK | unix.LANDLOCK_ACCESS_FS_MAKE_FIFO | unix.LANDLOCK_ACCESS_FS_MAKE_BLOCK |
		unix.LANDLOCK_ACCESS_FS_MAKE_SYM},
	{2, unix.LANDLOCK_ACCESS_FS_REFER}, // renames between directories, which version 1 forbids everywhere
	{3, unix.LANDLOCK_ACCESS_FS_TRUNCATE},
}

// landlockFileRights are the write rights that can be granted on a file. The others apply only to directories.
const landlockFileRights = unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_TRUNCATE

// ErrNoLandlock means that the kernel offers no usable version of Landlock.
var ErrNoLandlock = errors.New("the temporary mysqld is isolated only by its options (a kernel sandbox requires Linux 5.19 or later and a sidecar unit that allows Landlock)")

// CheckLandlock returns nil if Landlock can keep a temporary mysqld from writing outside the staging area. That needs
// Linux 5.19, and a unit or container that allows the Landlock system calls.
func CheckLandlock() error {
	checkLandlockOnce.Do(func() {
		checkLandlockErr = proc.OnDisposableThread(func() error { return restrictWrites(nil) })
	})
	return checkLandlockErr
}

// firstVersionWithSafeClone is the first MySQL version whose CLONE is known to refuse a tablespace outside the server's
// known directories (error 1525 in 9.7.4). MySQL 8.0.43 writes such a tablespace to the donor's absolute path, where the
// live server may have its own.
const firstVersionWithSafeClone = 90700

// NeedsKernelSandbox reports whether CLONE in this MySQL version may write outside the staging area, so that the kernel
// must prevent that. version is a number, such as 80043 for 8.0.43.
func NeedsKernelSandbox(version int) bool { return version < firstVersionWithSafeClone }

// CheckScratchIsolation returns nil if the temporary mysqld that receives a CLONE (the scratch server) cannot write
// outside the staging area. That is so if this MySQL version restricts CLONE itself, or if Landlock or a mount
// namespace is available. version is a number, such as 80043 for 8.0.43.
func CheckScratchIsolation(version int) error {
	if !NeedsKernelSandbox(version) || CheckLandlock() == nil || CheckBindMount() == nil {
		return nil
	}
	return fmt.Errorf("in this MySQL release series, CLONE may write tablespaces to the donor's paths, among the live server's files, and %w: "+
		"boot Linux 5.19 or later with landlock in /sys/kernel/security/lsm, and allow the landlock_* system calls in the sidecar's unit or container; "+
		"or give the sidecar CAP_SYS_ADMIN for a mount namespace (with systemd, run `sudo resilver install --grant-sys-admin`); or set up the xtrabackup method (docs/rebuild.md)", ErrNoKernelSandbox)
}

// ErrNoKernelSandbox means that a scratch server needs a kernel sandbox, and none is available; see [CheckScratchIsolation].
var ErrNoKernelSandbox = errors.New("no kernel sandbox is available to prevent that")

var (
	checkLandlockOnce sync.Once
	checkLandlockErr  error
)

// restrictWrites uses Landlock to keep the calling thread, and the processes that it starts, from changing any file
// outside writableDirs. The thread must never be reused.
func restrictWrites(writableDirs []string) error {
	rights, err := supportedWriteRights()
	if err != nil {
		return err
	}

	// Only the first field is passed, because every Landlock version has it.
	attr := unix.LandlockRulesetAttr{Handled_access_fs: rights}
	fd, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET,
		uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr.Handled_access_fs), 0)
	if errno != 0 {
		return fmt.Errorf("create a Landlock ruleset: %w", errno)
	}
	ruleset := os.NewFile(fd, "landlock")
	defer func() { _ = ruleset.Close() }()

	if err := allowWrites(ruleset, writableDirs, rights); err != nil {
		return err
	}

	// Landlock requires no_new_privs of an unprivileged thread.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, ruleset.Fd(), 0, 0); errno != 0 {
		return fmt.Errorf("apply the Landlock ruleset: %w", errno)
	}
	return nil
}

// supportedWriteRights returns the write rights that this kernel's Landlock can restrict, or [ErrNoLandlock].
func supportedWriteRights() (uint64, error) {
	version, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		return 0, fmt.Errorf("%w: query the Landlock version: %w", ErrNoLandlock, errno)
	}
	if version < 2 {
		return 0, fmt.Errorf("%w: Landlock version %d blocks operations that mysqld needs", ErrNoLandlock, version)
	}

	rights := uint64(0)
	for _, group := range landlockWriteRights {
		if group.since <= int(version) {
			rights |= group.rights
		}
	}
	return rights, nil
}

// allowWrites adds rules to a Landlock ruleset that grant rights in dirs, and allow writing to /dev/null.
func allowWrites(ruleset *os.File, dirs []string, rights uint64) error {
	for _, path := range dirs {
		dir, err := openDirNoFollow(path)
		if err != nil {
			return err
		}
		if err := addLandlockRule(ruleset, dir, rights); err != nil {
			return err
		}
	}

	devNull, err := os.OpenFile(os.DevNull, unix.O_PATH, 0)
	if err != nil {
		return err
	}
	return addLandlockRule(ruleset, devNull, rights&landlockFileRights)
}

// addLandlockRule grants rights on an open file or directory, and on everything below it. It closes file.
func addLandlockRule(ruleset, file *os.File, rights uint64) error {
	defer func() { _ = file.Close() }()

	rule := unix.LandlockPathBeneathAttr{Allowed_access: rights, Parent_fd: int32(file.Fd())}
	_, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE,
		ruleset.Fd(), unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0)
	if errno != 0 {
		return fmt.Errorf("allow the temporary mysqld to write in %s: %w", file.Name(), errno)
	}
	return nil
}
