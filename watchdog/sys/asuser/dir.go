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

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
)

// TempPrefix begins the name of a file until it is whole.
const TempPrefix = ".resilver-"

// Info is what lstat(2) says of an entry.
type Info struct{ unix.Stat_t }

// IsDir says that it is a directory.
func (i Info) IsDir() bool { return i.Mode&unix.S_IFMT == unix.S_IFDIR }

// IsFile says that it is a regular file.
func (i Info) IsFile() bool { return i.Mode&unix.S_IFMT == unix.S_IFREG }

// IsLink says that it is a symbolic link.
func (i Info) IsLink() bool { return i.Mode&unix.S_IFMT == unix.S_IFLNK }

// Dir is an open directory. Its methods take the name of one entry, never a path.
type Dir struct {
	Info // as it was opened
	Path string
	root *os.Root
	file *os.File
	user *user // who works in it; nil: this process
}

// Open opens the directory at an absolute, clean path. A link anywhere in that is refused.
func Open(path string) (*Dir, error) {
	root, err := os.OpenRoot(path + "/.") // by which nothing but a directory is found: a FIFO would be waited at
	if err != nil {
		return nil, at("open directory", path, err)
	}
	d := &Dir{Path: path, root: root}
	if err := d.look(); err != nil {
		d.Close()
		return nil, err
	}
	d.user = userOf(d.Uid, d.Gid)
	return d, nil
}

// look asks the kernel which directory was opened, and where that is.
func (d *Dir) look() error {
	opened, err := d.root.OpenFile(".", unix.O_DIRECTORY, 0)
	if err != nil {
		return at("open directory", d.Path, err)
	}
	defer opened.Close()
	fd, err := unix.FcntlInt(opened.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return at("open directory", d.Path, err)
	}
	d.file = os.NewFile(uintptr(fd), d.Path) // by which errors name it
	if real, err := os.Readlink(proc.FDPath(d.file.Fd())); err != nil {
		return fmt.Errorf("cannot resolve %s: check that /proc is mounted", d.Path) // not as if it were missing
	} else if real != d.Path {
		return fmt.Errorf("%s resolves to %s: the path must not contain a symbolic link", d.Path, real)
	}
	return at("stat", d.Path, unix.Fstat(fd, &d.Stat_t))
}

// With opens a directory for do.
func With(path string, do func(*Dir) error) error {
	d, err := Open(path)
	if err != nil {
		return err
	}
	defer d.Close()
	return do(d)
}

// Close lets go of the directory; nil is fine.
func (d *Dir) Close() {
	if d != nil {
		_, _ = d.root.Close(), d.file.Close()
	}
}

// Join is the path of an entry.
func (d *Dir) Join(name string) string { return filepath.Join(d.Path, name) }

// Names lists the entries in order.
func (d *Dir) Names() ([]string, error) {
	if _, err := d.file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	names, err := d.file.Readdirnames(-1)
	slices.Sort(names)
	return names, err
}

// Stat looks at an entry, and follows no link.
func (d *Dir) Stat(name string) (i Info, err error) {
	err = unix.Fstatat(int(d.file.Fd()), name, &i.Stat_t, unix.AT_SYMLINK_NOFOLLOW)
	return i, at("lstat", d.Join(name), err)
}

// Sync puts the directory's entries on disk.
func (d *Dir) Sync() error { return d.file.Sync() }

// SyncAll puts everything of its file system on disk.
func (d *Dir) SyncAll() error {
	return errors.Join(at("sync", d.Path, unix.Syncfs(int(d.file.Fd()))), d.Sync())
}

// Open opens a regular file for reading.
func (d *Dir) Open(name string) (f *os.File, err error) {
	err = d.user.do(func() error {
		f, err = safefile.OpenAt(d.file, name)
		return err
	})
	return f, err
}

// Append opens a regular file to add to it.
func (d *Dir) Append(name string) (f *os.File, err error) {
	err = d.user.do(func() error {
		f, err = safefile.OpenAnyOwnerAt(d.file, name, os.O_WRONLY|os.O_APPEND)
		return err
	})
	return f, err
}

// Read reads a regular file of at most so many bytes.
func (d *Dir) Read(name string, most int64) ([]byte, error) {
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	return safefile.ReadAll(f, most)
}

// Create makes a file where nothing has the name.
func (d *Dir) Create(name string, mode uint32) (f *os.File, err error) {
	err = d.user.do(func() error {
		if f, err = d.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err != nil {
			return err
		}
		if d.user != nil { // it is that user's already, unless this process can be no other
			err = d.Owner().give(f)
		}
		if err = errors.Join(err, f.Chmod(fs.FileMode(mode&0o777))); err != nil { // whatever the umask is
			_ = f.Close()
		}
		return err
	})
	return f, at("create", d.Join(name), err)
}

