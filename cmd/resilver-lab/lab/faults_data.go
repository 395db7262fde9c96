package lab

import (
	"cmp"
)

// divergence is a fault of what a replica has: statements on the replica alone,
// and then one on the primary that the replica cannot apply.
type divergence struct {
	name, summary string
	setupSQL      string // made on both
	replicaSQL    string // on the replica alone
	primarySQL    string // empty: the same as on the replica
	// The numbers of the error at which the replica stops; empty: this engine
	// goes on without a word.
	mysqlErrno, mariadbErrno string
}

func (d divergence) fault() Fault {
	f := Fault{Name: d.name, Summary: d.summary, inject: sequence(insertFaultRow, onPrimary(d.setupSQL), awaitReplicaCaughtUp,
		onReplicaUnlogged(d.replicaSQL), onPrimary(cmp.Or(d.primarySQL, d.replicaSQL)), awaitApplierError(d.mysqlErrno, d.mariadbErrno))}
	switch {
	case d.mariadbErrno == "":
		f.Only = MySQL
	case d.mysqlErrno == "":
		f.Only = MariaDB
	}
	return f
}

// rowFaults make rows differ between the primary and the replica.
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
		createParentAndChild, "DELETE FROM lab.parent_%d",
		"INSERT INTO lab.child_%d VALUES (1, 1)", "1452", "1452"},
	{"child-extra", "the primary deletes a parent row that still has a child row on the replica",
		createParentAndChild, "INSERT INTO lab.child_%d VALUES (1, 1)",
		"DELETE FROM lab.parent_%d", "1451", "1451"},
	{"partition-none", "the replica has no partition for a row that the primary inserts",
		"CREATE TABLE lab.ranges_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20))",
		"ALTER TABLE lab.ranges_%d DROP PARTITION p1",
		"INSERT INTO lab.ranges_%d VALUES (15)", "1526", "1526"},
}

// createParentAndChild creates a parent table with one row, and a child table with a foreign key to it.
const createParentAndChild = "CREATE TABLE lab.parent_%d (id INT NOT NULL PRIMARY KEY); " +
	"CREATE TABLE lab.child_%d (id INT NOT NULL PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES lab.parent_%d (id)); " +
	"INSERT INTO lab.parent_%d VALUES (1)"

// createPairTable creates a table with a number and a string, both nullable.
const createPairTable = "CREATE TABLE lab.pair_%d (id INT NOT NULL PRIMARY KEY, number INT, word VARCHAR(20))"

// useStatementFormat makes the primary log statements instead of rows. Only then does the replica convert the values
// itself.
const useStatementFormat = "SET SESSION binlog_format=STATEMENT; "

