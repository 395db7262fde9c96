package mysql

import (
	"slices"
	"strings"
	"testing"

	"resilver/config/quote"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// rowFault is a scenario in which a replica's rows diverge and its applier stops.
type rowFault struct {
	name      string
	setup     []string // statements that are replicated to both servers
	onReplica []string // statements that then make the replica diverge
	onSource  []string // statements that the source runs afterwards
	removed   int      // the number of rows that the restore must remove
	added     int      // the number of rows that it must add
	recorded  string   // a part of the recorded script, from a row that only the replica had
	flavor    string   // if set, the scenario runs only on this engine
}

var rowFaults = []rowFault{
	{name: "a row is lost", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v VARCHAR(40))", "INSERT INTO cmp.t VALUES (1, 'a'), (2, 'b')"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1"}, onSource: []string{"UPDATE cmp.t SET v = 'c' WHERE id = 1"}, added: 1},
	{name: "one row is lost and one is extra", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v VARCHAR(40))", "INSERT INTO cmp.t VALUES (1, 'a'), (2, 'b'), (3, 'c')"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1", "INSERT INTO cmp.t VALUES (100, 'only here')"},
		onSource:  []string{"UPDATE cmp.t SET v = 'a2' WHERE id = 1", "INSERT INTO cmp.t VALUES (100, 'primary')"}, added: 1, removed: 1, recorded: "'only here'"},
	{name: "one transaction needs several lost rows", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "CREATE TABLE cmp.u (a INT, b VARCHAR(9), v INT, PRIMARY KEY (b, a))",
		"INSERT INTO cmp.t VALUES (1, 1), (2, 2), (3, 3)", "INSERT INTO cmp.u VALUES (1, 'x', 1), (2, 'y-1', 2)"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id < 3", "DELETE FROM cmp.u"},
		onSource:  []string{"BEGIN", "UPDATE cmp.t SET v = v + 1", "DELETE FROM cmp.u WHERE a = 1", "UPDATE cmp.u SET v = 7", "INSERT INTO cmp.u VALUES (1, 'x', 9)", "DELETE FROM cmp.t WHERE id = 2", "COMMIT"}, added: 4},
	{name: "extra rows conflict on secondary keys", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, u INT UNIQUE, w VARCHAR(9) UNIQUE)", "INSERT INTO cmp.t VALUES (1, 10, 'a'), (2, 20, 'b'), (3, NULL, NULL)"},
		onReplica: []string{"INSERT INTO cmp.t VALUES (5, 30, NULL), (4, NULL, 'c')"},
		onSource:  []string{"BEGIN", "UPDATE cmp.t SET u = 30 WHERE id = 1", "UPDATE cmp.t SET w = 'c' WHERE id = 3", "COMMIT"}, removed: 2, recorded: "(4, NULL, "},
	{name: "rows exchange their unique values", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, u INT UNIQUE)", "INSERT INTO cmp.t VALUES (1, 10), (2, 20)"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1"},
		onSource:  []string{"BEGIN", "UPDATE cmp.t SET u = NULL WHERE id = 1", "UPDATE cmp.t SET u = 10 WHERE id = 2", "UPDATE cmp.t SET u = 20 WHERE id = 1", "COMMIT"}, added: 1},
	{name: "keys are equal under the collation", setup: []string{"CREATE TABLE cmp.t (k VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci PRIMARY KEY, b BINARY(4) UNIQUE)", "INSERT INTO cmp.t VALUES ('a', 'x'), ('B', 'y')"},
		onReplica: []string{"DELETE FROM cmp.t WHERE k = 'a'"},
		onSource:  []string{"UPDATE cmp.t SET k = 'A' WHERE k = 'a'", "UPDATE cmp.t SET k = 'b', b = 'z' WHERE k = 'b'"}, added: 1},
	{name: "times and numbers as keys", setup: []string{"CREATE TABLE cmp.t (ts TIMESTAMP(3) NOT NULL, d DECIMAL(12,3), e ENUM('x','y'), PRIMARY KEY (ts, d), UNIQUE (e, d))",
		"SET SESSION time_zone = '+05:00'", "INSERT INTO cmp.t VALUES ('2026-10-25 02:30:00.125', -10.5, 'x'), ('2026-10-25 03:30:00.125', 10.5, 'y')"},
		onReplica: []string{"DELETE FROM cmp.t WHERE d < 0", "INSERT INTO cmp.t VALUES (FROM_UNIXTIME(86400), 0, 'y')"},
		onSource:  []string{"UPDATE cmp.t SET d = -11.5 WHERE d < 0", "INSERT INTO cmp.t VALUES (FROM_UNIXTIME(86400), 0, 'x')"}, added: 1, removed: 1, recorded: "'1970-01-02 00:00:00.000', 0.000, 2"},
	{name: "a statement reads the lost row", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v VARCHAR(9))", "CREATE TABLE cmp.big LIKE cmp.t", "INSERT INTO cmp.t VALUES (1, 'a')", "INSERT INTO cmp.big VALUES (7, 'z')"},
		onReplica: []string{"DELETE FROM cmp.t"},
		onSource:  []string{"UPDATE cmp.t SET v = 'a3'", "SET SESSION binlog_format = STATEMENT", "UPDATE cmp.big SET v = (SELECT v FROM cmp.t WHERE id = 1) WHERE id = 7", "SET SESSION binlog_format = ROW"}, added: 1},
	{name: "OPTIMIZE follows the failed transaction", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1)"},
		onReplica: []string{"DELETE FROM cmp.t"}, onSource: []string{"UPDATE cmp.t SET v = 2", "OPTIMIZE TABLE cmp.t", "UPDATE cmp.t SET v = 3"}, added: 1},
	{name: "the failed transaction is XA", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1)"},
		onReplica: []string{"DELETE FROM cmp.t"}, onSource: []string{"XA START 'x'", "UPDATE cmp.t SET v = 2", "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'"}, added: 1},
	{name: "an indexed date depends on the time zone", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, ts TIMESTAMP, d DATE AS (DATE(ts)) STORED, e DATE AS (DATE(ts)) VIRTUAL, KEY (e))", "INSERT INTO cmp.t (id, ts) VALUES (1, FROM_UNIXTIME(1e9)), (2, FROM_UNIXTIME(1e9))"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1"}, onSource: []string{"DELETE FROM cmp.t WHERE id = 1"}, added: 1},
	{name: "a trigger is not run", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "CREATE TABLE cmp.log (n INT AUTO_INCREMENT PRIMARY KEY)", "INSERT INTO cmp.t VALUES (1, 1)",
		"CREATE TRIGGER cmp.tr AFTER INSERT ON cmp.t FOR EACH ROW INSERT INTO cmp.log VALUES (NULL)"},
		onReplica: []string{"DELETE FROM cmp.t"}, onSource: []string{"UPDATE cmp.t SET v = 2"}, added: 1},
	{name: "a parent row is lost but its children remain", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "CREATE TABLE cmp.child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES cmp.t (id) ON DELETE CASCADE)",
		"INSERT INTO cmp.t VALUES (1, 1), (2, 2)", "INSERT INTO cmp.child VALUES (1, 1)"},
		onReplica: []string{"SET SESSION foreign_key_checks = 0", "DELETE FROM cmp.t WHERE id = 1", "SET SESSION foreign_key_checks = 1"}, onSource: []string{"UPDATE cmp.t SET v = 2 WHERE id = 1"}, added: 1},
	{name: "a lost child row is changed by a cascade", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY)", "CREATE TABLE cmp.u (id INT PRIMARY KEY, p INT, v INT, FOREIGN KEY (p) REFERENCES cmp.t (id) ON DELETE CASCADE ON UPDATE CASCADE)",
		"INSERT INTO cmp.t VALUES (1), (2)", "INSERT INTO cmp.u VALUES (1, 1, 1), (2, 2, 2)"}, onReplica: []string{"DELETE FROM cmp.u WHERE id = 1"},
		onSource: []string{"BEGIN", "UPDATE cmp.t SET id = 11 WHERE id = 1", "UPDATE cmp.u SET v = 2 WHERE id = 1", "COMMIT", "DELETE FROM cmp.t WHERE id = 2", "INSERT INTO cmp.u VALUES (2, 11, 3)"}, added: 1},
	{name: "the log has partial JSON updates", flavor: flavorMySQL, setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, j JSON, v INT UNIQUE, k JSON)",
		`INSERT INTO cmp.t VALUES (1, '{"a": 1, "b": "a long text that is not written again"}', 1, '[1, 2]'), (2, '{"a": 1, "b": "a long text that is not written again"}', 2, '[1, 2]')`},
		onReplica: []string{"DELETE FROM cmp.t"}, onSource: []string{"SET SESSION binlog_row_value_options = PARTIAL_JSON", "UPDATE cmp.t SET j = JSON_SET(j, '$.a', 7), v = v + 10", "SET SESSION binlog_row_value_options = ''"}, added: 2},
	{name: "doubles keep every digit", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, d DOUBLE, f FLOAT, j JSON)", "INSERT INTO cmp.t VALUES (1, -1.2345678901234567e-10, 0.1, '{\"a\": 1.0}'), (2, 1, 1, '1')"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1", "INSERT INTO cmp.t VALUES (3, -1.2345678901234567e-10, 0.1, '[]')"}, onSource: []string{"UPDATE cmp.t SET id = 9 WHERE id = 1", "INSERT INTO cmp.t VALUES (3, 1, 1, '2')"}, added: 1, removed: 1, recorded: "-1.2345678901234568e-10"},
	{name: "a key is reinserted in another case with minimal row images", setup: []string{"CREATE TABLE cmp.t (k VARCHAR(9) PRIMARY KEY, v INT, w INT)", "INSERT INTO cmp.t VALUES ('a', 1, 1), ('b', 2, 2)"},
		onReplica: []string{"DELETE FROM cmp.t WHERE k = 'b'"},
		onSource:  []string{"UPDATE cmp.t SET v = 7 WHERE k = 'b'", "SET SESSION binlog_row_image = MINIMAL", "DELETE FROM cmp.t WHERE k = 'a'", "INSERT INTO cmp.t VALUES ('A', 3, 3)", "SET SESSION binlog_row_image = FULL"}, added: 1},
	{name: "a prepared XA transaction locks a row that is needed later", flavor: flavorMySQL, setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1), (9, 9)"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1"},
		onSource:  []string{"XA START 'x'", "UPDATE cmp.t SET v = 2 WHERE id = 9", "XA END 'x'", "XA PREPARE 'x'", "UPDATE cmp.t SET v = 9 WHERE id = 1", "XA COMMIT 'x'", "UPDATE cmp.t SET v = 3 WHERE id = 9"}, added: 1},
	{name: "rows are lost in two GTID domains", flavor: flavorMariaDB, setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "CREATE TABLE cmp.u LIKE cmp.t", "INSERT INTO cmp.t VALUES (1, 1), (2, 1)", "INSERT INTO cmp.u VALUES (1, 1)"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1", "DELETE FROM cmp.u"},
		onSource:  []string{"SET SESSION gtid_domain_id = 6", "UPDATE cmp.u SET v = 2", "SET SESSION gtid_domain_id = 0", "UPDATE cmp.t SET v = 2", "SET SESSION gtid_domain_id = 6", "DELETE FROM cmp.u", "SET SESSION gtid_domain_id = 0"}, added: 2},
	uniqueTextFault("a long text is unique", "UNIQUE (x)", flavorMariaDB), uniqueTextFault("a prefix of a text is unique", "UNIQUE (x(3), w)", ""),
	{name: "unique prefixes contain special characters", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, x TEXT CHARACTER SET latin1 COLLATE latin1_german2_ci, y VARCHAR(90) CHARACTER SET utf16, b BLOB, UNIQUE (x(3)), UNIQUE (y(2)), UNIQUE (b(3)))",
		"INSERT INTO cmp.t VALUES (1, 'a%b', '|_|', X'00FF0001'), (2, 'a_', 'é_', X'5C25'), (3, '', '', ''), (4, 'ac ', 'w', X'2020'), (5, 'a|', '|%', X'00FF0101'), (6, 'ß', 'e%', 'x')"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id < 4", "INSERT INTO cmp.t VALUES (7, 'axb', '||', X'00FF00')"},
		onSource:  []string{"UPDATE cmp.t SET id = id + 10 ORDER BY id DESC"}, removed: 1, added: 3, recorded: "(7, _latin1'axb'"},
	{name: "a row with generated columns is deleted later", setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT, a INT AS (v + 1) VIRTUAL, b INT AS (v + 2) STORED, UNIQUE (a))", "INSERT INTO cmp.t (id, v) VALUES (1, 1), (2, 2)"},
		onReplica: []string{"DELETE FROM cmp.t"}, onSource: []string{"UPDATE cmp.t SET v = 7 WHERE id = 1", "DELETE FROM cmp.t"}, added: 2},
	{name: "the key comes from a sequence", flavor: flavorMariaDB, setup: []string{"CREATE SEQUENCE cmp.s", "CREATE TABLE cmp.t (id INT PRIMARY KEY DEFAULT NEXTVAL(cmp.s), v INT)", "INSERT INTO cmp.t (v) VALUES (1)"},
		onReplica: []string{"INSERT INTO cmp.t VALUES (2, 0)"}, onSource: []string{"INSERT INTO cmp.t (v) VALUES (2)"}, removed: 1, recorded: "(2, 0)"},
}

