package events

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/model"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newLog returns a Log that observes the snapshots from seen, and a buffer with its log output.
func newLog(t *testing.T, dir string, seen func() Snapshot) (l *Log, said *bytes.Buffer) {
	t.Helper()
	said = &bytes.Buffer{}
	l, err := New(Options{StateDir: dir, Node: "db1", Interval: time.Second / 2, Observe: seen, Logger: slog.New(slog.NewTextHandler(said, nil))})
	if err != nil {
		t.Fatal(err)
	}
	return l, said
}

func texts(events []model.Event) string {
	var out []string
	for _, e := range events {
		out = append(out, strings.TrimSpace(e.Node+" "+e.Text))
	}
	return strings.Join(out, "\n")
}

// TestLogContinuesAfterRestart expects one event for the gap, and no event twice.
func TestLogContinuesAfterRestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		live := func() string {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			l, said := newLog(t, dir, healthyCluster)
			if err := l.Run(ctx); err != nil || said.Len() > 0 {
				t.Errorf("%v %s", err, said)
			}
			return texts(l.Since(time.Time{}))
		}
		first := live()
		if strings.Count(first, "\n") != 3 {
			t.Errorf("at first:\n%s", first)
		}
		time.Sleep(time.Hour)
		if got, want := live(), first+"\ndb1 sidecar restarted; events may be missing for up to 1h"; got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	})
}

func TestIdleLogOnlyTouchesStateFile(t *testing.T) {
	l, _ := newLog(t, t.TempDir(), healthyCluster)
	l.record([]model.Event{{Time: at(0), Text: "first"}}, startTime)
	before, err := os.ReadFile(l.reportedStatePath())
	if err != nil {
		t.Fatal(err)
	}
	l.reported.Applied = 99
	l.record(nil, startTime.Add(time.Hour))
	info, err := os.Stat(l.reportedStatePath())
	if after, _ := os.ReadFile(l.reportedStatePath()); err != nil || !bytes.Equal(before, after) || !info.ModTime().Equal(startTime.Add(time.Hour)) {
		t.Errorf("%v, touched %s:\n%s", err, info.ModTime(), after)
	}
}

// TestLogIsBounded expects at most two files, which hold the newest events.
func TestLogIsBounded(t *testing.T) {
	dir := t.TempDir()
	l, _ := newLog(t, dir, healthyCluster)
	for i := range 40 {
		l.record([]model.Event{{Time: at(i), Text: strings.Repeat("x", maxFileSize/10)}}, startTime)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 3 {
		t.Fatalf("%v %v", entries, err)
	}
	for _, e := range entries {
		if info, err := e.Info(); err != nil || info.Size() > maxFileSize || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", e.Name(), info, err)
		}
	}
	if got := l.Since(at(0).Time); len(got) < 10 || !got[len(got)-1].Time.Equal(at(39).Time) {
		t.Errorf("%d events are left", len(got))
	}
}

// TestLargeFileIsReadFromItsEnd checks that an oversized file costs no more to read than one that the Log has written.
func TestLargeFileIsReadFromItsEnd(t *testing.T) {
	dir := t.TempDir()
	line := `{"time":"2026-12-20T02:00:00Z","node":"db1","kind":"health","text":"old"}` + "\n"
	text := strings.Repeat(line, 4*maxFileSize/len(line)) + strings.Replace(line, "old", "new", 1)
	if err := os.WriteFile(filepath.Join(dir, "events.log"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	l, said := newLog(t, dir, healthyCluster)
	if got := l.Since(time.Time{}); len(got) != maxFileSize/len(line) || got[len(got)-1].Text != "new" || said.Len() > 0 {
		t.Errorf("%d events, %s", len(got), said)
	}
}

// TestTruncatedAndUnknownLinesAreSkipped also expects one warning, and that the next event starts on a new line.
func TestTruncatedAndUnknownLinesAreSkipped(t *testing.T) {
	dir := t.TempDir()
	lines := `{"time":"2026-12-20T02:00:01.000Z","kind":"health","text":"one","colour":"red"}` + "\n\n{}\nwhat?\n" + `{"time":"2026-12-20T02:0`
	if err := os.WriteFile(filepath.Join(dir, "events.log"), []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	l, said := newLog(t, dir, healthyCluster)
	l.record([]model.Event{{Time: at(2), Text: "two"}}, startTime)
	for range 2 {
		if got := texts(l.Since(time.Time{})); got != "one\ntwo" {
			t.Errorf("got %q", got)
		}
	}
	if n := strings.Count(said.String(), "\n"); n != 1 {
		t.Errorf("said %d times:\n%s", n, said)
	}
}

func TestLogSurvivesDamagedStateFile(t *testing.T) {
	for _, text := range []string{"", "{", `{"nodes":{"db1":null,"db9":null}}`} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, reportedStateFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		l, _ := newLog(t, dir, healthyCluster)
		if got := texts(l.loadReportedState(time.Now())); !strings.HasPrefix(got, "db1 sidecar restarted") {
			t.Errorf("%q: %q", text, got)
		}
		l.record(l.reported.Compare(healthyCluster(), startTime), startTime)
	}
}

// TestEventsWaitInMemoryWhileDiskIsFull expects one warning, and that the events are written once there is space.
func TestEventsWaitInMemoryWhileDiskIsFull(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "gone")
	l, said := newLog(t, dir, healthyCluster)
	for i := range 500 {
		l.record([]model.Event{{Time: at(i), Text: "x"}}, at(i).Time)
	}
	if got := l.Since(time.Time{}); len(got) != maxPendingEvents || !got[maxPendingEvents-1].Time.Equal(at(499).Time) {
		t.Errorf("%d events", len(got))
	}
	if n := strings.Count(said.String(), "\n"); n != 1 {
		t.Errorf("said %d times:\n%s", n, said)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	l.record(nil, at(600).Time)
	if got := l.file.readSince(time.Time{}); len(got) != maxPendingEvents || len(l.pending) != 0 {
		t.Errorf("%d events on disk, %d not", len(got), len(l.pending))
	}
}

// TestHungDiskBlocksNeitherRecordingNorReading also expects each event to be written once when the disk recovers.
func TestHungDiskBlocksNeitherRecordingNorReading(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l, _ := newLog(t, dir, healthyCluster)
		thaw := make(chan struct{})
		l.writes.Submit(func() error { <-thaw; return nil })

		l.record([]model.Event{{Time: at(1), Text: "one"}}, at(1).Time)
		l.record([]model.Event{{Time: at(2), Text: "two"}}, at(2).Time)
		if got := texts(l.Since(time.Time{})); got != "one\ntwo" {
			t.Errorf("while the disk hangs: %q", got)
		}

		close(thaw)
		l.writes.Wait()
		if got := texts(l.file.readSince(time.Time{})); got != "one\ntwo" || len(l.pending) != 0 {
			t.Errorf("on disk: %q; %d events still wait", got, len(l.pending))
		}
	})
}
