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

// newLog notes what seen says; what it logs goes into said.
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

// TestLogGoesOnAfterARestart: the gap is a line, and nothing else is told twice.
func TestLogGoesOnAfterARestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		live := func() string {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			l, said := newLog(t, dir, cluster)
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

// TestNothingIsWrittenWhereNothingChanged, but for the sign of life.
func TestNothingIsWrittenWhereNothingChanged(t *testing.T) {
	l, _ := newLog(t, t.TempDir(), cluster)
	l.note([]model.Event{{Time: at(0), Text: "first"}}, begin0)
	before, err := os.ReadFile(l.knownPath())
	if err != nil {
		t.Fatal(err)
	}
	l.known.Applied = 99
	l.note(nil, begin0.Add(time.Hour))
	info, err := os.Stat(l.knownPath())
	if after, _ := os.ReadFile(l.knownPath()); err != nil || !bytes.Equal(before, after) || !info.ModTime().Equal(begin0.Add(time.Hour)) {
		t.Errorf("%v, touched %s:\n%s", err, info.ModTime(), after)
	}
}

// TestLogIsBounded: two files, the newest events in them.
func TestLogIsBounded(t *testing.T) {
	dir := t.TempDir()
	l, _ := newLog(t, dir, cluster)
	for i := range 40 {
		l.note([]model.Event{{Time: at(i), Text: strings.Repeat("x", maxFile/10)}}, begin0)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 3 {
		t.Fatalf("%v %v", entries, err)
	}
	for _, e := range entries {
		if info, err := e.Info(); err != nil || info.Size() > maxFile || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", e.Name(), info, err)
		}
	}
	if got := l.Since(at(0).Time); len(got) < 10 || !got[len(got)-1].Time.Equal(at(39).Time) {
		t.Errorf("%d events are left", len(got))
	}
}

// TestLargeFileIsReadFromItsEnd: one that others have made costs no more than our own.
func TestLargeFileIsReadFromItsEnd(t *testing.T) {
	dir := t.TempDir()
	line := `{"time":"2026-12-20T02:00:00Z","node":"db1","kind":"health","text":"old"}` + "\n"
	text := strings.Repeat(line, 4*maxFile/len(line)) + strings.Replace(line, "old", "new", 1)
	if err := os.WriteFile(filepath.Join(dir, "events.log"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	l, said := newLog(t, dir, cluster)
	if got := l.Since(time.Time{}); len(got) != maxFile/len(line) || got[len(got)-1].Text != "new" || said.Len() > 0 {
		t.Errorf("%d events, %s", len(got), said)
	}
}

// TestTornAndStrangeLines are skipped, and said once; the next event has a line of its own.
func TestTornAndStrangeLines(t *testing.T) {
	dir := t.TempDir()
	lines := `{"time":"2026-12-20T02:00:01.000Z","kind":"health","text":"one","colour":"red"}` + "\n\n{}\nwhat?\n" + `{"time":"2026-12-20T02:0`
	if err := os.WriteFile(filepath.Join(dir, "events.log"), []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	l, said := newLog(t, dir, cluster)
	l.note([]model.Event{{Time: at(2), Text: "two"}}, begin0)
	for range 2 {
		if got := texts(l.Since(time.Time{})); got != "one\ntwo" {
			t.Errorf("got %q", got)
		}
	}
	if n := strings.Count(said.String(), "\n"); n != 1 {
		t.Errorf("said %d times:\n%s", n, said)
	}
}

// TestDamagedKnown: what was told last may be lost, or damaged, and the sidecar lives.
func TestDamagedKnown(t *testing.T) {
	for _, text := range []string{"", "{", `{"nodes":{"db1":null,"db9":null}}`} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, knownFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		l, _ := newLog(t, dir, cluster)
		if got := texts(l.resume(time.Now())); !strings.HasPrefix(got, "db1 sidecar restarted") {
			t.Errorf("%q: %q", text, got)
		}
		l.note(l.known.Compare(cluster(), begin0), begin0)
	}
}

// TestDiskThatTakesNothing: the events wait in memory, it is said once, and they are
// written once there is room.
func TestDiskThatTakesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "gone")
	l, said := newLog(t, dir, cluster)
	for i := range 500 {
		l.note([]model.Event{{Time: at(i), Text: "x"}}, at(i).Time)
	}
	if got := l.Since(time.Time{}); len(got) != maxUnkept || !got[maxUnkept-1].Time.Equal(at(499).Time) {
		t.Errorf("%d events", len(got))
	}
	if n := strings.Count(said.String(), "\n"); n != 1 {
		t.Errorf("said %d times:\n%s", n, said)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	l.note(nil, at(600).Time)
	if got := l.file.since(time.Time{}); len(got) != maxUnkept || len(l.unkept) != 0 {
		t.Errorf("%d events on disk, %d not", len(got), len(l.unkept))
	}
}

// TestHungDisk: events can be noted and read meanwhile, and each is written once when the disk returns.
func TestHungDisk(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l, _ := newLog(t, dir, cluster)
		thaw := make(chan struct{})
		l.writes.Submit(func() error { <-thaw; return nil })

		l.note([]model.Event{{Time: at(1), Text: "one"}}, at(1).Time)
		l.note([]model.Event{{Time: at(2), Text: "two"}}, at(2).Time)
		if got := texts(l.Since(time.Time{})); got != "one\ntwo" {
			t.Errorf("while the disk hangs: %q", got)
		}

		close(thaw)
		l.writes.Wait()
		if got := texts(l.file.since(time.Time{})); got != "one\ntwo" || len(l.unkept) != 0 {
			t.Errorf("on disk: %q; %d events still wait", got, len(l.unkept))
		}
	})
}
