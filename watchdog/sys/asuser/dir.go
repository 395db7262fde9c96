// Package asuser operates safely in directories that mysqld's user can write to, where any entry can be replaced at
// any time. It opens a directory by a path without symlinks. Every operation inside then goes through [os.Root], on
// a thread with the uid and gid of the directory's owner. A planted link therefore gives no access that this user
// does not already have.
//
// The package does not know what the files are for. Operations that need root are in root.go. It may import only
// watchdog/sys and config packages.
package asuser

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/privatefile"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
	"resilver/watchdog/sys/sparse"
)

// TempPrefix begins the name of a file that is still being written.
const TempPrefix = ".resilver-"

// Info is the result of lstat(2).
type Info struct{ unix.Stat_t }

// IsDir reports whether the entry is a directory.
func (i Info) IsDir() bool { return i.Mode&unix.S_IFMT == unix.S_IFDIR }

// IsFile reports whether the entry is a regular file.
func (i Info) IsFile() bool { return i.Mode&unix.S_IFMT == unix.S_IFREG }

// IsSparse reports whether a file takes less space than its size, which means that it may have holes.
func (i Info) IsSparse() bool { return i.Blocks*512 < i.Size }

// IsLink reports whether the entry is a symbolic link.
func (i Info) IsLink() bool { return i.Mode&unix.S_IFMT == unix.S_IFLNK }

// Dir is an open directory. Its methods take the name of one entry, never a path.
type Dir struct {
	Info // at the time of opening
	Path string
	root *os.Root
	file *os.File
	user *user // whose ids operations use; nil for those of this process
}

// Open opens the directory at an absolute, clean path, which must not contain a symbolic link.
func Open(path string) (*Dir, error) {
	root, err := os.OpenRoot(path + "/.") // the suffix matches only a directory, so a FIFO cannot block the open
	if err != nil {
		return nil, pathError("open directory", path, err)
	}

	d := &Dir{Path: path, root: root}
	if err := d.finishOpen(); err != nil {
		d.Close()
		return nil, err
	}
	d.user = userOf(d.Uid, d.Gid)
	return d, nil
}

// finishOpen fills in d.file and d.Info for the directory that d.root has opened. It returns an error if the
// directory's path, as the kernel reports it, differs from d.Path. That happens if d.Path contains a symbolic link.
func (d *Dir) finishOpen() error {
	opened, err := d.root.OpenFile(".", unix.O_DIRECTORY, 0)
	if err != nil {
		return pathError("open directory", d.Path, err)
	}
	defer opened.Close()

	// The duplicate is named after the full path, for error messages.
	fd, err := unix.FcntlInt(opened.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return pathError("open directory", d.Path, err)
	}
	d.file = os.NewFile(uintptr(fd), d.Path)

	resolved, err := os.Readlink(proc.FDPath(d.file.Fd()))
	if err != nil { // not wrapped, or callers would conclude that the directory does not exist
		return fmt.Errorf("cannot resolve %s: check that /proc is mounted", d.Path)
	}
	if resolved != d.Path {
		return fmt.Errorf("%s resolves to %s: the path must not contain a symbolic link", d.Path, resolved)
	}
	return pathError("stat", d.Path, unix.Fstat(fd, &d.Stat_t))
}

// With opens the directory at path, calls work with it, and then closes the directory.
func With(path string, work func(*Dir) error) error {
	d, err := Open(path)
	if err != nil {
		return err
	}
	defer d.Close()
	return work(d)
}

// Close closes the directory. It does nothing if d is nil.
func (d *Dir) Close() {
	if d != nil {
		_ = d.root.Close()
		_ = d.file.Close()
	}
}

// Join returns the path of an entry.
func (d *Dir) Join(name string) string { return filepath.Join(d.Path, name) }

// Names returns the sorted names of the entries.
func (d *Dir) Names() ([]string, error) {
	if _, err := d.file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	names, err := d.file.Readdirnames(-1)
	slices.Sort(names)
	return names, err
}

