package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/rows/archive"
)

// maintenanceStatements returns statements that operators run on replicas, and that servers log.
func maintenanceStatements(n *lab.Node) []string {
	list := []string{"FLUSH TABLES", "FLUSH PRIVILEGES", "ANALYZE TABLE lab.faults", "OPTIMIZE TABLE lab.faults", "CHECK TABLE lab.faults", "REPAIR TABLE lab.faults"}
	if n.Engine() == lab.MariaDB {
		return append(list, "ANALYZE TABLE lab.faults PERSISTENT FOR ALL")
	}
	return slices.Concat([]string{"SET GLOBAL super_read_only=0", "SET GLOBAL read_only=0"}, list,
		[]string{"ANALYZE TABLE lab.faults UPDATE HISTOGRAM ON note", "SET gtid_next='aaaaaaaa-0000-0000-0000-000000000001:1'", "BEGIN", "COMMIT", "SET gtid_next='AUTOMATIC'"})
}

// TestErrantTransactionsAreClassifiedByContent checks that maintenance statements in a replica's logs count as
// dataless, and that a row among them is reported.
func TestErrantTransactionsAreClassifiedByContent(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		e := newErrantCase(t, engine)
		must(t, e.db2.ExecSQL(t.Context(), maintenanceStatements(e.db2)...))
		if what, harmless := e.effects(); !harmless || !strings.Contains(what, "ANALYZE TABLE lab.faults") || !strings.Contains(what, "FLUSH PRIVILEGES") {
			t.Errorf("harmless %t: %s", harmless, what)
		}
		must(t, e.db2.ExecSQL(t.Context(), "CREATE TABLE lab.mine (id INT PRIMARY KEY)", "INSERT INTO lab.mine VALUES (1)", "FLUSH TABLES"))
		if what, harmless := e.effects(); harmless || what != "CREATE TABLE lab.mine, rows in lab.mine" {
			t.Errorf("harmless %t: %s", harmless, what)
		}
		if engine == lab.MariaDB { // which does what it analyses
			must(t, e.db2.ExecSQL(t.Context(), "SET SESSION binlog_format='STATEMENT'", "ANALYZE DELETE FROM lab.mine"))
			if what, harmless := e.effects(); harmless || !strings.Contains(what, "ANALYZE DELETE") {
				t.Errorf("harmless %t: %s", harmless, what)
			}
		}
	})
}