// uniqueTextFault returns a scenario with a unique key on a TEXT column, by which the server cannot look rows up
// directly.
func uniqueTextFault(name, key, flavor string) rowFault {
	return rowFault{name: name, flavor: flavor, setup: []string{"CREATE TABLE cmp.t (id INT PRIMARY KEY, x TEXT, v INT, w INT DEFAULT 1, " + key + ")", "INSERT INTO cmp.t (id, x, v) VALUES (1, 'abc', 1), (2, 'b', 1), (3, 'cde', 1)"},
		onReplica: []string{"DELETE FROM cmp.t WHERE id = 1", "UPDATE cmp.t SET id = 9 WHERE id = 2", "INSERT INTO cmp.t (id, x, v) VALUES (4, 'def', 0)"},
		onSource:  []string{"UPDATE cmp.t SET v = 2 WHERE id = 1", "UPDATE cmp.t SET v = 2 WHERE id = 2", "INSERT INTO cmp.t (id, x, v) VALUES (5, 'def', 2)", "DELETE FROM cmp.t WHERE id = 1"}, removed: 2, added: 2, recorded: "'def', 0"}
}

func TestRestoreLetsApplierContinue(t *testing.T) {
	testtier.Integration(t)
	testRestoreAfterRowFaults(t, &lab.pair, flavorMySQL)
}