// Stat describes an entry without following a symbolic link.
func (d *Dir) Stat(name string) (i Info, err error) {
	err = unix.Fstatat(int(d.file.Fd()), name, &i.Stat_t, unix.AT_SYMLINK_NOFOLLOW)
	return i, pathError("lstat", d.Join(name), err)
}

// Sync flushes the directory's entries to disk.
func (d *Dir) Sync() error { return d.file.Sync() }

// SyncAll flushes the directory's whole file system to disk.
func (d *Dir) SyncAll() error {
	return errors.Join(pathError("sync", d.Path, unix.Syncfs(int(d.file.Fd()))), d.Sync())
}

// Open opens a regular file for reading.
func (d *Dir) Open(name string) (f *os.File, err error) {
	err = d.user.do(func() error {
		f, err = safefile.OpenAt(d.file, name)
		return err
	})
	return f, err
}

// OpenPrivate is like [Dir.Open], for a file system that may hang.
func (d *Dir) OpenPrivate(name string) (*privatefile.File, error) {
	return safefile.OpenPrivateAt(d.file, name, d.user.do)
}

// Append opens an existing regular file in append mode, and returns it. It writes nothing itself.
func (d *Dir) Append(name string) (f *os.File, err error) {
	err = d.user.do(func() error {
		f, err = safefile.OpenAnyOwnerAt(d.file, name, os.O_WRONLY|os.O_APPEND)
		return err
	})
	return f, err
}

// Read returns the content of a regular file, and fails if it is larger than maxBytes.
func (d *Dir) Read(name string, maxBytes int64) ([]byte, error) {
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	return safefile.ReadAll(f, maxBytes)
}

// Create creates a new file with exactly this mode, regardless of the umask. It fails if the name exists.
func (d *Dir) Create(name string, mode uint32) (f *os.File, err error) {
	err = d.user.do(func() error {
		if f, err = d.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err != nil {
			return err
		}
		return d.finishCreate(f, mode)
	})
	return f, pathError("create", d.Join(name), err)
}

// CreatePrivate is like [Dir.Create], for a file system that may hang.
func (d *Dir) CreatePrivate(name string, mode uint32) (*privatefile.File, error) {
	if d.user != nil {
		d.user.groups() // caches them, because the file's thread cannot use the descriptors of the name service
	}
	return privatefile.Open(func() (f *os.File, err error) {
		err = d.user.do(func() error {
			if f, err = privatefile.CreateAt(d.file, name); err != nil {
				return err
			}
			return d.finishCreate(f, mode)
		})
		return f, pathError("create", d.Join(name), err)
	})
}

// finishCreate sets the owner and mode of a new file. It closes the file if that fails.
func (d *Dir) finishCreate(f *os.File, mode uint32) (err error) {
	// The file normally belongs to the directory's owner already. It does not if this process was unable to switch to
	// that user.
	if d.user != nil {
		err = d.Owner().applyTo(f)
	}

	err = errors.Join(err, f.Chmod(fs.FileMode(mode&0o777)))
	if err != nil {
		_ = f.Close()
	}
	return err
}

