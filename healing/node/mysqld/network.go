package mysqld

import (
	"context"
	"os"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// OtherNetwork: the server reaches its source from another network than this
// process, or may do so, and may be let in where we are not. Of a dead one it
// was seen while it ran.
func (m *Instance) OtherNetwork(ctx context.Context, self state.Observation, dead bool) bool {
	if dead {
		last, err := m.LastSeen()
		return err != nil || !last.SameNetNamespace
	}
	pid, err := m.PID(ctx, self)
	return err != nil || !sharesNetNamespace(pid)
}

// sharesNetNamespace says that a process is in our network namespace. Its link
// /proc/PID/ns/net wants CAP_SYS_PTRACE; this file is one for each namespace,
// and open to all (tried on Linux 6.18).
func sharesNetNamespace(pid int) bool {
	theirs, err := os.Stat(proc.Path(pid, "net/dev"))
	if err != nil {
		return false
	}
	ours, err := os.Stat("/proc/self/net/dev")
	return err == nil && os.SameFile(theirs, ours)
}
