package binlog

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// fullDisk has the binary logs of a MariaDB 10.11.18 that was killed while its disk was full. binlog.000001 ends
// inside 0-1-7. Crash recovery rolled that transaction back, and the next one got the same GTID in binlog.000002.
const fullDisk = "mariadb-full-disk"

func TestFindReadsPastARolledBackTransaction(t *testing.T) {
	dir := copyTestLogs(t, fullDisk)
	path := filepath.Join(dir, "binlog.000001")
	whole := readFile(t, path)
	begin, _ := lastTwoGTIDPositions(t, path)

	for size := begin + 1; size <= int64(len(whole)); size++ {
		write(t, path, whole[:size])
		found, _, err := logsIn(dir, false).Find(t.Context(), matchAll)
		if err != nil {
			t.Fatalf("log of %d bytes: %v", size, err)
		}

		var got []string
		for _, tx := range found {
			got = append(got, tx.GTID+filepath.Ext(tx.Events[0].File))
		}
		want := []string{"0-1-1.000001", "0-1-2.000001", "0-1-3.000001", "0-1-4.000001", "0-1-5.000001", "0-1-6.000001", "0-1-7.000002"}
		if !slices.Equal(got, want) || len(found[6].Events) != 1 {
			t.Fatalf("log of %d bytes: found %v, want %v", size, found, want)
		}
	}
}

func TestFindRefusesATruncationThatMayHideACommit(t *testing.T) {
	original := filepath.Join("testdata", fullDisk, "binlog.000001")
	whole := readFile(t, original)
	rolledBack, committed := lastTwoGTIDPositions(t, original)

	for name, c := range map[string]struct {
		file  string
		keep  int64
		relay bool
	}{
		"a commit lacks its last byte":    {file: "binlog.000001", keep: rolledBack - 1},
		"a commit lacks its GTID":         {file: "binlog.000001", keep: committed + 1},
		"several commits are missing":     {file: "binlog.000001", keep: committed - 1},
		"only part of the header is left": {file: "binlog.000001", keep: 60},
		"the next log has no GTID list":   {file: "binlog.000002", keep: 4},
		"a relay log":                     {file: "binlog.000001", keep: int64(len(whole)), relay: true},
	} {
		dir := copyTestLogs(t, fullDisk)
		path := filepath.Join(dir, c.file)
		write(t, path, readFile(t, path)[:c.keep])

		logs := logsIn(dir, false)
		logs.Relay = c.relay
		if found, _, err := logs.Find(t.Context(), matchAll); err == nil || !strings.Contains(err.Error(), "binlog.000001 is truncated") {
			t.Errorf("%s: found %d transactions, error %v", name, len(found), err)
		}
	}
}

// lastTwoGTIDPositions returns where the last transaction of a log begins, and the one before it.
func lastTwoGTIDPositions(t *testing.T, path string) (last, previous int64) {
	t.Helper()
	summary, err := summarizeFile(opener{}, path, false, nil, matchAll.Match)
	if err != nil || !summary.extent.truncated {
		t.Fatalf("%s: torn %t, %v", path, summary.extent.truncated, err)
	}

	positions := slices.Sorted(maps.Keys(summary.wanted))
	return positions[len(positions)-1], positions[len(positions)-2]
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}