// columnFaults make the definition of a column differ on the replica.
var columnFaults = []divergence{
	{"column-no-default", "the replica has an extra NOT NULL column without a default",
		createPairTable, "ALTER TABLE lab.pair_%d ADD COLUMN more INT NOT NULL",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1)", "1364", "1364"},
	{"column-not-null", "the primary writes NULL to a column that is NOT NULL only on the replica",
		createPairTable, "ALTER TABLE lab.pair_%d MODIFY COLUMN number INT NOT NULL",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, NULL)", "1048", "1048"},
	{"value-too-long", "the primary inserts a string that is too long for the replica's column",
		createPairTable, "ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(2)",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'long')", "1406", "1406"},
	{"value-out-of-range", "the primary inserts a number that is out of range for the replica's column",
		createPairTable, "ALTER TABLE lab.pair_%d MODIFY COLUMN number TINYINT",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1000)", "1264", "1264"},
	{"value-wrong", "the primary writes a string to a column that is numeric on the replica",
		createPairTable, "ALTER TABLE lab.pair_%d MODIFY COLUMN word INT",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')", "1366", "1366"},
	{"column-count", "the primary inserts more values than the replica's table has columns",
		createPairTable, "ALTER TABLE lab.pair_%d DROP COLUMN word",
		useStatementFormat + "INSERT INTO lab.pair_%d VALUES (1, 1, 'word')", "1136", "1136"},
	{"check-constraint", "the primary inserts a row that violates a CHECK constraint only on the replica",
		createPairTable, "ALTER TABLE lab.pair_%d ADD CONSTRAINT small CHECK (number < 5)",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)", "3819", "4025"},
	{"column-generated", "the primary writes to a column that is generated only on the replica",
		createPairTable, "ALTER TABLE lab.pair_%d DROP COLUMN number, ADD COLUMN number INT AS (id+1) AFTER id",
		useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)", "3105", "1906"},
	{"column-type", "a column type on the replica is incompatible with the primary's row events",
		createPairTable, "ALTER TABLE lab.pair_%d MODIFY COLUMN word DATETIME",
		"INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')", "13146", "1677"},
	{"column-missing", "the primary drops a column that the replica lacks",
		createPairTable, "ALTER TABLE lab.pair_%d DROP COLUMN word", "", "1091", "1091"},
	{"column-unknown", "the primary alters a column that the replica lacks",
		createPairTable, "ALTER TABLE lab.pair_%d DROP COLUMN word",
		"ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(30)", "1054", "1054"},
	{"column-exists", "the primary adds a column that the replica has",
		createPairTable, "ALTER TABLE lab.pair_%d ADD COLUMN more INT", "", "1060", "1060"},
}

const (
	createSimpleTable      = "CREATE TABLE lab.missing_%d (id BIGINT NOT NULL PRIMARY KEY)"
	createPartitionedTable = "CREATE TABLE lab.parts_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) " +
		"(PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30))"
)

// tableFaults make a table, index, foreign key or partition exist on only one of the two servers.
var tableFaults = []divergence{
	{"table-missing", "a table is dropped directly on the replica, then written to on the primary",
		createSimpleTable, "DROP TABLE lab.missing_%d",
		"INSERT INTO lab.missing_%d VALUES (1)", "1146", "1146"},
	{"table-missing-alter", "the primary alters a table that the replica lacks",
		createSimpleTable, "DROP TABLE lab.missing_%d",
		"ALTER TABLE lab.missing_%d ADD COLUMN more INT", "1146", "1146"},
	{"table-missing-drop", "the primary drops a table that the replica lacks",
		createSimpleTable, "DROP TABLE lab.missing_%d", "", "1051", ""},
	{"table-exists", "the primary creates a table that the replica has",
		"", "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "", "1050", ""},
	{"table-exists-rename", "the primary renames a table to a name that the replica has",
		createSimpleTable, "CREATE TABLE lab.renamed_%d (id INT NOT NULL PRIMARY KEY)",
		"RENAME TABLE lab.missing_%d TO lab.renamed_%d", "1050", "1050"},
	{"parent-in-use", "the primary drops a table that a foreign key references only on the replica",
		createSimpleTable, "CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))",
		"DROP TABLE lab.missing_%d", "3730", "1451"},
	{"parent-table-missing", "the primary creates a foreign key to a table that the replica lacks",
		createSimpleTable, "DROP TABLE lab.missing_%d",
		"CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))", "1824", "1005"},
	{"foreign-key-missing", "the primary drops a foreign key that the replica lacks",
		"CREATE TABLE lab.self_%d (id INT NOT NULL PRIMARY KEY, other INT, CONSTRAINT self_%d FOREIGN KEY (other) REFERENCES lab.self_%d (id))",
		"ALTER TABLE lab.self_%d DROP FOREIGN KEY self_%d", "", "1091", "1091"},
	{"index-exists", "the primary adds an index that the replica has",
		createSimpleTable, "ALTER TABLE lab.missing_%d ADD INDEX more (id)", "", "1061", "1061"},
	{"index-missing", "the primary drops an index that the replica lacks",
		"CREATE TABLE lab.indexed_%d (id INT NOT NULL PRIMARY KEY, number INT, KEY more (number))",
		"ALTER TABLE lab.indexed_%d DROP INDEX more", "", "1091", "1091"},
	{"primary-key-exists", "the primary adds a primary key to a table that has one on the replica",
		"CREATE TABLE lab.keyless_%d (id INT NOT NULL)",
		"ALTER TABLE lab.keyless_%d ADD PRIMARY KEY (id)", "", "1068", "1068"},
	{"partition-missing", "the primary drops a partition that the replica lacks",
		createPartitionedTable, "ALTER TABLE lab.parts_%d DROP PARTITION p1", "", "1507", "1507"},
	{"partition-last", "the primary drops a partition that is the only one left on the replica",
		createPartitionedTable, "ALTER TABLE lab.parts_%d DROP PARTITION p1, p2",
		"ALTER TABLE lab.parts_%d DROP PARTITION p0", "1508", "1508"},
	{"partition-exists", "the primary adds a partition that the replica has",
		createPartitionedTable, "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))",
		"ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (50))", "1517", "1517"},
	{"partition-order", "the primary adds a partition below the replica's last one",
		createPartitionedTable, "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p4 VALUES LESS THAN (50))",
		"ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))", "1493", "1493"},
	{"partition-not", "the primary drops a partition of a table that is not partitioned on the replica",
		createPartitionedTable, "ALTER TABLE lab.parts_%d REMOVE PARTITIONING",
		"ALTER TABLE lab.parts_%d DROP PARTITION p1", "1505", "1505"},
}

const (
	createProcedure = "CREATE PROCEDURE lab.routine_%d () SELECT 1"
	createEvent     = "CREATE EVENT lab.event_%d ON SCHEDULE EVERY 1 YEAR DO DO 1"
	createTrigger   = "CREATE TRIGGER lab.trigger_%d BEFORE INSERT ON lab.missing_%d FOR EACH ROW SET @seen=1"
)

// objectFaults make a database, or an object such as a view or procedure, exist on only one of the two servers.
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
		"", createProcedure, "", "1304", "1304"},
	{"routine-missing", "the primary drops a procedure that the replica lacks",
		createProcedure, "DROP PROCEDURE lab.routine_%d", "", "1305", "1305"},
	{"trigger-exists", "the primary creates a trigger that the replica has",
		createSimpleTable, createTrigger, "", "1359", "1359"},
	{"event-exists", "the primary creates an event that the replica has",
		"", createEvent, "", "1537", "1537"},
	{"event-missing", "the primary drops an event that the replica lacks",
		createEvent, "DROP EVENT lab.event_%d", "", "1539", "1539"},
	{"tablespace-exists", "the primary creates a tablespace that the replica has",
		"", "CREATE TABLESPACE space_%d ADD DATAFILE 'local_%d.ibd'",
		"CREATE TABLESPACE space_%d ADD DATAFILE 'space_%d.ibd'", "1813", ""},
	{"tablespace-missing", "the primary drops a tablespace that the replica lacks",
		"CREATE TABLESPACE space_%d ADD DATAFILE 'space_%d.ibd'", "DROP TABLESPACE space_%d", "", "3510", ""},
	{"strict-table-exists", "the primary creates a table that the replica has (slave_ddl_exec_mode=STRICT)",
		"", useStrictDDL + "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "", "1050"},
	{"strict-table-missing", "the primary drops a table that the replica lacks (slave_ddl_exec_mode=STRICT)",
		createSimpleTable, useStrictDDL + "DROP TABLE lab.missing_%d", "DROP TABLE lab.missing_%d", "", "1051"},
	{"strict-database-exists", "the primary creates a database that the replica has (slave_ddl_exec_mode=STRICT)",
		"", useStrictDDL + "CREATE DATABASE lab_%d", "CREATE DATABASE lab_%d", "", "1007"},
	{"strict-sequence-exists", "the primary creates a sequence that the replica has (slave_ddl_exec_mode=STRICT)",
		"", useStrictDDL + "CREATE SEQUENCE lab.sequence_%d", "CREATE SEQUENCE lab.sequence_%d", "", "1050"},
	{"strict-sequence-missing", "the primary drops a sequence that the replica lacks (slave_ddl_exec_mode=STRICT)",
		"CREATE SEQUENCE lab.sequence_%d", useStrictDDL + "DROP SEQUENCE lab.sequence_%d", "DROP SEQUENCE lab.sequence_%d", "", "4091"},
}

// useStrictDDL makes a MariaDB replica stop at DDL that it would otherwise apply idempotently.
const useStrictDDL = "SET GLOBAL slave_ddl_exec_mode=STRICT; "

const (
	createUser          = "CREATE USER user_%d"
	createUserWithGrant = createUser + "; GRANT SELECT ON lab.* TO user_%d"
)

// accountFaults make an account or a privilege exist on only one of the two servers.
var accountFaults = []divergence{
	{"user-exists", "the primary creates an account that the replica has",
		"", createUser, "", "1396", "1396"},
	{"user-missing", "the primary drops an account that the replica lacks",
		createUser, "DROP USER user_%d", "", "1396", "1396"},
	{"user-missing-alter", "the primary alters an account that the replica lacks",
		createUser, "DROP USER user_%d", "ALTER USER user_%d IDENTIFIED BY 'new'", "1396", "1396"},
	{"user-missing-grant", "the primary grants a privilege to an account that the replica lacks",
		createUser, "DROP USER user_%d", "GRANT SELECT ON lab.* TO user_%d", "1410", "1133"},
	{"grant-missing", "the primary revokes a database privilege that is missing on the replica",
		createUserWithGrant, "REVOKE SELECT ON lab.* FROM user_%d", "", "1141", "1141"},
	{"grant-missing-table", "the primary revokes a table privilege that is missing on the replica",
		createUser + "; GRANT SELECT ON lab.faults TO user_%d", "REVOKE SELECT ON lab.faults FROM user_%d", "", "1147", "1147"},
	{"grant-missing-all", "the primary revokes all privileges from an account that the replica lacks",
		createUserWithGrant, "DROP USER user_%d", "REVOKE ALL PRIVILEGES, GRANT OPTION FROM user_%d", "1269", "1269"},
	{"grant-missing-routine", "the primary revokes a procedure privilege that is missing on the replica",
		createProcedure + "; " + createUser + "; GRANT EXECUTE ON PROCEDURE lab.routine_%d TO user_%d",
		"REVOKE EXECUTE ON PROCEDURE lab.routine_%d FROM user_%d", "", "1403", "1403"},
	{"role-exists", "the primary creates a role that the replica has",
		"", "CREATE ROLE role_%d", "", "1396", "1396"},
	{"role-missing", "the primary grants a role that the replica lacks",
		"CREATE ROLE role_%d; " + createUser, "DROP ROLE role_%d", "GRANT role_%d TO user_%d", "3523", "1959"},
}
