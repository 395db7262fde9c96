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

// user is the identity with which a thread accesses files.
type user struct{ uid, gid int }

// userOf returns nil if no change of ids is needed or possible: for root, and if this process is not root.
func userOf(uid, gid uint32) *user {
	if uid == 0 || os.Geteuid() != 0 {
		return nil
	}
	return &user{int(uid), int(gid)}
}

// knownGroups caches the groups by uid. They are read only once, as for any process of that user.
var knownGroups sync.Map

// groups returns the user's supplementary groups. A user without a name, as in some containers, has none.
func (u *user) groups() (gids []int) {
	if cached, ok := knownGroups.Load(u.uid); ok {
		return cached.([]int)
	}

	if entry, err := account.LookupId(strconv.Itoa(u.uid)); err == nil {
		ids, _ := entry.GroupIds()
		for _, id := range ids {
			if gid, err := strconv.Atoi(id); err == nil {
				gids = append(gids, gid)
			}
		}
	}
	knownGroups.Store(u.uid, gids)
	return gids
}

// RunAs runs work with a user's file permissions. Goroutines that work starts do not inherit them.
func RunAs(uid, gid uint32, work func() error) error { return userOf(uid, gid).do(work) }

// do runs work with the user's file system ids on this thread, which drops root's file privileges. Without CAP_SETUID,
// as in the units of earlier releases, the ids do not change, but os.Root still confines the work to the directory.
//
// The thread is restored instead of discarded, because a child process that it has started would die with it.
func (u *user) do(work func() error) error {
	if u == nil {
		return work()
	}
	userGroups := u.groups()

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	ownGroups, err := unix.Getgroups()
	if err != nil {
		return err
	}

	// Any change of ids clears the parent-death signal.
	var deathSignal int32
	_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&deathSignal)), 0)
	defer func() {
		setThreadIDs(os.Geteuid(), os.Getegid(), ownGroups)
		_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(deathSignal), 0, 0, 0)
	}()

	setThreadIDs(u.uid, u.gid, userGroups)
	return work()
}

// setThreadIDs changes the file system ids and the groups of the calling thread only. It uses unix.Setgroups, because
// syscall.Setgroups would change all threads.
func setThreadIDs(uid, gid int, groups []int) {
	_ = unix.Setgroups(groups)
	_ = unix.Setfsgid(gid)
	_ = unix.Setfsuid(uid)
}
