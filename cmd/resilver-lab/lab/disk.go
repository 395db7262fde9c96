package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

var layouts = []string{LayoutFlat, LayoutSplit, LayoutMount, LayoutScattered}

// LayoutFlat is the layout in which everything lies in the datadir.
const LayoutFlat = "flat"

// LayoutSplit is the layout in which a symbolic link leads to the datadir, and
// logs, the system tablespace, redo and undo lie outside it: the binary and
// relay logs beside the error log, the rest in a directory with a file that is
// not the server's.
const LayoutSplit = "split"

// LayoutMount is the layout in which the datadir is a mount point: a directory
// beside it is bound to it. Only root can have it.
const LayoutMount = "mount"

// LayoutScattered is the layout in which tables may have a DATA DIRECTORY that
// has the same path on every node, as on machines of their own: each node's
// programs run in a mount namespace in which ExtDir is the node's TablesDir.
// Only root can have it.
const LayoutScattered = "scattered"

func checkLayout(name string, id systemUsers) error {
	switch {
	case !slices.Contains(layouts, name):
		return fmt.Errorf("unknown layout %q: use one of %s", name, strings.Join(layouts, ", "))
	case (name == LayoutMount || name == LayoutScattered) && !id.isRoot:
		return fmt.Errorf("layout %s needs root to mount file systems", name)
	}
	return nil
}

// ExtDir is where servers of LayoutScattered see their tables' directory.
func (c *Cluster) ExtDir() string { return filepath.Join(c.Dir, "ext") }

// wrapInNamespaces is a command line that runs where the node's programs do: in its
// network, and where they see ExtDir.
func (n *Node) wrapInNamespaces(argv []string) []string {
	if n.cluster.setup.Layout != LayoutScattered {
		return n.wrapInNetwork(argv)
	}
	const bind = `mount --bind "$0" "$1" && shift && exec "$@"`
	return n.wrapInNetwork(append([]string{"unshare", "--mount", "--propagation", "private", "sh", "-c", bind, n.TablesDir(), n.cluster.ExtDir()}, argv...))
}

// LogDir is where a server of LayoutSplit has its binary and relay logs.
func (n *Node) LogDir() string { return filepath.Join(n.dir, "log") }

// InnoDBDir is where it has its system tablespace, redo and undo.
func (n *Node) InnoDBDir() string { return filepath.Join(n.dir, "ib") }

// TablesDir is where tables of a server can have a DATA DIRECTORY, in
// LayoutScattered by the name of ExtDir.
func (n *Node) TablesDir() string { return filepath.Join(n.dir, "tables") }

// layoutOptions say where the server finds its files.
func (n *Node) layoutOptions() []string {
	switch n.cluster.setup.Layout {
	case LayoutFlat:
		return nil
	case LayoutMount:
		return n.cluster.engine.mountOptions
	case LayoutScattered:
		return n.cluster.engine.dataDirectoryOptions(n.cluster.ExtDir())
	}
	return append([]string{
		"log_bin=" + filepath.Join(n.LogDir(), "binlog"),
		"relay_log=" + filepath.Join(n.LogDir(), "relay"),
		"innodb_data_home_dir=" + n.InnoDBDir(),
		"innodb_log_group_home_dir=" + n.InnoDBDir(),
		"innodb_undo_directory=" + n.InnoDBDir(),
	}, append(n.cluster.engine.splitOptions(n), n.cluster.engine.dataDirectoryOptions(n.TablesDir())...)...)
}

// applyLayout moves out of the flat datadir what the layout has elsewhere.
func (n *Node) applyLayout() error {
	switch n.cluster.setup.Layout {
	case LayoutMount:
		return n.makeDatadirMountPoint()
	case LayoutScattered:
		return errors.Join(os.MkdirAll(n.cluster.ExtDir(), 0o755), n.cluster.users.mkdirOwned(n.TablesDir(), 0o755))
	case LayoutFlat:
		return nil
	}
	disk := filepath.Join(n.dir, "disk")
	for _, dir := range []string{n.InnoDBDir(), n.TablesDir(), disk} {
		if err := n.cluster.users.mkdirOwned(dir, 0o755); err != nil {
			return err
		}
	}
	for _, pattern := range append([]string{"ibdata1", "ib_buffer_pool"}, n.cluster.engine.splitFilePatterns...) {
		found, _ := filepath.Glob(filepath.Join(n.Datadir, pattern)) // the patterns are good ones
		for _, path := range found {
			if err := os.Rename(path, filepath.Join(n.InnoDBDir(), filepath.Base(path))); err != nil {
				return err
			}
		}
	}
	real := filepath.Join(disk, "mysql")
	if err := errors.Join(os.Rename(n.Datadir, real), os.Symlink(real, n.Datadir)); err != nil {
		return fmt.Errorf("replace the datadir with a symlink: %w", err)
	}
	return os.WriteFile(filepath.Join(n.InnoDBDir(), "undo_notes.txt"), []byte("not mysqld's\n"), 0o644)
}

// volumeDir returns the directory that is bind-mounted on the datadir in LayoutMount.
func (n *Node) volumeDir() string { return filepath.Join(n.dir, "volume") }

