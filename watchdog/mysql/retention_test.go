package mysql

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/watchdog/sys/testtier"
)

// TestBinlogPurgeTimeFollowsNeededLog checks that the log that a replica needs next is found among several, and that
// its own age determines the purge time.
func TestBinlogPurgeTimeFollowsNeededLog(t *testing.T) {
	testtier.Integration(t)
	n := startScratchServer(t, "keeps", "--binlog-expire-logs-seconds=3600")
	old := testBinlogPurgeTime(t, n, "gtid_executed")
	n.mustExec(t, "SET GLOBAL binlog_expire_logs_auto_purge=OFF")
	checkNeverPurged(t, n, old, "with automatic purging off")
}

func TestMariaDBBinlogPurgeTimeFollowsNeededLog(t *testing.T) {
	n := mariaNode(t, "keeps", 3, "skip_networking=ON", "binlog_expire_logs_seconds=3600")
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	testBinlogPurgeTime(t, n, "gtid_binlog_pos")
}

// testBinlogPurgeTime writes four logs of different ages, with one transaction in each, and checks their purge times.
// It returns the executed set of a replica that lacks the last three.
func testBinlogPurgeTime(t *testing.T, n *node, position string) string {
	t.Helper()
	n.mustExec(t, "CREATE DATABASE keeps", "FLUSH BINARY LOGS")
	sets := []string{n.queryValue(t, "SELECT @@GLOBAL."+position)}
	for i := range 4 {
		n.mustExec(t, fmt.Sprintf("CREATE TABLE keeps.t%d (id INT)", i))
		sets = append(sets, n.queryValue(t, "SELECT @@GLOBAL."+position))
		if i < 3 {
			n.mustExec(t, "FLUSH BINARY LOGS")
		}
	}
	logs, err := filepath.Glob(filepath.Join(n.datadir, "binlog.0*"))
	if err != nil || len(logs) < 5 {
		t.Fatalf("logs %v, %v", logs, err)
	}
	logs = logs[len(logs)-4:]
	now := time.Now().Truncate(time.Second)
	for i, log := range logs {
		at := now.Add(time.Duration(i-4) * 10 * time.Minute)
		if err := os.Chtimes(log, at, at); err != nil {
			t.Fatal(err)
		}
	}
	for i, want := range []time.Time{now.Add(20 * time.Minute), now.Add(30 * time.Minute), now.Add(40 * time.Minute), {}, {}} {
		got, kept, err := n.server.BinlogPurgeTime(t.Context(), sets[i])
		if err != nil || !got.Equal(want) || !want.IsZero() && kept != time.Hour {
			t.Errorf("with %d of four: until %s of %s, %v; want %s", i, got, kept, err, want)
		}
	}
	waitFor(t, "the oldest log to be purged", func() bool {
		// MariaDB keeps a log that was just closed until it has written a checkpoint, in the background.
		n.mustExec(t, "PURGE BINARY LOGS TO '"+filepath.Base(logs[1])+"'")
		_, err := os.Stat(logs[0])
		return os.IsNotExist(err)
	})
	for i, want := range []time.Time{time.Unix(0, 0), now.Add(30 * time.Minute)} {
		if got, _, err := n.server.BinlogPurgeTime(t.Context(), sets[i]); err != nil || !got.Equal(want) {
			t.Errorf("after a purge, with %d of four: until %s, %v; want %s", i, got, err, want)
		}
	}
	n.mustExec(t, "SET GLOBAL binlog_expire_logs_seconds=0")
	checkNeverPurged(t, n, sets[1], "without an age")
	n.mustExec(t, "SET GLOBAL binlog_expire_logs_seconds=3600")
	if _, _, err := n.server.BinlogPurgeTime(t.Context(), "half a set:"); err == nil {
		t.Error("half a set was taken")
	}
	return sets[1]
}

// checkNeverPurged checks that no purge time is reported for a replica with this executed set.
func checkNeverPurged(t *testing.T, n *node, set, when string) {
	t.Helper()
	got, _, err := n.server.BinlogPurgeTime(t.Context(), set)
	if err != nil || !got.IsZero() {
		t.Errorf("%s: until %s, %v", when, got, err)
	}
}

// TestTimeToFillExtrapolatesGrowth checks that a size limit is reached at the rate at which the logs grow.
func TestTimeToFillExtrapolatesGrowth(t *testing.T) {
	for name, c := range map[string]struct {
		limit, size, written uint64
		in                   time.Duration
		full, all            time.Duration
		known                bool
	}{
		"half full":       {100, 50, 10, time.Hour, 5 * time.Hour, 10 * time.Hour, true},
		"full":            {100, 120, 10, time.Hour, 0, 10 * time.Hour, true},
		"nothing written": {100, 50, 0, time.Hour, 0, 0, false},
		"clock set back":  {100, 50, 10, -time.Hour, 0, 0, false},
	} {
		full, all, known := timeToFill(c.limit, c.size, c.written, c.in)
		if full != c.full || all != c.all || known != c.known {
			t.Errorf("%s: %s of %s, %t", name, full, all, known)
		}
	}
}
