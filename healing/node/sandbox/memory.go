package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

// MemoryRequired returns how many bytes of memory a temporary mysqld needs in addition to the live server's. The figure
// is for a mysqld that validates a clone with the smallest buffer pool, 128 MiB. MySQL 9.7 used 240 MB while that pool
// was still empty.
func MemoryRequired(flavor string) int64 {
	if flavor == "mysql" {
		return 400 << 20
	}
	return 200 << 20
}

// cgroupHierarchy names the memory files of one version of control groups. Version 2 has a single hierarchy for all
// controllers, and version 1 has a separate one for memory.
type cgroupHierarchy struct {
	dir        string
	limitFile  string
	usageFile  string
	cacheStats []string // the entries of memory.stat that count page cache, which the kernel can reclaim
}

var (
	cgroupV2 = cgroupHierarchy{
		dir:        "sys/fs/cgroup",
		limitFile:  "memory.max",
		usageFile:  "memory.current",
		cacheStats: []string{"active_file", "inactive_file"},
	}
	cgroupV1 = cgroupHierarchy{
		dir:        "sys/fs/cgroup/memory",
		limitFile:  "memory.limit_in_bytes",
		usageFile:  "memory.usage_in_bytes",
		cacheStats: []string{"total_active_file", "total_inactive_file"},
	}
)

// MemoryAvailable returns how many more bytes this process and its children can use before they hit a memory limit of
// their control groups, at which the kernel kills a process. limit is the smallest of those limits. Both results are 0
// if there is no limit, which is usual outside containers.
func MemoryAvailable() (left, limit int64, err error) { return cgroupMemoryLeft(os.DirFS("/")) }

// cgroupMemoryLeft returns how many more bytes this process can use within the memory limits of its control groups, and
// the smallest of those limits. Both are 0 if there is no limit. It reads /proc and /sys from root.
func cgroupMemoryLeft(root fs.FS) (left, limit int64, err error) {
	cgroups, err := fs.ReadFile(root, "proc/self/cgroup")
	if errors.Is(err, fs.ErrNotExist) {
		return 0, 0, nil // the kernel has no control groups
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read the control groups of this process: %w", err)
	}

	left, limit = math.MaxInt64, math.MaxInt64
	for line := range strings.Lines(string(cgroups)) {
		hierarchy, group, ok := parseMemoryCgroup(line)
		if !ok {
			continue
		}

		// Every ancestor's limit applies. In a container, the path may be the host's, and not exist here.
		for ; ; group = path.Dir(group) {
			groupLimit, groupFree, err := hierarchy.readMemory(root, path.Join(hierarchy.dir, group))
			if err != nil {
				return 0, 0, err
			}
			left = min(left, groupFree)
			limit = min(limit, groupLimit)
			if group == "/" {
				break
			}
		}
	}

	if limit == math.MaxInt64 {
		return 0, 0, nil
	}
	return max(left, 0), limit, nil
}

// parseMemoryCgroup parses an ID:CONTROLLERS:PATH line of /proc/self/cgroup. ok is false unless that group can limit
// memory.
func parseMemoryCgroup(line string) (hierarchy cgroupHierarchy, group string, ok bool) {
	fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
	if len(fields) != 3 {
		return cgroupHierarchy{}, "", false
	}

	group = filepath.Clean("/" + fields[2])
	switch fields[1] {
	case "":
		return cgroupV2, group, true
	case "memory":
		return cgroupV1, group, true
	}
	return cgroupHierarchy{}, "", false
}

// cgroupV1Unlimited is a lower bound of the limit that cgroup version 1 reports for a group without one.
const cgroupV1Unlimited = 1 << 60

// readMemory returns the memory limit of the control group in dir, and how much of it is unused or reclaimable. Both are
// math.MaxInt64 if the group has no limit or does not exist.
func (h cgroupHierarchy) readMemory(root fs.FS, dir string) (limit, free int64, err error) {
	limitText, err := fs.ReadFile(root, path.Join(dir, h.limitFile))
	if errors.Is(err, fs.ErrNotExist) || err == nil && strings.TrimSpace(string(limitText)) == "max" {
		return math.MaxInt64, math.MaxInt64, nil
	}
	limit, limitErr := parseNumber(limitText, err)
	if limitErr == nil && limit >= cgroupV1Unlimited {
		return math.MaxInt64, math.MaxInt64, nil
	}

	usage, usageErr := parseNumber(fs.ReadFile(root, path.Join(dir, h.usageFile)))
	stats, statsErr := fs.ReadFile(root, path.Join(dir, "memory.stat"))
	if err := errors.Join(limitErr, usageErr, statsErr); err != nil {
		return 0, 0, fmt.Errorf("read the memory limit in %s: %w", dir, err)
	}

	free = limit - usage
	for line := range strings.Lines(string(stats)) {
		name, value, _ := strings.Cut(line, " ")
		if !slices.Contains(h.cacheStats, name) {
			continue
		}
		cached, err := parseNumber([]byte(value), nil)
		if err != nil {
			return 0, 0, err
		}
		free += cached
	}
	return limit, free, nil
}

// parseNumber parses the result of reading a file that holds one integer. It passes a read error through.
func parseNumber(text []byte, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
}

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

// RecoveryMemory returns the size of the buffer pool with which to apply the redo log of the clone in dir. The size
// grows with the redo log, and is at least 128 MiB. spare returns how much memory is available for the pool (see
// [SpareMemory]), and is called only if a larger pool would help. If spare is nil, the result is 128 MiB.
func RecoveryMemory(dir string, spare func() int64) int64 {
	wanted := min(redoBytes(os.DirFS(dir))*poolPerRedoByte, maxRecoveryPool)
	if wanted < 2*poolChunk || spare == nil {
		return poolChunk
	}
	return max(min(wanted, spare())/poolChunk, 1) * poolChunk
}

// redoBytes returns the total size of the redo log files in a clone. Each file counts as at most maxRecoveryPool bytes.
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

// SpareMemory returns how many bytes a temporary mysqld may use for its buffer pool. It starts from the host's
// available memory, or from what the limits of this process's control groups leave, if that is less. It leaves room for
// the live mysqld to fill its own buffer pool.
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

// computeSpareMemory returns how much of the available memory a temporary mysqld may use as its buffer pool for crash
// recovery. livePool is the live server's buffer pool size, or 0 if unknown. liveResident is the memory that the live
// server already occupies.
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
	procFS, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	info, err := procFS.Meminfo()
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
