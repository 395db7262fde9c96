package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/privatefile"
	"resilver/watchdog/sys/safefile"
	"resilver/watchdog/sys/sparse"
)

// tempPrefix begins the name of a file that is still being written.
const tempPrefix = ".upload-"

// syncBytes is how much is written between two flushes. The last flush shows no progress, so it must be short.
const syncBytes = 256 << 20

// writeBuffers is how many chunks may wait for the disk.
const writeBuffers = 8

// dirStore is a store in the directory at this path. Other hosts and users may write there, so it follows no symbolic
// link below that directory. Its mount may hang, so it opens regular files only as a [privatefile.File].
type dirStore string

func (d dirStore) String() string { return string(d) }

// openRoot opens the store's directory. Its errors are never fs.ErrNotExist, which would mean a missing object.
func (d dirStore) openRoot() (*os.File, error) {
	root, err := os.OpenFile(string(d), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("the directory %s does not exist: mount or create it", d)
	}
	return root, err
}

// inDir calls work with the directory dir of the store, which is "." for the store itself. With create, a missing
// directory is created. With prune, it is removed afterwards if it is empty.
func (d dirStore) inDir(dir string, create, prune bool, work func(*os.File) error) error {
	root, err := d.openRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	if dir == "." {
		return work(root)
	}

	if create {
		if err := unix.Mkdirat(fd(root), dir, 0o700); err == nil {
			if err := root.Sync(); err != nil {
				return err
			}
		} else if !errors.Is(err, unix.EEXIST) {
			return explain(err)
		}
	}
	if prune {
		defer func() { _ = unix.Unlinkat(fd(root), dir, unix.AT_REMOVEDIR) }()
	}

	sub, err := openSubdir(root, dir)
	if err != nil {
		return err
	}
	defer sub.Close()
	return work(sub)
}

