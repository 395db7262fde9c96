package stall

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
)

// usage is what a process and its descendants have done since they started.
type usage struct {
	pid          int // 0 if there is no such process
	bytes        int64
	hasIO        bool // bytes is known
	cpu          time.Duration
	waitsForDisk bool
}

// readUsage returns the total I/O bytes and CPU time of the process pid and its descendants. If checkThreads is true,
// it also checks whether any of their threads is waiting for a disk.
func readUsage(pid int, checkThreads bool) usage {
	if pid <= 0 {
		return usage{}
	}

	total := usage{hasIO: true}
	for _, member := range processTree(pid) {
		process, err := procfs.NewProc(member)
		if err != nil {
			continue
		}
		stat, err := process.Stat()
		if err != nil {
			continue
		}

		bytes, err := readIO(process)
		total.pid = pid
		total.bytes += bytes
		total.hasIO = total.hasIO && err == nil
		total.cpu += time.Duration(stat.CPUTime() * float64(time.Second))
		total.waitsForDisk = total.waitsForDisk || checkThreads && waitsForDisk(member)
	}
	return total
}

// processTree returns pid and the PIDs of its descendants. It follows only the children of each process's main thread,
// which is enough to find a mysqld that a wrapper script has started.
func processTree(pid int) []int {
	pids := []int{pid}
	children, _ := os.ReadFile(proc.Path(pid, "task/"+strconv.Itoa(pid)+"/children"))
	for field := range strings.FieldsSeq(string(children)) {
		if child, err := strconv.Atoi(field); err == nil {
			pids = append(pids, processTree(child)...)
		}
	}
	return pids
}

// readIO returns the number of bytes that a process has read and written. If the kernel refuses to show the counters,
// it tries again as the process's owner. Without CAP_SYS_PTRACE, the kernel shows them only to a reader that has the
// same user and all of the process's capabilities.
func readIO(process procfs.Proc) (int64, error) {
	counters, err := process.IO()
	if err != nil {
		uid, gid, ownerErr := proc.Owner(process.PID)
		if ownerErr != nil {
			return 0, ownerErr
		}
		err = asuser.RunAs(uid, gid, func() (err error) {
			counters, err = process.IO()
			return err
		})
	}

	// RChar and WChar miss asynchronous and memory-mapped I/O. ReadBytes and WriteBytes miss what the page cache serves.
	return int64(max(counters.RChar, counters.ReadBytes) + max(counters.WChar, counters.WriteBytes)), err
}

// waitsForDisk reports whether any thread of the process pid is in uninterruptible sleep. That is the only sign of
// activity during a long fsync, in which no I/O or CPU counter moves.
func waitsForDisk(pid int) bool {
	threads, _ := procfs.AllThreads(pid)
	return slices.ContainsFunc(threads, func(thread procfs.Proc) bool {
		stat, err := thread.Stat()
		return err == nil && stat.State == "D"
	})
}
