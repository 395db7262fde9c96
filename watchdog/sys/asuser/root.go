package asuser

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
)

// This file has the operations that need root: setting owners and labels, and handling root's own entries in the user's
// directories. Each works on an open file, or on one name in an open directory.

const labelAttribute = "security.selinux"

// Owner is the ownership that all of a server's files share.
type Owner struct {
	UID, GID     uint32
	SELinuxLabel string `json:"Label"` // if empty, labels are left unchanged
}

// Owner returns the entry's user and group.
func (i Info) Owner() Owner { return Owner{UID: i.Uid, GID: i.Gid} }

// asUserOrRoot runs work as the directory's owner, and again as root if that fails for lack of permission. Only root
// can move or remove a directory that root owns, or an entry in one. For example, the datadir's parent directory
// usually belongs to root.
func (d *Dir) asUserOrRoot(work func() error) error {
	err := d.user.do(work)
	if d.user != nil && errors.Is(err, fs.ErrPermission) {
		return work()
	}
	return err
}

// OpenAnyOwner opens a regular file with this process's own privileges, regardless of the file's owner, and also returns the
// file's stat. The directory's owner may have linked a file here that it cannot read itself, so the caller must not
// disclose the content to that user; see safefile.OpenAnyOwnerAt.
func (d *Dir) OpenAnyOwner(name string, flags int) (*os.File, Info, error) {
	var info Info
	f, err := safefile.OpenAnyOwnerAt(d.file, name, flags)
	if err == nil {
		if err = unix.Fstat(int(f.Fd()), &info.Stat_t); err != nil {
			_ = f.Close()
		}
	}
	return f, info, err
}

// WriteFor atomically creates or replaces a file that belongs to owner instead of the directory's owner. The file is
// written with this process's own privileges, so the directory's owner cannot read it even while it is being written.
func (d *Dir) WriteFor(owner Owner, name string, data []byte, mode uint32) error {
	asSelf := *d
	asSelf.user = nil
	return asSelf.replace(name, mode, func(f *os.File) error {
		_, err := f.Write(data)
		return errors.Join(err, owner.applyTo(f))
	})
}

// adoptSubdir opens an existing subdirectory, and sets its owner and mode. It fails if the subdirectory belongs to
// another user and is not empty. This prevents an attack: mysqld's user could rename someone else's directory in d to
// the given name, and would then become its owner and gain its content.
func (d *Dir) adoptSubdir(name string, mode uint32, owner Owner) (*Dir, error) {
	sub, err := Open(d.Join(name))
	if err != nil {
		return nil, err
	}

	if sub.Uid != owner.UID {
		var entries []string
		entries, err = sub.Names()
		if len(entries) > 0 {
			err = fmt.Errorf("%s belongs to user %d and is not empty: move it away, or chown it to user %d", sub.Path, sub.Uid, owner.UID)
		}
	}
	if err == nil {
		err = sub.SetOwnerAndMode(owner, mode)
	}
	if err != nil {
		sub.Close()
		return nil, err
	}
	return sub, nil
}

// SetOwnerAndMode changes the owner and mode of the directory itself, including the setuid, setgid and sticky bits.
// Later operations on d run as the new owner.
func (d *Dir) SetOwnerAndMode(owner Owner, mode uint32) error {
	err := owner.applyTo(d.file)
	if err == nil && d.Mode&0o7777 != mode {
		err = pathError("change mode", d.Path, unix.Fchmod(int(d.file.Fd()), mode))
	}
	d.user = userOf(owner.UID, owner.GID)
	return errors.Join(err, unix.Fstat(int(d.file.Fd()), &d.Stat_t))
}

// ChownTree changes the owner of the named entries recursively. It fails on a hard link, a symbolic link, a special
// file, or an entry on another file system. If ctx is cancelled, the changes so far stay, and another call completes
// them.
func (d *Dir) ChownTree(ctx context.Context, owner Owner, names ...string) error {
	for _, name := range names {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		info, err := d.chownEntry(owner, name)
		if err == nil && info.IsDir() {
			err = With(d.Join(name), func(sub *Dir) error {
				names, err := sub.Names()
				return errors.Join(err, sub.ChownTree(ctx, owner, names...))
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// chownEntry changes the owner of one entry, and returns the entry's stat from before the change. It fails on a hard
// link, and on anything but a regular file or directory on d's file system. The check and the change use the same open
// descriptor, so that nobody can replace the entry between them.
func (d *Dir) chownEntry(owner Owner, name string) (Info, error) {
	f, info, err := d.openPathHandle(name)
	if err != nil {
		return info, err
	}
	defer f.Close()
	if info.IsFile() && safefile.HardLinked(f, &info.Stat_t) { // it may be another user's file
		return info, fmt.Errorf("%s has %d hard links, which are not allowed in a clone", f.Name(), max(info.Nlink, 2))
	}
	if err := d.checkCopyable(name, info); err != nil {
		return info, err
	}
	return info, owner.applyTo(f)
}

// openPathHandle opens an entry with O_PATH, without following a symbolic link, and also returns its stat. Such an open
// has no side effect, and the descriptor keeps referring to the same inode even if the name is replaced.
func (d *Dir) openPathHandle(name string) (*os.File, Info, error) {
	var info Info
	fd, err := unix.Openat(int(d.file.Fd()), name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, info, pathError("open", d.Join(name), err)
	}
	if err := unix.Fstat(fd, &info.Stat_t); err != nil {
		_ = unix.Close(fd)
		return nil, info, pathError("open", d.Join(name), err)
	}
	return os.NewFile(uintptr(fd), d.Join(name)), info, nil
}

// OwnerOf returns an entry's owner, including its SELinux label. The name "." means the directory itself.
func (d *Dir) OwnerOf(name string) (Owner, error) {
	f, info, err := d.openPathHandle(name)
	if err != nil {
		return Owner{}, err
	}
	defer f.Close()
	owner := info.Owner()
	owner.SELinuxLabel, err = labelOf(f)
	return owner, err
}

// applyTo gives the open file f the user, group and SELinux label of o. It changes only what differs, and leaves the
// label alone if o has none.
func (o Owner) applyTo(f *os.File) error {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	if err == nil && (st.Uid != o.UID || st.Gid != o.GID) {
		err = unix.Fchownat(int(f.Fd()), "", int(o.UID), int(o.GID), unix.AT_EMPTY_PATH)
	}
	if err != nil || o.SELinuxLabel == "" {
		return pathError("change owner", f.Name(), err)
	}
	if has, err := labelOf(f); err != nil || has == o.SELinuxLabel {
		return err
	}
	return pathError("set SELinux label", f.Name(), unix.Setxattr(proc.FDPath(f.Fd()), labelAttribute, []byte(o.SELinuxLabel), 0))
}

// labelOf returns the SELinux label of an open file, or "" if it has none.
func labelOf(f *os.File) (string, error) {
	buf := make([]byte, 4096)
	n, err := unix.Getxattr(proc.FDPath(f.Fd()), labelAttribute, buf)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return "", nil
	}
	return string(bytes.TrimRight(buf[:max(n, 0)], "\x00")), pathError("read SELinux label", f.Name(), err)
}
