package datadir

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
)

// Dir is a datadir as it was found.
type Dir struct {
	Ref                     // Path has no symbolic link in it
	asuser.Owner            // what every file of a copy gets, to be like the datadir's
	Mode           uint32   // permission bits
	MountPoint     bool     // a file system is mounted at it
	Mounts         []string // file systems mounted inside it
	LinkedDirs     []string // entries that are symbolic links to directories
	ParentWritable bool     // by this process
}

// Inspect looks at a datadir. It refuses a path that is empty, relative, the
// root directory or not a directory, and a directory that does not hold the
// mysql schema (mysql.ibd or mysql/). The system tablespace may lie elsewhere.
func Inspect(datadir string) (d Dir, err error) {
	defer wrapError(&err, "inspect datadir")
	err = withResolvedDir(datadir, func(dir *asuser.Dir) (err error) {
		file, _ := dir.Stat("mysql.ibd")
		if schema, _ := dir.Stat("mysql"); !file.IsFile() && !schema.IsDir() {
			return fmt.Errorf("%s does not look like a datadir: it contains neither mysql.ibd nor mysql/", dir.Path)
		}
		d = Dir{Ref: RefOfDir(dir), Mode: dir.Mode & 0o7777, ParentWritable: Writable(filepath.Dir(dir.Path))}
		if d.Owner, err = dir.OwnerOf("."); err != nil {
			return err
		}
		if d.LinkedDirs, err = symlinkedDirs(dir); err != nil {
			return err
		}
		d.MountPoint, d.Mounts, err = mountsAt(dir.Path)
		return err
	})
	return d, err
}

// Writable says that this process may make names in a directory.
func Writable(dir string) bool {
	return unix.Faccessat(unix.AT_FDCWD, dir, unix.W_OK, unix.AT_EACCESS) == nil
}

// symlinkedDirs lists the symbolic links at the top of dir that lead to
// directories. Links to anything else, as some images keep for the socket,
// carry no data.
func symlinkedDirs(dir *asuser.Dir) (out []string, err error) {
	names, err := dir.Names()
	for _, name := range names {
		if entry, _ := dir.Stat(name); !entry.IsLink() { // a live datadir: entries come and go
			continue
		}
		if target, err := os.Stat(dir.Join(name)); err == nil && target.IsDir() {
			out = append(out, name)
		}
	}
	return out, err
}

// mountsAt says whether path itself is a mount point of this process, and which are below it.
func mountsAt(path string) (self bool, below []string, err error) {
	mounts, err := proc.Mounts()
	self, below = filterMounts(mounts, path)
	return self, below, err
}

func filterMounts(mounts []proc.Mount, path string) (self bool, below []string) {
	for _, mount := range mounts {
		switch {
		case mount.Point == path:
			self = true
		case Within(mount.Point, path):
			below = append(below, mount.Point)
		}
	}
	return self, below
}
