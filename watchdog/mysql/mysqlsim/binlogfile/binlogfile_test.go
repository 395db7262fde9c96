package binlogfile_test

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/mysql/binlog"
	bf "resilver/watchdog/mysql/mysqlsim/binlogfile"
	"resilver/watchdog/mysql/rowlog"
)

const uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

var now = time.Unix(1_800_000_000, 0)

// sample is a log with a row transaction, a statement and an empty transaction.
type sample struct {
	format       bf.Format
	previous     string
	gtidPrefix   string
	transactions []bf.Transaction
	file         []byte
}

func forEachEngine(t *testing.T, test func(*testing.T, sample)) {
	t.Helper()
	for name, s := range map[string]sample{
		"mysql":   {format: bf.Format{ServerID: 1, Version: "9.7.4"}, previous: uuid + ":1-3:5", gtidPrefix: uuid + ":"},
		"mariadb": {format: bf.Format{MariaDB: true, ServerID: 1, Version: "10.11.18-MariaDB-log"}, previous: "0-1-3,0-2-5", gtidPrefix: "0-2-"},
	} {
		s.file = s.format.Header(s.previous, now)
		for _, tx := range []bf.Transaction{
			{Sequence: 6, Changes: []bf.RowChange{
				{Schema: "shop", Table: "t", After: &bf.Row{ID: 1, V: -1}},
				{Schema: "shop", Table: "t", Before: &bf.Row{ID: 1, V: -1}, After: &bf.Row{ID: 1, V: 2}},
				{Schema: "shop", Table: "ignored", Before: &bf.Row{ID: 9}},
			}},
			{Sequence: 7, Statement: "CREATE USER app"},
			{Sequence: 8},
		} {
			tx.ServerID, tx.Time, tx.Start = 2, now, int64(len(s.file))
			if !s.format.MariaDB {
				tx.UUID = uuid
			}
			s.file = append(s.file, s.format.Encode(tx, tx.Start)...)
			tx.End = int64(len(s.file))
			s.transactions = append(s.transactions, tx)
		}
		t.Run(name, func(t *testing.T) { test(t, s) })
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func writeLog(t *testing.T, file []byte) (binlog.Logs, string) {
	t.Helper()
	dir := t.TempDir()
	logs := binlog.Logs{Datadir: dir, Basename: filepath.Join(dir, "binlog"), Index: filepath.Join(dir, "binlog.index")}
	check(t, os.WriteFile(logs.Index, []byte("./binlog.000001\n"), 0o600))
	check(t, os.WriteFile(logs.Basename+".000001", file, 0o600))
	return logs, logs.Basename + ".000001"
}

func TestDecodeReturnsTheCompleteTransactions(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s sample) {
		for size := s.transactions[0].Start; size <= int64(len(s.file)); size++ {
			want := bf.Log{Previous: s.previous, InUse: true, End: s.transactions[0].Start}
			for _, tx := range s.transactions {
				if tx.End <= size {
					want.Transactions, want.End = append(want.Transactions, tx), tx.End
				}
			}

			log, err := bf.Decode(s.file[:size])
			check(t, err)
			equal(t, log, want)
		}
	})
}

func TestDecodeDetectsDamage(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s sample) {
		s.file[s.transactions[1].End-6] ^= 1
		if _, err := bf.Decode(s.file); err == nil {
			t.Error("a changed statement was accepted")
		}
	})
}

func TestProductFindsTheTransactions(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s sample) {
		logs, _ := writeLog(t, s.file)
		purged, err := logs.Purged(t.Context())
		check(t, err)
		equal(t, purged, s.previous)

		origin, err := logs.Origin(t.Context(), s.gtidPrefix+"6")
		check(t, err)
		equal(t, origin.At, now.UnixMicro())

		found, _, err := logs.Find(t.Context(), binlog.Query{
			Match:      func(string) bool { return true },
			NoneBefore: func(string) (bool, error) { return true, nil },
		})
		check(t, err)
		var got []string
		for _, tx := range found {
			effect, err := binlog.Describe(tx, 2)
			check(t, err)
			got = append(got, fmt.Sprint(strings.TrimPrefix(tx.GTID, s.gtidPrefix), effect.Descriptions))
		}
		equal(t, got, []string{"6[rows in shop.t rows in shop.ignored]", "7[CREATE USER]", "8[an empty transaction]"})
	})
}

func TestProductSeesWhetherALogIsClosed(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s sample) {
		end := int64(len(s.file))
		for _, last := range [][]byte{nil, s.format.Stop(end, now), s.format.Rotate("binlog.000002", end, now)} {
			_, path := writeLog(t, append(s.file, last...))
			closed, err := rowlog.ClosedCleanly(path)
			check(t, err)
			equal(t, closed, last != nil)
		}
	})
}

func TestDecodeRowsReadsTheProductsFlashback(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s sample) {
		_, path := writeLog(t, s.file)
		description, err := rowlog.FormatDescription(t.Context(), nil, path)
		check(t, err)
		statements := []string{description}
		check(t, rowlog.Read(t.Context(), nil, rowlog.Position{File: path}, func(tx *rowlog.Transaction) (bool, error) {
			statements = append(statements, rowlog.Statements(rowlog.Inverse(tx.Changes), 1<<20)...)
			return false, nil
		}))

		var events []byte
		for _, line := range strings.Fields(strings.Join(statements, "\n")) {
			events, err = base64.StdEncoding.AppendDecode(events, []byte(line))
			check(t, err)
		}
		changes, err := bf.DecodeRows(events)
		check(t, err)
		equal(t, changes, []bf.RowChange{
			{Schema: "shop", Table: "ignored", After: &bf.Row{ID: 9}},
			{Schema: "shop", Table: "t", Before: &bf.Row{ID: 1, V: 2}, After: &bf.Row{ID: 1, V: -1}},
			{Schema: "shop", Table: "t", Before: &bf.Row{ID: 1, V: -1}},
		})
	})
}
