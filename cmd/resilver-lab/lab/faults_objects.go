package lab

const (
	createProcedure = "CREATE PROCEDURE lab.routine_%d () SELECT 1"
	createEvent     = "CREATE EVENT lab.event_%d ON SCHEDULE EVERY 1 YEAR DO DO 1"
	createTrigger   = "CREATE TRIGGER lab.trigger_%d BEFORE INSERT ON lab.missing_%d FOR EACH ROW SET @seen=1"
)

// objectFaults make a database, or an object such as a view or procedure, exist on only one of the two servers.
var objectFaults = []divergence{
	{
		name:         "database-missing",
		summary:      "the primary creates a table in a database that the replica lacks",
		setupSQL:     "CREATE DATABASE lab_%d",
		replicaSQL:   "DROP DATABASE lab_%d",
		primarySQL:   "CREATE TABLE lab_%d.new (id INT NOT NULL PRIMARY KEY)",
		mysqlErrno:   "1049",
		mariadbErrno: "1049",
	},
	{
		name:         "database-missing-row",
		summary:      "the primary writes to a table in a database that the replica lacks",
		setupSQL:     "CREATE DATABASE lab_%d; CREATE TABLE lab_%d.rows (id INT NOT NULL PRIMARY KEY)",
		replicaSQL:   "DROP DATABASE lab_%d",
		primarySQL:   "INSERT INTO lab_%d.rows VALUES (1)",
		mysqlErrno:   "1049",
		mariadbErrno: "1146",
	},
	{
		name:       "database-missing-drop",
		summary:    "the primary drops a database that the replica lacks",
		setupSQL:   "CREATE DATABASE lab_%d",
		replicaSQL: "DROP DATABASE lab_%d",
		mysqlErrno: "1008",
	},
	{
		name:       "database-exists",
		summary:    "the primary creates a database that the replica has",
		replicaSQL: "CREATE DATABASE lab_%d",
		mysqlErrno: "1007",
	},
	{
		name:         "view-exists",
		summary:      "the primary creates a view that the replica has",
		replicaSQL:   "CREATE VIEW lab.view_%d AS SELECT 1",
		mysqlErrno:   "1050",
		mariadbErrno: "1050",
	},
	{
		name:         "view-missing",
		summary:      "the primary drops a view that the replica lacks",
		setupSQL:     "CREATE VIEW lab.view_%d AS SELECT 1",
		replicaSQL:   "DROP VIEW lab.view_%d",
		mysqlErrno:   "1051",
		mariadbErrno: "4092",
	},
	{
		name:         "routine-exists",
		summary:      "the primary creates a procedure that the replica has",
		replicaSQL:   createProcedure,
		mysqlErrno:   "1304",
		mariadbErrno: "1304",
	},
	{
		name:         "routine-missing",
		summary:      "the primary drops a procedure that the replica lacks",
		setupSQL:     createProcedure,
		replicaSQL:   "DROP PROCEDURE lab.routine_%d",
		mysqlErrno:   "1305",
		mariadbErrno: "1305",
	},
	{
		name:         "trigger-exists",
		summary:      "the primary creates a trigger that the replica has",
		setupSQL:     createSimpleTable,
		replicaSQL:   createTrigger,
		mysqlErrno:   "1359",
		mariadbErrno: "1359",
	},
	{
		name:         "event-exists",
		summary:      "the primary creates an event that the replica has",
		replicaSQL:   createEvent,
		mysqlErrno:   "1537",
		mariadbErrno: "1537",
	},
	{
		name:         "event-missing",
		summary:      "the primary drops an event that the replica lacks",
		setupSQL:     createEvent,
		replicaSQL:   "DROP EVENT lab.event_%d",
		mysqlErrno:   "1539",
		mariadbErrno: "1539",
	},
	{
		name:       "tablespace-exists",
		summary:    "the primary creates a tablespace that the replica has",
		replicaSQL: "CREATE TABLESPACE space_%d ADD DATAFILE 'local_%d.ibd'",
		primarySQL: "CREATE TABLESPACE space_%d ADD DATAFILE 'space_%d.ibd'",
		mysqlErrno: "1813",
	},
	{
		name:       "tablespace-missing",
		summary:    "the primary drops a tablespace that the replica lacks",
		setupSQL:   "CREATE TABLESPACE space_%d ADD DATAFILE 'space_%d.ibd'",
		replicaSQL: "DROP TABLESPACE space_%d",
		mysqlErrno: "3510",
	},
	{
		name:         "strict-table-exists",
		summary:      "the primary creates a table that the replica has (slave_ddl_exec_mode=STRICT)",
		replicaSQL:   useStrictDDL + "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)",
		primarySQL:   "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)",
		mariadbErrno: "1050",
	},
	{
		name:         "strict-table-missing",
		summary:      "the primary drops a table that the replica lacks (slave_ddl_exec_mode=STRICT)",
		setupSQL:     createSimpleTable,
		replicaSQL:   useStrictDDL + "DROP TABLE lab.missing_%d",
		primarySQL:   "DROP TABLE lab.missing_%d",
		mariadbErrno: "1051",
	},
	{
		name:         "strict-database-exists",
		summary:      "the primary creates a database that the replica has (slave_ddl_exec_mode=STRICT)",
		replicaSQL:   useStrictDDL + "CREATE DATABASE lab_%d",
		primarySQL:   "CREATE DATABASE lab_%d",
		mariadbErrno: "1007",
	},
	{
		name:         "strict-sequence-exists",
		summary:      "the primary creates a sequence that the replica has (slave_ddl_exec_mode=STRICT)",
		replicaSQL:   useStrictDDL + "CREATE SEQUENCE lab.sequence_%d",
		primarySQL:   "CREATE SEQUENCE lab.sequence_%d",
		mariadbErrno: "1050",
	},
	{
		name:         "strict-sequence-missing",
		summary:      "the primary drops a sequence that the replica lacks (slave_ddl_exec_mode=STRICT)",
		setupSQL:     "CREATE SEQUENCE lab.sequence_%d",
		replicaSQL:   useStrictDDL + "DROP SEQUENCE lab.sequence_%d",
		primarySQL:   "DROP SEQUENCE lab.sequence_%d",
		mariadbErrno: "4091",
	},
}

