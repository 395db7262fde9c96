package undo

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// statements splits a script at its semicolons.
func statements(script string) []string {
	return slices.DeleteFunc(strings.Split(script, "; "), func(s string) bool { return s == "" })
}

func (s server) supports(only string) bool { return only == "" || (only == "mariadb") == s.isMariaDB }

const (
	plainTable = "CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t VALUES (1, 10), (2, 20), (3, 30); "
	withUnique = "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9) UNIQUE); INSERT INTO t VALUES (1, 'a'), (2, 'b'); "
)

// family returns a parent and a child table, whose foreign key has the given actions.
func family(actions string) string {
	return "CREATE TABLE p (id INT PRIMARY KEY, v INT); CREATE TABLE c (id INT PRIMARY KEY, p INT, CONSTRAINT fk FOREIGN KEY (p) REFERENCES p (id) " +
		actions + "); INSERT INTO p VALUES (1, 0), (2, 0); INSERT INTO c VALUES (1, 1), (2, 1); "
}

func testShapes(s server) {
	for name, c := range map[string]struct{ setup, mistake, only string }{
		"a row changed many times": {plainTable, "BEGIN; UPDATE t SET v = 1; UPDATE t SET v = 2; DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 5), (4, 0); " +
			"SAVEPOINT a; UPDATE t SET v = 3; COMMIT", ""},
		"shifted keys":           {"CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)", "UPDATE t SET id = id + 1 ORDER BY id DESC", ""},
		"an equal row moves in":  {"CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)", "BEGIN; UPDATE t SET id = 2; INSERT INTO t VALUES (1); COMMIT", ""},
		"swapped unique values":  {withUnique, "BEGIN; UPDATE t SET v = 'x' WHERE id = 1; UPDATE t SET v = 'a' WHERE id = 2; UPDATE t SET v = 'b' WHERE id = 1; COMMIT", ""},
		"only the letter case":   {withUnique, "UPDATE t SET v = UPPER(v)", ""},
		"a key's letter case":    {"CREATE TABLE t (id VARCHAR(9) PRIMARY KEY); INSERT INTO t VALUES ('a'), ('b')", "UPDATE t SET id = 'A' WHERE id = 'a'; REPLACE INTO t VALUES ('B')", ""},
		"REPLACE":                {withUnique, "REPLACE INTO t VALUES (1, 'b')", ""},
		"REPLACE of a parent":    {family("") + "ALTER TABLE p ADD u INT UNIQUE; UPDATE p SET u = id", "REPLACE INTO p VALUES (1, 9, 2)", "mysql"},
		"a unique key only":      {"CREATE TABLE t (a INT UNIQUE, b INT NOT NULL UNIQUE); INSERT INTO t VALUES (NULL, 1), (NULL, 2)", "DELETE FROM t", ""},
		"a prefix key":           {"CREATE TABLE t (k TEXT, n INT, PRIMARY KEY (k(3))); INSERT INTO t VALUES ('abcdef', 1), (REPEAT('x', 9000), 1)", "UPDATE t SET n = 2", ""},
		"parents and children":   {family(""), "BEGIN; DELETE FROM c; DELETE FROM p; INSERT INTO p VALUES (3, 0); INSERT INTO c VALUES (3, 3); COMMIT", ""},
		"inserted with children": {family("ON DELETE CASCADE"), "BEGIN; INSERT INTO p VALUES (3, 0); INSERT INTO c VALUES (3, 3); UPDATE p SET v = 1; COMMIT", ""},
		"without foreign keys":   {family("ON DELETE CASCADE"), "SET foreign_key_checks = 0; DELETE FROM p", ""},
		"a logged cascade":       {family("ON DELETE CASCADE"), "DELETE FROM p", "mysql"},
		"a logged SET NULL":      {family("ON DELETE SET NULL"), "DELETE FROM p", "mysql"},
		"a tree": {"CREATE TABLE t (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t (id) ON DELETE CASCADE)",
			"INSERT INTO t VALUES (1, NULL), (2, 1), (3, 2)", ""},
		"automatic values": {permissive + "; CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT, at TIMESTAMP(6) NOT NULL DEFAULT NOW(6) ON UPDATE NOW(6), " +
			"twice INT AS (v * 2) STORED, thrice INT AS (v * 3) VIRTUAL UNIQUE, hidden INT INVISIBLE DEFAULT 4); INSERT INTO t (id, v, hidden) VALUES (0, 1, 5), (1, 2, 6), (2, 3, 7)",
			"DELETE FROM t WHERE id = 0; UPDATE t SET v = 8 WHERE id = 1; UPDATE t SET v = 9, at = at WHERE id = 2", ""},
		"quoted names": {"CREATE TABLE `a``b;é` (`x'?\\` VARCHAR(9) PRIMARY KEY, `select` INT); INSERT INTO `a``b;é` VALUES ('a;''', 2), ('b', 3)",
			"UPDATE `a``b;é` SET `select` = 1 WHERE `select` = 2; DELETE FROM `a``b;é` WHERE `select` = 3", ""},
		"partitions":             {"CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 3; INSERT INTO t VALUES (1), (2)", "UPDATE t SET id = id + 10", ""},
		"Aria":                   {plainTable + "ALTER TABLE t ENGINE = Aria", "DELETE FROM t WHERE id = 1; UPDATE t SET v = 0", "mariadb"},
		"MyISAM":                 {plainTable + "ALTER TABLE t ENGINE = MyISAM", "DELETE FROM t WHERE id = 1; UPDATE t SET v = 0", ""},
		"a trigger that is idle": {plainTable + "CREATE TABLE log (id INT PRIMARY KEY); CREATE TRIGGER d AFTER DELETE ON t FOR EACH ROW INSERT INTO log VALUES (OLD.id)", "DELETE FROM t", ""},
		"a value of 20 MB":       {"CREATE TABLE t (id INT PRIMARY KEY, v LONGBLOB); INSERT INTO t VALUES (1, REPEAT(X'00ff', 10000000))", "UPDATE t SET v = ''", ""},
		"XA in one phase":        {plainTable, "XA START 'x'; DELETE FROM t; XA END 'x'; XA COMMIT 'x' ONE PHASE", ""},
		"compressed":             {plainTable, "SET binlog_transaction_compression = ON; BEGIN; DELETE FROM t WHERE id = 1; UPDATE t SET v = 0; COMMIT", "mysql"},
		"a generated key":        {"SET sql_generate_invisible_primary_key = ON; CREATE TABLE t (v INT, UNIQUE ((v * 2))); INSERT INTO t VALUES (1), (2)", "DELETE FROM t", "mysql"},
		"compressed events": {plainTable, "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10; DELETE FROM t WHERE id < 3; " +
			"INSERT INTO t VALUES (7, 7), (8, 8); UPDATE t SET v = 0; SET GLOBAL log_bin_compress = OFF", "mariadb"},
		"a long unique key": {"CREATE TABLE t (id INT PRIMARY KEY, v TEXT UNIQUE); INSERT INTO t VALUES (1, 'a')", "UPDATE t SET v = 'b'", "mariadb"},
		"a sequence":        {plainTable + "CREATE SEQUENCE numbers START WITH 9 NOCACHE", "INSERT INTO t VALUES (NEXTVAL(numbers), 0)", "mariadb"},
	} {
		if s.supports(c.only) {
			s.run(name, func(s server) {
				s.exec(statements(c.setup)...)
				before := s.rows()
				s.requireExactUndo(s.mistake(statements(c.mistake)...), before)
			})
		}
	}
}

