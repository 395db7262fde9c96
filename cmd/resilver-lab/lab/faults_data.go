package lab

// rowFaults are rows that differ.
var rowFaults = []divergence{
	{"row-missing", "a row is deleted on the replica behind replication's back, then updated on the primary",
		"", "DELETE FROM lab.faults WHERE id=%d",
		"UPDATE lab.faults SET note='updated' WHERE id=%d", "1032", "1032"},
	{"row-missing-delete", "a row is deleted on the replica alone, then on the primary",
		"", "DELETE FROM lab.faults WHERE id=%d", "", "1032", "1032"},
	{"duplicate-key", "a row is inserted on the replica behind replication's back, then on the primary",
		"", "INSERT INTO lab.faults (id, note) VALUES (%d+1, 'twice')", "", "1062", "1062"},
	{"duplicate-unique", "another row of the replica has the value of a unique key that the primary inserts",
		"CREATE TABLE lab.unique_%d (id INT NOT NULL PRIMARY KEY, mail INT, UNIQUE KEY (mail))",
		"INSERT INTO lab.unique_%d VALUES (1, 7)",
		"INSERT INTO lab.unique_%d VALUES (2, 7)", "1062", "1062"},
	{"parent-missing", "the replica lacks the parent row of a child that the primary inserts",
		family, "DELETE FROM lab.parent_%d",
		"INSERT INTO lab.child_%d VALUES (1, 1)", "1452", "1452"},
	{"child-extra", "the replica has a child of a parent row that the primary deletes",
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
	{"column-no-default", "the replica has a column more, which must be given and has no default",
		pair, "ALTER TABLE lab.pair_%d ADD COLUMN more INT NOT NULL",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1)", "1364", "1364"},
	{"column-not-null", "a column of the replica alone must not be null, and the primary writes null",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN number INT NOT NULL",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, NULL)", "1048", "1048"},
	{"value-too-long", "a column of the replica is too short for what the primary inserts",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN word VARCHAR(2)",
		byStatement + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'long')", "1406", "1406"},
	{"value-out-of-range", "a column of the replica is too small for what the primary inserts",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN number TINYINT",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 1000)", "1264", "1264"},
	{"value-wrong", "a column of the replica takes numbers, and the primary writes a word",
		pair, "ALTER TABLE lab.pair_%d MODIFY COLUMN word INT",
		byStatement + "INSERT INTO lab.pair_%d (id, word) VALUES (1, 'word')", "1366", "1366"},
	{"column-count", "the replica has a column less than the values that the primary inserts",
		pair, "ALTER TABLE lab.pair_%d DROP COLUMN word",
		byStatement + "INSERT INTO lab.pair_%d VALUES (1, 1, 'word')", "1136", "1136"},
	{"check-constraint", "a CHECK constraint of the replica alone refuses what the primary inserts",
		pair, "ALTER TABLE lab.pair_%d ADD CONSTRAINT small CHECK (number < 5)",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)", "3819", "4025"},
	{"column-generated", "a column is generated on the replica alone, and the primary writes it",
		pair, "ALTER TABLE lab.pair_%d DROP COLUMN number, ADD COLUMN number INT AS (id+1) AFTER id",
		byStatement + "INSERT INTO lab.pair_%d (id, number) VALUES (1, 7)", "3105", "1906"},
	{"column-type", "a column of the replica has a type that the primary's rows do not fit",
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
