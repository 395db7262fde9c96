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
)

// MemoryRequired is the memory that a private server needs beside the live one, in bytes: that of a
// rehearsal with the smallest buffer pool, 128 MiB. MySQL 9.7 took 240 MB
// before anything was in that pool.
func MemoryRequired(flavor string) int64 {
	if flavor == "mysql" {
		return 400 << 20
	}
	return 200 << 20
}

// cgroupHierarchy is a hierarchy of control groups, by what its files of memory are called: the second
// version has one for all, the first one of its own.
type cgroupHierarchy struct {
	dir, limitFile, usageFile string
	cacheStats                []string // of files, which goes when its room is needed
}

var cgroupHierarchies = []cgroupHierarchy{
	{"sys/fs/cgroup", "memory.max", "memory.current", []string{"active_file", "inactive_file"}},
	{"sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", []string{"total_active_file", "total_inactive_file"}},
}

// MemoryAvailable is how much more memory this process and its children may take before the kernel
// kills one of them, by the limits of their control groups, and the smallest of these limits.
// Both are 0 where there is none, as on a machine of its own.
func MemoryAvailable() (left, limit int64, err error) { return cgroupMemoryLeft(os.DirFS("/")) }

func cgroupMemoryLeft(root fs.FS) (left, limit int64, err error) {
	text, err := fs.ReadFile(root, "proc/self/cgroup")
	if errors.Is(err, fs.ErrNotExist) {
		return 0, 0, nil // a kernel without them
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read the control groups of this process: %w", err)
	}
	left, limit = math.MaxInt64, math.MaxInt64
	for line := range strings.Lines(string(text)) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) != 3 || parts[1] != "" && parts[1] != "memory" {
			continue
		}
		h := cgroupHierarchies[min(len(parts[1]), 1)]
		// In a container the path may be that of the machine outside, which is not here.
		for at := filepath.Clean("/" + parts[2]); ; at = path.Dir(at) {
			most, free, err := h.readMemory(root, path.Join(h.dir, at))
			if err != nil {
				return 0, 0, err
			}
			left, limit = min(left, free), min(limit, most)
			if at == "/" {
				break
			}
		}
	}
	if limit == math.MaxInt64 {
		return 0, 0, nil
	}
	return max(left, 0), limit, nil
}

// cgroupV1Unlimited is what the first version says of a group without a limit, or more.
const cgroupV1Unlimited = 1 << 60

// readMemory is a group's limit, and what is left of it.
func (h cgroupHierarchy) readMemory(root fs.FS, dir string) (limit, free int64, err error) {
	text, err := fs.ReadFile(root, path.Join(dir, h.limitFile))
	if errors.Is(err, fs.ErrNotExist) || err == nil && strings.TrimSpace(string(text)) == "max" {
		return math.MaxInt64, math.MaxInt64, nil
	}
	limit, err = parseNumber(text, err)
	if err == nil && limit >= cgroupV1Unlimited {
		return math.MaxInt64, math.MaxInt64, nil
	}
	usage, usageErr := parseNumber(fs.ReadFile(root, path.Join(dir, h.usageFile)))
	stat, statErr := fs.ReadFile(root, path.Join(dir, "memory.stat"))
	if err := errors.Join(err, usageErr, statErr); err != nil {
		return 0, 0, fmt.Errorf("read the memory limit in %s: %w", dir, err)
	}
	free = limit - usage
	for line := range strings.Lines(string(stat)) {
		if name, value, _ := strings.Cut(line, " "); slices.Contains(h.cacheStats, name) {
			cache, err := parseNumber([]byte(value), nil)
			if err != nil {
				return 0, 0, err
			}
			free += cache
		}
	}
	return limit, free, nil
}

func parseNumber(text []byte, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
}