// useStrictDDL makes a MariaDB replica stop at DDL that it would otherwise apply idempotently.
const useStrictDDL = "SET GLOBAL slave_ddl_exec_mode=STRICT; "

const (
	createUser          = "CREATE USER user_%d"
	createUserWithGrant = createUser + "; GRANT SELECT ON lab.* TO user_%d"
)

// accountFaults make an account or a privilege exist on only one of the two servers.
var accountFaults = []divergence{
	{
		name:         "user-exists",
		summary:      "the primary creates an account that the replica has",
		replicaSQL:   createUser,
		mysqlErrno:   "1396",
		mariadbErrno: "1396",
	},
	{
		name:         "user-missing",
		summary:      "the primary drops an account that the replica lacks",
		setupSQL:     createUser,
		replicaSQL:   "DROP USER user_%d",
		mysqlErrno:   "1396",
		mariadbErrno: "1396",
	},
	{
		name:         "user-missing-alter",
		summary:      "the primary alters an account that the replica lacks",
		setupSQL:     createUser,
		replicaSQL:   "DROP USER user_%d",
		primarySQL:   "ALTER USER user_%d IDENTIFIED BY 'new'",
		mysqlErrno:   "1396",
		mariadbErrno: "1396",
	},
	{
		name:         "user-missing-grant",
		summary:      "the primary grants a privilege to an account that the replica lacks",
		setupSQL:     createUser,
		replicaSQL:   "DROP USER user_%d",
		primarySQL:   "GRANT SELECT ON lab.* TO user_%d",
		mysqlErrno:   "1410",
		mariadbErrno: "1133",
	},
	{
		name:         "grant-missing",
		summary:      "the primary revokes a database privilege that is missing on the replica",
		setupSQL:     createUserWithGrant,
		replicaSQL:   "REVOKE SELECT ON lab.* FROM user_%d",
		mysqlErrno:   "1141",
		mariadbErrno: "1141",
	},
	{
		name:         "grant-missing-table",
		summary:      "the primary revokes a table privilege that is missing on the replica",
		setupSQL:     createUser + "; GRANT SELECT ON lab.faults TO user_%d",
		replicaSQL:   "REVOKE SELECT ON lab.faults FROM user_%d",
		mysqlErrno:   "1147",
		mariadbErrno: "1147",
	},
	{
		name:         "grant-missing-all",
		summary:      "the primary revokes all privileges from an account that the replica lacks",
		setupSQL:     createUserWithGrant,
		replicaSQL:   "DROP USER user_%d",
		primarySQL:   "REVOKE ALL PRIVILEGES, GRANT OPTION FROM user_%d",
		mysqlErrno:   "1269",
		mariadbErrno: "1269",
	},
	{
		name:         "grant-missing-routine",
		summary:      "the primary revokes a procedure privilege that is missing on the replica",
		setupSQL:     createProcedure + "; " + createUser + "; GRANT EXECUTE ON PROCEDURE lab.routine_%d TO user_%d",
		replicaSQL:   "REVOKE EXECUTE ON PROCEDURE lab.routine_%d FROM user_%d",
		mysqlErrno:   "1403",
		mariadbErrno: "1403",
	},
	{
		name:         "role-exists",
		summary:      "the primary creates a role that the replica has",
		replicaSQL:   "CREATE ROLE role_%d",
		mysqlErrno:   "1396",
		mariadbErrno: "1396",
	},
	{
		name:         "role-missing",
		summary:      "the primary grants a role that the replica lacks",
		setupSQL:     "CREATE ROLE role_%d; " + createUser,
		replicaSQL:   "DROP ROLE role_%d",
		primarySQL:   "GRANT role_%d TO user_%d",
		mysqlErrno:   "3523",
		mariadbErrno: "1959",
	},
}
