package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"resilver/healing/regular"
)

// owning is what every file of a datadir must have alike.
type owning struct {
	uid, gid uint32
	label    string
}

// give changes owner, group and label of an open file, which may be opened
// with O_PATH, where they differ.
func (o owning) give(f *os.File) error {
	st, err := statFile(f)
	if err != nil {
		return err
	}
	if st.Uid != o.uid || st.Gid != o.gid {
		if err := unix.Fchownat(int(f.Fd()), "", int(o.uid), int(o.gid), unix.AT_EMPTY_PATH); err != nil {
			return &os.PathError{Op: "change owner", Path: f.Name(), Err: err}
		}
	}
	if o.label == "" {
		return nil
	}
	if has, err := labelOf(f); err != nil || has == o.label {
		return err
	}
	if err := unix.Setxattr(procPath(f), labelAttribute, []byte(o.label), 0); err != nil {
		return &os.PathError{Op: "set label", Path: f.Name(), Err: err}
	}
	return nil
}

// Own makes a staged tree look as the live datadir does: owner, group and
// SELinux label everywhere, the top directory included, and the top
// directory's mode. Then it copies what preserve means from the live datadir, such
// as auto.cnf, *.pem or tls/server.crt; each keeps its own owner and mode.
//
// It refuses a staged tree with symbolic links, hard links, special files or
// another file system in it, and a preserved name that is not a small regular
// file. It ends with ctx, looked at before each entry, and fails with its cause;
// what was given until then stays so, and a second call does the rest.
func Own(ctx context.Context, staged Ref, live Dir, preserve []string) (err error) {
	defer explain(&err, "own the staged copy")
	if staged.Same(live.Ref) {
		return errors.New("it is the live datadir")
	}
	from, err := live.open()
	if err != nil {
		return err
	}
	defer from.Close()
	dir, err := staged.open()
	if err != nil {
		return err
	}
	defer dir.Close()
	o := live.owning()
	if err := o.tree(ctx, dir, staged.Dev); err != nil {
		return err
	}
	if err := preserveFiles(from, dir, preserve, live.Label); err != nil {
		return err
	}
	return errors.Join(o.dress(dir, live.Mode), dir.Sync())
}

// dress gives a directory to its owner, with that mode.
func (o owning) dress(dir *os.File, mode uint32) error {
	if err := o.give(dir); err != nil {
		return err
	}
	st, err := statFile(dir)
	if err != nil || st.Mode&0o7777 == mode {
		return err
	}
	return unix.Fchmod(int(dir.Fd()), mode)
}

// tree gives everything in dir, but not dir itself. Each file is opened
// before it is looked at, so that it cannot be exchanged in between.
func (o owning) tree(ctx context.Context, dir *os.File, dev uint64) error {
	entries, err := names(dir)
	if err != nil {
		return err
	}
	for _, name := range entries {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := o.entry(ctx, dir, name, dev); err != nil {
			return err
		}
	}
	return nil
}

func (o owning) entry(ctx context.Context, dir *os.File, name string, dev uint64) error {
	f, st, err := withStat(openAt(dir, name, unix.O_PATH, 0))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := alien(f, &st, dev); err != nil {
		return err
	}
	if err := o.give(f); err != nil || !isDir(&st) {
		return err
	}
	sub, err := openDirAt(f, ".")
	if err != nil {
		return err
	}
	defer sub.Close()
	return o.tree(ctx, sub, dev)
}

// alien says why an entry does not belong in a copy on that device. One of
// several names may be a file that its owner here cannot read.
func alien(f *os.File, st *unix.Stat_t, dev uint64) error {
	switch path := f.Name(); {
	case uint64(st.Dev) != dev:
		return fmt.Errorf("%s is on another file system", path)
	case isLink(st):
		return fmt.Errorf("%s is a symbolic link", path)
	case isRegular(st) && regular.Linked(f, st):
		return fmt.Errorf("%s has %d names: hard links do not belong in a copy", path, max(st.Nlink, 2))
	case !isRegular(st) && !isDir(st):
		return fmt.Errorf("%s is neither a file nor a directory", path)
	}
	return nil
}
