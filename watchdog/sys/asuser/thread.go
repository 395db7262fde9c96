package asuser

import (
	"os"
	account "os/user"
	"runtime"
	"strconv"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// user is whom a thread works for.
type user struct{ uid, gid int }

// userOf is nil where this process is that user, or can be no other.
func userOf(uid, gid uint32) *user {
	if uid == 0 || os.Geteuid() != 0 {
		return nil
	}
	return &user{int(uid), int(gid)}
}

// knownGroups are those of each user, read once as for any process of that user's.
var knownGroups sync.Map

// groups has none for a user without a name, as in some containers.
func (u *user) groups() (out []int) {
	if known, is := knownGroups.Load(u.uid); is {
		return known.([]int)
	}
	if named, err := account.LookupId(strconv.Itoa(u.uid)); err == nil {
		ids, _ := named.GroupIds()
		for _, id := range ids {
			if n, err := strconv.Atoi(id); err == nil {
				out = append(out, n)
			}
		}
	}
	knownGroups.Store(u.uid, out)
	return out
}

// As has work done with the rights at files that a user has. It must start no goroutine that
// is to have them too.
func As(uid, gid uint32, work func() error) error { return userOf(uid, gid).do(work) }

// do lends this thread the user's ids, which takes root's rights at files from it. A process
// without CAP_SETUID, as in the units of earlier releases, stays who it is: os.Root keeps it
// in the directory all the same.
//
// The thread is given back, and not ended: a child that it has started would die with it.
func (u *user) do(work func() error) error {
	if u == nil {
		return work()
	}
	theirs := u.groups()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	ours, err := unix.Getgroups()
	if err != nil {
		return err
	}
	// The kernel forgets with any change of ids which signal the parent's death is to send.
	var deathSignal int32
	_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&deathSignal)), 0)
	defer func() {
		become(os.Geteuid(), os.Getegid(), ours)
		_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(deathSignal), 0, 0, 0)
	}()
	become(u.uid, u.gid, theirs)
	return work()
}

// become changes this thread alone: unix.Setgroups is the kernel's call, while that of package
// syscall changes all threads.
func become(uid, gid int, groups []int) {
	_, _, _ = unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid)
}