// Write atomically creates or replaces a file, and syncs it.
func (d *Dir) Write(name string, data []byte, mode uint32) error {
	return d.replace(name, mode, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// replace atomically creates or replaces the file name: fill writes the content to a temporary file, which is then
// synced and renamed. It never writes into the existing file, which may be a hard link to another one.
func (d *Dir) replace(name string, mode uint32, fill func(*os.File) error) error {
	temp := TempPrefix + rand.Text()
	f, err := d.Create(temp, 0o600)
	if err != nil {
		return pathError("create", d.Join(name), err)
	}

	err = fill(f)
	if err == nil {
		err = errors.Join(f.Chmod(fs.FileMode(mode&0o777)), f.Sync())
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = d.user.do(func() error { return d.root.Rename(temp, name) })
	}
	if err != nil {
		return errors.Join(pathError("write", d.Join(name), err), d.Remove(temp))
	}
	return d.Sync()
}

// Symlink creates a symbolic link to target.
func (d *Dir) Symlink(target, name string) error {
	return pathError("create link", d.Join(name), d.user.do(func() error { return d.root.Symlink(target, name) }))
}

// Mkdir creates a new subdirectory with this owner and mode, syncs it, and opens it.
func (d *Dir) Mkdir(name string, mode uint32, owner Owner) (*Dir, error) {
	if err := d.user.do(func() error { return d.root.Mkdir(name, 0o700) }); err != nil {
		return nil, pathError("create directory", d.Join(name), err)
	}
	made, err := d.adoptSubdir(name, mode, owner)
	if err == nil {
		err = errors.Join(made.Sync(), d.Sync())
	}
	if err != nil {
		made.Close()
		return nil, err
	}
	return made, nil
}

// Ensure opens the subdirectory name, and creates it first if it is missing. It sets the owner and mode of an existing
// directory too, which completes a creation that was interrupted. It fails if an existing directory has another owner
// and is not empty.
func (d *Dir) Ensure(name string, mode uint32, owner Owner) (*Dir, error) {
	if _, err := d.Stat(name); err == nil {
		return d.adoptSubdir(name, mode, owner)
	}
	made, err := d.Mkdir(name, mode, owner)
	if errors.Is(err, fs.ErrExist) { // another goroutine has created it
		return d.adoptSubdir(name, mode, owner)
	}
	return made, err
}

// Remove removes an entry recursively. A missing entry is no error.
func (d *Dir) Remove(name string) error {
	return pathError("remove", d.Join(name), d.asUserOrRoot(func() error { return d.root.RemoveAll(name) }))
}

// RemoveEmpty removes an empty directory, and returns fs.ErrExist if it is not empty. A missing one is no error.
func (d *Dir) RemoveEmpty(name string) error {
	err := d.asUserOrRoot(func() error { return unix.Unlinkat(int(d.file.Fd()), name, unix.AT_REMOVEDIR) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return pathError("remove directory", d.Join(name), err)
}

// Rename moves the entry name in d to newName in newDir. It fails if newName exists.
func (d *Dir) Rename(name string, newDir *Dir, newName string) error {
	return d.rename(name, newDir, newName, unix.RENAME_NOREPLACE)
}

// Exchange atomically swaps the entry name in d with the entry newName in newDir.
func (d *Dir) Exchange(name string, newDir *Dir, newName string) error {
	return d.rename(name, newDir, newName, unix.RENAME_EXCHANGE)
}

// rename calls renameat2(2) with the given flags, to move the entry name in d to newName in newDir.
func (d *Dir) rename(name string, newDir *Dir, newName string, flags uint) error {
	err := d.asUserOrRoot(func() error { return unix.Renameat2(int(d.file.Fd()), name, int(newDir.file.Fd()), newName, flags) })
	if err != nil {
		return &os.LinkError{Op: "rename", Old: d.Join(name), New: newDir.Join(newName), Err: err}
	}
	return nil
}

// CopyOptions configures [Dir.Copy].
type CopyOptions struct {
	To   *Dir   // the destination; if nil, the tree is only read
	As   string // the name in the destination
	Sync bool   // sync each file and directory
	// Tee, if set, returns a further writer for each file's content, given its path within the tree. The destination
	// may then be on a file system that can hang.
	Tee func(path string) io.Writer
}

// Copy recursively copies the named file or subdirectory of d to the destination in opts. A copied directory keeps its
// owner. A copied file belongs to the owner of its new directory, and has no set-user-ID bit. Holes stay holes. Copy
// fails on anything that a copy of a datadir must not contain: a symbolic link, a special file, or an entry on another
// file system.
func (d *Dir) Copy(ctx context.Context, name string, opts CopyOptions) error {
	return d.copy(ctx, name, ".", opts)
}

// copy copies the entry name recursively, for [Dir.Copy]. pathInTree is the entry's path relative to the top of the
// copied tree, and is passed to opts.Tee.
func (d *Dir) copy(ctx context.Context, name, pathInTree string, opts CopyOptions) error {
	info, err := d.Stat(name)
	if err != nil {
		return err
	}
	if err := d.checkCopyable(name, info); err != nil {
		return err
	}
	if info.IsFile() {
		return pathError("copy", d.Join(name), d.copyFile(ctx, name, pathInTree, info, opts))
	}

	from, err := Open(d.Join(name))
	if err != nil {
		return err
	}
	defer from.Close()
	if opts.To != nil {
		if opts.To, err = opts.To.Mkdir(opts.As, from.Mode&0o777, from.Owner()); err != nil {
			return err
		}
		defer opts.To.Close()
	}

	entries, err := from.Names()
	if err != nil {
		return err
	}
	for _, entry := range entries {
		opts.As = entry
		if err := from.copy(ctx, entry, filepath.Join(pathInTree, entry), opts); err != nil {
			return err
		}
	}

	if opts.Sync && opts.To != nil {
		return opts.To.Sync()
	}
	return nil
}

const (
	// copyChunkBytes is how much is copied between two checks of the context.
	copyChunkBytes = 16 << 20
	// chunksPerSync keeps each flush of a large file short, because a flush shows no progress.
	chunksPerSync = 16
	// maxCopyBufferBytes is the size of writes that the kernel does not copy itself.
	maxCopyBufferBytes = 1 << 20
)

// syncedFile is an *os.File or a *privatefile.File.
type syncedFile interface {
	io.WriteCloser
	Sync() error
}

// sparseWriter leaves holes in a new file.
type sparseWriter struct{ file syncedFile }

func (w sparseWriter) Write(p []byte) (n int, err error) {
	private, isPrivate := w.file.(*privatefile.File)
	if !isPrivate {
		return sparse.Append(w.file.(*os.File), p)
	}
	err = private.Do(func(file *os.File) error {
		n, err = sparse.Append(file, p)
		return err
	})
	return n, err
}

// copyFile copies the regular file name into the directory opts.To, if that is set. If opts.Tee is set, it also writes
// the content to the writer that opts.Tee returns for pathInTree. It stops if ctx is cancelled.
func (d *Dir) copyFile(ctx context.Context, name, pathInTree string, info Info, opts CopyOptions) error {
	from, err := d.Open(name)
	if err != nil {
		return err
	}
	defer from.Close()

	var created syncedFile
	to := io.Discard
	if opts.To != nil {
		if opts.Tee != nil {
			created, err = opts.To.CreatePrivate(opts.As, info.Mode)
		} else {
			created, err = opts.To.Create(opts.As, info.Mode)
		}
		if err != nil {
			return err
		}
		defer created.Close()
		to = created // without Tee, the kernel copies the data, and uses reflinks if it can
		if info.IsSparse() {
			to = sparseWriter{created}
		}
	}
	if opts.Tee != nil {
		to = io.MultiWriter(to, opts.Tee(pathInTree))
	}

	buffer := make([]byte, min(info.Size+1, maxCopyBufferBytes))
	for chunk := 1; ctx.Err() == nil; chunk++ {
		copied, err := io.CopyBuffer(to, io.LimitReader(from, copyChunkBytes), buffer)
		isLast := copied < copyChunkBytes
		if err == nil && opts.Sync && created != nil && (isLast || chunk%chunksPerSync == 0) {
			err = created.Sync()
		}
		if err != nil || isLast {
			return err
		}
	}
	return context.Cause(ctx)
}

// checkCopyable returns an error unless an entry is a regular file or a directory on the same file system.
func (d *Dir) checkCopyable(name string, info Info) error {
	path := d.Join(name)
	switch {
	case info.Dev != d.Dev:
		return fmt.Errorf("%s is on another file system", path)
	case info.IsLink():
		return fmt.Errorf("%s is a symbolic link", path)
	case !info.IsFile() && !info.IsDir():
		return fmt.Errorf("%s is neither a file nor a directory", path)
	}
	return nil
}

// pathError wraps err with the full path, because the errors of os.Root have only the entry's name. It returns nil for
// nil.
func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	if inner, ok := err.(*fs.PathError); ok { //nolint:errorlint // a wrapped one has context that must be kept
		err = inner.Err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
