package crash

// The files in testdata were recorded from released sidecars, and are named after their commits. Only the old code
// can produce them, so do not update them.
//
// Each sidecar ran in the crash harness of its own commit, and was killed at a failpoint, at a call, or right after a
// rename (for which `reached` in package datadir was connected to the harness). All files were then recorded, with the
// harness's state of the lease and the server. A revert was provoked in step start by the fault "new server dies", in
// steps stop and wipe by an earlier kill, and in step swap by adding a file binlog.state to the logs. The same file
// stands for one that a new server has created.
//
// The recordings match the original files, except for the following:
//   - JSON has no whitespace and no record.guards, and journal.reserve has no reserved space.
//   - Devices are numbered from 1. No two files had the same inode, even on different devices.
//   - The base directory, the server_uuid and GTID sets are replaced by placeholders that start with $.
//   - Text that many recordings share is stored once, as a "part", and is referred to by its name.
//
// A recording is omitted if it differs from another only in times, ids, inodes and the last known server state. That
// applies to most of 9dedbcf. Release 6f51567 has no crash harness; it journaled a swap in the same way as 04993f3.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/testtier"
)

// TestResumesRebuildsOfReleasedVersions checks that the current sidecar resumes what a killed released sidecar left,
// with and without a reboot in between, and ends on the data that the journal had decided on.
func TestResumesRebuildsOfReleasedVersions(t *testing.T) {
	testtier.Integration(t)
	files, err := filepath.Glob("testdata/*.jsonl")
	if err != nil || len(files) == 0 {
		t.Fatalf("no recordings: %v", err)
	}
	for _, file := range files {
		commit := strings.TrimSuffix(filepath.Base(file), ".jsonl")
		for _, r := range readRecordings(t, file) {
			for _, kind := range []faultKind{sidecarKilled, hostRebooted} {
				c := crashCase{order: r.Order, layout: r.Layout, fault: scheduledFault{kind, r.Killed}}
				t.Run(commit+"/"+c.String(), func(t *testing.T) {
					t.Parallel()
					r.resumeAndCheck(t, c)
				})
			}
		}
	}
}

// recording is the state of the files and the harness at the moment when a released sidecar was killed.
type recording struct {
	Order  string
	Layout layout
	Killed string // the point at which the sidecar was killed

	// The state of the harness. The field names are the keys in the recordings.
	Now     time.Time
	Doomed  time.Time // harness.newServerFailsUntil
	Began   string    // harness.initialData
	Token   uint64
	Lease   *model.LeaseInfo
	History []model.Record
	Held    bool
	Server  *struct { // nil if mysqld was not running
		Since time.Time
		Open  mysql.AccessState
	}

	// Tree lists the path, kind, mode, owner, device, inode and text of each file, parents first.
	Tree []string
	// JSON holds the contents of the JSON files, by path. They are not decoded into the current types, which
	// would drop or rename fields that only the release knew.
	JSON map[string]json.RawMessage
}

// readRecordings reads a file in which each line is a recording, or a part that later lines refer to.
func readRecordings(t *testing.T, file string) (recordings []recording) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	placeholders := strings.NewReplacer("$UUID", localUUID, "$OLD", oldGTIDs, "$ALL", primaryGTIDs, "$CHANGE", failingGTID)
	parts := map[string]string{}
	for line := range strings.Lines(placeholders.Replace(string(text))) {
		var entry struct {
			recording
			Part string
			Is   json.RawMessage
		}
		line = partName.ReplaceAllStringFunc(line, func(name string) string {
			if part, known := parts[name]; known {
				return part
			}
			return name
		})

		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if entry.Part != "" {
			parts[strconv.Quote(entry.Part)] = string(entry.Is)
			continue
		}
		recordings = append(recordings, entry.recording)
	}
	return recordings
}

// partName matches a reference to a part.
var partName = regexp.MustCompile(`"@[a-z]+-\d+"`)

// resumeAndCheck restores the recording, lets the current code resume it, and checks the final state.
func (r recording) resumeAndCheck(t *testing.T, c crashCase) {
	h := newHarness(t, t.TempDir(), r.Layout)
	t.Cleanup(h.close)
	h.killMysqld()
	r.restoreFiles(h)
	r.restoreHarness(h)

	if c.fault.kind == hostRebooted {
		h.bootMachine()
	} else if r.Server != nil {
		// This mysqld was started before the marker was written, so it bypasses the start guard.
		server, err := bootMysqld(h, h.liveDir, h.logDir)
		h.must(err)
		server.startedAt = r.Server.Since
		server.access = r.Server.Open
		h.server = server
	}

	h.advanceClock(3 * time.Second)
	h.runToCompletion("", crashCase{})
	if h.hasStateFile("wiped.json") { // a node without data needs another rebuild
		h.advanceClock(faultDuration)
		h.runToCompletion("rebuild", crashCase{})
	}

	h.checkFinalState(c)
	if want := r.expectedData(h); want != "" && h.server != nil && h.server.data != want {
		h.violationf("the %s data is live, but the journal had decided on the %s data", h.server.data, want)
	}
	for _, violation := range h.violations {
		t.Error(violation)
	}
	if t.Failed() {
		t.Logf("steps: %s\n%s\n%s", strings.Join(h.trace, ", "), h.output.String(), strings.Join(h.describeFiles(), "\n"))
	}
}

