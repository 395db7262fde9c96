package checkup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/healing/statedir"
)

const (
	// plenty is the room from which on raft lays its ballast again. Less is little where
	// it is also less than a tenth of the file system, or less than scant.
	plenty = 64 << 20
	// scant is what a start and a rebuild write: ballast, reserve, journal, a snapshot.
	scant = 2 << 20
	// fewInodes are about twice the files that state_dir ever has.
	fewInodes = 64
)

// StateDir is whether the sidecar can write down what it does; spent says that raft has
// used up the ballast that it keeps for a full disk.
func (f *Findings) StateDir(r statedir.Room, spent bool) {
	const id = "state-dir"
	where := "state_dir " + r.Path
	room := fmt.Sprintf("free %s on that file system, or enlarge it: `df -h %s`; remove nothing from state_dir itself", size.Text(plenty), quote.Shell(r.Path))
	inodes := fmt.Sprintf("remove files from that file system, but none from state_dir itself: `df -i %s`", quote.Shell(r.Path))
	fail := func(what, cure string) {
		f.Fail(id, where+" "+what+": no rebuild can keep its journal, and this sidecar drops out of the majority", cure)
	}
	switch {
	case errors.Is(r.Err, syscall.ENOSPC) && r.Inodes > 0 && r.FreeInodes == 0 && r.Free >= scant:
		fail("has no inode left", inodes)
	case errors.Is(r.Err, syscall.ENOSPC):
		fail("is full", room)
	case errors.Is(r.Err, syscall.EDQUOT):
		fail("is over its quota", "raise the quota of its user, group or project: `repquota -augP` shows them")
	case errors.Is(r.Err, syscall.EROFS):
		fail("is read-only", fmt.Sprintf("`findmnt -T %s` and `dmesg` say why: mend the file system and mount it rw; where it is rw there, add the directory to ReadWritePaths= of the sidecar's unit", quote.Shell(r.Path)))
	case errors.Is(r.Err, os.ErrDeadlineExceeded):
		fail("is on a disk that does not answer", "`dmesg` says what is wrong with it")
	case errors.Is(r.Err, fs.ErrNotExist):
		fail("is gone", "mount it again, or have it made anew by `systemctl restart resilver`")
	case r.Err != nil:
		fail(fmt.Sprintf("cannot be written (%v)", r.Err), fmt.Sprintf("see `ls -ld %s` and `dmesg`", quote.Shell(r.Path)))
	case spent:
		f.Warn(id, fmt.Sprintf("%s was full, and the room that was kept for that is spent; %s are free", where, size.Text(r.Free)), room)
	case r.Size > 0 && r.Free < max(scant, min(plenty, r.Size/10)):
		f.Warn(id, fmt.Sprintf("%s is nearly full: %s are free", where, size.Text(r.Free)), room)
	case r.Inodes > 0 && r.FreeInodes < fewInodes:
		f.Warn(id, fmt.Sprintf("%s has but %d inodes left", where, r.FreeInodes), inodes)
	default:
		f.Pass(id, "%s takes writes", where)
	}
}
