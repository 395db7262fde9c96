package statedir

import (
	"cmp"
	"crypto/rand"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// probeBytes is what a rebuild must write before it begins: its journal's reserve.
	probeBytes = 256 << 10
	// probeTimeout is twice as long as Raft waits for a write before the node leaves the cluster.
	probeTimeout = 10 * time.Second
)

// IsDiskFull reports whether a write failed because the disk or a quota is full.
func IsDiskFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// DiskStatus is the result of [ProbeWrite].
type DiskStatus struct {
	Path string
	// Err is why a file could not be written. It is os.ErrDeadlineExceeded if the disk did not respond.
	Err error
	// These describe the file system. Size and Inodes are 0 if it does not report them.
	Free, Size         int64
	FreeInodes, Inodes uint64
}

// ProbeWrite tests whether dir accepts writes, by creating and removing a file. The free space alone would not show
// that, because it ignores quotas and the blocks reserved for root.
func ProbeWrite(dir string) DiskStatus {
	result := make(chan DiskStatus, 1)
	go func() { // a system call that waits for a disk cannot be interrupted
		status := DiskStatus{Path: dir, Err: writeProbeFile(dir)}
		var fs unix.Statfs_t
		if unix.Statfs(dir, &fs) == nil {
			status.Free = int64(fs.Bavail) * int64(fs.Frsize)
			status.Size = int64(fs.Blocks) * int64(fs.Frsize)
			status.FreeInodes = fs.Ffree
			status.Inodes = fs.Files
		}
		result <- status
	}()

	select {
	case status := <-result:
		return status
	case <-time.After(probeTimeout):
		return DiskStatus{Path: dir, Err: os.ErrDeadlineExceeded}
	}
}

// writeProbeFile tests dir by writing and syncing a temporary file of probeBytes, which it then removes.
func writeProbeFile(dir string) error {
	f, err := os.CreateTemp(dir, ".trial.json") // the name matches tempFileName, so Lock removes a leftover file
	if err != nil {
		return err
	}

	random := make([]byte, probeBytes) // no file system can compress it
	_, _ = rand.Read(random)
	if _, err = f.Write(random); err == nil {
		err = f.Sync()
	}

	cleanupErr := errors.Join(f.Close(), Remove(f.Name()))
	return cmp.Or(err, cleanupErr)
}
