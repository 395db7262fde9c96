package binlog

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// The files in testdata are those of real servers (MySQL 9.7.4, MariaDB
// 10.11.18 and 11.8.9) that were killed: the binary logs of a source, and the relay logs
// of its replica, whose applier was stopped half-way. A statement in MySQL's
// contains lines that look like mysqlbinlog's own.

// engineOf returns a flavor without its series.
func engineOf(flavor string) string {
	name, _, _ := strings.Cut(flavor, "-")
	return name
}

func logsIn(dir string, relay bool) Logs {
	kind := "binlog"
	if relay {
		kind = "relay"
	}
	return Logs{Datadir: dir, Basename: filepath.Join(dir, kind), Index: kind + ".index", Relay: relay}
}

// copyTestLogs returns a copy of a flavor's logs that a test may damage.
func copyTestLogs(t *testing.T, flavor string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", flavor))); err != nil {
		t.Fatal(err)
	}
	return dir
}

const (
	tagged = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	own    = "7583e806-e72e-11f1-8eee-02fc00000001"
)

// expectedSets are the GTID sets of the test logs, according to mysqlbinlog and mariadb-binlog.
var expectedSets = []struct {
	flavor string
	relay  bool
	set    string
}{
	{"mysql", false, tagged + ":9:tagged:7-8," + own + ":1-20"},
	{"mysql", true, tagged + ":9:tagged:7-8," + own + ":1-20"},
	{"mariadb", false, "0-1-13,3-77-1,3-78-2"},
	{"mariadb", true, "0-1-13,3-78-2"},
	{"mariadb-11.8", false, "0-1-7,3-77-1,3-78-3"},
	{"mariadb-11.8", true, "0-1-8,3-77-1,3-78-3,3-79-4"},
}

func TestReadsRealLogs(t *testing.T) {
	for _, c := range expectedSets {
		got, err := logsIn(copyTestLogs(t, c.flavor), c.relay).GTIDs(t.Context(), engineOf(c.flavor))
		if err != nil || got != c.set {
			t.Errorf("%s, relay %t: %q, %v, want %q", c.flavor, c.relay, got, err, c.set)
		}
	}
}

func lastFile(dir string, relay bool) string {
	if relay {
		return filepath.Join(dir, "relay.000005")
	}
	return filepath.Join(dir, "binlog.000002")
}

// TestDamagedLogNeverGivesSmallerSet corrupts each byte of the last file in turn. The result must be an error or the
// complete set.
func TestDamagedLogNeverGivesSmallerSet(t *testing.T) {
	seed, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	for _, c := range expectedSets {
		t.Run(fmt.Sprintf("%s relay %t", c.flavor, c.relay), func(t *testing.T) {
			t.Parallel()
			dir := copyTestLogs(t, c.flavor)
			path := lastFile(dir, c.relay)
			whole, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			const every = 53
			refused, tried := 0, 0
			for at := seed % every; at < len(whole); at += every {
				tried++
				damaged := slices.Clone(whole)
				damaged[at] ^= 0xff
				write(t, path, damaged)
				got, err := logsIn(dir, c.relay).GTIDs(t.Context(), engineOf(c.flavor))
				if err != nil {
					refused++
				} else if got != c.set {
					t.Errorf("byte %d is wrong, and the set is %q, want %q or an error", at, got, c.set)
				}
			}
			t.Logf("%d of %d damages were noticed", refused, tried)
			if refused < tried/3 { // the rest is in bytes that say nothing of transactions
				t.Errorf("only %d of %d damages were noticed", refused, tried)
			}
		})
	}
}

// TestTruncatedNewestLogIsTolerated checks that a partial event at the end of the last file is no error, and that
// everything before it counts.
func TestTruncatedNewestLogIsTolerated(t *testing.T) {
	for _, c := range expectedSets {
		dir := copyTestLogs(t, c.flavor)
		path := lastFile(dir, c.relay)
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		// The last event is the end of a transaction, and 31 bytes long; before it
		// is one that MariaDB 11.8 gives no end.
		for _, less := range []int{1, 11, 12, 13, 30, 31, 40} {
			write(t, path, whole[:len(whole)-less])
			if got, err := logsIn(dir, c.relay).GTIDs(t.Context(), engineOf(c.flavor)); err != nil || got != c.set {
				t.Errorf("%s, relay %t: %d bytes less: %q, %v", c.flavor, c.relay, less, got, err)
			}
		}
		// Zeros are not what a crash of the server leaves.
		write(t, path, append(slices.Clone(whole), make([]byte, 64)...))
		if got, err := logsIn(dir, c.relay).GTIDs(t.Context(), engineOf(c.flavor)); err == nil {
			t.Errorf("%s, relay %t: zeros at the end: %q", c.flavor, c.relay, got)
		}
		// The same in a file that is not the last.
		write(t, path, whole[:len(whole)-1])
		next := path[:len(path)-1] + "9"
		write(t, next, whole[:4])
		if got, err := logsIn(dir, c.relay).GTIDs(t.Context(), engineOf(c.flavor)); err == nil {
			t.Errorf("%s, relay %t: cut off in the middle: %q", c.flavor, c.relay, got)
		}
		// A new file that a crash left empty, and that is in no list yet.
		for _, begun := range [][]byte{{}, whole[:2], whole[:4], whole[:60]} {
			write(t, path, whole)
			write(t, next, begun)
			if got, err := logsIn(dir, c.relay).GTIDs(t.Context(), engineOf(c.flavor)); err != nil || got != c.set {
				t.Errorf("%s, relay %t: a new file of %d bytes: %q, %v", c.flavor, c.relay, len(begun), got, err)
			}
		}
	}
}

func TestUnreadableLogIsAnError(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, path string){
		"gone":      func(t *testing.T, path string) { t.Helper(); remove(t, path) },
		"encrypted": func(t *testing.T, path string) { t.Helper(); write(t, path, []byte("\xfdbin and more of it")) },
		"something else": func(t *testing.T, path string) {
			t.Helper()
			write(t, path, []byte("no binary log at all, by its looks"))
		},
		"a link": func(t *testing.T, path string) {
			t.Helper()
			if err := os.Rename(path, path+".real"); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink(path+".real", path); err != nil {
				t.Fatal(err)
			}
		},
		"no index": func(t *testing.T, path string) {
			t.Helper()
			remove(t, filepath.Join(filepath.Dir(path), "relay.index"))
			remove(t, filepath.Join(filepath.Dir(path), "binlog.index"))
		},
	} {
		for _, c := range expectedSets {
			dir := copyTestLogs(t, c.flavor)
			spoil(t, lastFile(dir, c.relay))
			if got, err := logsIn(dir, c.relay).GTIDs(t.Context(), engineOf(c.flavor)); err == nil {
				t.Errorf("%s: %s, relay %t: %q", name, c.flavor, c.relay, got)
			}
		}
	}
	// No file of a binary log begins with the set of those before.
	dir := copyTestLogs(t, "mysql")
	write(t, lastFile(dir, false), []byte{0xfe, 'b', 'i', 'n'})
	if got, err := logsIn(dir, false).GTIDs(t.Context(), "mysql"); err == nil {
		t.Errorf("no head: %q", got)
	}
}

func TestChannels(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"relay.index", "relay-east.index", "relay-east.000001", "relayed.index"} {
		write(t, filepath.Join(dir, name), nil)
	}
	got, err := Channels(logsIn(dir, true))
	if err != nil || len(got) != 2 || got[1].Basename != filepath.Join(dir, "relay-east") {
		t.Errorf("channels %+v, %v", got, err)
	}
}

func write(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o644); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, path string) {
	t.Helper()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}
