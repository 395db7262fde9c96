package lab

import (
	"cmp"
)

// divergence describes a fault that makes a replica's data differ from the primary's. It changes the replica directly,
// and then runs a statement on the primary that the replica cannot apply. See [step] for the format of the SQL.
type divergence struct {
	name    string
	summary string

	setupSQL   string // runs on the primary first, and replicates normally
	replicaSQL string // runs only on the replica
	primarySQL string // runs on the primary last; if it is empty, replicaSQL runs there too

	// The error with which the applier stops on each engine. It is empty if that engine continues without an error.
	mysqlErrno   string
	mariadbErrno string
}

// fault turns the description into a Fault, which is limited to one engine if the other reports no error.
func (d divergence) fault() Fault {
	fault := Fault{
		Name:    d.name,
		Summary: d.summary,
		inject: sequence(
			insertFaultRow,
			onPrimary(d.setupSQL),
			awaitReplicaCaughtUp,
			onReplicaUnlogged(d.replicaSQL),
			onPrimary(cmp.Or(d.primarySQL, d.replicaSQL)),
			awaitApplierError(d.mysqlErrno, d.mariadbErrno),
		),
	}

	switch {
	case d.mariadbErrno == "":
		fault.OnlyEngine = MySQL
	case d.mysqlErrno == "":
		fault.OnlyEngine = MariaDB
	}
	return fault
}

// rowFaults make rows differ between the primary and the replica.
var rowFaults = []divergence{
	{
		name:         "row-missing",
		summary:      "a row is deleted directly on the replica, then updated on the primary",
		replicaSQL:   "DELETE FROM lab.faults WHERE id=%d",
		primarySQL:   "UPDATE lab.faults SET note='updated' WHERE id=%d",
		mysqlErrno:   "1032",
		mariadbErrno: "1032",
	},
	{
		name:         "row-missing-delete",
		summary:      "a row is deleted directly on the replica, then on the primary",
		replicaSQL:   "DELETE FROM lab.faults WHERE id=%d",
		mysqlErrno:   "1032",
		mariadbErrno: "1032",
	},
	{
		name:         "duplicate-key",
		summary:      "a row is inserted directly on the replica, then on the primary",
		replicaSQL:   "INSERT INTO lab.faults (id, note) VALUES (%d+1, 'twice')",
		mysqlErrno:   "1062",
		mariadbErrno: "1062",
	},
	{
		name:         "duplicate-unique",
		summary:      "the primary inserts a unique key value that another row already has on the replica",
		setupSQL:     "CREATE TABLE lab.unique_%d (id INT NOT NULL PRIMARY KEY, mail INT, UNIQUE KEY (mail))",
		replicaSQL:   "INSERT INTO lab.unique_%d VALUES (1, 7)",
		primarySQL:   "INSERT INTO lab.unique_%d VALUES (2, 7)",
		mysqlErrno:   "1062",
		mariadbErrno: "1062",
	},
	{
		name:         "parent-missing",
		summary:      "the primary inserts a child row whose parent row is missing on the replica",
		setupSQL:     createParentAndChild,
		replicaSQL:   "DELETE FROM lab.parent_%d",
		primarySQL:   "INSERT INTO lab.child_%d VALUES (1, 1)",
		mysqlErrno:   "1452",
		mariadbErrno: "1452",
	},
	{
		name:         "child-extra",
		summary:      "the primary deletes a parent row that still has a child row on the replica",
		setupSQL:     createParentAndChild,
		replicaSQL:   "INSERT INTO lab.child_%d VALUES (1, 1)",
		primarySQL:   "DELETE FROM lab.parent_%d",
		mysqlErrno:   "1451",
		mariadbErrno: "1451",
	},
	{
		name:         "partition-none",
		summary:      "the replica has no partition for a row that the primary inserts",
		setupSQL:     "CREATE TABLE lab.ranges_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20))",
		replicaSQL:   "ALTER TABLE lab.ranges_%d DROP PARTITION p1",
		primarySQL:   "INSERT INTO lab.ranges_%d VALUES (15)",
		mysqlErrno:   "1526",
		mariadbErrno: "1526",
	},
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
	{
		name:         "column-no-default",
		summary:      "the replica has an extra NOT NULL column without a default",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d ADD COLUMN more INT NOT NULL",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1)",
		mysqlErrno:   "1364",
		mariadbErrno: "1364",
	},
	{
		name:         "column-not-null",
		summary:      "the primary writes NULL to a column that is NOT NULL only on the replica",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d MODIFY COLUMN number INT NOT NULL",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, NULL)",
		mysqlErrno:   "1048",
		mariadbErrno: "1048",
	},
	{
		name:         "value-too-long",
		summary:      "the primary inserts a string that is too long for the replica's column",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(2)",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'long')",
		mysqlErrno:   "1406",
		mariadbErrno: "1406",
	},
	{
		name:         "value-out-of-range",
		summary:      "the primary inserts a number that is out of range for the replica's column",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d MODIFY COLUMN number TINYINT",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1000)",
		mysqlErrno:   "1264",
		mariadbErrno: "1264",
	},
	{
		name:         "value-wrong",
		summary:      "the primary writes a string to a column that is numeric on the replica",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d MODIFY COLUMN word INT",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')",
		mysqlErrno:   "1366",
		mariadbErrno: "1366",
	},
	{
		name:         "column-count",
		summary:      "the primary inserts more values than the replica's table has columns",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d DROP COLUMN word",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d VALUES (1, 1, 'word')",
		mysqlErrno:   "1136",
		mariadbErrno: "1136",
	},
	{
		name:         "check-constraint",
		summary:      "the primary inserts a row that violates a CHECK constraint only on the replica",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d ADD CONSTRAINT small CHECK (number < 5)",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)",
		mysqlErrno:   "3819",
		mariadbErrno: "4025",
	},
	{
		name:         "column-generated",
		summary:      "the primary writes to a column that is generated only on the replica",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d DROP COLUMN number, ADD COLUMN number INT AS (id+1) AFTER id",
		primarySQL:   useStatementFormat + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)",
		mysqlErrno:   "3105",
		mariadbErrno: "1906",
	},
	{
		name:         "column-type",
		summary:      "a column type on the replica is incompatible with the primary's row events",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d MODIFY COLUMN word DATETIME",
		primarySQL:   "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')",
		mysqlErrno:   "13146",
		mariadbErrno: "1677",
	},
	{
		name:         "column-missing",
		summary:      "the primary drops a column that the replica lacks",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d DROP COLUMN word",
		mysqlErrno:   "1091",
		mariadbErrno: "1091",
	},
	{
		name:         "column-unknown",
		summary:      "the primary alters a column that the replica lacks",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d DROP COLUMN word",
		primarySQL:   "ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(30)",
		mysqlErrno:   "1054",
		mariadbErrno: "1054",
	},
	{
		name:         "column-exists",
		summary:      "the primary adds a column that the replica has",
		setupSQL:     createPairTable,
		replicaSQL:   "ALTER TABLE lab.pair_%d ADD COLUMN more INT",
		mysqlErrno:   "1060",
		mariadbErrno: "1060",
	},
}

