package proc

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// sigSetXID is the signal with which glibc applies setuid(2) to all threads; see nptl(7). glibc handles it in every
// threaded program, does not let the program block it, and ignores it if another process has sent it.
const sigSetXID = unix.Signal(33)

// InterruptThread makes a poll(2) in which a thread of another process waits fail with EINTR. It sends nothing unless
// the thread belongs to that process and has a handler for the signal, which would otherwise kill the process.
func InterruptThread(pid, tid int) error {
	caught, err := caughtSignals(pid, tid)
	if err != nil {
		return fmt.Errorf("interrupt thread %d of process %d: %w", tid, pid, err)
	}
	if caught&(1<<(sigSetXID-1)) == 0 {
		return fmt.Errorf("interrupt thread %d of process %d: it does not handle signal %d", tid, pid, sigSetXID)
	}
	if err := unix.Tgkill(pid, tid, sigSetXID); err != nil {
		return fmt.Errorf("interrupt thread %d of process %d: %w", tid, pid, err)
	}
	return nil
}

// caughtSignals returns the signals that have a handler. Bit 0 is signal 1.
func caughtSignals(pid, tid int) (uint64, error) {
	status, err := os.ReadFile(Path(pid, "task/"+strconv.Itoa(tid)+"/status"))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(status)) {
		if mask, found := strings.CutPrefix(line, "SigCgt:"); found {
			return strconv.ParseUint(strings.TrimSpace(mask), 16, 64)
		}
	}
	return 0, nil
}
