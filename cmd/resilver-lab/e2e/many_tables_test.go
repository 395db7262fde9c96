//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestManyTables rebuilds a replica of a primary with 20,000 tables, or as many as TABLES says, and scans it.
// Both must succeed within the default deadlines, and no sidecar may use 150 MB.
func TestManyTables(t *testing.T) {
	tables := 20_000
	if n, err := strconv.Atoi(os.Getenv("TABLES")); err == nil {
		tables = n
	}
	onEngines(t, func(t *testing.T, engine string) {
		c := upOn(t, engine, map[string]string{
			"policy.broken_for": "1h", "policy.systemic_window": "2h", // no automatic rebuild
			"repair.max_rows": "1000", // so that resilver's account may read the tables
		})
		primary, replica := c.Node(1), c.Node(2)
		createUnlogged(t, primary, engine, tables)

		_, stderr, code, err := replica.RunResilverOutput(t.Context(), "rebuild", "--from", primary.Name)
		if must(t, err); code != 0 {
			t.Fatalf("rebuild: exit code %d: %s", code, stderr)
		}
		record := awaitRebuildEnd(t, replica, 1, 10*time.Minute)
		if record.Outcome != model.Healed || record.SchemaCheck == nil || record.SchemaCheck.Objects < tables {
			t.Fatalf("outcome %s, schema check %v: %s", record.Outcome, record.SchemaCheck, record.Error)
		}

		// An idle machine needs about 2 ms for a table, which exceeds the lab's default deadline for a command.
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second+time.Duration(tables)*10*time.Millisecond)
		defer cancel()
		began := time.Now()
		var scan model.ScanStatus
		must(t, replica.RunResilverJSON(ctx, &scan, "scan"))
		t.Logf("the scan took %s", time.Since(began).Round(time.Second))
		if scan.Tables < tables || scan.VerifiedAt.IsZero() {
			t.Errorf("the scan verified %d of %d tables; least recently: %s", scan.Tables, tables, scan.Oldest)
		}

		for _, n := range c.Nodes {
			resident := peakResidentMB(t, n.PID(lab.Sidecar))
			t.Logf("the sidecar of %s used %.0f MB", n.Name, resident)
			if resident >= 150 && os.Getenv("RACE") == "" { // the race detector multiplies memory use
				t.Errorf("the sidecar of %s used 150 MB or more", n.Name)
			}
		}
	})
}

// createUnlogged creates tables of one row on the primary only, which is much faster than replicating them.
func createUnlogged(t *testing.T, n *lab.Node, engine string, tables int) {
	t.Helper()
	const perBatch, perSchema, spareFiles = 100, 1000, 200
	var openFiles syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &openFiles))

	must(t, n.ExecSQL(t.Context(), "SET GLOBAL innodb_flush_log_at_trx_commit = 0"))
	for first := 0; first < tables; first += perBatch {
		schema := fmt.Sprintf("many%d", first/perSchema)
		statements := []string{"SET SESSION sql_log_bin = 0", "CREATE DATABASE IF NOT EXISTS " + schema}
		if engine == lab.MariaDB && uint64(first+perBatch+spareFiles) > openFiles.Max { // mariadb-backup opens every file
			statements = append(statements, "SET GLOBAL innodb_file_per_table = OFF")
		}
		for i := first; i < min(first+perBatch, tables); i++ {
			table := fmt.Sprintf("%s.t%d", schema, i)
			statements = append(statements,
				"CREATE TABLE "+table+" (id INT PRIMARY KEY, a INT, b VARCHAR(40), c DATETIME, d DECIMAL(8,2), e TEXT, f BIGINT, g TINYINT, KEY (a))",
				"INSERT INTO "+table+" (id) VALUES (1)")
		}
		must(t, n.ExecSQL(t.Context(), statements...))
	}
	must(t, n.ExecSQL(t.Context(), "SET GLOBAL innodb_flush_log_at_trx_commit = 1"))
}
