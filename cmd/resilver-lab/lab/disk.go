package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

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

// MoveToLoopDisk moves the files of a stopped node to a loopback disk of mb megabytes, which tests can then freeze, throttle
// or cut the power to. It needs root.
func (n *Node) MoveToLoopDisk(ctx context.Context, mb int64) error {
	if _, err := runCommand(ctx, "sh", "-ec", moveToLoopDiskScript, n.dir, n.diskImage(), fmt.Sprint(mb)); err != nil {
		return fmt.Errorf("%s: create a loopback disk: %w", n.Name, err)
	}
	return nil
}

func (n *Node) mountDisk(ctx context.Context) error {
	_, err := runCommand(ctx, "mount", "-o", diskMountOptions, n.diskImage(), n.dir)
	return err
}

// FailDisk shuts down the file system on the node's loopback disk, as xfstests do. Unsynced writes are lost, and every
// access fails with EIO until [Node.PowerCut].
func (n *Node) FailDisk() error {
	if err := n.ThawDisk(); err != nil {
		return err
	}

	const (
		ext4Shutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush   = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
	)
	dir, err := os.Open(n.dir)
	if err != nil {
		return fmt.Errorf("%s: shut the file system down: %w", n.Name, err)
	}
	if err := errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), ext4Shutdown, noLogFlush), dir.Close()); err != nil {
		return fmt.Errorf("%s: shut the file system down: %w", n.Name, err)
	}
	return nil
}

// PowerCut simulates a power loss on a node with a loopback disk: unsynced writes are lost, and all its processes are
// killed. The disk is then mounted again, as after a reboot, but nothing is started.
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

// changeBootID makes the sidecar believe that its host has rebooted. All nodes share the kernel, whose boot id cannot
// change, so it changes the id that the sidecar has stored instead.
func (n *Node) changeBootID() error {
	path := filepath.Join(n.StateDir(), "crash.json")
	stored, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	return os.WriteFile(path, bytes.ReplaceAll(stored, bytes.TrimSpace(bootID), []byte("before-the-power-cut")), 0o600)
}

// waitDiskReleased waits until no loop device uses the node's disk image. A temporary mysqld of another lab may run in
// its own mount namespace, which has a copy of every mount. While that process lives, mounting the image again would
// return the file system that was shut down.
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

// FIFREEZE and FITHAW of linux/fs.h.
const (
	ioctlFreeze = 0xc0045877
	ioctlThaw   = 0xc0045878
)

var errNoOwnDisk = errors.New("the node's directory is not its own loop mount: call MoveToLoopDisk first")

// FreezeDisk blocks every write to the node's loopback disk until ThawDisk. Reads and Unix sockets keep working. The
// disk holds all files of the node, including state_dir and the sidecar's log. A blocked process cannot be killed, so
// Stop, Down and PowerCut thaw the disk first.
func (n *Node) FreezeDisk() error {
	if err := n.diskIoctl(ioctlFreeze); err != nil {
		return fmt.Errorf("%s: freeze the disk: %w", n.Name, err)
	}
	n.frozen.Store(true)
	n.cluster.hangInjected.Store(true)
	return nil
}

// ThawDisk undoes FreezeDisk. It does nothing if the disk is not frozen or the node has no loopback disk.
func (n *Node) ThawDisk() error {
	err := n.diskIoctl(ioctlThaw)
	if err != nil && !errors.Is(err, errNoOwnDisk) && !errors.Is(err, unix.EINVAL) { // EINVAL: not frozen
		return fmt.Errorf("%s: thaw the disk: %w", n.Name, err)
	}
	n.frozen.Store(false)
	return nil
}

func (c *Cluster) thawDisks() error {
	var errs []error
	for _, n := range c.Members() {
		errs = append(errs, n.ThawDisk())
	}
	return errors.Join(errs...)
}

// checkThawed returns an error if this process has frozen the node's disk. A write to it would block forever, and the
// cleanup process acts only after this process has exited.
func (n *Node) checkThawed() error {
	if n.frozen.Load() {
		return errors.New("the disk is frozen: call ThawDisk first")
	}
	return nil
}

// diskIoctl sends an ioctl to the file system on the node's loopback disk. It refuses to send it to any other file
// system.
func (n *Node) diskIoctl(request uint) (err error) {
	if !exists(n.diskImage()) {
		return errNoOwnDisk
	}
	dir, err := os.Open(n.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return errNoOwnDisk
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()

	if !storedInImage(dir, n.diskImage()) {
		return errNoOwnDisk
	}
	return unix.IoctlSetInt(int(dir.Fd()), request, 0)
}

// storedInImage reports whether an open file is on a loop device that is backed by image.
func storedInImage(file *os.File, image string) bool {
	var stat unix.Stat_t
	if unix.Fstat(int(file.Fd()), &stat) != nil {
		return false
	}
	path, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/loop/backing_file", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	if err != nil {
		return false
	}
	backing, err := os.Stat(strings.TrimSpace(string(path)))
	if err != nil {
		return false
	}
	own, err := os.Stat(image)
	return err == nil && os.SameFile(backing, own)
}
