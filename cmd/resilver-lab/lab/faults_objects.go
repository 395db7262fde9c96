package lab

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
	{"database-missing-row", "the primary writes a table of a database that the replica lacks",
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
	{"strict-table-exists", "the primary creates a table that the replica has, which is told to be strict",
		"", strictly + "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "", "1050"},
	{"strict-table-missing", "the primary drops a table that the replica lacks, which is told to be strict",
		single, strictly + "DROP TABLE lab.missing_%d", "DROP TABLE lab.missing_%d", "", "1051"},
	{"strict-database-exists", "the primary creates a database that the replica has, which is told to be strict",
		"", strictly + "CREATE DATABASE lab_%d", "CREATE DATABASE lab_%d", "", "1007"},
	{"strict-sequence-exists", "the primary creates a sequence that the replica has, which is told to be strict",
		"", strictly + "CREATE SEQUENCE lab.sequence_%d", "CREATE SEQUENCE lab.sequence_%d", "", "1050"},
	{"strict-sequence-missing", "the primary drops a sequence that the replica lacks, which is told to be strict",
		"CREATE SEQUENCE lab.sequence_%d", strictly + "DROP SEQUENCE lab.sequence_%d", "DROP SEQUENCE lab.sequence_%d", "", "4091"},
}

// strictly has MariaDB stop at definitions that it would otherwise make fit.
const strictly = "SET GLOBAL slave_ddl_exec_mode=STRICT; "
