package sandbox

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

// landlockWriteRights are the rights to change files that Landlock knows, by the version of
// its interface that brought them.
var landlockWriteRights = []struct {
	since  int
	rights uint64
}{
	{1, unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_REMOVE_DIR | unix.LANDLOCK_ACCESS_FS_REMOVE_FILE |
		unix.LANDLOCK_ACCESS_FS_MAKE_CHAR | unix.LANDLOCK_ACCESS_FS_MAKE_DIR | unix.LANDLOCK_ACCESS_FS_MAKE_REG | unix.LANDLOCK_ACCESS_FS_MAKE_SOCK |
		unix.LANDLOCK_ACCESS_FS_MAKE_FIFO | unix.LANDLOCK_ACCESS_FS_MAKE_BLOCK | unix.LANDLOCK_ACCESS_FS_MAKE_SYM},
	{2, unix.LANDLOCK_ACCESS_FS_REFER}, // renames between directories, which version 1 forbids everywhere
	{3, unix.LANDLOCK_ACCESS_FS_TRUNCATE},
}

// landlockFileRights are those of them that a file can have, and not only a directory.
const landlockFileRights = unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_TRUNCATE

// ErrNoConfinement is the error of CheckConfined where the kernel has no
// Landlock that serves.
var ErrNoConfinement = errors.New("the temporary mysqld is isolated only by its options (a kernel sandbox requires Linux 5.19 or later and a sidecar unit that allows Landlock)")

// CheckConfined says whether the kernel can keep private servers from writing
// outside of the staging area. That needs Linux 5.19 with Landlock, and a
// sandbox that allows its calls.
func CheckConfined() error {
	checkLandlockOnce.Do(func() { checkLandlockErr = proc.OnDisposableThread(func() error { return restrictWrites(nil) }) })
	return checkLandlockErr
}

// firstVersionWithSafeClone is the first version whose CLONE is known to refuse a tablespace in a
// directory that the server was not told of (9.7.4: error 1525). That of 8.0.43 writes
// it at the donor's absolute path, where the live server may have its own.
const firstVersionWithSafeClone = 90700

// NeedsKernelSandbox reports whether CLONE in a MySQL version, such as 80043, may write outside the staging area.
func NeedsKernelSandbox(version int) bool { return version < firstVersionWithSafeClone }

// CheckScratch says whether a scratch server of a version, such as 80043, is kept
// from writing outside of the staging area: by itself, or by the kernel.
func CheckScratch(version int) error {
	if !NeedsKernelSandbox(version) || CheckConfined() == nil || CheckBindMount() == nil {
		return nil
	}
	return fmt.Errorf("in this MySQL release series, CLONE may write tablespaces to the donor's paths, among the live server's files, and %w: "+
		"boot Linux 5.19 or later with landlock in /sys/kernel/security/lsm, and allow the landlock_* system calls in the sidecar's unit or container; "+
		"or give the sidecar CAP_SYS_ADMIN for a mount namespace (with systemd, run `sudo resilver install --grant-sys-admin`); or set up the xtrabackup method (docs/rebuild.md)", ErrUnconfined)
}

// ErrUnconfined is the error of CheckScratch.
var ErrUnconfined = errors.New("no kernel sandbox is available to prevent that")

var (
	checkLandlockOnce sync.Once
	checkLandlockErr  error
)

// restrictWrites lets the calling thread, and what it starts, change nothing on disk but
// what lies in these directories. The thread must never be used again.
func restrictWrites(writable []string) error {
	version, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		return fmt.Errorf("%w: query the Landlock version: %w", ErrNoConfinement, errno)
	}
	if version < 2 {
		return fmt.Errorf("%w: Landlock version %d blocks operations that mysqld needs", ErrNoConfinement, version)
	}
	rules := uint64(0)
	for _, w := range landlockWriteRights {
		if w.since <= int(version) {
			rules |= w.rights
		}
	}
	// Only the first field, which every version has.
	attr := unix.LandlockRulesetAttr{Handled_access_fs: rules}
	fd, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr.Handled_access_fs), 0)
	if errno != 0 {
		return fmt.Errorf("create a Landlock ruleset: %w", errno)
	}
	set := os.NewFile(fd, "landlock")
	defer func() { _ = set.Close() }()
	for _, path := range writable {
		dir, err := openDirNoFollow(path)
		if err == nil {
			err = addLandlockRule(set, dir, rules)
		}
		if err != nil {
			return err
		}
	}
	null, err := os.OpenFile(os.DevNull, unix.O_PATH, 0)
	if err == nil {
		err = addLandlockRule(set, null, rules&landlockFileRights)
	}
	if err != nil {
		return err
	}
	// Without it only a thread that may do everything can restrict itself.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, set.Fd(), 0, 0); errno != 0 {
		return fmt.Errorf("apply the Landlock ruleset: %w", errno)
	}
	return nil
}

// addLandlockRule adds a rule for what is at and below an open file, and closes it.
func addLandlockRule(set, at *os.File, rights uint64) error {
	defer func() { _ = at.Close() }()
	rule := unix.LandlockPathBeneathAttr{Allowed_access: rights, Parent_fd: int32(at.Fd())}
	if _, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, set.Fd(), unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0); errno != 0 {
		return fmt.Errorf("allow the temporary mysqld to write in %s: %w", at.Name(), errno)
	}
	return nil
}
