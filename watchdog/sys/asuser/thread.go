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

// userOf returns the identity with which to access the files of uid and gid. It returns nil, which stands for this
// process's own identity, if uid is root, or if this process is not root and so cannot change its ids.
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

// RunAs runs work with the file permissions of uid and gid. If this process is not root, work runs with the process's
// own permissions. Goroutines that work starts do not inherit the changed permissions.
func RunAs(uid, gid uint32, work func() error) error { return userOf(uid, gid).do(work) }

// do runs work with the file permissions of u instead of root's, by changing the file system ids of the calling thread.
// If u is nil, it only calls work. Changing the ids needs CAP_SETUID, which the systemd units of earlier releases lack.
// Without it the ids stay the same, but the methods of [Dir] are still confined to their directory by os.Root.
//
// Afterwards the thread's ids are restored. The thread cannot be discarded instead, because any child process that was
// started from it would then get its parent-death signal.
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