func TestMariaDBRestoreLetsApplierContinue(t *testing.T) {
	testRestoreAfterRowFaults(t, mariaPair(t), flavorMariaDB)
}

// testRestoreAfterRowFaults checks that after each fault the applier applies every transaction in strict mode, and that
// the replica then has the primary's rows. Rows that only the replica had must be recorded.
func testRestoreAfterRowFaults(t *testing.T, p *pair, flavor string) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	for _, fault := range rowFaults {
		if fault.flavor != "" && fault.flavor != flavor {
			continue
		}
		t.Run(fault.name, func(t *testing.T) {
			p.source.mustExec(t, slices.Concat([]string{"DROP DATABASE cmp", "CREATE DATABASE cmp"}, fault.setup, []string{"SET SESSION time_zone = DEFAULT"})...)
			p.waitHealthy(t)
			p.divergeReplica(t, fault.onReplica...)
			p.source.mustExec(t, fault.onSource...)
			done, recorded := p.restoreUntilCaughtUp(t, replica)
			if done.Removed != fault.removed || done.Added != fault.added || !strings.Contains(recorded, fault.recorded) {
				t.Errorf("%+v, want %d removed and %d added, and %q in\n%s", done, fault.removed, fault.added, fault.recorded, recorded)
			}
			p.checkSameRows(t, "cmp")
		})
	}
}

