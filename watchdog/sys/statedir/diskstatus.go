package statedir

import (
	"crypto/rand"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// trialBytes is what a rebuild must write before it begins: its journal's reserve.
	trialBytes = 256 << 10
	// trialTime is twice what raft gives a write before the node leaves the group.
	trialTime = 10 * time.Second
)

// IsDiskFull says that a write has failed for want of room, on the disk or within a quota.
func IsDiskFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// DiskStatus is how a state directory takes writes.
type DiskStatus struct {
	Path string
	// Err is why a file could not be written, os.ErrDeadlineExceeded where the disk gave no answer.
	Err error
	// Of the file system; Size and Inodes are 0 where it does not count them.
	Free, Size         int64
	FreeInodes, Inodes uint64
}

// ProbeWrite writes a file into dir and removes it. The numbers of a file system alone do not
// tell: they know nothing of a quota, nor of the blocks that are kept for root.
func ProbeWrite(dir string) DiskStatus {
	tried := make(chan DiskStatus, 1)
	go func() { // no call to a disk can be interrupted
		r := DiskStatus{Path: dir, Err: trial(dir)}
		var fs unix.Statfs_t
		if unix.Statfs(dir, &fs) == nil {
			r.Free, r.Size = int64(fs.Bavail)*int64(fs.Frsize), int64(fs.Blocks)*int64(fs.Frsize)
			r.FreeInodes, r.Inodes = fs.Ffree, fs.Files
		}
		tried <- r
	}()
	select {
	case r := <-tried:
		return r
	case <-time.After(trialTime):
		return DiskStatus{Path: dir, Err: os.ErrDeadlineExceeded}
	}
}

func trial(dir string) error {
	f, err := os.CreateTemp(dir, ".trial.json") // a name that removeHalfWritten knows
	if err != nil {
		return err
	}
	noise := make([]byte, trialBytes) // which no file system compresses
	_, _ = rand.Read(noise)
	if _, err = f.Write(noise); err == nil {
		err = f.Sync()
	}
	if after := errors.Join(f.Close(), Remove(f.Name())); err == nil {
		return after
	}
	return err
}
