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
	// minFreeBytes is what a server may need at once, and so what counts as full: on a small
	// file system a hundredth.
	minFreeBytes = 64 << 20
	// unresponsiveAfter is how long a file system may take to say how much is free.
	unresponsiveAfter = 3 * time.Second
)

// writtenDir is a directory that the server writes to.
type writtenDir struct{ path, contents string }

const (
	contentsRelayLogs      = "relay logs"
	contentsTemporaryFiles = "temporary files"
)

// writtenDirs are the directories in which the server that was last seen writes.
func writtenDirs(last *LastSeen) []writtenDir {
	if last.Datadir == "" {
		return nil
	}
	out := []writtenDir{{last.Datadir, "the datadir"}}
	add := func(path, holds string) {
		if path == "" {
			return
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(last.Datadir, path)
		}
		out = append(out, writtenDir{filepath.Clean(path), holds})
	}
	for _, v := range []struct{ name, holds string }{{"relay_log_basename", contentsRelayLogs}, {"log_bin_basename", "binary logs"}} {
		if base := last.Paths[v.name]; base != "" {
			add(filepath.Dir(base), v.holds)
		}
	}
	for _, v := range []struct{ name, holds string }{{"innodb_log_group_home_dir", "redo logs"}, {"innodb_undo_directory", "undo logs"}, {"innodb_data_home_dir", "the system tablespace"}} {
		add(last.Paths[v.name], v.holds)
	}
	for dir := range strings.SplitSeq(last.Paths["tmpdir"], ":") {
		add(dir, contentsTemporaryFiles)
	}
	return out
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

// diskMonitor looks at the file systems of a server.
type diskMonitor struct {
	mu     sync.Mutex
	probes map[string]*asyncProbe[diskCheck]
}

// diskCheck is one directory's file system.
type diskCheck struct {
	fileSystemID string
	disk         state.Disk
	unhealthy    bool
}

// unhealthyDisks are the file systems that the server cannot write to, or that do not answer. One
// that is not there tells nothing.
func (d *diskMonitor) unhealthyDisks(places []writtenDir) []state.Disk {
	got := make([]diskCheck, len(places))
	var all sync.WaitGroup
	for i, p := range places {
		ask := d.probeFor(p.path)
		all.Go(func() {
			var open time.Duration
			got[i], open = ask.poll(time.Now().Add(-unresponsiveAfter), asyncProbeWait, func() diskCheck { return checkDisk(p.path) })
			if open >= unresponsiveAfter {
				got[i] = diskCheck{fileSystemID: p.path, unhealthy: true, disk: state.Disk{Path: p.path, Unresponsive: true}}
			}
		})
	}
	all.Wait()
	var out []state.Disk
	at := map[string]int{}
	for i, f := range got {
		if !f.unhealthy {
			continue
		}
		n, known := at[f.fileSystemID]
		if !known {
			n, at[f.fileSystemID] = len(out), len(out)
			out = append(out, f.disk)
		}
		if holds := places[i].contents; !slices.Contains(out[n].Contents, holds) {
			out[n].Contents = append(out[n].Contents, holds)
		}
	}
	return out
}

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

// checkDisk asks a file system, which may take for ever.
func checkDisk(path string) diskCheck {
	var fs unix.Statfs_t
	var st unix.Statx_t
	if unix.Statfs(path, &fs) != nil || unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &st) != nil || fs.Blocks == 0 {
		return diskCheck{}
	}
	unit := int64(fs.Frsize)
	d := state.Disk{Path: path, Free: int64(fs.Bavail) * unit, Size: int64(fs.Blocks) * unit}
	full := d.Free < min(minFreeBytes, d.Size/100)
	d.NoInodes = !full && fs.Files > 0 && fs.Ffree == 0
	d.ReadOnly = st.Mask&unix.STATX_MNT_ID != 0 && isReadOnlyMount(st.Mnt_id)
	return diskCheck{fileSystemID: strconv.Itoa(int(st.Dev_major)) + ":" + strconv.Itoa(int(st.Dev_minor)), disk: d, unhealthy: full || d.NoInodes || d.ReadOnly}
}

// isReadOnlyMount goes by the file system itself: one that is writable may be mounted read-only
// in the namespace that systemd has made for this process (ProtectSystem=).
func isReadOnlyMount(mount uint64) bool {
	mounts, err := proc.Mounts()
	return err == nil && hasReadOnlyOption(mounts, strconv.FormatUint(mount, 10))
}

// hasReadOnlyOption checks the options of a mount's file system. After an error, ext4 shows ro or
// emergency_ro there.
func hasReadOnlyOption(mounts []proc.Mount, id string) bool {
	for _, mount := range mounts {
		if mount.ID == id {
			return slices.Contains(mount.FSOptions, "ro") || slices.Contains(mount.FSOptions, "emergency_ro")
		}
	}
	return false
}