// restoreHarness sets the clock, the service manager and the lease to their recorded state.
func (r recording) restoreHarness(h *harness) {
	h.now = r.Now
	h.newServerFailsUntil = r.Doomed
	h.initialData = r.Began
	h.manager.held = r.Held

	h.token = r.Token
	h.orphanedToken = r.Token
	h.history = r.History
	if r.Lease != nil {
		h.lease = new(*r.Lease)
	}
}

// expectedData returns the version of the data that the recorded journal had decided on, or an empty string if it had
// not decided yet. checkFinalState accepts either version, so it would not notice a sidecar that abandons every
// journal that it cannot read.
func (r recording) expectedData(h *harness) string {
	var journal struct {
		Step      string
		Reverting bool `json:"back"`
		Wiped     bool `json:"bare"`
	}
	h.must(json.Unmarshal(r.JSON["state/journal.json"], &journal))

	switch {
	case journal.Wiped:
		return newData
	case journal.Reverting:
		return r.Began
	case !slices.Contains([]string{"swap", "start", "attach", "verify", "settle"}, journal.Step):
		return ""
	case r.Began == oldData:
		return newData
	}
	return oldData
}

// restoreFiles replaces the files of the harness with the recorded ones.
func (r recording) restoreFiles(h *harness) {
	for _, path := range h.listFiles() {
		h.must(os.Remove(path))
	}

	numbers := renumbering{devices: map[uint64]uint64{}, inodes: map[uint64]uint64{}}
	contents := map[string]string{}
	for _, line := range r.Tree {
		var name, kind string
		var mode fs.FileMode
		var owner int
		var device, inode uint64
		_, err := fmt.Sscanf(line, "%s %s %o %d %d %d", &name, &kind, &mode, &owner, &device, &inode)
		h.must(err)

		path := filepath.Join(h.baseDir, name)
		if kind == "d" {
			h.must(os.MkdirAll(path, mode))
		} else {
			h.must(os.WriteFile(path, nil, mode))
		}
		if owner != 0 {
			owner = h.ownerUID
		}
		h.must(os.Chown(path, owner, owner))
		h.must(os.Chmod(path, mode))

		var st syscall.Stat_t
		h.must(syscall.Stat(path, &st))
		numbers.devices[device] = st.Dev
		numbers.inodes[inode] = st.Ino
		if fields := strings.SplitN(line, " ", 7); len(fields) == 7 {
			contents[name] = fields[6]
		}
	}

	for name, text := range r.JSON {
		contents[name] = numbers.apply(h, string(text))
	}
	for name, text := range contents { // written in place, so that the files keep their inodes
		h.must(os.WriteFile(filepath.Join(h.baseDir, name), []byte(strings.ReplaceAll(text, "$BASE", h.baseDir)), 0))
	}
}

// renumbering maps recorded device and inode numbers to those of the restored files.
type renumbering struct {
	devices map[uint64]uint64
	inodes  map[uint64]uint64
}

// numberedField matches the JSON fields that hold a device, an inode or an owner. It skips zero, which means none or
// root.
var numberedField = regexp.MustCompile(`(?i)"(dev|ino|inode|uid|gid)":([1-9]\d*)`)

// removedInodeBase is added to the inodes of files that were removed before the recording, so that no restored file is
// mistaken for one of them.
const removedInodeBase = 1 << 30

// apply replaces the recorded devices, inodes and owners in a JSON text, and leaves the rest unchanged.
func (n renumbering) apply(h *harness, text string) string {
	return numberedField.ReplaceAllStringFunc(text, func(field string) string {
		match := numberedField.FindStringSubmatch(field)
		key := match[1]
		recorded, err := strconv.ParseUint(match[2], 10, 64)
		h.must(err)

		var current any = h.ownerUID
		switch key {
		case "dev":
			current = n.devices[recorded]
		case "ino", "inode":
			current = cmp.Or(n.inodes[recorded], removedInodeBase+recorded)
		}
		return fmt.Sprintf("%q:%d", key, current)
	})
}
