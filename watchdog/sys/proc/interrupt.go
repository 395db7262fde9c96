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

// InterruptThread sends a signal to the thread tid of the process pid, so that a poll(2) in which the thread waits
// fails with EINTR. It returns an error and sends nothing if the thread does not belong to that process or has no
// handler for the signal. Without a handler, the signal would kill the process.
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

// caughtSignals returns a bit mask of the signals for which the thread tid of the process pid has a handler. Bit 0 is
// signal 1.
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
