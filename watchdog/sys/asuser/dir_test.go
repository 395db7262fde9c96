package asuser

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const mysql = 4711

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newUserDir returns a directory of mysqld's user, and a secret of root's beside it. Without root, both belong to the
// test's user.
func newUserDir(t *testing.T) (dir *Dir, secret string) {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	path, secret := filepath.Join(base, "theirs"), filepath.Join(base, "secret")
	must(t, err, os.Mkdir(path, 0o750), os.WriteFile(secret, []byte("secret"), 0o660))
	if os.Geteuid() == 0 {
		must(t, os.Chown(path, mysql, mysql))
	}
	dir, err = Open(path)
	must(t, err)
	t.Cleanup(dir.Close)
	return dir, secret
}

// TestOperationsRunAsTheOwner checks that new entries belong to the directory's owner without a chown, and that files
// that this user cannot read are neither read nor appended to.
func TestOperationsRunAsTheOwner(t *testing.T) {
	dir, secret := newUserDir(t)
	must(t, dir.Write("file", []byte("text"), 0o640))
	if made, err := dir.Stat("file"); err != nil || made.Owner() != dir.Owner() || made.Mode&0o777 != 0o640 {
		t.Errorf("made %+v, %v", made, err)
	}
	if os.Geteuid() != 0 {
		return
	}
	must(t, os.Chmod(secret, 0o660), os.Rename(secret, dir.Join("secret")))
	groups, err := unix.Getgroups()
	must(t, err)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	must(t, unix.Setgroups([]int{0})) // as root has it after a login
	defer func() { must(t, unix.Setgroups(groups)) }()
	_, unread := dir.Read("secret", 10)
	if _, unopened := dir.Append("secret"); !errors.Is(unread, fs.ErrPermission) || !errors.Is(unopened, fs.ErrPermission) {
		t.Errorf("read: %v; added to: %v", unread, unopened)
	}
}

// TestThreadIDsAreRestored also checks that other threads keep their ids meanwhile.
func TestThreadIDsAreRestored(t *testing.T) {
	_, secret := newUserDir(t)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	groups, err := unix.Getgroups()
	must(t, err, unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGWINCH), 0, 0, 0))
	must(t, RunAs(mysql, mysql, func() error {
		if _, err := os.ReadFile(secret); err == nil && os.Geteuid() == 0 {
			t.Error("it has root's rights")
		}
		var others sync.WaitGroup
		for range 20 {
			others.Go(func() {
				now, _ := unix.Getgroups()
				if _, err := os.ReadFile(secret); err != nil || !slices.Equal(now, groups) {
					t.Errorf("another thread: %v, groups %v", err, now)
				}
			})
		}
		others.Wait()
		return nil
	}))
	var signal int32
	_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&signal)), 0)
	now, _ := unix.Getgroups()
	if _, err := os.ReadFile(secret); err != nil || !slices.Equal(now, groups) || signal != int32(unix.SIGWINCH) {
		t.Errorf("afterwards: %v, groups %v, signal %d", err, now, signal)
	}
}

// TestWorksWithoutCapSetuid checks that a swap still completes under the unit of an earlier release.
func TestWorksWithoutCapSetuid(t *testing.T) {
	dir, _ := newUserDir(t)
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		var sets [2]unix.CapUserData
		err := unix.Capget(&head, &sets[0])
		sets[0].Effective &^= 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID
		err = errors.Join(err, unix.Capset(&head, &sets[0]))
		sub, unmade := dir.Ensure("sub", 0o700, dir.Owner())
		if err = errors.Join(err, unmade); err == nil {
			defer sub.Close()
			err = errors.Join(dir.Write("file", nil, 0o600), dir.Rename("file", sub, "file"))
		}
		done <- err
	}()
	must(t, <-done)
	for _, name := range []string{"sub", "sub/file"} {
		if made, err := dir.Stat(name); err != nil || made.Owner() != dir.Owner() {
			t.Errorf("%s belongs to %+v, %v", name, made.Owner(), err)
		}
	}
}

func TestOpenRefusesLinksAndFIFOs(t *testing.T) {
	dir, _ := newUserDir(t)
	must(t, os.MkdirAll(dir.Join("real/sub"), 0o700), os.Symlink("real", dir.Join("link")), unix.Mkfifo(dir.Join("fifo"), 0o600))
	for _, name := range []string{"link", "link/sub", "fifo"} {
		if _, err := Open(dir.Join(name)); err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), dir.Join(name)) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := Open(dir.Join("none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("of none: %v", err)
	}
}

// TestPlantedEntriesAreNotChowned lets the user give an expected name to a file, a link or a directory of root's.
func TestPlantedEntriesAreNotChowned(t *testing.T) {
	dir, secret := newUserDir(t)
	names := []string{"file", "link"}
	must(t, os.WriteFile(dir.Join("file"), nil, 0o600), os.Symlink(filepath.Dir(secret), dir.Join("link")))
	if os.Geteuid() == 0 {
		names = append(names, "lost+found")
		must(t, os.MkdirAll(dir.Join("lost+found/#12"), 0o700))
	}
	for _, name := range names {
		before, err := dir.Stat(name)
		must(t, err)
		_, unmade := dir.Mkdir(name, 0o755, dir.Owner())
		_, untaken := dir.Ensure(name, 0o755, dir.Owner())
		if after, _ := dir.Stat(name); !errors.Is(unmade, fs.ErrExist) || untaken == nil || after.Owner() != before.Owner() || after.Mode != before.Mode {
			t.Errorf("%s: %v; %v", name, unmade, untaken)
		}
	}
}

func TestCopyRefusesForeignAndSpecialFiles(t *testing.T) {
	kinds := map[string]func(secret, path string) error{
		"link": os.Symlink,
		"pipe": func(_, path string) error { return unix.Mkfifo(path, 0o600) },
	}
	if os.Geteuid() == 0 {
		kinds["second name"] = os.Link
	}
	for kind, put := range kinds {
		dir, secret := newUserDir(t)
		from, err := dir.Mkdir("from", 0o700, dir.Owner())
		must(t, err, put(secret, from.Join("x")))
		from.Close()
		if err := dir.Copy(t.Context(), "from", CopyOptions{To: dir, As: "to"}); err == nil {
			t.Errorf("%s: copied", kind)
		}
	}
}

// TestCopyDropsSetuid also checks that a hard link, as `cp -al` creates for a backup, does not prevent the copy.
func TestCopyDropsSetuid(t *testing.T) {
	dir, secret := newUserDir(t)
	must(t, dir.Write("from", []byte("#!/bin/sh"), 0o755), os.Chmod(dir.Join("from"), 0o755|os.ModeSetuid|os.ModeSetgid), os.Link(dir.Join("from"), secret+"2"))
	must(t, dir.Copy(t.Context(), "from", CopyOptions{To: dir, As: "to"}))
	if to, err := dir.Stat("to"); err != nil || to.Mode&0o7777 != 0o755 || to.Size != 9 {
		t.Errorf("the copy is %+v, %v", to, err)
	}
}
