package rowlog

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestCascades checks that a log shows whether it has the rows that foreign keys changed. Both logs are from MySQL
// 9.7.4, the second with innodb_native_foreign_keys.
func TestCascades(t *testing.T) {
	sql, native := "testdata/mysql-keys.000001", "testdata/mysql-keys.000002"
	for _, c := range []struct {
		logs []string
		want []bool // of each changed row
	}{
		{[]string{sql, native}, []bool{true, true, true, true, true, true, true, false}},
		{[]string{native, sql}, make([]bool, 8)}, // what was changed in silence may be changed again
		{[]string{"testdata/mariadb.000001"}, make([]bool, 5)},
	} {
		dir := t.TempDir()
		for i, path := range c.logs {
			whole, err := os.ReadFile(path)
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, "log.00000"+string(rune('1'+i))), whole, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		var got []bool
		err := Read(t.Context(), nil, Position{File: filepath.Join(dir, "log.000001")}, func(tx *Transaction) (bool, error) {
			for _, change := range tx.Changes {
				got = append(got, change.Table().Cascades)
			}
			return true, nil
		})
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%v: %v, %v, want %v", c.logs, got, err, c.want)
		}
	}
}

// TestPrepared checks that only two-phase XA transactions count as prepared.
func TestPrepared(t *testing.T) {
	for path, want := range map[string][]bool{"testdata/mysql-keys.000001": {false, false, false, true, false, false}, "testdata/mariadb-keys.000001": {false, true, false, false}} {
		var got []bool
		err := Read(t.Context(), nil, Position{File: path}, func(tx *Transaction) (bool, error) {
			if got = append(got, tx.Prepared); tx.TruncatedReason != "" && len(tx.Changes) > 0 {
				t.Errorf("%s: %s", tx.GTID, tx.TruncatedReason)
			}
			return true, nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v, %v, want %v", path, got, err, want)
		}
	}
}

// TestCompressed checks that an unreadable event is reported with the option that causes it. The logs are from MySQL
// 9.7.4 and MariaDB 10.11.18, and insert, update and delete a row. MariaDB's also has a long statement.
func TestCompressed(t *testing.T) {
	payload, rows := "a compressed transaction (binlog_transaction_compression)", "a compressed transaction (log_bin_compress)"
	for path, want := range map[string][]string{
		"testdata/mysql-compressed.000001":   {payload, payload, payload},
		"testdata/mariadb-compressed.000001": {"a compressed statement (log_bin_compress)", rows, rows, rows},
	} {
		var got []string
		err := Read(t.Context(), nil, Position{File: path}, func(tx *Transaction) (bool, error) {
			got = append(got, tx.TruncatedReason)
			return true, nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v", path, got, err)
		}
	}
}
