package liveness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/safefile"
)

// Disk is the access to file systems that a [CommitMonitor] needs.
type Disk interface {
	// Device returns the device of a directory. It may block for ever.
	Device(dir string) (device uint64, ok bool)
	// WriteAndSync returns once the directory's file system has completed or refused a synced write. It may block for
	// ever.
	WriteAndSync(dir string) error
	// SectorsWritten returns a value that changes whenever the device completes a write; empty if unknown.
	SectorsWritten(device uint64) string
}

// diskWrite is one test of a server's file systems. No deadline interrupts a call to a hung disk, so the test runs in
// its own goroutine, which nobody waits for.
type diskWrite struct {
	disk Disk

	mu         sync.Mutex
	done       bool
	dir        string // being tested now
	device     uint64 // of dir; 0 if not known yet
	sectors    string
	progressAt time.Time
}

// startDiskWrite starts a test write in the background on each device that holds one of dirs, to find out whether a
// disk hangs.
func startDiskWrite(ctx context.Context, disk Disk, dirs []string) *diskWrite {
	w := &diskWrite{disk: disk, progressAt: time.Now()}
	go w.run(ctx, dirs)
	return w
}

// run makes a synced test write on each device that holds one of dirs, and then sets w.done. A write that ends in an I/O
// error has not completed, and is repeated: mysqld can outlive its disk. Full and read-only disks have their own conditions.
func (w *diskWrite) run(ctx context.Context, dirs []string) {
	tested := map[uint64]bool{}
	for _, dir := range dirs {
		w.begin(dir, 0) // looking up the device may hang too
		device, ok := w.disk.Device(dir)
		if !ok || tested[device] {
			continue
		}
		tested[device] = true
		w.begin(dir, device)
		for errors.Is(w.disk.WriteAndSync(dir), unix.EIO) {
			if retry.Wait(ctx, time.Second) != nil {
				return
			}
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.done = true
}

// begin records that the test write has moved on to the directory dir, which counts as progress. device is 0 if not
// known yet.
func (w *diskWrite) begin(dir string, device uint64) {
	sectors := w.disk.SectorsWritten(device)

	w.mu.Lock()
	defer w.mu.Unlock()
	w.dir = dir
	w.device = device
	w.sectors = sectors
	w.progressAt = time.Now()
}

func (w *diskWrite) finished() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done
}

// lastProgress returns the directory of the current test write, and when its disk last made progress. That time is now
// if all test writes have finished. An fsync can queue behind gigabytes of other writes, so any write that the device
// completes counts as progress.
func (w *diskWrite) lastProgress() (dir string, since time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.done {
		return w.dir, time.Now()
	}
	if sectors := w.disk.SectorsWritten(w.device); sectors != w.sectors {
		w.sectors = sectors
		w.progressAt = time.Now()
	}
	return w.dir, w.progressAt
}

// HostDisk implements [Disk] with the file systems of this host.
type HostDisk struct{}

// Device returns the number of the device that holds dir, or false if stat fails for another reason than the disk.
func (HostDisk) Device(dir string) (device uint64, ok bool) {
	var stat unix.Stat_t
	err := unix.Stat(dir, &stat)
	return stat.Dev, err == nil || errors.Is(err, unix.EIO)
}

// WriteAndSync writes and syncs one byte in dir, and so blocks while the disk hangs. The file has no name, so nothing
// is left in the directory. An fsync alone would not do, because it succeeds on a frozen file system.
func (HostDisk) WriteAndSync(dir string) error {
	file, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		// NFS does not support unnamed files. Statfs tests it instead, because that call goes to the NFS server.
		return errors.Join(err, unix.Statfs(dir, new(unix.Statfs_t)))
	}
	defer func() { _ = file.Close() }()

	if _, err := file.Write([]byte{0}); err != nil {
		return err
	}
	return file.Sync()
}

// sectorsWrittenField is the index of that counter in a block device's stat file; see the kernel's block/stat.rst.
const sectorsWrittenField = 6

const maxStatSize = 1 << 16

// SectorsWritten returns the kernel's count of sectors written to a block device, as text. It returns "" if there is no
// such counter, as with Btrfs, ZFS and NFS.
func (HostDisk) SectorsWritten(device uint64) string {
	stat, err := safefile.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(device), unix.Minor(device)), maxStatSize)
	fields := strings.Fields(string(stat))
	if err != nil || len(fields) <= sectorsWrittenField {
		return ""
	}
	return fields[sectorsWrittenField]
}
