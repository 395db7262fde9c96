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

// TestReleased: what a released sidecar left when it was killed is taken up by this one, with
// and without a reboot in between, and ends on the data that it was heading for.
func TestReleased(t *testing.T) {
	testtier.Integration(t)
	files, err := filepath.Glob("testdata/*.jsonl")
	if err != nil || len(files) == 0 {
		t.Fatalf("no recordings: %v", err)
	}
	for _, file := range files {
		commit := strings.TrimSuffix(filepath.Base(file), ".jsonl")
		for _, r := range recordings(t, file) {
			for _, by := range []faultKind{killed, rebooted} {
				c := crashCase{order: r.Order, layout: r.Layout, strike: scheduledFault{by, r.Killed}}
				t.Run(commit+"/"+c.String(), func(t *testing.T) {
					t.Parallel()
					r.takeUp(t, c)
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

// recordings reads a file, each line of which is a recording or a part of later lines.
func recordings(t *testing.T, file string) (out []recording) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	words := strings.NewReplacer("$UUID", uuid, "$OLD", oldSet, "$ALL", allSet, "$CHANGE", changes1)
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

// takeUp has today's code go on from the recording, and judges what is left.
func (r recording) takeUp(t *testing.T, c crashCase) {
	w := newWorld(t, t.TempDir(), r.Layout)
	t.Cleanup(w.close)
	w.die()
	r.layOut(w)
	w.now, w.doomed, w.began, w.manager.held = r.Now, r.Doomed, r.Began, r.Held
	w.token, w.orphan, w.history = r.Token, r.Token, r.History
	if r.Lease != nil {
		w.lease = new(*r.Lease)
	}
	if c.strike.by == rebooted {
		w.bootMachine()
	} else if r.Server != nil { // it ran before the marker was there, so the start guard is not asked
		server, err := bootOn(w, w.live, w.logs)
		w.check(err)
		server.began, server.open = r.Server.Since, r.Server.Open
		w.server = server
	}
	w.pass(3 * time.Second)
	w.through("", crashCase{})
	if _, err := os.Stat(filepath.Join(w.state, "wiped.json")); err == nil { // a node without data is rebuilt
		w.pass(fullFor)
		w.through("rebuild", crashCase{})
	}
	w.judge(c)
	if want := r.headsFor(w); want != "" && w.server != nil && w.server.data != want {
		w.wrong("it ends on the %s data, and was heading for the %s ones", w.server.data, want)
	}
	for _, f := range w.faults {
		t.Error(f)
	}
	if t.Failed() {
		t.Logf("steps: %s\n%s\n%s", strings.Join(w.path, ", "), w.said.String(), strings.Join(w.tree(), "\n"))
	}
}

// headsFor is the data that the journal had decided on, empty while that is open. The judge is
// content with either, and so with a sidecar that gives up whatever it cannot read.
func (r recording) headsFor(w *harness) string {
	var j struct {
		Step       string
		Back, Bare bool
	}
	w.check(json.Unmarshal(r.JSON["state/journal.json"], &j))
	switch {
	case j.Bare:
		return anew
	case j.Back:
		return r.Began
	case !slices.Contains([]string{"swap", "start", "attach", "verify", "settle"}, j.Step):
		return ""
	case r.Began == old:
		return anew
	}
	return old
}

// layOut puts the recorded files in the place of the world's own.
func (r recording) layOut(w *harness) {
	for _, f := range w.files() {
		w.check(os.Remove(f))
	}
	now := renumbering{devices: map[uint64]uint64{}, inodes: map[uint64]uint64{}}
	texts := map[string]string{}
	for _, line := range r.Tree {
		var name, kind string
		var mode fs.FileMode
		var owner int
		var device, inode uint64
		_, err := fmt.Sscanf(line, "%s %s %o %d %d %d", &name, &kind, &mode, &owner, &device, &inode)
		w.check(err)
		path := filepath.Join(w.base, name)
		if kind == "d" {
			w.check(os.MkdirAll(path, mode))
		} else {
			w.check(os.WriteFile(path, nil, mode))
		}
		if owner != 0 {
			owner = w.owner
		}
		var st syscall.Stat_t
		w.check(os.Chown(path, owner, owner), os.Chmod(path, mode), syscall.Stat(path, &st))
		now.devices[device], now.inodes[inode] = st.Dev, st.Ino
		if fields := strings.SplitN(line, " ", 7); len(fields) == 7 {
			texts[name] = fields[6]
		}
	}
	for name, text := range r.JSON {
		texts[name] = now.apply(w, string(text))
	}
	for name, text := range texts { // in place, so that the inodes stay
		w.check(os.WriteFile(filepath.Join(w.base, name), []byte(strings.ReplaceAll(text, "$BASE", w.base)), 0))
	}
}

// renumbering has the numbers that recorded devices and inodes have now.
type renumbering struct{ devices, inodes map[uint64]uint64 }

// numbered are the fields of JSON that name a device, an inode or an owner. Zero is none, or root.
var numbered = regexp.MustCompile(`(?i)"(dev|ino|inode|uid|gid)":([1-9]\d*)`)

// goneInodes is where the numbers of files begin that were removed before the recording: no
// file of the world may be taken for one of them.
const goneInodes = 1 << 30

// apply puts them into a JSON text, and leaves the rest of it as it is.
func (n renumbering) apply(w *harness, text string) string {
	return numbered.ReplaceAllStringFunc(text, func(field string) string {
		m := numbered.FindStringSubmatch(field)
		was, err := strconv.ParseUint(m[2], 10, 64)
		w.check(err)
		var is any = w.owner
		switch m[1] {
		case "dev":
			is = n.devices[was]
		case "ino", "inode":
			is = cmp.Or(n.inodes[was], goneInodes+was)
		}
		return fmt.Sprintf("%q:%d", m[1], is)
	})
}
