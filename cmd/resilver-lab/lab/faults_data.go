package lab

import (
	"cmp"
)

// divergence is a fault of what a replica has: statements on the replica alone,
// and then one on the primary that the replica cannot apply.
type divergence struct {
	name, summary string
	before        string // made on both
	local         string // on the replica alone
	primary       string // empty: the same as on the replica
	// The numbers of the error at which the replica stops; empty: this engine
	// goes on without a word.
	mysql, mariadb string
}

func (d divergence) fault() Fault {
	f := Fault{Name: d.name, Summary: d.summary, inject: steps(newRow, onPrimary(d.before), caughtUp,
		alone(d.local), onPrimary(cmp.Or(d.primary, d.local)), applierFails(d.mysql, d.mariadb))}
	switch {
	case d.mariadb == "":
		f.Only = MySQL
	case d.mysql == "":
		f.Only = MariaDB
	}
	return f
}

// rowFaults are rows that differ.
var rowFaults = []divergence{
	{"row-missing", "a row is deleted directly on the replica, then updated on the primary",
		"", "DELETE FROM lab.faults WHERE id=%d",
		"UPDATE lab.faults SET note='updated' WHERE id=%d", "1032", "1032"},
	{"row-missing-delete", "a row is deleted directly on the replica, then on the primary",
		"", "DELETE FROM lab.faults WHERE id=%d", "", "1032", "1032"},
	{"duplicate-key", "a row is inserted directly on the replica, then on the primary",
		"", "INSERT INTO lab.faults (id, note) VALUES (%d+1, 'twice')", "", "1062", "1062"},
	{"duplicate-unique", "the primary inserts a unique key value that another row already has on the replica",
		"CREATE TABLE lab.unique_%d (id INT NOT NULL PRIMARY KEY, mail INT, UNIQUE KEY (mail))",
		"INSERT INTO lab.unique_%d VALUES (1, 7)",
		"INSERT INTO lab.unique_%d VALUES (2, 7)", "1062", "1062"},
	{"parent-missing", "the primary inserts a child row whose parent row is missing on the replica",
		family, "DELETE FROM lab.parent_%d",
		"INSERT INTO lab.child_%d VALUES (1, 1)", "1452", "1452"},
	{"child-extra", "the primary deletes a parent row that still has a child row on the replica",
		family, "INSERT INTO lab.child_%d VALUES (1, 1)",
		"DELETE FROM lab.parent_%d", "1451", "1451"},
	{"partition-none", "the replica has no partition for a row that the primary inserts",
		"CREATE TABLE lab.ranges_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20))",
		"ALTER TABLE lab.ranges_%d DROP PARTITION p1",
		"INSERT INTO lab.ranges_%d VALUES (15)", "1526", "1526"},
}

// family is a table of parents with one row, and one of their children.
const family = "CREATE TABLE lab.parent_%d (id INT NOT NULL PRIMARY KEY); " +
	"CREATE TABLE lab.child_%d (id INT NOT NULL PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES lab.parent_%d (id)); " +
	"INSERT INTO lab.parent_%d VALUES (1)"

// pair is a table with a number and a text that may be absent.
const pair = "CREATE TABLE lab.pair_%d (id INT NOT NULL PRIMARY KEY, number INT, word VARCHAR(20))"

// byStatement has the primary log what it was told, not the rows that changed:
// only then does the replica convert values itself.
const byStatement = "SET SESSION binlog_format=STATEMENT; "