// testConflicts makes the later writes before the SQL is written, and again between that and its run.
func testConflicts(s server) {
	for name, c := range map[string]struct{ setup, mistake, later, conflict, cause, want string }{
		"changed":       {plainTable, "UPDATE t SET v = 0", "UPDATE t SET v = 7 WHERE id = 2", "shop.t id=2", "changed or deleted", "t 1 10, t 2 7, t 3 30"},
		"deleted":       {plainTable, "UPDATE t SET v = 0", "DELETE FROM t WHERE id = 2", "shop.t id=2", "changed or deleted", "t 1 10, t 3 30"},
		"the key taken": {plainTable, "DELETE FROM t", "INSERT INTO t VALUES (2, 7)", "shop.t id=2", "another row has its id", "t 1 10, t 2 7, t 3 30"},
		"an inserted row changed": {plainTable, "INSERT INTO t VALUES (4, 0), (5, 0)", "UPDATE t SET v = NULL WHERE id = 4", "shop.t id=4", "changed",
			"t 1 10, t 2 20, t 3 30, t 4 NULL"},
		"set to a value in between": {plainTable, "UPDATE t SET v = 1; UPDATE t SET v = 2", "UPDATE t SET v = 1 WHERE id = 2", "shop.t id=2", "changed",
			"t 1 10, t 2 1, t 3 30"},
		"replaced and deleted": {plainTable, "DELETE FROM t WHERE id = 2; UPDATE t SET v = 0; INSERT INTO t VALUES (2, 0)", "DELETE FROM t WHERE id = 2", "shop.t id=2", "changed", "t 1 10, t 3 30"},
		"updated, and then referenced": {family(""), "INSERT INTO p VALUES (3, 0); UPDATE p SET v = 1", "INSERT INTO c VALUES (3, 3)", "shop.p id=3", "later rows of shop.c",
			"c 1 1, c 2 1, c 3 3, p 1 0, p 2 0, p 3 1"},
		"only the letter case": {withUnique, "UPDATE t SET v = 'x' WHERE id = 1", "UPDATE t SET v = 'X' WHERE id = 1", "shop.t id=1", "changed", "t 1 58, t 2 62"},
		"a unique value taken": {withUnique, "DELETE FROM t", "INSERT INTO t VALUES (3, 'A')", "shop.t id=1", "another row has its v", "t 2 62, t 3 41"},
		"a freed value taken":  {withUnique, "UPDATE t SET v = id", "INSERT INTO t VALUES (3, 'a')", "shop.t id=1", "another row has its v", "t 1 31, t 2 62, t 3 61"},
		"a later child": {family(""), "INSERT INTO p VALUES (3, 0), (4, 0)", "INSERT INTO c VALUES (3, 3)", "shop.p id=3", "later rows of shop.c",
			"c 1 1, c 2 1, c 3 3, p 1 0, p 2 0, p 3 0"},
		"a later child that would cascade": {family("ON DELETE CASCADE"), "INSERT INTO p VALUES (3, 0), (4, 0)", "INSERT INTO c VALUES (3, 3)", "shop.p id=3",
			"later rows of shop.c", "c 1 1, c 2 1, c 3 3, p 1 0, p 2 0, p 3 0"},
		"a later child that would be set NULL": {family("ON DELETE SET NULL"), "INSERT INTO p VALUES (3, 0)", "INSERT INTO c VALUES (3, 3)", "shop.p id=3",
			"later rows of shop.c", "c 1 1, c 2 1, c 3 3, p 1 0, p 2 0, p 3 0"},
		"the parent gone": {family("") + "UPDATE c SET p = id", "DELETE FROM c", "DELETE FROM p WHERE id = 2", "shop.c id=2", "parent row in shop.p", "c 1 1, p 1 0"},
	} {
		s.run(name, func(s server) {
			s.exec(statements(c.setup)...)
			m := s.mistake(statements(c.mistake)...)
			early, before := s.script(m)
			s.exec(statements(c.later)...)
			late, after := s.script(m)

			if len(before.Conflicts) > 0 || len(after.Conflicts) != 1 || after.Conflicts[0].Row != c.conflict || !strings.Contains(after.Conflicts[0].Cause, c.cause) {
				s.Errorf("the conflicts are %v before the later write, and %v after it", before.Conflicts, after.Conflicts)
			}
			for _, script := range []string{early, late} {
				if out := s.load(script); !strings.Contains(out, c.conflict+";") || !strings.Contains(out, "Conflicts: 1.") {
					s.Errorf("the SQL says: %s", out)
				}
				s.requireRows("after the undo", strings.Split(c.want, ", "))
			}
		})
	}

	for name, c := range map[string]struct{ setup, mistake, later string }{
		"shifted keys":        {plainTable, "UPDATE t SET id = id + 1 ORDER BY id DESC", "UPDATE t SET v = 7 WHERE id = 4"},
		"a key changed twice": {withUnique, "UPDATE t SET v = 'x' WHERE id = 1; UPDATE t SET v = 'y' WHERE id = 1", "INSERT INTO t VALUES (3, 'a')"},
	} {
		s.run(name+" are undone whole or not at all", func(s server) {
			s.exec(statements(c.setup)...)
			m := s.mistake(statements(c.mistake)...)
			s.exec(c.later)
			before := s.rows()
			script, summary := s.script(m)
			if out := s.load(script); !summary.AllOrNothing || len(summary.Conflicts) == 0 || !strings.Contains(out, "Nothing was changed") {
				s.Errorf("%+v: %s", summary, out)
			}
			s.requireRows("after the undo", before)
		})
	}

	s.run("children do not get a stranger as their parent", func(s server) {
		s.exec(statements(family("") + "UPDATE c SET p = id")...)
		m := s.mistake("DELETE FROM c", "DELETE FROM p")
		s.exec("INSERT INTO p VALUES (2, 7)")
		script, summary := s.script(m)
		if out := s.load(script); len(summary.Conflicts) != 2 || !strings.Contains(out, "Conflicts: 2.") {
			s.Errorf("%+v: %s", summary, out)
		}
		s.requireRows("after the undo", []string{"c 1 1", "p 1 0", "p 2 7"})
	})

	s.run("a write between two mistakes", func(s server) {
		s.exec(statements(plainTable)...)
		m := s.mistake("UPDATE t SET v = 1")
		s.exec("UPDATE t SET v = 7 WHERE id > 1")
		m.gtids = append(m.gtids, s.exec("UPDATE t SET v = 2")...)
		s.exec("UPDATE t SET v = 1 WHERE id = 3")
		script, _ := s.script(m)
		s.load(script)
		s.requireRows("after the undo", []string{"t 1 10", "t 2 7", "t 3 1"})
	})
}

