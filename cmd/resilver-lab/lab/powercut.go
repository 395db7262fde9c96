package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// diskOptions make ext4 as forgetful as it can be: nothing is written because
// some seconds have passed, nor because a file was replaced by rename.
const diskOptions = "loop,commit=600,noauto_da_alloc"

// A node's own disk, as an image beside its directory.
func (n *Node) image() string { return n.dir + ".ext4" }

// ownDisk moves a directory onto a disk of its own: directory, image, megabytes.
const ownDisk = `mv "$0" "$0.aside" && mkdir "$0" && truncate -s "$2M" "$1"
mkfs.ext4 -q -F -E lazy_itable_init=1,lazy_journal_init=1 "$1"
mount -o ` + diskOptions + ` "$1" "$0"
cp -a "$0.aside/." "$0" && sync --file-system "$0" && rm -r "$0.aside"`

// OwnDisk puts a node that is at rest on a file system of its own, of at most
// so many megabytes, whose power can be cut. Only root can have it.
func (n *Node) OwnDisk(ctx context.Context, mb int64) error {
	if _, err := output(ctx, "sh", "-ec", ownDisk, n.dir, n.image(), fmt.Sprint(mb)); err != nil {
		return fmt.Errorf("%s: a disk of its own: %w", n.Name, err)
	}
	return nil
}

func (n *Node) mountDisk(ctx context.Context) error {
	_, err := output(ctx, "mount", "-o", diskOptions, n.image(), n.dir)
	return err
}

// PowerCut takes the power from a node with a disk of its own: what was not
// synced is lost, and every process of it dies. The disk is there again when
// it returns, as after a reboot; nothing has been started.
func (n *Node) PowerCut(ctx context.Context) error {
	// As xfstests do it: ext4 drops what it has not
	// committed and writes nothing any more.
	const ext4Shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	dir, err := os.Open(n.dir)
	if err != nil {
		return fmt.Errorf("%s: cut the power: %w", n.Name, err)
	}
	err = unix.IoctlSetPointerInt(int(dir.Fd()), ext4Shutdown, noLogFlush)
	if err := errors.Join(err, dir.Close()); err != nil {
		return fmt.Errorf("%s: cut the power: %w", n.Name, err)
	}
	if err := n.cluster.killStrays(ctx, n); err != nil {
		return err
	}
	err = WaitFor(ctx, time.Minute, n.Name+"'s disk to be free", func(context.Context) (bool, string) {
		err := unix.Unmount(n.dir, 0)
		return err == nil, fmt.Sprint(err)
	})
	if err != nil {
		return err
	}
	if err := n.diskReleased(ctx); err != nil {
		return err
	}
	return n.mountDisk(ctx)
}

// diskReleased waits until no process has the disk mounted. A private server of
// another lab may run in a mount namespace of its own, with a copy of all mounts
// in it: as long as it lives, to mount the disk gives the dead file system again.
func (n *Node) diskReleased(ctx context.Context) error {
	return WaitFor(ctx, 3*time.Minute, n.Name+"'s disk to be mounted nowhere", func(context.Context) (bool, string) {
		loops, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
		for _, loop := range loops {
			if image, err := os.ReadFile(loop); err == nil && strings.TrimSpace(string(image)) == n.image() {
				return false, "it is behind " + loop
			}
		}
		return err == nil, fmt.Sprint(err)
	})
}
