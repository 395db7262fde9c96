package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"resilver/healing/backup/store"
	"resilver/watchdog/sys/asuser"
)

// copyBytes is the size of reads and writes.
const copyBytes = 1 << 20

// entry is a file or a directory in a tree.
type entry struct {
	asuser.Info
	path   string // relative to the top of the tree
	parent *asuser.Dir
}

// walk calls visit for everything below dir, each directory before its contents. It fails on anything but files and
// directories. mysqld's user can write to the tree, so it is read with the privileges of its owner.
func walk(ctx context.Context, dir string, visit func(entry) error) error {
	var descend func(relative string) error
	descend = func(relative string) error {
		return asuser.With(path.Join(dir, relative), func(parent *asuser.Dir) error {
			names, err := parent.Names()
			if err != nil {
				return err
			}
			for _, name := range names {
				info, err := parent.Stat(name)
				if err := errors.Join(err, ctx.Err()); err != nil {
					return err
				}
				if !info.IsDir() && !info.IsFile() {
					return fmt.Errorf("%s is neither a regular file nor a directory", parent.Join(name))
				}

				e := entry{Info: info, path: path.Join(relative, name), parent: parent}
				if err = visit(e); err == nil && e.IsDir() {
					err = descend(e.path)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	return descend("")
}

// read calls use with the content of the file.
func (e entry) read(use func(io.Reader) error) error {
	file, err := e.parent.OpenPrivate(path.Base(e.path))
	if err != nil {
		return err
	}
	defer file.Close()
	return use(file)
}

// meter copies the contents of files, and reports the progress.
type meter struct {
	ctx         context.Context
	done, total int64
	report      func(done, total int64)
	buffer      []byte
}

func newMeter(ctx context.Context, total int64, report func(done, total int64)) *meter {
	if report == nil {
		report = func(int64, int64) {}
	}
	report(0, total)
	return &meter{ctx: ctx, total: total, report: report, buffer: make([]byte, copyBytes)}
}

// copy copies exactly size bytes.
func (m *meter) copy(to io.Writer, from io.Reader, size int64) error {
	for size > 0 {
		chunk := m.buffer[:min(size, copyBytes)]
		if _, err := io.ReadFull(from, chunk); err != nil {
			return readError{err}
		}
		if _, err := to.Write(chunk); err != nil {
			return err
		}
		if err := m.ctx.Err(); err != nil {
			return err
		}
		size -= int64(len(chunk))
		m.done += int64(len(chunk))
		m.report(m.done, m.total)
	}
	return nil
}

// readError is an error of the source of a copy, as opposed to its destination.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

// treeWriter creates files and directories in an empty directory. They belong to that directory's owner.
type treeWriter struct {
	top     *asuser.Dir
	created []string // the entries of top
}

// inParent calls create with the directory of the new entry at the relative path name, and the entry's own name.
func (w *treeWriter) inParent(name string, create func(parent *asuser.Dir, base string) error) (err error) {
	if name == "." || path.Clean(name) != name || path.IsAbs(name) || slices.Contains(strings.Split(name, "/"), "..") {
		return damaged("it contains the unsafe path %q", name)
	}

	if dir := path.Dir(name); dir != "." {
		err = asuser.With(path.Join(w.top.Path, dir), func(parent *asuser.Dir) error { return create(parent, path.Base(name)) })
	} else if err = create(w.top, name); !errors.Is(err, fs.ErrExist) {
		w.created = append(w.created, name)
	}
	return err
}

func (w *treeWriter) mkdir(name string) error {
	if name == lostAndFound { // the destination may have its own
		if info, err := w.top.Stat(name); err == nil && info.IsDir() {
			return nil
		}
	}
	return w.inParent(name, func(parent *asuser.Dir, base string) error {
		dir, err := parent.Mkdir(base, 0o700, parent.Owner())
		dir.Close()
		return err
	})
}

// create creates a file, and calls fill to write its content. Its owner can always read and write it, and other users
// than its group never can. If it is sparse or page-compressed, its blocks of zeros become holes.
func (w *treeWriter) create(name string, mode uint32, sparse bool, fill func(io.Writer) error) error {
	return w.inParent(name, func(parent *asuser.Dir, base string) error {
		file, err := parent.Create(base, mode&0o660|0o600)
		if err != nil {
			return err
		}
		return errors.Join(fill(&fileWriter{Writeback: store.Writeback{File: file, Sparse: sparse}, name: name}), file.Close())
	})
}

// fileWriter writes a file of a backup, and restores the holes of MariaDB's page-compressed tables. mariadb-backup fills
// those when it streams a clone, so the backup's file was not sparse.
type fileWriter struct {
	store.Writeback
	name    string
	started bool
}

func (w *fileWriter) Write(p []byte) (int, error) {
	if !w.started && path.Ext(w.name) == ".ibd" && isPageCompressed(p) {
		w.Sparse = true
	}
	w.started = true
	return w.Writeback.Write(p)
}

// isPageCompressed reports whether a tablespace that begins with firstPage has MariaDB's PAGE_COMPRESSED. MySQL never sets
// these flags.
func isPageCompressed(firstPage []byte) bool {
	const (
		flagsOffset        = 54
		fullCRC32          = 1 << 4 // selects the layout of the other flags
		fullCRC32Algorithm = 7 << 5
		olderCompression   = 1 << 16
	)
	if len(firstPage) < flagsOffset+4 {
		return false
	}
	flags := binary.BigEndian.Uint32(firstPage[flagsOffset:])
	if flags&fullCRC32 != 0 {
		return flags&fullCRC32Algorithm != 0
	}
	return flags&olderCompression != 0
}

// undo removes everything that w has created.
func (w *treeWriter) undo() (err error) {
	for _, name := range w.created {
		err = errors.Join(err, w.top.Remove(name))
	}
	return err
}
