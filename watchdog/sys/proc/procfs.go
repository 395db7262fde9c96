package proc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// Path returns the path of a file in a process's /proc directory, or of that directory if name is empty.
func Path(pid int, name string) string {
	return filepath.Join("/proc", strconv.Itoa(pid), name)
}

// FDPath returns a path that leads to an open file of this process, whatever has happened to its name.
func FDPath[T int | uintptr](fd T) string {
	return "/proc/self/fd/" + strconv.Itoa(int(fd))
}

// IsGone reports whether an error from reading /proc means that the process does not exist.
func IsGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH)
}

// Stat is the part of /proc/PID/stat that resilver uses.
type Stat struct {
	State      byte // as in proc_pid_stat(5)
	Parent     int
	StartTicks uint64 // clock ticks from boot to the start of the process
}

// Dying reports whether the process is a zombie or dead: all that remains is for its last threads to exit and for its
// parent to reap it.
func (s Stat) Dying() bool {
	return s.State == 'Z' || s.State == 'X'
}

// ReadStat returns a process's state, parent and start time, from /proc/PID/stat.
func ReadStat(pid int) (Stat, error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return Stat{}, err
	}
	stat, err := process.Stat()
	if err != nil {
		return Stat{}, err
	}
	return Stat{State: stat.State[0], Parent: stat.PPID, StartTicks: stat.Starttime}, nil
}

// Owner returns the effective user and group of a process.
func Owner(pid int) (uid, gid uint32, err error) {
	const effective = 1 // the order is real, effective, saved, file system

	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0, 0, err
	}
	status, err := process.NewStatus()
	if err != nil {
		return 0, 0, err
	}
	return uint32(status.UIDs[effective]), uint32(status.GIDs[effective]), nil
}

// Args returns the command line of a process, which has at least one element. It must be exact, because callers use it
// to start another mysqld. The procfs library is not used, because it drops empty arguments at the end.
func Args(pid int) ([]string, error) {
	cmdline, err := os.ReadFile(Path(pid, "cmdline"))
	return strings.Split(strings.TrimSuffix(string(cmdline), "\x00"), "\x00"), err
}

// BootID identifies the current boot of the kernel. It is empty if it cannot be read.
func BootID() string {
	return cachedBootID()
}

var cachedBootID = sync.OnceValue(func() string {
	id, _ := readBootID()
	return id
})

func readBootID() (string, error) {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("read the boot id: %w", err)
	}
	return strings.TrimSpace(string(id)), nil
}

// InitStartTime returns when process 1 of this host or container started. No process from before that time can still be
// running here. The result is zero if the time is unknown. It is also zero if the calling process is itself process 1,
// because mysqld may then run in another container.
func InitStartTime() time.Time {
	const tick = time.Second / 100 // USER_HZ

	if os.Getpid() == 1 {
		return time.Time{}
	}
	stat, err := ReadStat(1)
	if err != nil {
		return time.Time{}
	}
	var sinceBoot unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &sinceBoot); err != nil {
		return time.Time{}
	}

	return time.Now().Add(time.Duration(stat.StartTicks)*tick - time.Duration(sinceBoot.Nano()))
}

// Mount is one line of a mountinfo file; see proc_pid_mountinfo(5).
type Mount struct {
	ID    string
	Point string
	// Options are those of this mount, such as ro and nosuid.
	Options []string
	// FSOptions are the options of the file system itself, not of this mount of it.
	FSOptions []string
}

// Mounts returns the mounts that this process sees.
func Mounts() ([]Mount, error) {
	mountinfo, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("read the mount points: %w", err)
	}
	return ParseMounts(string(mountinfo))
}

// ParseMounts parses the content of a mountinfo file. The procfs library is not used, because it does not unescape
// paths, and rejects the whole file if the options of any mount contain a space.
func ParseMounts(mountinfo string) ([]Mount, error) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

	var mounts []Mount
	for line := range strings.Lines(mountinfo) {
		fields := strings.Fields(line)
		if len(fields) < 6 {
			return nil, fmt.Errorf("read the mount points: line %q is too short", line)
		}
		mounts = append(mounts, Mount{
			ID:        fields[0],
			Point:     unescape.Replace(fields[4]),
			Options:   strings.Split(fields[5], ","),
			FSOptions: strings.Split(fields[len(fields)-1], ","),
		})
	}
	return mounts, nil
}
