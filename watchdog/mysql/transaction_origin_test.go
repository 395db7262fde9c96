package mysql

import (
	"path/filepath"
	"slices"
	"testing"

	"resilver/watchdog/mysql/rowlog"
)

// TestTransactionOriginsMatchOnSourceAndReplica checks that the logs of both servers record the same time for a
// transaction, whatever it does and however long it takes.
func TestTransactionOriginsMatchOnSourceAndReplica(t *testing.T) {
	for _, p := range []*pair{&lab.pair, mariaPair(t)} {
		p.waitHealthy(t)
		logs := [2]string{}
		for i, n := range []*node{p.source, p.replica} {
			n.mustExec(t, "FLUSH BINARY LOGS")
			logs[i] = newestLog(t, n)
		}
		p.source.mustExec(t, "CREATE TABLE t.o (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(100), ts TIMESTAMP DEFAULT NOW())",
			"BEGIN", "DO SLEEP(1.1)", "INSERT INTO t.o (v) VALUES ('a')", "DO SLEEP(1.1)", "INSERT INTO t.o (v) VALUES ('b')", "DO SLEEP(1.1)", "COMMIT",
			"SET timestamp=1000000000", "INSERT INTO t.o (v) VALUES ('c')", "SET timestamp=DEFAULT",
			"SET SESSION binlog_format=STATEMENT", "SET @v='d'", "INSERT INTO t.o (v) VALUES (@v)", "UPDATE t.o SET v='e' WHERE id=1", "SET SESSION binlog_format=ROW",
			"XA START 'x'", "INSERT INTO t.o (v) VALUES ('f')", "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'",
			"ANALYZE TABLE t.o", "DROP TABLE t.o")
		p.waitHealthy(t)
		of := func(path string) (all []rowlog.Origin) {
			if err := rowlog.Origins(t.Context(), nil, path, func(o rowlog.Origin) bool { all = append(all, o); return true }); err != nil {
				t.Error(err)
			}
			return all
		}
		source, replica := of(logs[0]), of(logs[1])
		if len(source) < 9 || !slices.Equal(source, replica) {
			t.Errorf("%s:\n%+v\n%s:\n%+v", logs[0], source, logs[1], replica)
		}
	}
}

func newestLog(t *testing.T, n *node) string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(n.datadir, "binlog.0*"))
	if err != nil || len(all) == 0 {
		t.Fatal(all, err)
	}
	return slices.Max(all)
}
