package datadir

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"resilver/healing/regular"
)

// maxSmall bounds the files that are copied or read whole: certificates,
// settings, labels.
const maxSmall = 1 << 20

// halfWritten begins the name of a file until it is whole.
const halfWritten = ".resilver-"

// openSmall opens a small file, whoever's it is: see regular.AnyAt.
func openSmall(dir *os.File, name string) (*os.File, unix.Stat_t, error) {
	f, st, err := withStat(regular.AnyAt(dir, name, unix.O_RDONLY))
	if err == nil && st.Size > maxSmall {
		_ = f.Close()
		return nil, st, fmt.Errorf("%s has %d bytes, more than the %d that a small file may have", f.Name(), st.Size, maxSmall)
	}
	return f, st, err
}

func readSmall(dir *os.File, name string) ([]byte, error) {
	f, err := regular.OpenAt(dir, name)
	if err != nil {
		return nil, err
	}
	return regular.ReadAll(f, maxSmall)
}

// replaceFile writes name in dir atomically and syncs it and dir. The file
// belongs to own, where that is not nil, before it gets its mode.
func replaceFile(dir *os.File, name string, data []byte, mode uint32, own *owning) error {
	f, err := replaceWith(dir, name, bytes.NewReader(data), mode, own)
	if err != nil {
		return err
	}
	return f.Close()
}

// replaceWith is replaceFile that leaves the file open, to add to it. Nothing is
// written into what had the name, nor is that given away: it may have others.
func replaceWith(dir *os.File, name string, data io.Reader, mode uint32, own *owning) (_ *os.File, err error) {
	tmp := halfWritten + rand.Text()
	fd, err := unix.Openat(int(dir.Fd()), tmp, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, &os.PathError{Op: "create", Path: filepath.Join(dir.Name(), name), Err: err}
	}
	f := os.NewFile(uintptr(fd), filepath.Join(dir.Name(), name))
	defer func() {
		if err != nil {
			_ = f.Close()
			_ = unix.Unlinkat(int(dir.Fd()), tmp, 0)
		}
	}()
	if _, err := io.Copy(f, data); err != nil {
		return nil, err
	}
	if own != nil {
		if err := own.give(f); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(f.Chmod(os.FileMode(mode)), f.Sync()); err != nil {
		return nil, err
	}
	if err := unix.Renameat(int(dir.Fd()), tmp, int(dir.Fd()), name); err != nil {
		return nil, fmt.Errorf("rename %s to %s in %s: %w", tmp, name, dir.Name(), err)
	}
	if err := dir.Sync(); err != nil {
		return nil, err
	}
	return f, nil
}
