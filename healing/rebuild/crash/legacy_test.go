package crash

// The files in testdata were recorded from released sidecars, and are named after their
// commits. Each ran in the crash model of its own commit, and was killed at a point, at a call,
// or right after a rename, for which `reached` of package datadir was led to the world. Then all
// files were written down, with what the world knew of the lease and the server. The way back
// began in start by the blow "new server dies", in stop and wipe by an earlier death, and in swap
// by a binlog.state that was put among the logs; the same stands for a file that a new server has
// made. Nothing but the old code can make them again: do not bring them up to date.
//
// They are as they lay there but for this: JSON has lost its blanks and record.guards, and
// journal.reserve its room; devices are counted from 1; the world's directory, server_uuid and
// GTID sets are words with a $; and what many recordings have is written once, as a part, and
// stands there as its name. No two files had the same inode, even on two devices. A recording
// that equals another but for times, ids, inodes and what is last known of the server is left
// out, as most of 9dedbcf are. 6f51567 has no crash model; it wrote of the swap what 04993f3 did.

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

// TestResumesRebuildsOfReleasedVersions: what a released sidecar left when it was killed is taken up by this one, with
// and without a reboot in between, and ends on the data that it was heading for.
func TestResumesRebuildsOfReleasedVersions(t *testing.T) {
	testtier.Integration(t)
	files, err := filepath.Glob("testdata/*.jsonl")
	if err != nil || len(files) == 0 {
		t.Fatalf("no recordings: %v", err)
	}
	for _, file := range files {
		commit := strings.TrimSuffix(filepath.Base(file), ".jsonl")
		for _, r := range readRecordings(t, file) {
			for _, by := range []faultKind{sidecarKilled, hostRebooted} {
				c := crashCase{order: r.Order, layout: r.Layout, fault: scheduledFault{by, r.Killed}}
				t.Run(commit+"/"+c.String(), func(t *testing.T) {
					t.Parallel()
					r.resumeAndCheck(t, c)
				})
			}
		}
	}
}

// recording is what there was when a sidecar was killed.
type recording struct {
	Order  string
	Layout layout
	Killed string // where

	Now, Doomed time.Time
	Began       string
	Token       uint64
	Lease       *model.LeaseInfo
	History     []model.Record
	Held        bool
	Server      *struct { // nil: none ran
		Since time.Time
		Open  mysql.AccessState
	}

	// Tree has path, kind, mode, owner, device, inode and text of each file, parents first.
	Tree []string
	// JSON has the texts that are JSON, by path. They go through none of today's types, which
	// would drop or rename what only the release knew.
	JSON map[string]json.RawMessage
}

// readRecordings reads a file, each line of which is a recording or a part of later lines.
func readRecordings(t *testing.T, file string) (out []recording) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	words := strings.NewReplacer("$UUID", localUUID, "$OLD", oldGTIDs, "$ALL", primaryGTIDs, "$CHANGE", failingGTID)
	parts := map[string]string{}
	for line := range strings.Lines(words.Replace(string(text))) {
		var l struct {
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
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if l.Part != "" {
			parts[strconv.Quote(l.Part)] = string(l.Is)
			continue
		}
		out = append(out, l.recording)
	}
	return out
}

var partName = regexp.MustCompile(`"@[a-z]+-\d+"`)

