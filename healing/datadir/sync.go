package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Sync writes everything of the file system that holds dir to disk, and dir
// itself: files that were received but never synced are lost with the power
// after the exchange.
func Sync(dir string) (err error) {
	defer explain(&err, "sync the file system of %s", dir)
	d, err := openDir(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return syncAll(d)
}

// syncAll does that for an open directory.
func syncAll(dir *os.File) error {
	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return &os.PathError{Op: "sync", Path: dir.Name(), Err: err}
	}
	return dir.Sync()
}

// SyncFiles writes the regular files at the top of dir that the pattern
// matches, and dir itself, to disk, for a server that never does so itself.
// What is no small regular file is left alone, and said.
func SyncFiles(dir, pattern string) (err error) {
	defer explain(&err, "sync %s", pattern)
	d, err := openDir(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	entries, err := names(d)
	if err != nil {
		return err
	}
	var errs []error
	for _, name := range entries {
		if ok, err := filepath.Match(pattern, name); !ok || err != nil {
			continue
		}
		f, _, err := openSmall(d, name)
		if err == nil {
			err = errors.Join(f.Sync(), f.Close())
		}
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(append(errs, d.Sync())...)
}
