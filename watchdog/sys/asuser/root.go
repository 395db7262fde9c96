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

// What only root can do: owners and labels, and what it has left in that user's directories
// itself. All of it is done to an open file, or to one name in an open directory.

const labelAttribute = "security.selinux"

// Owner is what all files of a server have alike.
type Owner struct {
	UID, GID     uint32
	SELinuxLabel string `json:"Label"` // SELinux's; empty: it is left as it is
}

// Owner is whose the entry is.
func (i Info) Owner() Owner { return Owner{UID: i.Uid, GID: i.Gid} }

// orRoot has root move or remove what the user may not: a directory of root's, or an entry of
// one, as the datadir is.
func (d *Dir) orRoot(work func() error) error {
	err := d.user.do(work)
	if d.user != nil && errors.Is(err, fs.ErrPermission) {
		return work()
	}
	return err
}

// OpenAny opens a regular file, whoever's it is, for a caller that passes none of its bytes on
// to that user: see safefile.OpenAnyOwnerAt.
func (d *Dir) OpenAny(name string, flags int) (*os.File, Info, error) {
	var i Info
	f, err := safefile.OpenAnyOwnerAt(d.file, name, flags)
	if err == nil {
		if err = unix.Fstat(int(f.Fd()), &i.Stat_t); err != nil {
			_ = f.Close()
		}
	}
	return f, i, err
}

// WriteFor is Write of a file that is to be somebody else's, and that the directory's owner
// gets to read at no moment.
func (d *Dir) WriteFor(owner Owner, name string, data []byte, mode uint32) error {
	ours := *d
	ours.user = nil
	return ours.replace(name, mode, func(f *os.File) error {
		_, err := f.Write(data)
		return errors.Join(err, owner.give(f))
	})
}

// fit opens a directory, and gives it its owner and mode. Somebody else's must be empty: the
// user may have given that name to any directory beside it.
func (d *Dir) fit(name string, mode uint32, owner Owner) (*Dir, error) {
	sub, err := Open(d.Join(name))
	if err != nil {
		return nil, err
	}
	if sub.Uid != owner.UID {
		var names []string
		if names, err = sub.Names(); len(names) > 0 {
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

// SetOwnerAndMode gives the directory itself to an owner, who works in it from now on, with a mode that
// may be more than permissions.
func (d *Dir) SetOwnerAndMode(owner Owner, mode uint32) error {
	err := owner.give(d.file)
	if err == nil && d.Mode&0o7777 != mode {
		err = at("change mode", d.Path, unix.Fchmod(int(d.file.Fd()), mode))
	}
	d.user = userOf(owner.UID, owner.GID)
	return errors.Join(err, unix.Fstat(int(d.file.Fd()), &d.Stat_t))
}

// ChownTree gives entries to an owner, with all that is in them, and refuses what Copy does, and
// hard links. It ends with ctx; what was given until then stays so, and a second call does the rest.
func (d *Dir) ChownTree(ctx context.Context, owner Owner, names ...string) error {
	for _, name := range names {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		info, err := d.give(owner, name)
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

// give opens an entry before it looks at it, so that it cannot be exchanged in between.
func (d *Dir) give(owner Owner, name string) (Info, error) {
	f, info, err := d.hold(name)
	if err != nil {
		return info, err
	}
	defer f.Close()
	if info.IsFile() && safefile.HardLinked(f, &info.Stat_t) { // it may be somebody else's
		return info, fmt.Errorf("%s has %d hard links, which are not allowed in a clone", f.Name(), max(info.Nlink, 2))
	}
	if err := d.alien(name, info); err != nil {
		return info, err
	}
	return info, owner.give(f)
}

// hold opens nothing of an entry but a handle.
func (d *Dir) hold(name string) (*os.File, Info, error) {
	var i Info
	fd, err := unix.Openat(int(d.file.Fd()), name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err == nil {
		if err = unix.Fstat(fd, &i.Stat_t); err == nil {
			return os.NewFile(uintptr(fd), d.Join(name)), i, nil
		}
		_ = unix.Close(fd)
	}
	return nil, i, at("open", d.Join(name), err)
}

// OwnerOf is whose an entry is, with its label; "." is the directory.
func (d *Dir) OwnerOf(name string) (Owner, error) {
	f, info, err := d.hold(name)
	if err != nil {
		return Owner{}, err
	}
	defer f.Close()
	owner := info.Owner()
	owner.SELinuxLabel, err = labelOf(f)
	return owner, err
}

// give changes owner, group and label of an open file, where they differ.
func (o Owner) give(f *os.File) error {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	if err == nil && (st.Uid != o.UID || st.Gid != o.GID) {
		err = unix.Fchownat(int(f.Fd()), "", int(o.UID), int(o.GID), unix.AT_EMPTY_PATH)
	}
	if err != nil || o.SELinuxLabel == "" {
		return at("change owner", f.Name(), err)
	}
	if has, err := labelOf(f); err != nil || has == o.SELinuxLabel {
		return err
	}
	return at("set SELinux label", f.Name(), unix.Setxattr(proc.FDPath(f.Fd()), labelAttribute, []byte(o.SELinuxLabel), 0))
}

func labelOf(f *os.File) (string, error) {
	buf := make([]byte, 4096)
	n, err := unix.Getxattr(proc.FDPath(f.Fd()), labelAttribute, buf)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return "", nil
	}
	return string(bytes.TrimRight(buf[:max(n, 0)], "\x00")), at("read SELinux label", f.Name(), err)
}
