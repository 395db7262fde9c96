package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// FIFREEZE and FITHAW of linux/fs.h.
const (
	ioctlFreeze = 0xc0045877
	ioctlThaw   = 0xc0045878
)

var errNoOwnDisk = errors.New("the node's directory is not its own loop mount: call OwnDisk first")

// FreezeDisk blocks every write to the node's OwnDisk until ThawDisk. Reads and Unix sockets keep
// working. The disk holds all files of the node, including state_dir and the sidecar's log.
// A blocked process cannot be killed, so Stop, Down and PowerCut thaw the disk first.
func (n *Node) FreezeDisk() error {
	if err := n.diskIoctl(ioctlFreeze); err != nil {
		return fmt.Errorf("%s: freeze the disk: %w", n.Name, err)
	}
	n.frozen.Store(true)
	n.cluster.hangInjected.Store(true)
	return nil
}

// ThawDisk undoes FreezeDisk. It does nothing if the disk is not frozen or the node has no OwnDisk.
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

// checkThawed keeps this process from writing to a disk that it froze. The write would block
// forever, and the janitor only cleans up after this process has exited.
func (n *Node) checkThawed() error {
	if n.frozen.Load() {
		return errors.New("the disk is frozen: call ThawDisk first")
	}
	return nil
}

// diskIoctl sends a request to the node's OwnDisk, and never to another file system.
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