func testRefusals(s server) {
	const deleteAll = "DELETE FROM t"
	for name, c := range map[string]struct {
		setup, mistake, later string
		want                  Reason // empty if it must not be refused
		only                  string
	}{
		"DDL":              {plainTable, "TRUNCATE t", "", NotRows, ""},
		"with its rows":    {plainTable, "CREATE TABLE u AS SELECT * FROM t", "", NotRows, ""},
		"a statement":      {plainTable, "SET binlog_format = STATEMENT; DELETE FROM t WHERE id = 1", "", NotRows, ""},
		"XA":               {plainTable, "XA START 'x'; DELETE FROM t; XA END 'x'; XA PREPARE 'x'; XA ROLLBACK 'x'", "", NotRows, ""},
		"a minimal image":  {plainTable, "SET binlog_row_image = MINIMAL; DELETE FROM t", "", PartialImage, ""},
		"no BLOBs":         {plainTable + "ALTER TABLE t ADD b TEXT", "SET binlog_row_image = NOBLOB; DELETE FROM t", "", PartialImage, ""},
		"partial JSON":     {"CREATE TABLE t (id INT PRIMARY KEY, j JSON); INSERT INTO t VALUES (1, JSON_ARRAY(1, REPEAT('x', 99)))", "SET binlog_row_value_options = PARTIAL_JSON; UPDATE t SET j = JSON_SET(j, '$[0]', 2)", "", PartialImage, "mysql"},
		"a cascade":        {family("ON DELETE CASCADE"), "DELETE FROM p", "", Cascade, "mariadb"},
		"SET NULL":         {family("ON DELETE SET NULL"), "DELETE FROM p", "", Cascade, "mariadb"},
		"a dropped key":    {family("ON DELETE CASCADE"), "DELETE FROM p", "ALTER TABLE c DROP FOREIGN KEY fk", Cascade, "mariadb"},
		"an updated key":   {family("ON UPDATE CASCADE"), "UPDATE p SET id = id + 5", "", Cascade, ""},
		"a trigger":        {plainTable, deleteAll, "CREATE TRIGGER i BEFORE INSERT ON t FOR EACH ROW SET NEW.v = 0", Trigger, ""},
		"no key":           {"CREATE TABLE t (v INT UNIQUE); INSERT INTO t VALUES (NULL)", deleteAll, "", NoKey, ""},
		"a new column":     {plainTable, deleteAll, "ALTER TABLE t ADD w INT", Altered, ""},
		"swapped columns":  {plainTable, deleteAll, "ALTER TABLE t MODIFY v INT FIRST", Altered, ""},
		"emptied":          {plainTable, deleteAll, "TRUNCATE TABLE shop.t", Altered, ""},
		"dropped":          {plainTable, deleteAll, "DROP TABLE t", Altered, ""},
		"made again":       {plainTable, deleteAll, "DROP DATABASE shop; CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)", Altered, ""},
		"exchanged":        {plainTable, deleteAll, "CREATE TABLE u LIKE t; RENAME TABLE t TO old, u TO t", Altered, ""},
		"other DDL":        {plainTable, deleteAll, "CREATE TABLE u LIKE t; ALTER TABLE u ADD t INT; CREATE TABLE IF NOT EXISTS t (a INT); ANALYZE TABLE t; CREATE INDEX i ON t (v)", "", ""},
		"system-versioned": {plainTable + "ALTER TABLE t ADD SYSTEM VERSIONING", deleteAll, "", Unsupported, "mariadb"},
		"a local date":     {"CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED); INSERT INTO t (id) VALUES (1)", deleteAll, "", Unsupported, ""},
		"a BLOB in JSON":   {"CREATE TABLE t (id INT PRIMARY KEY, b BLOB, j JSON); INSERT INTO t VALUES (1, 'b', JSON_ARRAY(b))", deleteAll, "", Unsupported, "mysql"},
	} {
		if !s.supports(c.only) {
			continue
		}
		s.run(name, func(s server) {
			s.exec(statements(c.setup)...)
			m := s.mistake(statements(c.mistake)...)
			s.exec(statements(c.later)...)

			var script strings.Builder
			_, err := s.plan(m, &script)
			refusal, isRefused := errors.AsType[*Refusal](err)
			if c.want == "" && err != nil || c.want != "" && (!isRefused || refusal.Reason != c.want || script.Len() > 0) {
				s.Errorf("got %v and %d bytes of SQL, want the reason %q", err, script.Len(), c.want)
			}
		})
	}
}