// restoreUntilCaughtUp restores rows and restarts the applier each time it stops, until the replica has caught up. It
// returns the total counts and the recorded scripts.
func (p *pair) restoreUntilCaughtUp(t *testing.T, replica *Server) (total RepairCounts, recorded string) {
	t.Helper()
	want, err := p.source.server.ExecutedGTIDs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the replica to catch up", func() bool {
		obs := p.replica.server.Observe(t.Context())
		src := obs.Source()
		if src == nil || src.Applier.Running != state.ThreadStopped || src.Applier.Errno == 0 {
			return p.isGTIDSubset(t, want, obs.Executed)
		}
		done, err := replica.RestoreRows(t.Context(), 32<<10, func(_ RestoredRows, text string) error { recorded += text; return nil })
		if err == nil {
			err = replica.StartApplier(t.Context())
		}
		if err != nil {
			t.Fatalf("%v\n%s", err, src.Applier.Message)
		}
		t.Logf("%+v", done)
		total.Removed, total.Added = total.Removed+done.Removed, total.Added+done.Added
		return false
	})
	return total, recorded
}

// checkSameRows checks that every table of a schema has the same rows on both servers.
func (p *pair) checkSameRows(t *testing.T, schema string) {
	t.Helper()
	p.waitHealthy(t)
	if p.replica.isMariaDB { // it counts a transaction as executed once it is logged, shortly before its rows are visible
		position := quote.Literal(p.source.queryValue(t, "SELECT @@gtid_binlog_pos"))
		if p.replica.queryValue(t, "SELECT MASTER_GTID_WAIT("+position+", 30)") != "0" {
			t.Fatalf("the replica has not committed %s", position)
		}
	}
	for _, table := range strings.Fields(p.source.queryValue(t, "SELECT GROUP_CONCAT(TABLE_NAME SEPARATOR ' ') FROM information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA = '"+schema+"'")) {
		if want, have := p.source.checksum(t, schema+"."+table), p.replica.checksum(t, schema+"."+table); want != have {
			t.Errorf("%s: checksum %s, want %s", table, have, want)
		}
	}
}