// Write puts a file in the place of whatever has the name, atomically, and syncs it.
func (d *Dir) Write(name string, data []byte, mode uint32) error {
	return d.replace(name, mode, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// replace writes nothing into what had the name: that may have others.
func (d *Dir) replace(name string, mode uint32, fill func(*os.File) error) error {
	half := TempPrefix + rand.Text()
	f, err := d.Create(half, 0o600)
	if err != nil {
		return at("create", d.Join(name), err)
	}
	if err = fill(f); err == nil {
		err = errors.Join(f.Chmod(fs.FileMode(mode&0o777)), f.Sync())
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = d.user.do(func() error { return d.root.Rename(half, name) })
	}
	if err != nil {
		return errors.Join(at("write", d.Join(name), err), d.Remove(half))
	}
	return d.Sync()
}

// Mkdir makes a directory of that owner's where nothing has the name, and opens it.
func (d *Dir) Mkdir(name string, mode uint32, owner Owner) (*Dir, error) {
	if err := d.user.do(func() error { return d.root.Mkdir(name, 0o700) }); err != nil {
		return nil, at("create directory", d.Join(name), err)
	}
	made, err := d.fit(name, mode, owner)
	if err == nil {
		err = errors.Join(made.Sync(), d.Sync())
	}
	if err != nil {
		made.Close()
		return nil, err
	}
	return made, nil
}

// Ensure is Mkdir that takes the directory which is there, and finishes one whose making was
// interrupted.
func (d *Dir) Ensure(name string, mode uint32, owner Owner) (*Dir, error) {
	if _, err := d.Stat(name); err == nil {
		return d.fit(name, mode, owner)
	}
	made, err := d.Mkdir(name, mode, owner)
	if errors.Is(err, fs.ErrExist) { // by another goroutine
		return d.fit(name, mode, owner)
	}
	return made, err
}

// Remove removes an entry with all that is in it; none is fine.
func (d *Dir) Remove(name string) error {
	return at("remove", d.Join(name), d.orRoot(func() error { return d.root.RemoveAll(name) }))
}

// RemoveEmpty removes a directory that has nothing in it; none is fine. The error is fs.ErrExist
// where it has something.
func (d *Dir) RemoveEmpty(name string) error {
	err := d.orRoot(func() error { return unix.Unlinkat(int(d.file.Fd()), name, unix.AT_REMOVEDIR) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return at("remove directory", d.Join(name), err)
}

// Rename moves an entry to a name that nothing has.
func (d *Dir) Rename(name string, to *Dir, as string) error {
	return d.rename(name, to, as, unix.RENAME_NOREPLACE)
}

// Exchange has two entries change places, in one step.
func (d *Dir) Exchange(name string, to *Dir, as string) error {
	return d.rename(name, to, as, unix.RENAME_EXCHANGE)
}

func (d *Dir) rename(name string, to *Dir, as string, how uint) error {
	err := d.orRoot(func() error { return unix.Renameat2(int(d.file.Fd()), name, int(to.file.Fd()), as, how) })
	if err != nil {
		return &os.LinkError{Op: "rename", Old: d.Join(name), New: to.Join(as), Err: err}
	}
	return nil
}

// CopyOptions says how a tree is copied.
type CopyOptions struct {
	To   *Dir   // nil: it is only read
	As   string // its name there
	Sync bool   // each file and directory
	// Tee gets the bytes of each file too, by its path in the tree; nil: nobody does.
	Tee func(path string) io.Writer
}

// Copy copies an entry with all that is in it, for the owner of the directory that it lies
// in, and without set-user-ID. It refuses what does not belong in a copy of a datadir: symbolic
// links, special files, and other file systems.
func (d *Dir) Copy(ctx context.Context, name string, c CopyOptions) error {
	return d.copy(ctx, name, ".", c)
}

func (d *Dir) copy(ctx context.Context, name, path string, c CopyOptions) error {
	info, err := d.Stat(name)
	if err == nil {
		err = d.alien(name, info)
	}
	if err != nil {
		return err
	}
	if info.IsFile() {
		return at("copy", d.Join(name), d.copyFile(ctx, name, path, info.Mode, c))
	}
	from, err := Open(d.Join(name))
	if err != nil {
		return err
	}
	defer from.Close()
	if c.To != nil {
		if c.To, err = c.To.Mkdir(c.As, from.Mode&0o777, from.Owner()); err != nil {
			return err
		}
		defer c.To.Close()
	}
	names, err := from.Names()
	for i := 0; err == nil && i < len(names); i++ {
		c.As = names[i]
		err = from.copy(ctx, names[i], filepath.Join(path, names[i]), c)
	}
	if err == nil && c.Sync && c.To != nil {
		return c.To.Sync()
	}
	return err
}

// copyEach is how many bytes are copied between two looks at the context.
const copyEach = 16 << 20

func (d *Dir) copyFile(ctx context.Context, name, path string, mode uint32, c CopyOptions) error {
	from, err := d.Open(name)
	if err != nil {
		return err
	}
	defer from.Close()
	var made *os.File
	to := io.Discard
	if c.To != nil {
		if made, err = c.To.Create(c.As, mode); err != nil {
			return err
		}
		defer made.Close()
		to = made // alone, the kernel copies the bytes, and shares them where the file system can
	}
	if c.Tee != nil {
		to = io.MultiWriter(to, c.Tee(path))
	}
	for err == nil {
		if err = context.Cause(ctx); err == nil {
			_, err = io.CopyN(to, from, copyEach)
		}
	}
	switch {
	case !errors.Is(err, io.EOF):
		return err
	case c.Sync && made != nil:
		return made.Sync()
	}
	return nil
}

// alien says why an entry does not belong in a copy.
func (d *Dir) alien(name string, i Info) error {
	switch path := d.Join(name); {
	case i.Dev != d.Dev:
		return fmt.Errorf("%s is on another file system", path)
	case i.IsLink():
		return fmt.Errorf("%s is a symbolic link", path)
	case !i.IsFile() && !i.IsDir():
		return fmt.Errorf("%s is neither a file nor a directory", path)
	}
	return nil
}

// at has an error name the whole path; os.Root's have the last name alone.
func at(op, path string, err error) error {
	if err == nil {
		return nil
	}
	if inner, is := err.(*fs.PathError); is { //nolint:errorlint // only one that says nothing more is replaced
		err = inner.Err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
