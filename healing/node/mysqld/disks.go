package mysqld

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

const (
	// minFreeBytes is how much space a server may need at once. A file system with less counts as full. On a small
	// file system, the threshold is 1% of its size instead.
	minFreeBytes = 64 << 20
	// unresponsiveAfter is how long a file system may take to report its free space.
	unresponsiveAfter = 3 * time.Second
)

// writtenDir is a directory that the server writes to.
type writtenDir struct {
	path     string
	contents string // describes what the server stores there, for messages
}

const (
	contentsRelayLogs      = "relay logs"
	contentsTemporaryFiles = "temporary files"
)

// writtenDirs returns the directories that the server writes to, according to its last known state. A directory
// appears once for each kind of contents.
func writtenDirs(last *LastSeen) []writtenDir {
	if last.Datadir == "" {
		return nil
	}

	dirs := []writtenDir{{last.Datadir, "the datadir"}}
	add := func(path, contents string) {
		if path == "" {
			return
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(last.Datadir, path)
		}
		dirs = append(dirs, writtenDir{filepath.Clean(path), contents})
	}

	if basename := last.Paths["relay_log_basename"]; basename != "" {
		add(filepath.Dir(basename), contentsRelayLogs)
	}
	if basename := last.Paths["log_bin_basename"]; basename != "" {
		add(filepath.Dir(basename), "binary logs")
	}
	add(last.Paths["innodb_log_group_home_dir"], "redo logs")
	add(last.Paths["innodb_undo_directory"], "undo logs")
	add(last.Paths["innodb_data_home_dir"], "the system tablespace")
	for dir := range strings.SplitSeq(last.Paths["tmpdir"], ":") {
		add(dir, contentsTemporaryFiles)
	}
	return dirs
}

// CommitDirectories returns the directories without which the server cannot commit.
func (l *LastSeen) CommitDirectories() (dirs []string) {
	for _, dir := range writtenDirs(l) {
		if dir.contents != contentsRelayLogs && dir.contents != contentsTemporaryFiles {
			dirs = append(dirs, dir.path)
		}
	}
	return dirs
}

// diskMonitor checks the file systems that a server writes to, without blocking on one that hangs.
type diskMonitor struct {
	mu     sync.Mutex
	probes map[string]*asyncProbe[diskCheck] // by directory
}

// diskCheck is the result of checking the file system of one directory.
type diskCheck struct {
	fileSystemID string // the device number, or the directory's path if the file system does not respond
	disk         state.Disk
	unhealthy    bool
}

// unhealthyDisks returns the file systems of dirs that the server cannot write to, or that do not respond. Several
// directories on one file system yield one result. Missing directories are ignored.
func (d *diskMonitor) unhealthyDisks(dirs []writtenDir) []state.Disk {
	var disks []state.Disk
	indexByID := map[string]int{}
	for i, check := range d.checkAll(dirs) {
		if !check.unhealthy {
			continue
		}

		index, seen := indexByID[check.fileSystemID]
		if !seen {
			index = len(disks)
			indexByID[check.fileSystemID] = index
			disks = append(disks, check.disk)
		}
		if contents := dirs[i].contents; !slices.Contains(disks[index].Contents, contents) {
			disks[index].Contents = append(disks[index].Contents, contents)
		}
	}
	return disks
}

// checkAll checks the file systems of all dirs in parallel, and returns the results in the same order.
func (d *diskMonitor) checkAll(dirs []writtenDir) []diskCheck {
	checks := make([]diskCheck, len(dirs))
	var wg sync.WaitGroup
	for i, dir := range dirs {
		probe := d.probeFor(dir.path)
		wg.Go(func() {
			notBefore := time.Now().Add(-unresponsiveAfter)
			check, pendingFor := probe.poll(notBefore, asyncProbeWait, func() diskCheck { return checkDisk(dir.path) })
			if pendingFor >= unresponsiveAfter {
				check = diskCheck{fileSystemID: dir.path, disk: state.Disk{Path: dir.path, Unresponsive: true}, unhealthy: true}
			}
			checks[i] = check
		})
	}

	wg.Wait()
	return checks
}

// probeFor returns the asyncProbe that checks the disk of the directory path in the background. It creates one on first
// use.
func (d *diskMonitor) probeFor(path string) *asyncProbe[diskCheck] {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.probes == nil {
		d.probes = map[string]*asyncProbe[diskCheck]{}
	}
	if d.probes[path] == nil {
		d.probes[path] = &asyncProbe[diskCheck]{}
	}
	return d.probes[path]
}

// checkDisk determines whether the file system of path is full, out of inodes or read-only. It returns the zero value
// if it cannot tell. It blocks for as long as the file system hangs.
func checkDisk(path string) diskCheck {
	var fs unix.Statfs_t
	if unix.Statfs(path, &fs) != nil {
		return diskCheck{}
	}
	var stat unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &stat) != nil || fs.Blocks == 0 {
		return diskCheck{}
	}

	blockSize := int64(fs.Frsize)
	disk := state.Disk{Path: path, Free: int64(fs.Bavail) * blockSize, Size: int64(fs.Blocks) * blockSize}
	isFull := disk.Free < min(minFreeBytes, disk.Size/100)
	disk.NoInodes = !isFull && fs.Files > 0 && fs.Ffree == 0
	disk.ReadOnly = stat.Mask&unix.STATX_MNT_ID != 0 && isReadOnlyMount(stat.Mnt_id)

	return diskCheck{
		fileSystemID: strconv.Itoa(int(stat.Dev_major)) + ":" + strconv.Itoa(int(stat.Dev_minor)),
		disk:         disk,
		unhealthy:    isFull || disk.NoInodes || disk.ReadOnly,
	}
}

// isReadOnlyMount reports whether the file system behind a mount is read-only. It ignores the mount's own flag,
// because systemd may have mounted a writable file system read-only for this process (ProtectSystem=).
func isReadOnlyMount(mountID uint64) bool {
	mounts, err := proc.Mounts()
	return err == nil && hasReadOnlyOption(mounts, strconv.FormatUint(mountID, 10))
}

// hasReadOnlyOption reports whether the file system options of the mount with this id say that it is read-only. After
// an error, ext4 shows ro or emergency_ro there.
func hasReadOnlyOption(mounts []proc.Mount, mountID string) bool {
	for _, mount := range mounts {
		if mount.ID == mountID {
			return slices.Contains(mount.FSOptions, "ro") || slices.Contains(mount.FSOptions, "emergency_ro")
		}
	}
	return false
}
