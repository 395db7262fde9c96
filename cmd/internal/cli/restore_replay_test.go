package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// archiveStart is when the timeline of saveArchive begins.
var archiveStart = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// saveArchive stores the backup b1, and a segment with the transactions 0-1-18 to 0-1-36. The first is committed 10 s after
// archiveStart, and each further one a second later. It returns the segment's file.
func (f *restoreFixture) saveArchive() string {
	set := func(text string) gtidset.Set {
		s, err := gtidset.Parse(text)
		f.must(err)
		return s
	}
	m := testManifest("b1", "a", time.Since(archiveStart)-5500*time.Millisecond)
	m.ClusterID, m.Flavor, m.ServerVersion, m.Executed = "id", "mariadb", "10.11.18-MariaDB", "0-1-17"
	timeline, err := f.save(m).Repository().StartTimeline(f.t.Context(),
		backup.TimelineInfo{Cluster: "a", ClusterID: "id", Number: 1, Started: state.StampOf(archiveStart), Start: set(m.Executed)})
	f.must(err)

	log, err := os.ReadFile("../../../watchdog/mysql/binlog/testdata/segments/mariadb.binlog")
	f.must(err)
	s := backup.Segment{After: set("0-1-36"), Until: state.StampOf(archiveStart.Add(time.Minute)), Transactions: 19}
	for i := range int64(s.Transactions) {
		s.Commits = append(s.Commits, backup.Commits{Second: archiveStart.Unix() + 10 + i, Count: 1})
	}
	f.must(timeline.Append(f.t.Context(), s, func(w io.Writer) error {
		_, err := io.Copy(w, bytes.NewReader(log))
		return err
	}))
	return filepath.Join(timeline.Location(), timeline.Last.Archive.Name)
}

// failingServer returns the flags for a mysqld that fits the backup, but does not start.
func (f *restoreFixture) failingServer() []string {
	flags := []string{"--mysqld", f.write("mysqld", "#!/bin/sh\ncase \"$*\" in *--version*) echo mysqld  Ver 10.11.18-MariaDB for Linux;; *) exit 1;; esac\n", 0o755)}
	if os.Geteuid() == 0 {
		flags = append(flags, "--user", "daemon")
	}
	return flags
}

func TestFailedPointInTimeRestoreLeavesNothing(t *testing.T) {
	f := newRestoreFixture(t)
	refused := func(code int, want string, flags ...string) {
		t.Helper()
		if out := f.run(code, want, append([]string{"restore", "--to", f.to}, flags...)...); strings.Contains(out, "unpacking") {
			t.Errorf("%v: refused only after the download:\n%s", flags, out)
		}
		f.requireNothingRestored()
	}
	refused(1, "no archived binary logs", "--time", "latest")
	segment := f.saveArchive()

	refused(2, "not both", "--time", "latest", "--before", "0-1-20")
	refused(2, "not a time", "--time", "")
	refused(2, "not a single GTID", "--before", "0-1-20,1-1-3")
	refused(1, "from 2026-01-01 12:00:06 UTC to 2026-01-01 12:01:00 UTC", "--time", "2026-01-01 12:01:01Z")
	refused(1, "cannot reach", "--before", "0-1-37")
	refused(1, "Target: 2026-01-01 13:00:12 +0100 (2026-01-01 12:00:12 UTC)", "--time", "2026-01-01 13:00:12+01", "--mysqld", f.dir+"/none")
	refused(1, "First transaction left out: 0-1-20", f.store+"/b1", "--time", "2026-01-01 12:00:12Z", "--mysqld", f.dir+"/none")

	_, stderr, code := runCLI(t.Context(), append(f.failingServer(), "restore", "--from", f.store, "--to", f.to, "--before", "0-1-30")...)
	keptLog := regexp.MustCompile(`/tmp/resilver-restore-\d+`).FindString(stderr)
	if f.must(os.RemoveAll(keptLog)); code != 1 || keptLog == "" || !strings.Contains(stderr, "nothing was restored") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	f.requireNothingRestored()

	f.must(os.Remove(segment))
	refused(1, "segment 1 in "+filepath.Dir(segment)+" is missing", "--time", "latest")
	f.run(0, "WARNING: segment 1", "backup", "list")
}

