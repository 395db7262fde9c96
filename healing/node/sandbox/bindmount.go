package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

// BindMount hides a directory of the live server's tablespaces from a private
// one, which finds another in its place: what it writes to Over lands in From.
type BindMount struct{ Target, Source string }

// innodbDirectoriesOption is the option by which MySQL takes what lies in covers for its
// own: CLONE writes to no directory that it was not told of.
func innodbDirectoriesOption(covers []BindMount) []string {
	if len(covers) == 0 {
		return nil
	}
	var over []string
	for _, c := range covers {
		over = append(over, c.Target)
	}
	return []string{formatOption("innodb_directories", strings.Join(over, ";"))}
}

// CheckBindMount reports whether temporary servers can get a mount namespace, which needs CAP_SYS_ADMIN.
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

// enterMountNamespace puts the calling thread, and what it starts, into a mount namespace
// in which each cover is in its place, and nothing can be written to but
// covers and the writable directories. The thread must never be used again.
func enterMountNamespace(covers []BindMount, writable []string) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("create a mount namespace (requires CAP_SYS_ADMIN): %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make the namespace's mounts private: %w", err)
	}
	if err := setReadOnly("/", true); err != nil {
		return err
	}
	all := slices.Clone(covers)
	for _, dir := range writable {
		all = append(all, BindMount{Target: dir, Source: dir})
	}
	slices.SortFunc(all, func(a, b BindMount) int { return strings.Compare(a.Target, b.Target) })
	from := make([]*os.File, len(all)) // before any of them is covered
	for i, c := range all {
		f, err := openDirNoFollow(c.Source)
		if err != nil {
			return err
		}
		defer f.Close()
		from[i] = f
	}
	for i, c := range all {
		if err := mountWritable(c, from[i]); err != nil {
			return fmt.Errorf("bind-mount over %s: %w", c.Target, err)
		}
	}
	return nil
}

// mountWritable mounts one. Under a cover that is in its place already the directory
// to be covered is missing, and made.
func mountWritable(c BindMount, from *os.File) error {
	over, err := openOrCreateDir(c.Target)
	if err != nil {
		return err
	}
	defer over.Close()
	if err := unix.Mount(proc.FDPath(from.Fd()), proc.FDPath(over.Fd()), "", unix.MS_BIND, ""); err != nil {
		return err
	}
	return setReadOnly(c.Target, false)
}

// openOrCreateDir opens a directory, and makes it where it is missing: one that every
// user can walk through.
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
	if dir, err = openDirNoFollow(path); err != nil {
		return nil, err
	}
	if err := os.Chmod(proc.FDPath(dir.Fd()), 0o755); err != nil { // what may be in its place by now is not changed
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

// openDirNoFollow opens a directory for its place alone, and follows no link. It goes by
// steps, because a unit with RestrictSUIDSGID= has no openat2(2).
func openDirNoFollow(path string) (*os.File, error) {
	fd, err := unix.Open("/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	for name := range strings.SplitSeq(strings.TrimPrefix(filepath.Clean(path), "/"), "/") {
		if err != nil || name == "" {
			break
		}
		above := fd
		fd, err = unix.Openat(above, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		_ = unix.Close(above)
	}
	if err != nil {
		return nil, &os.PathError{Op: "open directory", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// mountSetattr is replaced in tests, to imitate an old kernel.
var mountSetattr = unix.MountSetattr

// setReadOnly changes the mounts at and below a path, or lets one be written to.
func setReadOnly(path string, on bool) error {
	attr, flags := unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}, uint(0)
	if on {
		attr, flags = unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}, unix.AT_RECURSIVE
	}

	err := mountSetattr(unix.AT_FDCWD, path, flags, &attr)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) { // an old systemd's filter answers EPERM
		err = remount(path, on)
	}
	if err != nil {
		return fmt.Errorf("set write access in the mount namespace: %w", err)
	}
	return nil
}

// keptMountFlags are the restrictions that a remount would drop.
var keptMountFlags = map[string]uintptr{"nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC}

// remount is [setReadOnly] for kernels before Linux 5.12, which change one mount at a time.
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

		// These errors mean that another mount hides this one, so no path leads to it.
		err := unix.Mount("", mount.Point, "", flags, "")
		if hidden := below && (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL)); err != nil && !hidden {
			return fmt.Errorf("remount %s: %w", mount.Point, err)
		}
	}
	return nil
}
