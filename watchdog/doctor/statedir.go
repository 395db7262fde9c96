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
	// ampleSpace is the room from which on raft lays its ballast again. Less is little where
	// it is also less than a tenth of the file system, or less than scant.
	ampleSpace = 64 << 20
	// minSpace is what a start and a rebuild write: ballast, reserve, journal, a snapshot.
	minSpace = 2 << 20
	// minInodes are about twice the files that state_dir ever has.
	minInodes = 64
)

// StateDir is whether the sidecar can write down what it does; spent says that raft has
// used up the ballast that it keeps for a full disk.
func (f *Findings) StateDir(r statedir.DiskStatus, spent bool) {
	const id = "state-dir"
	where := "state_dir " + r.Path
	room := fmt.Sprintf("free %s on that file system or enlarge it (see `df -h %s`); do not delete anything in state_dir", size.Text(ampleSpace), quote.Shell(r.Path))
	inodes := fmt.Sprintf("delete files on that file system (see `df -i %s`), but none in state_dir", quote.Shell(r.Path))
	fail := func(what, cure string) {
		f.Fail(id, where+" "+what+": rebuilds cannot write their journal, and the sidecar does not count towards quorum", cure)
	}
	switch {
	case errors.Is(r.Err, syscall.ENOSPC) && r.Inodes > 0 && r.FreeInodes == 0 && r.Free >= minSpace:
		fail("has no inodes left", inodes)
	case errors.Is(r.Err, syscall.ENOSPC):
		fail("is full", room)
	case errors.Is(r.Err, syscall.EDQUOT):
		fail("is over its quota", "raise the user, group or project quota (see `repquota -augP`)")
	case errors.Is(r.Err, syscall.EROFS):
		fail("is read-only", fmt.Sprintf("find the cause with `findmnt -T %s` and `dmesg`, repair the file system and mount it rw; if it is already rw, add the directory to ReadWritePaths= in the sidecar's unit", quote.Shell(r.Path)))
	case errors.Is(r.Err, os.ErrDeadlineExceeded):
		fail("is on a disk that is not responding", "check `dmesg` for disk errors")
	case errors.Is(r.Err, fs.ErrNotExist):
		fail("does not exist", "mount it again, or run `systemctl restart resilver` to recreate it")
	case r.Err != nil:
		fail(fmt.Sprintf("cannot be written (%v)", r.Err), fmt.Sprintf("see `ls -ld %s` and `dmesg`", quote.Shell(r.Path)))
	case spent:
		f.Warn(id, fmt.Sprintf("%s ran full, and its reserved space is used up; %s free", where, size.Text(r.Free)), room)
	case r.Size > 0 && r.Free < max(minSpace, min(ampleSpace, r.Size/10)):
		f.Warn(id, fmt.Sprintf("%s is nearly full: %s free", where, size.Text(r.Free)), room)
	case r.Inodes > 0 && r.FreeInodes < minInodes:
		f.Warn(id, fmt.Sprintf("%s has only %d inodes left", where, r.FreeInodes), inodes)
	default:
		f.Pass(id, "%s is writable", where)
	}
}
