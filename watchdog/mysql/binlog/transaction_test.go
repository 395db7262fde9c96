package binlog

import (
	"encoding/binary"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/mysql/rowlog"
)

// mysqlLog returns a binary log with these transactions, each of which is a list of statements. If withLength is not set,
// its GTID events are those of MySQL 5.7.
func mysqlLog(t *testing.T, withLength bool, transactions ...[]string) (Logs, rowlog.Position) {
	le, log := binary.LittleEndian, []byte(rowlog.Magic)
	add := func(kind byte, parts ...[]byte) {
		body := slices.Concat(parts...)
		length := uint32(rowlog.HeaderSize + len(body))
		header := le.AppendUint32(le.AppendUint32([]byte{0, 0, 0, 0, kind, 1, 0, 0, 0}, length), uint32(len(log))+length)
		log = slices.Concat(log, header, []byte{0, 0}, body)
	}

	add(rowlog.FormatEvent, make([]byte, 80))
	for i, statements := range transactions {
		gtid := slices.Concat(make([]byte, 17), le.AppendUint64(nil, uint64(i+1)), make([]byte, 17))
		if withLength {
			gtid = append(gtid, 0, 0, 0, 0, 0, 0, 0, 254)
			length := rowlog.HeaderSize + len(gtid) + 8
			for _, text := range statements {
				length += rowlog.HeaderSize + queryFixedSize + 1 + len(text)
			}
			gtid = le.AppendUint64(gtid, uint64(length))
		}
		add(rowlog.GTIDEvent, gtid)
		for _, text := range statements {
			add(rowlog.QueryEvent, make([]byte, queryFixedSize+1), []byte(text))
		}
	}

	dir := t.TempDir()
	write(t, filepath.Join(dir, "binlog.000001"), log)
	write(t, filepath.Join(dir, "binlog.index"), []byte("binlog.000001\n"))
	return logsIn(dir, false), rowlog.Position{File: filepath.Join(dir, "binlog.000001")}
}

func findAll(t *testing.T, logs Logs) ([]Transaction, error) {
	found, _, err := logs.Find(t.Context(), Query{Match: func(string) bool { return true }})
	return found, err
}

func TestStatementTextAndSizeDoNotMoveBoundaries(t *testing.T) {
	padding := strings.Repeat(" ", maxBodyBytes)
	transactions := [][]string{
		{"CREATE PROCEDURE p() START TRANSACTION"},
		{"CREATE TEMPORARY TABLE t (" + padding + "id INT)"},
		{"BEGIN", "DELETE FROM s.t" + padding + "WHERE id = 1", "COMMIT"},
		{"BEGIN", "CREATE TABLE t (id INT) START TRANSACTION", "ROLLBACK TO `COMMIT`", "COMMIT"},
		{"XA COMMIT X'61',X'',1"},
	}
	for _, withLength := range []bool{true, false} {
		logs, start := mysqlLog(t, withLength, transactions...)
		scanned, err := scanFrom(t, logs, start)
		if err != nil || len(scanned) != len(transactions) || !scanned[1].CreatesTemporaryTable {
			t.Fatalf("with length %t: %+v, %v", withLength, scanned, err)
		}
		found, err := findAll(t, logs)
		if err != nil || len(found) != len(transactions) {
			t.Fatalf("with length %t: %+v, %v", withLength, found, err)
		}
		if effect, err := Describe(found[2], 1); err != nil || len(effect.Emptied) > 0 || !slices.Equal(effect.Descriptions, []string{"DELETE FROM s.t"}) {
			t.Errorf("a large DELETE with a condition: %+v, %v", effect, err)
		}
	}
}

func TestUnfinishedTransactionWithinALogIsAnError(t *testing.T) {
	logs, start := mysqlLog(t, false, []string{"BEGIN"}, []string{"DROP TABLE t"})
	if scanned, err := scanFrom(t, logs, start); err == nil || len(scanned) > 0 {
		t.Errorf("Scan: %+v, %v", scanned, err)
	}
	if found, err := findAll(t, logs); err == nil {
		t.Errorf("Find: %+v", found)
	}

	var reasons []string
	err := rowlog.Read(t.Context(), nil, start, func(tx *rowlog.Transaction) (bool, error) {
		reasons = append(reasons, tx.TruncatedReason)
		return true, nil
	})
	if err != nil || len(reasons) != 1 || reasons[0] == "" {
		t.Errorf("Read: %q, %v", reasons, err)
	}

	// A replica receives such a transaction again.
	logs.Relay = true
	if found, err := findAll(t, logs); err != nil || len(found) != 1 {
		t.Errorf("in a relay log: %+v, %v", found, err)
	}
}
