package datadir

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
)

// Dir holds the attributes of a datadir at the time of Inspect.
type Dir struct {
	Ref                     // its Path contains no symbolic link
	asuser.Owner            // of the datadir; every file of a clone gets this owner
	Mode           uint32   // permission bits
	MountPoint     bool     // the datadir itself is a mount point
	Mounts         []string // mount points inside the datadir
	LinkedDirs     []string // entries that are symbolic links to directories
	ParentWritable bool     // this process may write to the parent directory
}

// Inspect returns a datadir's identity, owner and mode, and the mounts and symbolic links that could prevent replacing
// it. It refuses a path that is empty, relative, the root directory or not a directory. It also refuses a directory
// without the mysql schema (mysql.ibd or mysql/). It does not require the system tablespace, which may be stored
// elsewhere.
func Inspect(datadir string) (info Dir, err error) {
	defer wrapError(&err, "inspect datadir")

	err = withResolvedDir(datadir, func(dir *asuser.Dir) (err error) {
		schemaFile, _ := dir.Stat("mysql.ibd")
		schemaDir, _ := dir.Stat("mysql")
		if !schemaFile.IsFile() && !schemaDir.IsDir() {
			return fmt.Errorf("%s does not look like a datadir: it contains neither mysql.ibd nor mysql/", dir.Path)
		}

		info = Dir{Ref: RefOfDir(dir), Mode: dir.Mode & 0o7777, ParentWritable: IsWritable(filepath.Dir(dir.Path))}
		if info.Owner, err = dir.OwnerOf("."); err != nil {
			return err
		}
		if info.LinkedDirs, err = symlinkedDirs(dir); err != nil {
			return err
		}
		info.MountPoint, info.Mounts, err = mountsAt(dir.Path)
		return err
	})
	return info, err
}

// IsWritable reports whether this process may create entries in dir.
func IsWritable(dir string) bool {
	return unix.Faccessat(unix.AT_FDCWD, dir, unix.W_OK, unix.AT_EACCESS) == nil
}

// symlinkedDirs lists the entries of dir that are symbolic links to directories. Other links carry no data; some
// container images have one for the socket.
func symlinkedDirs(dir *asuser.Dir) (links []string, err error) {
	names, err := dir.Names()
	for _, name := range names {
		entry, _ := dir.Stat(name) // a running server may have deleted it
		if !entry.IsLink() {
			continue
		}
		if target, err := os.Stat(dir.Join(name)); err == nil && target.IsDir() {
			links = append(links, name)
		}
	}
	return links, err
}

// mountsAt reports whether path is a mount point in this process's namespace, and lists the mount points below it.
func mountsAt(path string) (isMountPoint bool, below []string, err error) {
	mounts, err := proc.Mounts()
	isMountPoint, below = filterMounts(mounts, path)
	return isMountPoint, below, err
}

// filterMounts reports whether one of the mounts is at path, and lists the mount points below path.
func filterMounts(mounts []proc.Mount, path string) (isMountPoint bool, below []string) {
	for _, mount := range mounts {
		switch {
		case mount.Point == path:
			isMountPoint = true
		case IsWithin(mount.Point, path):
			below = append(below, mount.Point)
		}
	}
	return isMountPoint, below
}
