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

// readUsage samples a process tree. It sets waitsForDisk only if checkThreads is set.
func readUsage(pid int, checkThreads bool) usage {
	if pid <= 0 {
		return usage{}
	}

	total := usage{hasIO: true}
	for _, member := range tree(pid) {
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

// tree returns pid and the descendants of its main thread, which is where a wrapper script has mysqld.
func tree(pid int) []int {
	pids := []int{pid}
	children, _ := os.ReadFile(proc.Path(pid, "task/"+strconv.Itoa(pid)+"/children"))
	for field := range strings.FieldsSeq(string(children)) {
		if child, err := strconv.Atoi(field); err == nil {
			pids = append(pids, tree(child)...)
		}
	}
	return pids
}

// readIO returns the bytes that a process has read and written. Without CAP_SYS_PTRACE, the kernel shows them only to
// the process's own user, and only if that reader has all of the process's capabilities.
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

	// The character counts miss asynchronous and memory-mapped I/O, and the others miss the page cache.
	return int64(max(counters.RChar, counters.ReadBytes) + max(counters.WChar, counters.WriteBytes)), err
}

// waitsForDisk reports whether a thread is in uninterruptible sleep. No counter moves during a long fsync.
func waitsForDisk(pid int) bool {
	threads, _ := procfs.AllThreads(pid)
	return slices.ContainsFunc(threads, func(thread procfs.Proc) bool {
		stat, err := thread.Stat()
		return err == nil && stat.State == "D"
	})
}