func (d dirStore) Create(ctx context.Context, name string, body io.Reader, sizeHint int64) (err error) {
	// A concurrent Delete may remove the directory while it is still empty.
	started := false
	for range 10 {
		err = d.inDir(path.Dir(name), true, true, func(dir *os.File) error {
			temp := tempPrefix + rand.Text()
			file, err := privatefile.Open(func() (*os.File, error) { return privatefile.CreateAt(dir, temp) })
			if err != nil {
				return explain(err)
			}
			started = true
			defer func() { _ = unix.Unlinkat(fd(dir), temp, 0) }()

			if err := errors.Join(writeSynced(file, body, sizeHint), file.Close()); err != nil {
				return explain(err)
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := publish(dir, temp, path.Base(name)); err != nil {
				return err
			}
			return dir.Sync()
		})
		if started || !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return err
}

// writeSynced copies body into file, and flushes it to disk. It reads ahead, so that a slow write or flush does not stop the
// work that produces body.
func writeSynced(file *privatefile.File, body io.Reader, sizeHint int64) error {
	filled, free := make(chan []byte, writeBuffers), make(chan []byte, writeBuffers)
	for range writeBuffers {
		free <- nil
	}
	written := make(chan error, 1)
	go func() {
		defer close(free)
		written <- file.Do(func(opened *os.File) error { return writeChunks(opened, filled, free) })
	}()

	var readErr error
	for chunk := range free {
		if chunk == nil {
			chunk = make([]byte, min(max(sizeHint, 4<<10), chunkBytes))
		}
		size := cap(chunk)
		if chunk, readErr = readPart(body, chunk[:size]); readErr != nil {
			break
		}
		if filled <- chunk; len(chunk) < size {
			break
		}
	}
	close(filled)
	return cmp.Or(<-written, readErr)
}

// writeChunks writes and flushes what it gets from filled, and passes the buffers on to free.
func writeChunks(file *os.File, filled <-chan []byte, free chan<- []byte) error {
	writeback, unsynced := Writeback{File: file}, 0
	for chunk := range filled {
		if _, err := writeback.Write(chunk); err != nil {
			return err
		}
		free <- chunk
		if unsynced += len(chunk); unsynced >= syncBytes {
			if err := file.Sync(); err != nil {
				return err
			}
			unsynced = 0
		}
	}
	return file.Sync()
}

// Writeback writes to File, and has the kernel start flushing every few megabytes. The disk then works while the next
// data is produced, and the final sync is short.
type Writeback struct {
	File    *os.File
	Sparse  bool // blocks of zeros become holes
	pending int
}

func (w *Writeback) Write(p []byte) (int, error) {
	write := (*os.File).Write
	if w.Sparse {
		write = sparse.Append
	}
	n, err := write(w.File, p)
	if w.pending += n; w.pending >= 8<<20 {
		w.pending = 0
		_ = unix.SyncFileRange(fd(w.File), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // only a hint
	}
	return n, err
}

// publish gives the file temp its final name, unless that is taken. NFS has only hard links for this, and SMB only the
// rename.
func publish(dir *os.File, temp, name string) error {
	err := unix.Renameat2(fd(dir), temp, fd(dir), name, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return unix.Linkat(fd(dir), temp, fd(dir), name, 0)
	}
	return err
}

func (d dirStore) Open(_ context.Context, name string) (object io.ReadCloser, err error) {
	err = d.inDir(path.Dir(name), false, false, func(dir *os.File) (err error) {
		object, err = safefile.OpenPrivateAt(dir, path.Base(name), func(access func() error) error { return access() })
		return err
	})
	return object, err
}

func (d dirStore) List(ctx context.Context, r Range) ([]Object, error) {
	if dir, _, nested := strings.Cut(r.Prefix, "/"); nested && isValidPart(dir) {
		return d.listDir(dir, r)
	}

	dirs, err := d.Dirs(ctx)
	if err != nil {
		return nil, err
	}
	var objects []Object
	var denied error
	for _, dir := range append(slices.DeleteFunc(dirs, func(dir string) bool { return !isValidPart(dir) || !strings.HasPrefix(dir, r.Prefix) }), ".") {
		found, err := d.listDir(dir, r)
		if errors.Is(err, fs.ErrPermission) { // another user's directory
			denied = err
		} else if err != nil {
			return nil, err
		}
		objects = append(objects, found...)
	}
	if len(objects) == 0 {
		return nil, denied // the store must not look empty to a user who may not read it
	}
	return objects, nil
}

// listDir returns the first regular files in dir that are in the range. It inspects no others, because that is slow on NFS.
func (d dirStore) listDir(dir string, r Range) (objects []Object, _ error) {
	err := d.inDir(dir, false, false, func(opened *os.File) error {
		names, err := opened.Readdirnames(0)
		if err != nil {
			return err
		}
		names = slices.DeleteFunc(names, func(name string) bool { return !r.includes(path.Join(dir, name)) })
		slices.Sort(names)
		for _, name := range names {
			var stat unix.Stat_t
			if err := ignoreMissing(unix.Fstatat(fd(opened), name, &stat, unix.AT_SYMLINK_NOFOLLOW)); err != nil {
				return err
			}
			if stat.Mode&unix.S_IFMT == unix.S_IFREG {
				objects = append(objects, Object{Name: path.Join(dir, name), Size: stat.Size, Modified: time.Unix(stat.Mtim.Unix())})
				if len(objects) == r.Limit {
					break
				}
			}
		}
		return nil
	})
	return objects, ignoreMissing(err)
}

func (d dirStore) Dirs(context.Context) (dirs []string, _ error) {
	err := d.inDir(".", false, false, func(root *os.File) error {
		entries, err := root.ReadDir(0)
		for _, entry := range entries {
			if entry.IsDir() && entry.Name() != "lost+found" {
				dirs = append(dirs, entry.Name())
			}
		}
		return err
	})
	return dirs, err
}

func (d dirStore) Delete(_ context.Context, names ...string) error {
	for _, name := range names {
		err := ignoreMissing(d.inDir(path.Dir(name), false, true, func(dir *os.File) error {
			if err := unix.Unlinkat(fd(dir), path.Base(name), 0); err != nil {
				return err
			}
			return dir.Sync() // callers rely on the order of their calls
		}))
		if err != nil {
			return err
		}
	}
	return nil
}

func (d dirStore) DeleteUnfinished(_ context.Context, dir string, _ ...string) error {
	return ignoreMissing(d.inDir(dir, false, true, func(opened *os.File) error {
		names, err := opened.Readdirnames(0)
		for _, name := range names {
			if err == nil && strings.HasPrefix(name, tempPrefix) {
				err = ignoreMissing(unix.Unlinkat(fd(opened), name, 0))
			}
		}
		return err
	}))
}

// openSubdir opens the directory name in dir, unless it is a symbolic link.
func openSubdir(dir *os.File, name string) (*os.File, error) {
	full := filepath.Join(dir.Name(), name)
	opened, err := unix.Openat(fd(dir), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: full, Err: err}
	}
	return os.NewFile(uintptr(opened), full), nil
}

func fd(f *os.File) int { return int(f.Fd()) }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// explain adds the fix to the usual errors of a write.
func explain(err error) error {
	switch {
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return fmt.Errorf("%w: add space to the store, or delete old backups", err)
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%w: mount the store read-write; under systemd, it must also be in ReadWritePaths of resilver.service", err)
	}
	return err
}