func testGuards(s server) {
	s.exec(statements(plainTable)...)
	before := s.rows()
	script, _ := s.script(s.mistake("DELETE FROM t"))

	s.load(script[:strings.Index(script, "RELEASE")])
	s.requireRows("after a truncated file", nil)

	// This is what a deadlock does to a client that goes on.
	if out, _ := s.pipe(strings.Replace(script, "SET @undone = @undone", "ROLLBACK; SET @undone = @undone", 1), "--force"); !strings.Contains(out, "has failed") {
		s.Errorf("after a rollback: %s", out)
	}
	s.requireRows("after a rollback", nil)

	// read_only does not stop root.
	s.exec("SET GLOBAL read_only = ON")
	for _, flags := range [][]string{nil, {"--force"}} {
		if out, _ := s.pipe(script, flags...); !strings.Contains(out, "run this on the primary") {
			s.Errorf("on a replica, with the flags %q: %s", flags, out)
		}
		s.requireRows("on a replica", nil)
	}
	s.exec("SET GLOBAL read_only = OFF")

	hostile := "SET sql_mode = 'ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES', time_zone = '+09:00', foreign_key_checks = 0, NAMES latin1;\n"
	for run, want := range []string{"Undone: 3. Already as before: 0. Conflicts: 0.", "Undone: 0. Already as before: 3. Conflicts: 0."} {
		if out, err := s.pipe(hostile+script, "--safe-updates"); err != nil || !strings.Contains(out, want) {
			s.Errorf("run %d: %v: %s", run+1, err, out)
		}
		s.requireRows(fmt.Sprint("after run ", run+1), before)
	}

	s.exec("ALTER TABLE t ENGINE = MyISAM")
	script, _ = s.script(s.mistake("INSERT INTO t VALUES (4, 0)"))
	const start = "DELETE IGNORE FROM `shop`.`t`"
	_, _ = s.pipe(script[:strings.Index(script, start)+len(start)])
	s.requireRows("after a file that ends before a WHERE", append(before, "t 4 0"))
}