// makeDatadirMountPoint makes the datadir a mount point.
func (n *Node) makeDatadirMountPoint() error {
	// mkfs leaves lost+found at the top of a file system, for root alone.
	lost := filepath.Join(n.volumeDir(), "lost+found")
	if err := errors.Join(os.Rename(n.Datadir, n.volumeDir()), os.Mkdir(lost, 0o700), os.Mkdir(n.Datadir, 0o700)); err != nil {
		return fmt.Errorf("move the datadir to a volume: %w", err)
	}
	return n.ensureDatadirMounted()
}

// ensureDatadirMounted binds the volume where it is not, as after a reboot.
func (n *Node) ensureDatadirMounted() error {
	if n.cluster.setup.Layout != LayoutMount {
		return nil
	}
	volume, err := os.Stat(n.volumeDir())
	if err != nil {
		return fmt.Errorf("mount the datadir: %w", err)
	}
	if now, err := os.Stat(n.Datadir); err == nil && os.SameFile(now, volume) {
		return nil
	}
	if err := unix.Mount(n.volumeDir(), n.Datadir, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount the datadir: %w", err)
	}
	return nil
}

// unmountAll takes off what is mounted for the node, its datadir or its whole disk,
// so that the lab's directory can be removed.
func (n *Node) unmountAll() error {
	for _, dir := range []string{n.Datadir, n.dir} {
		err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		// EINVAL: nothing is mounted there. EPERM: a user who may not unmount has mounted nothing.
		if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.EPERM) && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	return nil
}

// diskMountOptions make ext4 lose as much as it may in a power cut. It flushes nothing merely because a few seconds
// have passed, or because a rename has replaced a file.
const diskMountOptions = "loop,commit=600,noauto_da_alloc"

// diskImage returns the path of the image file that backs the node's loopback disk.
func (n *Node) diskImage() string { return n.dir + ".ext4" }

// moveToLoopDiskScript moves a directory onto a new loopback disk. Its arguments are the directory, the image file and
// the size in megabytes.
const moveToLoopDiskScript = `mv "$0" "$0.aside" && mkdir "$0" && truncate -s "$2M" "$1"
mkfs.ext4 -q -F -E lazy_itable_init=1,lazy_journal_init=1 "$1"
mount -o ` + diskMountOptions + ` "$1" "$0"
cp -a "$0.aside/." "$0" && sync --file-system "$0" && rm -r "$0.aside"`

// OwnDisk puts a node that is at rest on a file system of its own, of at most
// so many megabytes, whose power can be cut. Only root can have it.
func (n *Node) OwnDisk(ctx context.Context, mb int64) error {
	if _, err := runCommand(ctx, "sh", "-ec", moveToLoopDiskScript, n.dir, n.diskImage(), fmt.Sprint(mb)); err != nil {
		return fmt.Errorf("%s: create a loopback disk: %w", n.Name, err)
	}
	return nil
}

func (n *Node) mountDisk(ctx context.Context) error {
	_, err := runCommand(ctx, "mount", "-o", diskMountOptions, n.diskImage(), n.dir)
	return err
}

// FailDisk shuts the file system of a node's own disk down, as xfstests do. What was not synced is lost, and every
// access fails with EIO until [Node.PowerCut].
func (n *Node) FailDisk() error {
	if err := n.ThawDisk(); err != nil {
		return err
	}

	const ext4Shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	dir, err := os.Open(n.dir)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), ext4Shutdown, noLogFlush), dir.Close())
	}
	if err != nil {
		return fmt.Errorf("%s: shut the file system down: %w", n.Name, err)
	}
	return nil
}

// PowerCut simulates a power loss on a node with its own disk: what was not synced is lost, and all its processes die.
// The disk is then mounted again, as after a reboot, but nothing is started.
func (n *Node) PowerCut(ctx context.Context) error {
	if err := n.FailDisk(); err != nil {
		return err
	}
	if err := n.cluster.killAllProcesses(ctx, n); err != nil {
		return err
	}
	err := WaitFor(ctx, time.Minute, n.Name+"'s disk to be free", func(context.Context) (bool, string) {
		err := unix.Unmount(n.dir, 0)
		return err == nil, fmt.Sprint(err)
	})
	if err != nil {
		return err
	}
	if err := n.waitDiskReleased(ctx); err != nil {
		return err
	}
	if err := n.mountDisk(ctx); err != nil {
		return err
	}
	return n.changeBootID()
}

// changeBootID has the sidecar see a reboot. All nodes share the kernel, whose boot id stays, so the
// one that the sidecar has stored is changed instead.
func (n *Node) changeBootID() error {
	path := filepath.Join(n.StateDir(), "crash.json")
	stored, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	return os.WriteFile(path, bytes.ReplaceAll(stored, bytes.TrimSpace(boot), []byte("before-the-power-cut")), 0o600)
}

// waitDiskReleased waits until no process has the disk mounted. A private server of
// another lab may run in a mount namespace of its own, with a copy of all mounts
// in it: as long as it lives, to mount the disk gives the dead file system again.
func (n *Node) waitDiskReleased(ctx context.Context) error {
	return WaitFor(ctx, 3*time.Minute, n.Name+"'s disk to be released", func(context.Context) (bool, string) {
		loops, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
		for _, loop := range loops {
			if image, err := os.ReadFile(loop); err == nil && strings.TrimSpace(string(image)) == n.diskImage() {
				return false, "still attached to " + loop
			}
		}
		return err == nil, fmt.Sprint(err)
	})
}
