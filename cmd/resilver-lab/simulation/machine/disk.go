//go:build simulation

package machine

import (
	"os"
	"strings"
	"syscall"
	"time"
)

// Disk is a file system of a host. Reads always succeed, as if from the page cache.
type Disk struct {
	// SyncTime is the longest that a sync takes.
	SyncTime time.Duration

	host      *Host
	dir       string
	fullUntil time.Time
	hungUntil time.Time
}

// AddDisk makes everything in dir one file system.
func (h *Host) AddDisk(dir string) *Disk {
	d := &Disk{SyncTime: 2 * time.Millisecond, host: h, dir: dir}
	h.disks = append(h.disks, d)
	return d
}

// Fill makes writes fail with ENOSPC for a time.
func (d *Disk) Fill(duration time.Duration) { d.fullUntil = Now().Add(duration) }

// Hang makes writes block for a time.
func (d *Disk) Hang(duration time.Duration) { d.hungUntil = Now().Add(duration) }

// Works reports whether the disk is neither full nor hung.
func (d *Disk) Works() bool { return !d.isFull() && !Now().Before(d.hungUntil) }

func (d *Disk) isFull() bool { return d != nil && Now().Before(d.fullUntil) }

// diskOf returns the disk that holds a path of the calling process, or nil.
func diskOf(path string) *Disk {
	if p := Current(); p != nil {
		for _, d := range p.Host.disks {
			if rest, inside := strings.CutPrefix(path, d.dir); inside && (rest == "" || rest[0] == '/') {
				return d
			}
		}
	}
	return nil
}

// wait blocks while the disk hangs. d may be nil.
func (d *Disk) wait() {
	for d != nil && Now().Before(d.hungUntil) {
		time.Sleep(d.hungUntil.Sub(Now()))
	}
}

// allocate waits for the disk, and fails if it is full. d may be nil.
func (d *Disk) allocate(operation, path string) error {
	if d.wait(); d.isFull() {
		return &os.PathError{Op: operation, Path: path, Err: syscall.ENOSPC}
	}
	return nil
}

// commit precedes an operation that makes a change visible or durable. The test may inject a fault there. d may be nil.
func (d *Disk) commit(operation, path string) {
	if d == nil {
		return
	}
	m := d.host.m
	if m.BeforeWrite != nil {
		m.BeforeWrite(Current(), operation, path)
	}
	time.Sleep(between(m.rand, d.SyncTime/20, d.SyncTime))
	d.wait()
}

// unsyncedFile is a file that has grown since its last sync.
type unsyncedFile struct {
	path       string
	syncedSize int64
}

func inodeOf(info os.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// beforeAppend remembers the size to which a power failure cuts the file.
func (h *Host) beforeAppend(file *os.File) {
	if info, err := file.Stat(); err == nil {
		if _, known := h.unsynced[inodeOf(info)]; !known {
			h.unsynced[inodeOf(info)] = unsyncedFile{file.Name(), info.Size()}
		}
	}
}

func (h *Host) afterSync(file *os.File) {
	if info, err := file.Stat(); err == nil {
		delete(h.unsynced, inodeOf(info))
	}
}

func (h *Host) afterRename(path string) {
	if info, err := os.Lstat(path); err == nil {
		if file, known := h.unsynced[inodeOf(info)]; known {
			h.unsynced[inodeOf(info)] = unsyncedFile{path, file.syncedSize}
		}
	}
}

// loseUnsynced drops what was appended to files since their last sync. Directories and overwritten bytes survive.
func (h *Host) loseUnsynced() {
	for inode, file := range h.unsynced {
		if info, err := os.Lstat(file.path); err == nil && inodeOf(info) == inode && info.Size() > file.syncedSize {
			_ = os.Truncate(file.path, file.syncedSize)
		}
	}
	clear(h.unsynced)
}

// closeFiles releases the files and locks of a process that has ended.
func (p *Process) closeFiles() {
	for file := range p.files {
		_ = syscall.Flock(int(file.Fd()), syscall.LOCK_UN) // a memory mapping would keep the lock
		_ = file.Close()
	}
}
