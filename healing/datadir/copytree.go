package datadir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// makeLike makes the directory name in to, with the owner and mode of like.
func makeLike(like, to *os.File, name string) (*os.File, error) {
	st, err := statFile(like)
	if err != nil {
		return nil, err
	}
	dir, err := makeDirAt(to, name)
	if err != nil {
		return nil, err
	}
	if err := (owning{uid: st.Uid, gid: st.Gid}).dress(dir, st.Mode&0o777); err != nil {
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

// copier reads a tree file by file: it copies it, sums it up, or both.
type copier struct {
	ctx   context.Context
	dev   uint64 // of the tree
	sums  bool
	files []File // with their sums
}

// tree takes what is in from, to to where that is not nil.
func (c *copier) tree(from, to *os.File, prefix string) error {
	entries, err := names(from)
	if err != nil {
		return err
	}
	slices.Sort(entries)
	for _, name := range entries {
		if err := c.entry(from, to, name, prefix+name); err != nil {
			return err
		}
	}
	if to == nil {
		return from.Sync()
	}
	return to.Sync()
}

func (c *copier) entry(from, to *os.File, name, full string) error {
	f, st, err := withStat(openAt(from, name, unix.O_RDONLY|unix.O_NONBLOCK, 0))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := alien(f, &st, c.dev); err != nil {
		return err
	}
	if isRegular(&st) {
		return c.file(f, &st, to, name, full)
	}
	sub := to
	if to != nil {
		if sub, err = makeLike(f, to, name); err != nil {
			return err
		}
		defer sub.Close()
	}
	return c.tree(f, sub, full+"/")
}

func (c *copier) file(f *os.File, st *unix.Stat_t, to *os.File, name, full string) error {
	sum := sha256.New()
	summed, copied := io.Discard, io.Discard
	if c.sums {
		summed = sum
	}
	var out *os.File
	if to != nil {
		var err error
		if out, err = openAt(to, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600); err != nil {
			return err
		}
		defer out.Close()
		copied = out
	}
	n, err := io.Copy(io.MultiWriter(summed, copied), c.reader(f))
	if err == nil && out != nil {
		// Without set-user-ID: a program that runs as its owner would be ours
		// for a moment.
		err = errors.Join((owning{uid: st.Uid, gid: st.Gid}).give(out), out.Chmod(os.FileMode(st.Mode&0o777)), out.Sync())
	}
	if err != nil {
		return fmt.Errorf("copy %s: %w", f.Name(), err)
	}
	if c.sums {
		c.files = append(c.files, File{Path: full, Bytes: n, SHA256: hex.EncodeToString(sum.Sum(nil))})
	}
	return nil
}

// reader reads f until the context ends.
func (c *copier) reader(f *os.File) io.Reader {
	return readerFunc(func(b []byte) (int, error) {
		if err := context.Cause(c.ctx); err != nil {
			return 0, err
		}
		return f.Read(b)
	})
}

type readerFunc func([]byte) (int, error)

func (r readerFunc) Read(b []byte) (int, error) { return r(b) }
