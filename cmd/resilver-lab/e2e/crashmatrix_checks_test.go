//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/chaos"
	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// clientObservation is what a client sees of the node at one moment.
type clientObservation struct {
	at      time.Time
	serving bool   // it responds, with a replica's access settings
	data    uint64 // the identity of the datadir; 0 if there is none
}

// watchAsClient polls the node until the returned function is called.
func (m *crashLab) watchAsClient(t *testing.T) (end func() []clientObservation) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var done sync.WaitGroup
	var looks []clientObservation
	done.Go(func() {
		for ctx.Err() == nil {
			l := clientObservation{at: time.Now()}
			l.data, _ = identityAt(filepath.Join(m.n.Datadir, "mysql")) // away in mid-swap
			seen, err := m.n.QueryValue(ctx, accessSettingsQuery[m.n.Engine()])
			l.serving = err == nil && seen == replicaAccessSettings[m.n.Engine()]
			looks = append(looks, l)
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	end = func() []clientObservation { cancel(); done.Wait(); return looks }
	t.Cleanup(func() { end() })
	return end
}

// secondsOutOfService returns how long after the kill the node served again, or 0 if it never stopped serving.
func secondsOutOfService(looks []clientObservation, kill time.Time) float64 {
	out := false
	for _, l := range looks {
		switch {
		case l.at.Before(kill):
		case !l.serving:
			out = true
		case out:
			return l.at.Sub(kill).Seconds()
		default:
			return 0
		}
	}
	return time.Since(kill).Seconds()
}

// checkOutcome classifies the rebuilds since the fault, which come newest first. One that did not heal must give a
// reason, and the old data must have been in service afterwards.
func (m *crashLab) checkOutcome(r *chaos.Result, mine []model.Record, looks []clientObservation, old uint64) error {
	first := mine[len(mine)-1]
	r.Outcome, r.Error = chaos.Healed, first.Error
	if first.Outcome != model.Healed {
		r.Outcome = chaos.OldData
	}
	if (r.Victim == chaos.Sidecar || r.Victim == chaos.PowerFailure) && (r.Outcome == chaos.Healed) != chaos.RebuildResumesAfterCrashAt(r.Point) {
		return fmt.Errorf("outcome %s of a rebuild whose sidecar died at %s: %s", first.Outcome, r.Point, first.Error)
	}
	if r.Outcome == chaos.Healed {
		return nil
	}
	if first.Error == "" {
		return fmt.Errorf("the rebuild ended %s and does not say why", first.Outcome)
	}
	for _, l := range looks {
		if l.serving && l.data == old && l.at.After(first.Ended.Time) {
			return nil
		}
	}
	return fmt.Errorf("the rebuild ended %s (%s), and the old data were not seen in service after it", first.Outcome, first.Error)
}

// leftovers returns the processes and files that should be gone. Some disappear only a moment after the rebuild.
func (m *crashLab) leftovers(t *testing.T) (left []string) {
	t.Helper()
	_ = lab.WaitFor(t.Context(), 15*time.Second, "nothing to be left", func(context.Context) (bool, string) {
		var err error
		left, err = m.leftoverProcesses()
		for _, n := range m.c.Nodes {
			left = append(left, leftoverFiles(t, n)...)
		}
		if err != nil {
			left = append(left, err.Error())
		}
		return len(left) == 0, "some is"
	})
	return left
}

// leftoverProcesses returns the processes, apart from each node's three programs, that name a node's file in their
// command line or run in its directory.
func (m *crashLab) leftoverProcesses() (left []string, err error) {
	var known []int
	for _, n := range m.c.Nodes {
		known = append(known, n.PID(lab.Mysqld), n.PID(lab.Sidecar), n.PID(lab.Supervisor))
	}
	all, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	for _, process := range all {
		pid, err := strconv.Atoi(filepath.Base(process))
		if err != nil || slices.Contains(known, pid) {
			continue
		}
		command, _ := os.ReadFile(filepath.Join(process, "cmdline"))
		in, _ := os.Readlink(filepath.Join(process, "cwd"))
		if home := m.c.Dir + "/db"; strings.Contains(string(command), home) || strings.HasPrefix(in, home) {
			left = append(left, fmt.Sprintf("process %d: %s", pid, strings.ReplaceAll(strings.TrimRight(string(command), "\x00"), "\x00", " ")))
		}
	}
	return left, nil
}

// These entries stay between rebuilds. A staging area keeps quarantines, templates and the logs of temporary servers.
// The state directory keeps the files that belong to no rebuild, and the space reserved for the next journal.
var (
	keptInArea  = []string{"old", "template-*", "rehearse"}
	keptInState = []string{"raft", "lock", "last.json", "witness.json", "schema.json", "errant.json", "confirmed.json", "corrections.json", "role.json", "restart.json", "fence.lease", "proven.json", "scan.json", "cures.json", "events.json", "events.log", "events.log.1", "supervise.sock", "supervise.sock.lock", "journal.reserve",
		"crash.json", "source-account.secret", "source.json", "dataless.json"}
)

// leftoverFiles returns the files that a rebuild should have removed from its working directories.
func leftoverFiles(t *testing.T, n *lab.Node) (left []string) {
	t.Helper()
	left = unexpectedEntries(n.StateDir(), keptInState)
	for _, area := range []string{stagingArea(t, n), filepath.Join(n.LogDir(), ".resilver"), filepath.Join(n.InnoDBDir(), ".resilver")} {
		left = append(left, unexpectedEntries(area, keptInArea)...)
		found, err := filepath.Glob(filepath.Join(area, "old", "found-*"))
		must(t, err)
		left = append(left, found...)
	}
	for _, dir := range []string{n.Datadir, n.LogDir(), n.InnoDBDir()} {
		found, err := filepath.Glob(filepath.Join(dir, "resilver*")) // the marker
		must(t, err)
		left = append(left, found...)
	}
	return left
}

// unexpectedEntries returns the entries of dir that match no pattern, except for empty directories.
func unexpectedEntries(dir string, kept []string) (out []string) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return []string{err.Error()}
	}
	for _, e := range entries {
		matches := func(pattern string) bool { ok, _ := filepath.Match(pattern, e.Name()); return ok }
		if slices.ContainsFunc(kept, matches) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		if e.IsDir() {
			out = append(out, unexpectedEntries(path, nil)...)
			if inside, err := os.ReadDir(path); err == nil && len(inside) == 0 {
				continue
			}
		}
		out = append(out, path)
	}
	return out
}