const (
	createSimpleTable      = "CREATE TABLE lab.missing_%d (id BIGINT NOT NULL PRIMARY KEY)"
	createPartitionedTable = "CREATE TABLE lab.parts_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) " +
		"(PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30))"
)

// tableFaults make a table, index, foreign key or partition exist on only one of the two servers.
var tableFaults = []divergence{
	{
		name:         "table-missing",
		summary:      "a table is dropped directly on the replica, then written to on the primary",
		setupSQL:     createSimpleTable,
		replicaSQL:   "DROP TABLE lab.missing_%d",
		primarySQL:   "INSERT INTO lab.missing_%d VALUES (1)",
		mysqlErrno:   "1146",
		mariadbErrno: "1146",
	},
	{
		name:         "table-missing-alter",
		summary:      "the primary alters a table that the replica lacks",
		setupSQL:     createSimpleTable,
		replicaSQL:   "DROP TABLE lab.missing_%d",
		primarySQL:   "ALTER TABLE lab.missing_%d ADD COLUMN more INT",
		mysqlErrno:   "1146",
		mariadbErrno: "1146",
	},
	{
		name:       "table-missing-drop",
		summary:    "the primary drops a table that the replica lacks",
		setupSQL:   createSimpleTable,
		replicaSQL: "DROP TABLE lab.missing_%d",
		mysqlErrno: "1051",
	},
	{
		name:       "table-exists",
		summary:    "the primary creates a table that the replica has",
		replicaSQL: "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)",
		mysqlErrno: "1050",
	},
	{
		name:         "table-exists-rename",
		summary:      "the primary renames a table to a name that the replica has",
		setupSQL:     createSimpleTable,
		replicaSQL:   "CREATE TABLE lab.renamed_%d (id INT NOT NULL PRIMARY KEY)",
		primarySQL:   "RENAME TABLE lab.missing_%d TO lab.renamed_%d",
		mysqlErrno:   "1050",
		mariadbErrno: "1050",
	},
	{
		name:         "parent-in-use",
		summary:      "the primary drops a table that a foreign key references only on the replica",
		setupSQL:     createSimpleTable,
		replicaSQL:   "CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))",
		primarySQL:   "DROP TABLE lab.missing_%d",
		mysqlErrno:   "3730",
		mariadbErrno: "1451",
	},
	{
		name:         "parent-table-missing",
		summary:      "the primary creates a foreign key to a table that the replica lacks",
		setupSQL:     createSimpleTable,
		replicaSQL:   "DROP TABLE lab.missing_%d",
		primarySQL:   "CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))",
		mysqlErrno:   "1824",
		mariadbErrno: "1005",
	},
	{
		name:         "foreign-key-missing",
		summary:      "the primary drops a foreign key that the replica lacks",
		setupSQL:     "CREATE TABLE lab.self_%d (id INT NOT NULL PRIMARY KEY, other INT, CONSTRAINT self_%d FOREIGN KEY (other) REFERENCES lab.self_%d (id))",
		replicaSQL:   "ALTER TABLE lab.self_%d DROP FOREIGN KEY self_%d",
		mysqlErrno:   "1091",
		mariadbErrno: "1091",
	},
	{
		name:         "index-exists",
		summary:      "the primary adds an index that the replica has",
		setupSQL:     createSimpleTable,
		replicaSQL:   "ALTER TABLE lab.missing_%d ADD INDEX more (id)",
		mysqlErrno:   "1061",
		mariadbErrno: "1061",
	},
	{
		name:         "index-missing",
		summary:      "the primary drops an index that the replica lacks",
		setupSQL:     "CREATE TABLE lab.indexed_%d (id INT NOT NULL PRIMARY KEY, number INT, KEY more (number))",
		replicaSQL:   "ALTER TABLE lab.indexed_%d DROP INDEX more",
		mysqlErrno:   "1091",
		mariadbErrno: "1091",
	},
	{
		name:         "primary-key-exists",
		summary:      "the primary adds a primary key to a table that has one on the replica",
		setupSQL:     "CREATE TABLE lab.keyless_%d (id INT NOT NULL)",
		replicaSQL:   "ALTER TABLE lab.keyless_%d ADD PRIMARY KEY (id)",
		mysqlErrno:   "1068",
		mariadbErrno: "1068",
	},
	{
		name:         "partition-missing",
		summary:      "the primary drops a partition that the replica lacks",
		setupSQL:     createPartitionedTable,
		replicaSQL:   "ALTER TABLE lab.parts_%d DROP PARTITION p1",
		mysqlErrno:   "1507",
		mariadbErrno: "1507",
	},
	{
		name:         "partition-last",
		summary:      "the primary drops a partition that is the only one left on the replica",
		setupSQL:     createPartitionedTable,
		replicaSQL:   "ALTER TABLE lab.parts_%d DROP PARTITION p1, p2",
		primarySQL:   "ALTER TABLE lab.parts_%d DROP PARTITION p0",
		mysqlErrno:   "1508",
		mariadbErrno: "1508",
	},
	{
		name:         "partition-exists",
		summary:      "the primary adds a partition that the replica has",
		setupSQL:     createPartitionedTable,
		replicaSQL:   "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))",
		primarySQL:   "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (50))",
		mysqlErrno:   "1517",
		mariadbErrno: "1517",
	},
	{
		name:         "partition-order",
		summary:      "the primary adds a partition below the replica's last one",
		setupSQL:     createPartitionedTable,
		replicaSQL:   "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p4 VALUES LESS THAN (50))",
		primarySQL:   "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))",
		mysqlErrno:   "1493",
		mariadbErrno: "1493",
	},
	{
		name:         "partition-not",
		summary:      "the primary drops a partition of a table that is not partitioned on the replica",
		setupSQL:     createPartitionedTable,
		replicaSQL:   "ALTER TABLE lab.parts_%d REMOVE PARTITIONING",
		primarySQL:   "ALTER TABLE lab.parts_%d DROP PARTITION p1",
		mysqlErrno:   "1505",
		mariadbErrno: "1505",
	},
}
