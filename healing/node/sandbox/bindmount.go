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

// directories is the option by which MySQL takes what lies in covers for its
// own: CLONE writes to no directory that it was not told of.
func directories(covers []BindMount) []string {
	if len(covers) == 0 {
		return nil
	}
	var over []string
	for _, c := range covers {
		over = append(over, c.Target)
	}
	return []string{option("innodb_directories", strings.Join(over, ";"))}
}

// CheckBindMount says whether private servers can be given covers here: that needs
// CAP_SYS_ADMIN, and Linux 5.12.
func CheckBindMount() error {
	checkCover.Do(func() {
		checkCoverErr = proc.OnDisposableThread(func() error { return enclose(nil, nil) })
	})
	return checkCoverErr
}

var (
	checkCover    sync.Once
	checkCoverErr error
)

// enclose puts the calling thread, and what it starts, into a mount namespace
// in which each cover is in its place, and nothing can be written to but
// covers and the writable directories. The thread must never be used again.
func enclose(covers []BindMount, writable []string) error {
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
		f, err := openPath(c.Source)
		if err != nil {
			return err
		}
		defer f.Close()
		from[i] = f
	}
	for i, c := range all {
		if err := place(c, from[i]); err != nil {
			return fmt.Errorf("bind-mount over %s: %w", c.Target, err)
		}
	}
	return nil
}

// place mounts one. Under a cover that is in its place already the directory
// to be covered is missing, and made.
func place(c BindMount, from *os.File) error {
	over, err := ensurePath(c.Target)
	if err != nil {
		return err
	}
	defer over.Close()
	if err := unix.Mount(proc.FDPath(from.Fd()), proc.FDPath(over.Fd()), "", unix.MS_BIND, ""); err != nil {
		return err
	}
	return setReadOnly(c.Target, false)
}

// ensurePath opens a directory, and makes it where it is missing: one that every
// user can walk through.
func ensurePath(path string) (*os.File, error) {
	dir, err := openPath(path)
	if !errors.Is(err, unix.ENOENT) {
		return dir, err
	}
	parent, err := ensurePath(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	if err := unix.Mkdirat(int(parent.Fd()), filepath.Base(path), 0o755); err != nil {
		return nil, err
	}
	if dir, err = openPath(path); err != nil {
		return nil, err
	}
	if err := os.Chmod(proc.FDPath(dir.Fd()), 0o755); err != nil { // what may be in its place by now is not changed
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

// openPath opens a directory for its place alone, and follows no link. It goes by
// steps, because a unit with RestrictSUIDSGID= has no openat2(2).
func openPath(path string) (*os.File, error) {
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

// setReadOnly changes the mounts at and below a path, or lets one be written to.
func setReadOnly(path string, on bool) error {
	attr, flags := unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}, uint(0)
	if on {
		attr, flags = unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}, unix.AT_RECURSIVE
	}
	if err := unix.MountSetattr(unix.AT_FDCWD, path, flags, &attr); err != nil {
		return fmt.Errorf("set write access in the mount namespace: %w", err)
	}
	return nil
}