// columnFaults are columns that are otherwise on the replica.
var columnFaults = []divergence{
	{"column-no-default", "the replica has an extra NOT NULL column without a default",
		pair, "ALTER TABLE lab.pair_%d ADD COLUMN more INT NOT NULL",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1)", "1364", "1364"},
	{"column-not-null", "the primary writes NULL to a column that is NOT NULL only on the replica",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN number INT NOT NULL",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, NULL)", "1048", "1048"},
	{"value-too-long", "the primary inserts a string that is too long for the replica's column",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(2)",
		byStatement + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'long')", "1406", "1406"},
	{"value-out-of-range", "the primary inserts a number that is out of range for the replica's column",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN number TINYINT",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1000)", "1264", "1264"},
	{"value-wrong", "the primary writes a string to a column that is numeric on the replica",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN word INT",
		byStatement + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')", "1366", "1366"},
	{"column-count", "the primary inserts more values than the replica's table has columns",
		pair, "ALTER TABLE lab.pair_%d DROP COLUMN word",
		byStatement + "INSERT INTO lab.pair_%d VALUES (1, 1, 'word')", "1136", "1136"},
	{"check-constraint", "the primary inserts a row that violates a CHECK constraint only on the replica",
		pair, "ALTER TABLE lab.pair_%d ADD CONSTRAINT small CHECK (number < 5)",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)", "3819", "4025"},
	{"column-generated", "the primary writes to a column that is generated only on the replica",
		pair, "ALTER TABLE lab.pair_%d DROP COLUMN number, ADD COLUMN number INT AS (id+1) AFTER id",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)", "3105", "1906"},
	{"column-type", "a column type on the replica is incompatible with the primary's row events",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN word DATETIME",
		"INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')", "13146", "1677"},
	{"column-missing", "the primary drops a column that the replica lacks",
		pair, "ALTER TABLE lab.pair_%d DROP COLUMN word", "", "1091", "1091"},
	{"column-unknown", "the primary alters a column that the replica lacks",
		pair, "ALTER TABLE lab.pair_%d DROP COLUMN word",
		"ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(30)", "1054", "1054"},
	{"column-exists", "the primary adds a column that the replica has",
		pair, "ALTER TABLE lab.pair_%d ADD COLUMN more INT", "", "1060", "1060"},
}

const (
	single = "CREATE TABLE lab.missing_%d (id BIGINT NOT NULL PRIMARY KEY)"
	ranges = "CREATE TABLE lab.parts_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) " +
		"(PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30))"
)

// tableFaults are tables, and what belongs to them, that one side has.
var tableFaults = []divergence{
	{"table-missing", "a table is dropped directly on the replica, then written to on the primary",
		single, "DROP TABLE lab.missing_%d",
		"INSERT INTO lab.missing_%d VALUES (1)", "1146", "1146"},
	{"table-missing-alter", "the primary alters a table that the replica lacks",
		single, "DROP TABLE lab.missing_%d",
		"ALTER TABLE lab.missing_%d ADD COLUMN more INT", "1146", "1146"},
	{"table-missing-drop", "the primary drops a table that the replica lacks",
		single, "DROP TABLE lab.missing_%d", "", "1051", ""},
	{"table-exists", "the primary creates a table that the replica has",
		"", "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "", "1050", ""},
	{"table-exists-rename", "the primary renames a table to a name that the replica has",
		single, "CREATE TABLE lab.renamed_%d (id INT NOT NULL PRIMARY KEY)",
		"RENAME TABLE lab.missing_%d TO lab.renamed_%d", "1050", "1050"},
	{"parent-in-use", "the primary drops a table that a foreign key references only on the replica",
		single, "CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))",
		"DROP TABLE lab.missing_%d", "3730", "1451"},
	{"parent-table-missing", "the primary creates a foreign key to a table that the replica lacks",
		single, "DROP TABLE lab.missing_%d",
		"CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))", "1824", "1005"},
	{"foreign-key-missing", "the primary drops a foreign key that the replica lacks",
		"CREATE TABLE lab.self_%d (id INT NOT NULL PRIMARY KEY, other INT, CONSTRAINT self_%d FOREIGN KEY (other) REFERENCES lab.self_%d (id))",
		"ALTER TABLE lab.self_%d DROP FOREIGN KEY self_%d", "", "1091", "1091"},
	{"index-exists", "the primary adds an index that the replica has",
		single, "ALTER TABLE lab.missing_%d ADD INDEX more (id)", "", "1061", "1061"},
	{"index-missing", "the primary drops an index that the replica lacks",
		"CREATE TABLE lab.indexed_%d (id INT NOT NULL PRIMARY KEY, number INT, KEY more (number))",
		"ALTER TABLE lab.indexed_%d DROP INDEX more", "", "1091", "1091"},
	{"primary-key-exists", "the primary adds a primary key to a table that has one on the replica",
		"CREATE TABLE lab.keyless_%d (id INT NOT NULL)",
		"ALTER TABLE lab.keyless_%d ADD PRIMARY KEY (id)", "", "1068", "1068"},
	{"partition-missing", "the primary drops a partition that the replica lacks",
		ranges, "ALTER TABLE lab.parts_%d DROP PARTITION p1", "", "1507", "1507"},
	{"partition-last", "the primary drops a partition that is the only one left on the replica",
		ranges, "ALTER TABLE lab.parts_%d DROP PARTITION p1, p2",
		"ALTER TABLE lab.parts_%d DROP PARTITION p0", "1508", "1508"},
	{"partition-exists", "the primary adds a partition that the replica has",
		ranges, "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))",
		"ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (50))", "1517", "1517"},
	{"partition-order", "the primary adds a partition below the replica's last one",
		ranges, "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p4 VALUES LESS THAN (50))",
		"ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))", "1493", "1493"},
	{"partition-not", "the primary drops a partition of a table that is not partitioned on the replica",
		ranges, "ALTER TABLE lab.parts_%d REMOVE PARTITIONING",
		"ALTER TABLE lab.parts_%d DROP PARTITION p1", "1505", "1505"},
}

const (
	routine = "CREATE PROCEDURE lab.routine_%d () SELECT 1"
	event   = "CREATE EVENT lab.event_%d ON SCHEDULE EVERY 1 YEAR DO DO 1"
	trigger = "CREATE TRIGGER lab.trigger_%d BEFORE INSERT ON lab.missing_%d FOR EACH ROW SET @seen=1"
)

// objectFaults are databases, and what is in them beside tables, that one side has.
var objectFaults = []divergence{
	{"database-missing", "the primary creates a table in a database that the replica lacks",
		"CREATE DATABASE lab_%d", "DROP DATABASE lab_%d",
		"CREATE TABLE lab_%d.new (id INT NOT NULL PRIMARY KEY)", "1049", "1049"},
	{"database-missing-row", "the primary writes to a table in a database that the replica lacks",
		"CREATE DATABASE lab_%d; CREATE TABLE lab_%d.rows (id INT NOT NULL PRIMARY KEY)", "DROP DATABASE lab_%d",
		"INSERT INTO lab_%d.rows VALUES (1)", "1049", "1146"},
	{"database-missing-drop", "the primary drops a database that the replica lacks",
		"CREATE DATABASE lab_%d", "DROP DATABASE lab_%d", "", "1008", ""},
	{"database-exists", "the primary creates a database that the replica has",
		"", "CREATE DATABASE lab_%d", "", "1007", ""},
	{"view-exists", "the primary creates a view that the replica has",
		"", "CREATE VIEW lab.view_%d AS SELECT 1", "", "1050", "1050"},
	{"view-missing", "the primary drops a view that the replica lacks",
		"CREATE VIEW lab.view_%d AS SELECT 1", "DROP VIEW lab.view_%d", "", "1051", "4092"},
	{"routine-exists", "the primary creates a procedure that the replica has",
		"", routine, "", "1304", "1304"},
	{"routine-missing", "the primary drops a procedure that the replica lacks",
		routine, "DROP PROCEDURE lab.routine_%d", "", "1305", "1305"},
	{"trigger-exists", "the primary creates a trigger that the replica has",
		single, trigger, "", "1359", "1359"},
	{"event-exists", "the primary creates an event that the replica has",
		"", event, "", "1537", "1537"},
	{"event-missing", "the primary drops an event that the replica lacks",
		event, "DROP EVENT lab.event_%d", "", "1539", "1539"},
	{"tablespace-exists", "the primary creates a tablespace that the replica has",
		"", "CREATE TABLESPACE space_%d ADD DATAFILE 'local_%d.ibd'",
		"CREATE TABLESPACE space_%d ADD DATAFILE 'space_%d.ibd'", "1813", ""},
	{"tablespace-missing", "the primary drops a tablespace that the replica lacks",
		"CREATE TABLESPACE space_%d ADD DATAFILE 'space_%d.ibd'", "DROP TABLESPACE space_%d", "", "3510", ""},
	{"strict-table-exists", "the primary creates a table that the replica has (slave_ddl_exec_mode=STRICT)",
		"", strictly + "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "", "1050"},
	{"strict-table-missing", "the primary drops a table that the replica lacks (slave_ddl_exec_mode=STRICT)",
		single, strictly + "DROP TABLE lab.missing_%d", "DROP TABLE lab.missing_%d", "", "1051"},
	{"strict-database-exists", "the primary creates a database that the replica has (slave_ddl_exec_mode=STRICT)",
		"", strictly + "CREATE DATABASE lab_%d", "CREATE DATABASE lab_%d", "", "1007"},
	{"strict-sequence-exists", "the primary creates a sequence that the replica has (slave_ddl_exec_mode=STRICT)",
		"", strictly + "CREATE SEQUENCE lab.sequence_%d", "CREATE SEQUENCE lab.sequence_%d", "", "1050"},
	{"strict-sequence-missing", "the primary drops a sequence that the replica lacks (slave_ddl_exec_mode=STRICT)",
		"CREATE SEQUENCE lab.sequence_%d", strictly + "DROP SEQUENCE lab.sequence_%d", "DROP SEQUENCE lab.sequence_%d", "", "4091"},
}

// strictly has MariaDB stop at definitions that it would otherwise make fit.
const strictly = "SET GLOBAL slave_ddl_exec_mode=STRICT; "

const (
	account = "CREATE USER user_%d"
	granted = account + "; GRANT SELECT ON lab.* TO user_%d"
)

// accountFaults are accounts and rights that one side has.
var accountFaults = []divergence{
	{"user-exists", "the primary creates an account that the replica has",
		"", account, "", "1396", "1396"},
	{"user-missing", "the primary drops an account that the replica lacks",
		account, "DROP USER user_%d", "", "1396", "1396"},
	{"user-missing-alter", "the primary alters an account that the replica lacks",
		account, "DROP USER user_%d", "ALTER USER user_%d IDENTIFIED BY 'new'", "1396", "1396"},
	{"user-missing-grant", "the primary grants a privilege to an account that the replica lacks",
		account, "DROP USER user_%d", "GRANT SELECT ON lab.* TO user_%d", "1410", "1133"},
	{"grant-missing", "the primary revokes a database privilege that is missing on the replica",
		granted, "REVOKE SELECT ON lab.* FROM user_%d", "", "1141", "1141"},
	{"grant-missing-table", "the primary revokes a table privilege that is missing on the replica",
		account + "; GRANT SELECT ON lab.faults TO user_%d", "REVOKE SELECT ON lab.faults FROM user_%d", "", "1147", "1147"},
	{"grant-missing-all", "the primary revokes all privileges from an account that the replica lacks",
		granted, "DROP USER user_%d", "REVOKE ALL PRIVILEGES, GRANT OPTION FROM user_%d", "1269", "1269"},
	{"grant-missing-routine", "the primary revokes a procedure privilege that is missing on the replica",
		routine + "; " + account + "; GRANT EXECUTE ON PROCEDURE lab.routine_%d TO user_%d",
		"REVOKE EXECUTE ON PROCEDURE lab.routine_%d FROM user_%d", "", "1403", "1403"},
	{"role-exists", "the primary creates a role that the replica has",
		"", "CREATE ROLE role_%d", "", "1396", "1396"},
	{"role-missing", "the primary grants a role that the replica lacks",
		"CREATE ROLE role_%d; " + account, "DROP ROLE role_%d", "GRANT role_%d TO user_%d", "3523", "1959"},
}
