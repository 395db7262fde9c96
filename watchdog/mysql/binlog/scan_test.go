package binlog

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

func scanFrom(t *testing.T, logs Logs, from rowlog.Position) (found []Scanned, err error) {
	t.Helper()
	err = logs.Scan(t.Context(), from, Visitor{
		File:        func(gtidset.Set) error { return nil },
		Transaction: func(s Scanned) error { found = append(found, s); return nil },
	})
	return found, err
}

func TestScanAgreesWithFindAndResumesAnywhere(t *testing.T) {
	for _, flavor := range []string{"mysql", "mariadb", "mariadb-11.8"} {
		dir := copyTestLogs(t, flavor)
		logs, start := logsIn(dir, false), rowlog.Position{File: lastFile(dir, false)}
		want, _, err := logs.Find(t.Context(), Query{Match: func(string) bool { return true }, NoneBefore: func(string) (bool, error) { return true, nil }})
		if err != nil || len(want) < 2 {
			t.Fatalf("%s: %d transactions, %v", flavor, len(want), err)
		}

		for from := start; len(want) > 0; want = want[1:] {
			found, err := scanFrom(t, logs, from)
			same := slices.EqualFunc(found, want, func(a Scanned, b Transaction) bool { return a.GTID.String() == b.GTID && a.events == b.Events[0] })
			if err != nil || !same || found[0].Time.Year() < 2025 {
				t.Fatalf("%s from %d: %v, %v", flavor, from.Offset, found, err)
			}
			from = found[0].End()
		}

		whole := readFile(t, start.File)
		whole[len(whole)-10] ^= 1
		write(t, start.File, whole)
		if _, err := scanFrom(t, logs, start); err == nil {
			t.Errorf("%s: a damaged event was accepted", flavor)
		}
	}
}

func TestSelectedAndFilteredTransactionsReadBack(t *testing.T) {
	for _, flavor := range []string{"mysql", "mariadb", "mariadb-11.8"} {
		dir := filepath.Join("testdata", flavor)
		dir, _ = filepath.Abs(dir)
		found, err := scanFrom(t, logsIn(dir, false), rowlog.Position{File: lastFile(dir, false)})
		if err != nil {
			t.Fatal(err)
		}

		var selection Selection
		var want gtidset.Builder
		for i, s := range found {
			if i != 1 {
				selection.Add(s)
			}
			if i > 1 {
				want.Add(s.GTID)
			}
		}
		var selected bytes.Buffer
		filtered := bytes.NewBufferString(rowlog.Magic)
		if err := selection.Write(&selected); err != nil {
			t.Fatal(err)
		}
		if err := Filter(filtered, &selected, func(gtid gtidset.GTID) bool { return gtid != found[0].GTID }); err != nil {
			t.Fatal(err)
		}

		path := filepath.Join(t.TempDir(), "filtered")
		if err := os.WriteFile(path, filtered.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		if set, n, err := CheckExtracted(path); err != nil || set != want.Set().String() || n != len(found)-2 {
			t.Errorf("%s: %d transactions %s, %v; want %s", flavor, n, set, err, want.Set())
		}
	}
}