func TestRestoredDirectoryRefusesAnotherTarget(t *testing.T) {
	f := newRestoreFixture(t)
	f.saveArchive()
	f.run(0, "", "restore", "--to", f.to)
	serve := []string{"restore", "--to", f.to, "--serve", "--mysqld", f.dir + "/none"}
	f.run(1, "never restores over data", append(serve, "--time", "latest")...)

	f.write("restored/resilver.restored", `{"id": "b1", "point_in_time": {"target_before": "0-1-30", "time": "2026-01-01T12:00:22Z"}}`, 0o640)
	f.run(1, "never restores over data", append(serve, "--before", "0-1-31")...)
	f.run(1, "never restores over data", append(serve, "--time", "latest")...)
	for _, flags := range [][]string{nil, {"--before", "0-1-30"}} {
		if out := f.run(1, "", append(serve, flags...)...); !strings.Contains(out, "restored to just before transaction 0-1-30") {
			t.Errorf("%v: %s", flags, out)
		}
	}
}

func TestBackupListShowsTheRestorableWindow(t *testing.T) {
	f := newRestoreFixture(t)
	f.saveArchive()
	f.run(0, "2026-01-01 12:00:06 UTC to 2026-01-01 12:01:00 UTC", "backup", "list")
	f.run(0, `"2026-01-01T12:01:00.000Z"`, "backup", "list", "--json")
}

func TestBackupTransactionsFindsTheMistake(t *testing.T) {
	f := newRestoreFixture(t)
	segment := f.saveArchive()

	for flags, want := range map[string]string{
		"--match=delete store.orders":              "23, 0 left out",
		"--gtid=0-1-33|--around=1s":                "32 33 34, 0 left out",
		"--gtid=0-1-33|--limit=3":                  "31 33 35, 16 left out",
		"--time=2026-01-01 12:00:25Z|--limit=2":    "31 35, 17 left out",
		"--time=2026-01-01 12:01:20Z|--around=53s": "35 36, 0 left out",
		"--around=2s":                              "34 35 36, 0 left out",
		"--around=2s|--match=alter":                ", 0 left out",
	} {
		var out transactionsOutput
		f.must(json.Unmarshal([]byte(f.run(0, "", append([]string{"backup", "transactions", "-o", "json"}, strings.Split(flags, "|")...)...)), &out))
		var numbers []string
		for _, listed := range out.Transactions {
			numbers = append(numbers, strings.TrimPrefix(listed.GTID, "0-1-"))
		}
		if got := fmt.Sprintf("%s, %d left out", strings.Join(numbers, " "), out.LeftOut); got != want {
			t.Errorf("%s: got %q, want %q", flags, got, want)
		}
	}

	if out := f.run(0, "", "backup", "transactions", "--match", "truncate"); !strings.HasSuffix(out, " --before 0-1-35\n") {
		t.Errorf("it does not end with the command:\n%s", out)
	}
	f.run(0, "resilver restore b1 --to", "backup", "transactions", "b1")
	f.run(1, "it can restore from", "backup", "transactions", "--time", "2026-01-01 13:00Z")
	f.run(2, "--limit", "backup", "transactions", "--limit", "0")
	f.must(os.Truncate(segment, 100))
	f.run(1, "segment 1 in", "backup", "transactions")
}

// interrupter presses Ctrl-C at the first output.
type interrupter func()

func (interrupt interrupter) Write(p []byte) (int, error) {
	interrupt()
	return len(p), nil
}

func TestInterruptedSearchBlamesNoObject(t *testing.T) {
	f := newRestoreFixture(t)
	f.saveArchive()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	var stderr bytes.Buffer
	code := Program{Stdout: interrupter(interrupt), Stderr: &stderr}.Main(ctx, []string{"backup", "transactions", "--from", f.store, "--match", "drop"})
	if want := "resilver: interrupted; older transactions were not searched\n"; code != 1 || stderr.String() != want {
		t.Errorf("exit code %d: %s", code, &stderr)
	}
}

func TestPickerKeepsDDLOfABusyCluster(t *testing.T) {
	p := transactionPicker{limit: 6}
	for i := 9_999; i >= 0; i-- {
		listed := listedTransaction{Bytes: 100, DDL: i == 3 || i == 9000, afterCentre: i >= 5000}
		if i == 77 {
			listed.Bytes = 1 << 20
		}
		p.add(listed)
	}

	out := p.pick()
	var indexes []int
	for _, listed := range out.Transactions {
		indexes = append(indexes, listed.index)
	}
	if fmt.Sprint(indexes) != "[3 4998 4999 5000 5001 9000]" || out.LeftOut != 9994 || out.LeftOutDDL != 0 || out.LargestLeftOut.Bytes != 1<<20 {
		t.Errorf("got %v, %+v", indexes, out)
	}
}
