package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
)

// BindMount hides a directory that holds tablespaces of the live server from a temporary mysqld.
type BindMount struct {
	Target string // the live directory, at which the temporary mysqld sees Source
	Source string // the directory that receives the writes
}

// innodbDirectoriesOption returns the option that lets MySQL use tablespaces in the targets of the bind mounts. CLONE
// does not write to a directory that is missing from innodb_directories.
func innodbDirectoriesOption(mounts []BindMount) []string {
	if len(mounts) == 0 {
		return nil
	}

	var targets []string
	for _, mount := range mounts {
		targets = append(targets, mount.Target)
	}
	return []string{formatOption("innodb_directories", strings.Join(targets, ";"))}
}

// CheckBindMount returns nil if a temporary mysqld can get a mount namespace, which needs CAP_SYS_ADMIN.
func CheckBindMount() error {
	checkBindMountOnce.Do(func() {
		checkBindMountErr = proc.OnDisposableThread(func() error { return enterMountNamespace(nil, nil) })
	})
	return checkBindMountErr
}

var (
	checkBindMountOnce sync.Once
	checkBindMountErr  error
)

// enterMountNamespace moves the calling thread, and the processes that it starts, into a new mount namespace. Only the
// bind mounts and writableDirs are writable there. The thread must never be reused.
func enterMountNamespace(bindMounts []BindMount, writableDirs []string) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("create a mount namespace (requires CAP_SYS_ADMIN): %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make the namespace's mounts private: %w", err)
	}
	if err := setMountReadOnly("/", true); err != nil {
		return err
	}

	mounts := slices.Clone(bindMounts)
	for _, dir := range writableDirs {
		mounts = append(mounts, BindMount{Target: dir, Source: dir})
	}
	slices.SortFunc(mounts, func(a, b BindMount) int { return strings.Compare(a.Target, b.Target) })

	// All sources are opened first, because a mount may hide another mount's source.
	sources := make([]*os.File, len(mounts))
	for i, mount := range mounts {
		source, err := openDirNoFollow(mount.Source)
		if err != nil {
			return err
		}
		defer source.Close()
		sources[i] = source
	}

	for i, mount := range mounts {
		if err := mountWritable(mount, sources[i]); err != nil {
			return fmt.Errorf("bind-mount over %s: %w", mount.Target, err)
		}
	}
	return nil
}

// mountWritable bind-mounts the open directory source at mount.Target, and makes it writable. It creates the target,
// which is missing if it is inside an earlier bind mount.
func mountWritable(mount BindMount, source *os.File) error {
	target, err := openOrCreateDir(mount.Target)
	if err != nil {
		return err
	}
	defer target.Close()

	if err := unix.Mount(proc.FDPath(source.Fd()), proc.FDPath(target.Fd()), "", unix.MS_BIND, ""); err != nil {
		return err
	}
	return setMountReadOnly(mount.Target, false)
}

// openOrCreateDir opens a directory like [openDirNoFollow]. It creates the directory and its parents if they are
// missing, with a mode that lets every user traverse them.
func openOrCreateDir(path string) (*os.File, error) {
	dir, err := openDirNoFollow(path)
	if !errors.Is(err, unix.ENOENT) {
		return dir, err
	}

	parent, err := openOrCreateDir(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	if err := unix.Mkdirat(int(parent.Fd()), filepath.Base(path), 0o755); err != nil {
		return nil, err
	}

	dir, err = openDirNoFollow(path)
	if err != nil {
		return nil, err
	}
	// The mode is set through the descriptor, because the path may have been replaced in the meantime.
	if err := os.Chmod(proc.FDPath(dir.Fd()), 0o755); err != nil {
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

// openDirNoFollow opens a directory with O_PATH, and follows no symlink in its path. It opens one component at a time,
// because openat2(2) is not available in a unit with RestrictSUIDSGID=.
func openDirNoFollow(path string) (*os.File, error) {
	fd, err := unix.Open("/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	for name := range strings.SplitSeq(strings.TrimPrefix(filepath.Clean(path), "/"), "/") {
		if err != nil || name == "" {
			break
		}
		parent := fd
		fd, err = unix.Openat(parent, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		_ = unix.Close(parent)
	}
	if err != nil {
		return nil, &os.PathError{Op: "open directory", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// mountSetattr is replaced in tests, to imitate an old kernel.
var mountSetattr = unix.MountSetattr

// setMountReadOnly makes all mounts at and below path read-only if the parameter readOnly is true. Otherwise it makes
// the mount at path writable, but not those below it.
func setMountReadOnly(path string, readOnly bool) error {
	attr := unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}
	flags := uint(0)
	if readOnly {
		attr = unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
		flags = unix.AT_RECURSIVE
	}

	err := mountSetattr(unix.AT_FDCWD, path, flags, &attr)
	// The system call filter of an old systemd returns EPERM.
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) {
		err = remount(path, readOnly)
	}
	if err != nil {
		return fmt.Errorf("set write access in the mount namespace: %w", err)
	}
	return nil
}

// keptMountFlags are the restrictions that a remount would drop.
var keptMountFlags = map[string]uintptr{"nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC}

// remount makes all mounts at and below path read-only, or, if readOnly is false, makes only the mount at path
// writable. It changes one mount at a time, and is the fallback of [setMountReadOnly] for kernels before Linux 5.12.
func remount(path string, readOnly bool) error {
	mountinfo, err := os.ReadFile("/proc/thread-self/mountinfo") // only this thread is in the namespace
	if err != nil {
		return err
	}
	mounts, err := proc.ParseMounts(string(mountinfo))
	if err != nil {
		return err
	}

	path = filepath.Clean(path)
	for _, mount := range mounts {
		below := strings.HasPrefix(mount.Point, strings.TrimSuffix(path, "/")+"/")
		affected := mount.Point == path || readOnly && below
		if !affected || slices.Contains(mount.Options, "ro") == readOnly {
			continue
		}

		flags := uintptr(unix.MS_REMOUNT | unix.MS_BIND)
		if readOnly {
			flags |= unix.MS_RDONLY
		}
		for _, option := range mount.Options {
			flags |= keptMountFlags[option]
		}

		err := unix.Mount("", mount.Point, "", flags, "")
		// These errors mean that another mount hides this one, so no path leads to it.
		hidden := below && (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL))
		if err != nil && !hidden {
			return fmt.Errorf("remount %s: %w", mount.Point, err)
		}
	}
	return nil
}