// resumeAndCheck has today's code go on from the recording, and judges what is left.
func (r recording) resumeAndCheck(t *testing.T, c crashCase) {
	h := newHarness(t, t.TempDir(), r.Layout)
	t.Cleanup(h.close)
	h.killMysqld()
	r.restoreFiles(h)
	h.now, h.newServerFailsUntil, h.initialData, h.manager.held = r.Now, r.Doomed, r.Began, r.Held
	h.token, h.orphanedToken, h.history = r.Token, r.Token, r.History
	if r.Lease != nil {
		h.lease = new(*r.Lease)
	}
	if c.fault.kind == hostRebooted {
		h.bootMachine()
	} else if r.Server != nil { // it ran before the marker was there, so the start guard is not asked
		server, err := bootMysqld(h, h.liveDir, h.logDir)
		h.must(err)
		server.startedAt, server.access = r.Server.Since, r.Server.Open
		h.server = server
	}
	h.advanceClock(3 * time.Second)
	h.runToCompletion("", crashCase{})
	if _, err := os.Stat(filepath.Join(h.stateDir, "wiped.json")); err == nil { // a node without data is rebuilt
		h.advanceClock(faultDuration)
		h.runToCompletion("rebuild", crashCase{})
	}
	h.checkFinalState(c)
	if want := r.expectedData(h); want != "" && h.server != nil && h.server.data != want {
		h.violationf("it ends on the %s data, and was heading for the %s ones", h.server.data, want)
	}
	for _, f := range h.violations {
		t.Error(f)
	}
	if t.Failed() {
		t.Logf("steps: %s\n%s\n%s", strings.Join(h.trace, ", "), h.output.String(), strings.Join(h.describeFiles(), "\n"))
	}
}

// expectedData is the data that the journal had decided on, empty while that is open. The judge is
// content with either, and so with a sidecar that gives up whatever it cannot read.
func (r recording) expectedData(h *harness) string {
	var j struct {
		Step       string
		Back, Bare bool
	}
	h.must(json.Unmarshal(r.JSON["state/journal.json"], &j))
	switch {
	case j.Bare:
		return newData
	case j.Back:
		return r.Began
	case !slices.Contains([]string{"swap", "start", "attach", "verify", "settle"}, j.Step):
		return ""
	case r.Began == oldData:
		return newData
	}
	return oldData
}

// restoreFiles puts the recorded files in the place of the world's own.
func (r recording) restoreFiles(h *harness) {
	for _, f := range h.listFiles() {
		h.must(os.Remove(f))
	}
	now := renumbering{devices: map[uint64]uint64{}, inodes: map[uint64]uint64{}}
	texts := map[string]string{}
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
		var st syscall.Stat_t
		h.must(os.Chown(path, owner, owner), os.Chmod(path, mode), syscall.Stat(path, &st))
		now.devices[device], now.inodes[inode] = st.Dev, st.Ino
		if fields := strings.SplitN(line, " ", 7); len(fields) == 7 {
			texts[name] = fields[6]
		}
	}
	for name, text := range r.JSON {
		texts[name] = now.apply(h, string(text))
	}
	for name, text := range texts { // in place, so that the inodes stay
		h.must(os.WriteFile(filepath.Join(h.baseDir, name), []byte(strings.ReplaceAll(text, "$BASE", h.baseDir)), 0))
	}
}

// renumbering has the numbers that recorded devices and inodes have now.
type renumbering struct{ devices, inodes map[uint64]uint64 }

// numberedField are the fields of JSON that name a device, an inode or an owner. Zero is none, or root.
var numberedField = regexp.MustCompile(`(?i)"(dev|ino|inode|uid|gid)":([1-9]\d*)`)

// removedInodeBase is where the numbers of files begin that were removed before the recording: no
// file of the world may be taken for one of them.
const removedInodeBase = 1 << 30

// apply puts them into a JSON text, and leaves the rest of it as it is.
func (n renumbering) apply(h *harness, text string) string {
	return numberedField.ReplaceAllStringFunc(text, func(field string) string {
		m := numberedField.FindStringSubmatch(field)
		was, err := strconv.ParseUint(m[2], 10, 64)
		h.must(err)
		var is any = h.ownerUID
		switch m[1] {
		case "dev":
			is = n.devices[was]
		case "ino", "inode":
			is = cmp.Or(n.inodes[was], removedInodeBase+was)
		}
		return fmt.Sprintf("%q:%d", m[1], is)
	})
}
