package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/prometheus/procfs"
)

const (
	// poolChunk is the smallest buffer pool for recovery. MySQL rounds any other size up to a multiple of it.
	poolChunk = 128 << 20
	// maxRecoveryPool stays below the 1000 chunks that MySQL recommends at most.
	maxRecoveryPool = 64 << 30
	// poolPerRedoByte allows for redo records being much smaller than the pages that they change. A pool that is
	// larger than needed only takes longer to initialise.
	poolPerRedoByte = 32
)

// redoFiles matches the redo log in a clone that CLONE, mariadb-backup or XtraBackup has made.
var redoFiles = []string{"#innodb_redo/*", "ib_logfile*", "xtrabackup_logfile"}

// RecoveryMemory returns the size of the buffer pool with which to apply the redo log of the clone in dir. It is at
// least 128 MiB. spare, which may be nil, is called only if more would help; see [SpareMemory].
func RecoveryMemory(dir string, spare func() int64) int64 {
	wanted := min(redoBytes(os.DirFS(dir))*poolPerRedoByte, maxRecoveryPool)
	if wanted < 2*poolChunk || spare == nil {
		return poolChunk
	}
	return max(min(wanted, spare())/poolChunk, 1) * poolChunk
}

func redoBytes(dir fs.FS) (total int64) {
	for _, pattern := range redoFiles {
		names, _ := fs.Glob(dir, pattern)
		for _, name := range names {
			if info, err := fs.Lstat(dir, name); err == nil {
				total += min(info.Size(), maxRecoveryPool)
			}
		}
	}
	return total
}

// LiveMemory describes the live mysqld, beside which recovery runs.
type LiveMemory struct {
	BufferPool int64 // innodb_buffer_pool_size; 0 if unknown
	PID        int   // 0 if unknown
}

// SpareMemory returns how large a buffer pool fits into the host and this process's control groups, even if the live
// server fills its own meanwhile.
func SpareMemory(live LiveMemory) (int64, error) {
	available, err := hostMemoryAvailable()
	if err != nil {
		return 0, fmt.Errorf("read the available memory: %w", err)
	}
	left, limit, err := MemoryAvailable()
	if err != nil {
		return 0, err
	}
	if limit > 0 {
		available = min(available, left)
	}
	return computeSpareMemory(available, live.BufferPool, residentMemory(live.PID)), nil
}

// computeSpareMemory divides the available memory, given the live server's buffer pool and what that server already occupies.
func computeSpareMemory(available, livePool, liveResident int64) int64 {
	available -= MemoryRequired("mysql") // the larger of the engines' overheads
	if livePool == 0 {
		return max(available/8, 0) // the live server may start, with a pool of any size
	}

	// The live server needs about a tenth more than its pool. Half of the rest stays free for its sessions and for
	// the page cache.
	growth := max(livePool+livePool/10-liveResident, 0)
	return max((available-growth)/2, 0)
}

func hostMemoryAvailable() (int64, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	info, err := proc.Meminfo()
	if err != nil {
		return 0, err
	}
	if info.MemAvailableBytes == nil {
		return 0, errors.New("/proc/meminfo has no MemAvailable")
	}
	return int64(*info.MemAvailableBytes), nil
}

// residentMemory returns the anonymous memory of a process that is in RAM, or 0 if it is unknown.
func residentMemory(pid int) int64 {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0
	}
	status, err := process.NewStatus()
	if err != nil {
		return 0
	}
	return int64(status.RssAnon)
}
