package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

var layouts = []string{LayoutFlat, LayoutSplit, LayoutMount, LayoutScattered}

// LayoutFlat is the layout in which all of the server's data files are in the datadir.
const LayoutFlat = "flat"

// LayoutSplit is the layout in which the datadir is a symbolic link, and several files are outside it. The binary and
// relay logs are beside the error log. The system tablespace and the redo and undo logs share a directory with a file
// that does not belong to the server.
const LayoutSplit = "split"

// LayoutMount is the layout in which the datadir is a mount point: a directory beside it is bind-mounted on it. It
// needs root.
const LayoutMount = "mount"

// LayoutScattered is the layout in which tables can have a DATA DIRECTORY with the same path on every node, as on
// separate machines. Each node's programs run in a mount namespace in which the node's TablesDir is mounted on SharedTablesPath.
// It needs root.
const LayoutScattered = "scattered"

// checkLayout returns an error if the layout is unknown, or needs root and the lab's owner is not root.
func checkLayout(name string, users systemUsers) error {
	switch {
	case !slices.Contains(layouts, name):
		return fmt.Errorf("unknown layout %q: use one of %s", name, strings.Join(layouts, ", "))
	case (name == LayoutMount || name == LayoutScattered) && !users.isRoot:
		return fmt.Errorf("layout %s needs root to mount file systems", name)
	}
	return nil
}

// SharedTablesPath returns the path under which every server of LayoutScattered sees its own TablesDir.
func (c *Cluster) SharedTablesPath() string { return filepath.Join(c.Dir, "ext") }

// wrapInNamespaces returns a command line that runs argv like the node's own programs: in its network namespace and,
// with LayoutScattered, in a mount namespace that has the node's TablesDir mounted on SharedTablesPath.
func (n *Node) wrapInNamespaces(argv []string) []string {
	if n.cluster.setup.Layout != LayoutScattered {
		return n.wrapInNetwork(argv)
	}

	const bindAndExec = `mount --bind "$0" "$1" && shift && exec "$@"`
	wrapper := []string{
		"unshare", "--mount", "--propagation", "private",
		"sh", "-c", bindAndExec, n.TablesDir(), n.cluster.SharedTablesPath(),
	}
	return n.wrapInNetwork(append(wrapper, argv...))
}

// LogDir returns the directory in which LayoutSplit stores the binary and relay logs.
func (n *Node) LogDir() string { return filepath.Join(n.dir, "log") }

// InnoDBDir returns the directory in which LayoutSplit stores the system tablespace and the redo and undo logs.
func (n *Node) InnoDBDir() string { return filepath.Join(n.dir, "ib") }

// TablesDir returns the directory that the node's tables can use as their DATA DIRECTORY. With LayoutScattered, the
// server sees it as SharedTablesPath.
func (n *Node) TablesDir() string { return filepath.Join(n.dir, "tables") }

// layoutOptions returns the my.cnf lines that tell the server where the lab's layout puts its files.
func (n *Node) layoutOptions() []string {
	engine := n.cluster.engine
	switch n.cluster.setup.Layout {
	case LayoutFlat:
		return nil
	case LayoutMount:
		return engine.mountOptions
	case LayoutScattered:
		return engine.dataDirectoryOptions(n.cluster.SharedTablesPath())
	default: // LayoutSplit
		common := []string{
			"log_bin=" + filepath.Join(n.LogDir(), "binlog"),
			"relay_log=" + filepath.Join(n.LogDir(), "relay"),
			"innodb_data_home_dir=" + n.InnoDBDir(),
			"innodb_log_group_home_dir=" + n.InnoDBDir(),
			"innodb_undo_directory=" + n.InnoDBDir(),
		}
		return slices.Concat(common, engine.splitOptions(n), engine.dataDirectoryOptions(n.TablesDir()))
	}
}

// applyLayout rearranges a datadir that was just copied from the flat template into the lab's layout.
func (n *Node) applyLayout() error {
	switch n.cluster.setup.Layout {
	case LayoutMount:
		return n.makeDatadirMountPoint()
	case LayoutScattered:
		return errors.Join(os.MkdirAll(n.cluster.SharedTablesPath(), 0o755), n.cluster.users.mkdirOwned(n.TablesDir(), 0o755))
	case LayoutFlat:
		return nil
	default:
		return n.applySplitLayout()
	}
}

// applySplitLayout moves InnoDB's system files out of the datadir, and replaces the datadir with a symbolic link. It
// also puts an unrelated file beside the InnoDB files.
func (n *Node) applySplitLayout() error {
	diskDir := filepath.Join(n.dir, "disk")
	for _, dir := range []string{n.InnoDBDir(), n.TablesDir(), diskDir} {
		if err := n.cluster.users.mkdirOwned(dir, 0o755); err != nil {
			return err
		}
	}

	for _, pattern := range append([]string{"ibdata1", "ib_buffer_pool"}, n.cluster.engine.splitFilePatterns...) {
		paths, _ := filepath.Glob(filepath.Join(n.Datadir, pattern)) // Glob fails only for a malformed pattern
		for _, path := range paths {
			if err := os.Rename(path, filepath.Join(n.InnoDBDir(), filepath.Base(path))); err != nil {
				return err
			}
		}
	}

	target := filepath.Join(diskDir, "mysql")
	if err := errors.Join(os.Rename(n.Datadir, target), os.Symlink(target, n.Datadir)); err != nil {
		return fmt.Errorf("replace the datadir with a symlink: %w", err)
	}
	return os.WriteFile(filepath.Join(n.InnoDBDir(), "undo_notes.txt"), []byte("not mysqld's\n"), 0o644)
}

// volumeDir returns the directory that is bind-mounted on the datadir in LayoutMount.
func (n *Node) volumeDir() string { return filepath.Join(n.dir, "volume") }

// makeDatadirMountPoint moves the datadir's contents to volumeDir, and bind-mounts that on the datadir.
func (n *Node) makeDatadirMountPoint() error {
	// A real file system has lost+found at its top, which only root may read.
	lostAndFound := filepath.Join(n.volumeDir(), "lost+found")
	err := errors.Join(os.Rename(n.Datadir, n.volumeDir()), os.Mkdir(lostAndFound, 0o700), os.Mkdir(n.Datadir, 0o700))
	if err != nil {
		return fmt.Errorf("move the datadir to a volume: %w", err)
	}
	return n.ensureDatadirMounted()
}

// ensureDatadirMounted bind-mounts the datadir of LayoutMount unless it is mounted already. A reboot removes the mount.
func (n *Node) ensureDatadirMounted() error {
	if n.cluster.setup.Layout != LayoutMount {
		return nil
	}

	volume, err := os.Stat(n.volumeDir())
	if err != nil {
		return fmt.Errorf("mount the datadir: %w", err)
	}
	if datadir, err := os.Stat(n.Datadir); err == nil && os.SameFile(datadir, volume) {
		return nil
	}

	if err := unix.Mount(n.volumeDir(), n.Datadir, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount the datadir: %w", err)
	}
	return nil
}

// unmountAll unmounts the node's datadir and its loopback disk, if they are mounted, so that the lab's directory can
// be removed.
func (n *Node) unmountAll() error {
	for _, dir := range []string{n.Datadir, n.dir} {
		err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		// EINVAL means that dir is not a mount point. A user who gets EPERM cannot have mounted anything either.
		notMounted := errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM) || errors.Is(err, fs.ErrNotExist)
		if err != nil && !notMounted {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	return nil
}