// TestStartupTransactionsAreDataless covers what a starting server logs: that its MEMORY tables are empty, and that
// expired events are dropped. These count as dataless unless the primary has such a table, and are never replayed
// there.
func TestStartupTransactionsAreDataless(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		e := newErrantCase(t, engine)
		memory := []string{"SET GLOBAL event_scheduler=OFF", "SET sql_log_bin=0", "CREATE DATABASE mine", "CREATE TABLE mine.m (id INT PRIMARY KEY) ENGINE=MEMORY",
			"INSERT INTO mine.m VALUES (1), (2)", "CREATE EVENT mine.once ON SCHEDULE AT NOW() + INTERVAL 1 SECOND DO SET @x=1"}
		must(t, e.db2.ExecSQL(t.Context(), onReplica(e.db2, memory...)...))
		must(t, e.db3.ExecSQL(t.Context(), memory...))
		must(t, lab.WaitFor(t.Context(), 10*time.Second, "the event's time to pass", func(ctx context.Context) (bool, string) {
			past, err := e.db2.QueryValue(ctx, "SELECT EXECUTE_AT < NOW() FROM information_schema.EVENTS WHERE EVENT_NAME = 'once'")
			return past == "1", fmt.Sprint(past, err)
		}))
		options, err := os.ReadFile(e.db2.OptionFile())
		must(t, err)
		must(t, os.WriteFile(e.db2.OptionFile(), append(options, "\nevent_scheduler=ON\nread_only=OFF\nloose_super_read_only=OFF\nskip_slave_start\n"...), 0o644))
		must(t, e.db2.StopServer(t.Context()))
		must(t, e.db2.StartServer(t.Context()))
		if rows, err := e.db2.QueryRows(t.Context(), "SELECT * FROM mine.m"); err != nil || len(rows) > 0 {
			t.Fatalf("the restart has kept %v, %v", rows, err)
		}
		// The event scheduler drops the event in its own thread, which may run after the server accepts connections.
		must(t, lab.WaitFor(t.Context(), 30*time.Second, "the event to be dropped", func(context.Context) (bool, string) {
			what, _ := e.effects()
			return strings.Contains(what, "DROP EVENT"), what
		}))
		if what, harmless := e.effects(); !harmless || !strings.Contains(what, "TRUNCATE TABLE mine.m") {
			t.Errorf("harmless %t: %s", harmless, what)
		}

		must(t, e.db2.ExecSQL(t.Context(), onReplica(e.db2, "CREATE TABLE mine.t (id INT PRIMARY KEY)", "INSERT INTO mine.t VALUES (1)", "DROP TABLE IF EXISTS mine.none")...))
		trail, set := e.liveFinder()
		e.archiveAndReplay("own", trail, set)
		if there := e.rows(e.db3); !strings.Contains(there, "mine.m [map[id:1] map[id:2]]") || !strings.Contains(there, "mine.t [map[id:1]]") {
			t.Errorf("after the replay the primary has %s", there)
		}

		e.archivedGTIDs = ""
		must(t, e.db3.ExecSQL(t.Context(), "ALTER TABLE mine.m ENGINE=InnoDB"))
		if what, harmless := e.effects(); harmless || !strings.Contains(what, "TRUNCATE TABLE mine.m") {
			t.Errorf("of a table that the primary keeps: harmless %t: %s", harmless, what)
		}

		must(t, e.db3.ExecSQL(t.Context(), "DROP TABLE mine.m"))
		must(t, e.db2.ExecSQL(t.Context(), onReplica(e.db2, "SET sql_log_bin=0", "DROP TABLE mine.m")...))
		if what, harmless := e.effects(); harmless || strings.Contains(what, "TRUNCATE") {
			t.Errorf("after that table is gone: harmless %t: %s", harmless, what)
		}
	})
}

// TestFilteredLogsHideData checks a replica that filters a schema out of its binary log. It has the rows, but logs only
// an empty transaction.
func TestFilteredLogsHideData(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		e := newErrantCase(t, engine)
		options, err := os.ReadFile(e.db2.OptionFile())
		must(t, err)
		must(t, os.WriteFile(e.db2.OptionFile(), append(options, "\nbinlog_ignore_db=cache\n"...), 0o644))
		must(t, e.db2.StopServer(t.Context()))
		must(t, e.db2.StartServer(t.Context()))
		must(t, e.db2.WaitReplicating(t.Context(), time.Minute))
		for _, statements := range [][]string{{"CREATE DATABASE cache", "CREATE TABLE cache.t (id INT PRIMARY KEY)"}, {"USE cache", "INSERT INTO t VALUES (1)"}} {
			_, e.archivedGTIDs = e.liveFinder()
			must(t, e.db1.ExecSQL(t.Context(), statements...))
			gtids, err := e.db1.ExecutedGTIDs(t.Context())
			must(t, err)
			must(t, e.db2.WaitExecuted(t.Context(), gtids, time.Minute))
		}
		if what, harmless := e.effects(); harmless {
			t.Errorf("a row that exists only there is taken for nothing: %s", what)
		}
		trail, set := e.liveFinder()
		found, err := trail.Find(t.Context(), set, e.archivedGTIDs)
		must(t, err)
		d, err := found.Effects(t.Context())
		must(t, err)
		if engine == lab.MySQL && archive.CheckFullyLogged(d) == nil { // MariaDB logs rows all the same
			t.Error("an archive without that row would count as whole")
		}
	})
}

func (e *errantCase) effects() (what string, harmless bool) {
	e.Helper()
	t, set := e.liveFinder()
	found, err := t.Find(e.Context(), set, e.archivedGTIDs)
	must(e.T, err)
	d, err := found.Effects(e.Context())
	must(e.T, err)
	e.Logf("%s: %q", set, d.Descriptions)
	return strings.Join(d.Descriptions, ", "), d.Dataless
}
