package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/watchdog/sys/statedir"
)

const (
	// ampleSpace is the free space at which Raft restores its reserve. Less causes a warning if it is also less than
	// a tenth of the file system, or less than minSpace.
	ampleSpace = 64 << 20
	// minSpace covers what a start and a rebuild write: the reserves of Raft and the journal, the journal itself, and a
	// snapshot.
	minSpace = 2 << 20
	// minInodes is about twice the number of files that state_dir ever holds.
	minInodes = 64
)

// CheckStateDir adds a finding on the sidecar's state directory. The parameter disk holds the result of a test write
// there. The finding is a failure if the write failed, and a warning if space or inodes are running out. reserveUsed
// means that Raft has used up the space that it reserves for a full disk.
func (f *Findings) CheckStateDir(disk statedir.DiskStatus, reserveUsed bool) {
	const id = "state-dir"

	subject := "state_dir " + disk.Path
	freeSpace := fmt.Sprintf("free %s on that file system or enlarge it (see `df -h %s`); do not delete anything in state_dir", size.Text(ampleSpace), quote.Shell(disk.Path))
	freeInodes := fmt.Sprintf("delete files on that file system (see `df -i %s`), but none in state_dir", quote.Shell(disk.Path))
	fail := func(problem, hint string) {
		f.Fail(id, subject+" "+problem+": rebuilds cannot write their journal, and the sidecar does not count towards quorum", hint)
	}

	switch {
	case errors.Is(disk.Err, syscall.ENOSPC) && disk.Inodes > 0 && disk.FreeInodes == 0 && disk.Free >= minSpace:
		fail("has no inodes left", freeInodes)
	case errors.Is(disk.Err, syscall.ENOSPC):
		fail("is full", freeSpace)
	case errors.Is(disk.Err, syscall.EDQUOT):
		fail("is over its quota", "raise the user, group or project quota (see `repquota -augP`)")
	case errors.Is(disk.Err, syscall.EROFS):
		fail("is read-only", fmt.Sprintf("find the cause with `findmnt -T %s` and `dmesg`, repair the file system and mount it rw; if it is already rw, add the directory to ReadWritePaths= in the sidecar's unit", quote.Shell(disk.Path)))
	case errors.Is(disk.Err, os.ErrDeadlineExceeded):
		fail("is on a disk that is not responding", "check `dmesg` for disk errors")
	case errors.Is(disk.Err, fs.ErrNotExist):
		fail("does not exist", "mount it again, or run `systemctl restart resilver` to recreate it")
	case disk.Err != nil:
		fail(fmt.Sprintf("cannot be written (%v)", disk.Err), fmt.Sprintf("see `ls -ld %s` and `dmesg`", quote.Shell(disk.Path)))
	case reserveUsed:
		f.Warn(id, fmt.Sprintf("%s ran full, and its reserved space is used up; %s free", subject, size.Text(disk.Free)), freeSpace)
	case disk.Size > 0 && disk.Free < max(minSpace, min(ampleSpace, disk.Size/10)):
		f.Warn(id, fmt.Sprintf("%s is nearly full: %s free", subject, size.Text(disk.Free)), freeSpace)
	case disk.Inodes > 0 && disk.FreeInodes < minInodes:
		f.Warn(id, fmt.Sprintf("%s has only %d inodes left", subject, disk.FreeInodes), freeInodes)
	default:
		f.Pass(id, "%s is writable", subject)
	}
}
