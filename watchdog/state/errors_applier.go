package state

// applierErrors are SQL thread errors unrelated to data drift: transient failures, damaged files, and the
// replica's own resources and settings.
var applierErrors = []errorRow{
	{
		errno: 1205, thread: applier, engine: anyEngine, reason: LockWait, reproduced: true,
		description: "a local session holds a row lock until the retries run out",
	},
	{
		errno: 1213, thread: applier, engine: anyEngine, reason: LockWait, reproduced: true,
		description: "a deadlock with a local session",
	},
	{
		errno: 1020, thread: applier, engine: anyEngine, reason: LockWait,
		description: "a local session changed the row concurrently",
	},
	{
		errno: 1206, thread: applier, engine: anyEngine, reason: LockWait,
		description: "the lock table is full",
	},
	{
		errno: 1614, thread: applier, engine: anyEngine, reason: LockWait,
		description: "a deadlock with a local session",
	},
	{
		errno: 1613, thread: applier, engine: anyEngine, reason: LockWait,
		description: "an XA transaction took too long",
	},
	{
		errno: 1689, thread: applier, engine: anyEngine, reason: LockWait,
		description: "a wait for a lock was interrupted",
	},
	{
		errno: 3058, thread: applier, engine: mysql, reason: LockWait,
		description: "a deadlock with a local session",
	},
	{
		errno: 3572, thread: applier, engine: mysql, reason: LockWait,
		description: "a NOWAIT lock was unavailable",
	},
	{
		errno: 1297, thread: applier, engine: anyEngine, reason: LockWait,
		description: "a storage engine has a temporary error",
	},
	{
		errno: 1412, thread: applier, engine: anyEngine, reason: LockWait,
		description: "the table definition changed concurrently",
	},

	{
		errno: 1756, thread: applier, engine: mysql, reason: ApplierKilled, reproduced: true,
		description: "KILL of the coordinator or a worker",
	},
	{
		errno: 1317, thread: applier, engine: anyEngine, reason: ApplierKilled, reproduced: true,
		description: "KILL of a worker",
	},
	{
		errno: 1927, thread: applier, engine: mariadb, reason: ApplierKilled, reproduced: true,
		description: "KILL of the SQL thread",
	},
	{
		errno: 1964, thread: applier, engine: mariadb, reason: ApplierKilled, reproduced: true,
		description: "an earlier transaction was interrupted",
	},
	{
		errno: 3030, thread: applier, engine: anyEngine, reason: ApplierKilled,
		description: "an earlier transaction was interrupted",
	},
	{
		errno: 1053, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "the server was shutting down",
	},
	{
		errno: 1158, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "a storage engine lost its connection",
	},
	{
		errno: 1159, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "a storage engine lost its connection",
	},
	{
		errno: 1160, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "a storage engine lost its connection",
	},
	{
		errno: 1161, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "a storage engine lost its connection",
	},
	{
		errno: 1429, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "a storage engine cannot reach another server",
	},
	{
		errno: 2013, thread: applier, engine: anyEngine, reason: Interrupted,
		description: "a storage engine lost its connection",
	},
	{
		errno: 12701, thread: applier, engine: mariadb, reason: Interrupted,
		description: "Spider cannot reach another server",
	},
	{
		errno: 1969, thread: applier, engine: mariadb, reason: Interrupted,
		description: "the statement took longer than max_statement_time",
	},
	{
		errno: 4192, thread: applier, engine: mariadb, reason: Interrupted,
		description: "an event took longer than slave_max_statement_time",
	},
	{
		errno: 3024, thread: applier, engine: mysql, reason: Interrupted,
		description: "the statement took longer than max_execution_time",
	},
	{
		errno: 3100, thread: applier, engine: mysql, reason: Interrupted,
		description: "a plugin refused the commit, as semi-sync does while it stops",
	},
	{
		errno: 3101, thread: applier, engine: mysql, reason: Interrupted,
		description: "a plugin had the transaction rolled back",
	},

	{
		errno: 1114, thread: applier, engine: anyEngine, reason: Resource, reproduced: true,
		description: "the disk or the table is full",
	},
	{
		errno: 1021, thread: applier, engine: anyEngine, reason: Resource,
		description: "the disk is full",
	},
	{
		errno: 1026, thread: applier, engine: anyEngine, reason: Resource,
		description: "a file cannot be written",
	},
	{
		errno: 1037, thread: applier, engine: anyEngine, reason: Resource,
		description: "out of memory",
	},
	{
		errno: 1038, thread: applier, engine: anyEngine, reason: Resource,
		description: "out of memory for sorting",
	},
	{
		errno: 1041, thread: applier, engine: anyEngine, reason: Resource,
		description: "out of memory",
	},
	{
		errno: 1135, thread: applier, engine: anyEngine, reason: Resource,
		description: "no thread can be created",
	},
	{
		errno: 1197, thread: applier, engine: anyEngine, reason: Configuration,
		description: "max_binlog_cache_size is smaller than the source's",
	},
	{
		errno: 1705, thread: applier, engine: anyEngine, reason: Configuration,
		description: "max_binlog_stmt_cache_size is smaller than the source's",
	},
	{
		errno: 3675, thread: applier, engine: mysql, reason: Resource,
		description: "the disk is full",
	},

	{
		errno: 1812, thread: applier, engine: anyEngine, reason: TablespaceMissing, reproduced: true,
		description: "a table's file is missing or cannot be read",
	},
	{
		errno: 1814, thread: applier, engine: anyEngine, reason: TablespaceMissing,
		description: "a table's file was discarded",
	},
	{
		errno: 1030, thread: applier, engine: mariadb, reason: TablespaceMissing, reproduced: true,
		text:        "194",
		description: "a table's file is missing or cannot be read",
	},
	{
		errno: 1877, thread: applier, engine: anyEngine, reason: TableCorrupt, reproduced: true,
		description: "a page of a table is corrupt",
	},
	{
		errno: 1034, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "an index file is corrupt",
	},
	{
		errno: 1035, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "an index file is corrupt",
	},
	{
		errno: 1194, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "a table is marked as crashed",
	},
	{
		errno: 1195, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "a table is marked as crashed",
	},
	{
		errno: 1712, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "an index is corrupt",
	},
	{
		errno: 1817, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "an index is corrupt",
	},
	{
		errno: 1728, thread: applier, engine: anyEngine, reason: TableCorrupt,
		description: "a system table is corrupt",
	},
	{
		errno: 1942, thread: applier, engine: mariadb, reason: PositionTable, reproduced: true,
		description: "mysql.gtid_slave_pos cannot be written",
	},
	{
		errno: 1946, thread: applier, engine: mariadb, reason: PositionTable,
		description: "mysql.gtid_slave_pos cannot be read",
	},
	{
		errno: 1940, thread: applier, engine: mariadb, reason: PositionTable,
		description: "mysql.gtid_slave_pos cannot be read",
	},

	{
		errno: 13121, thread: applier, engine: mysql, reason: RelayLog, reproduced: true,
		description: "a relay log is corrupt or gone",
	},
	{
		errno: 1594, thread: applier, engine: mariadb, reason: RelayLog, reproduced: true,
		description: "a relay log is corrupt or gone",
	},
	{
		errno: 3649, thread: applier, engine: mysql, reason: RelayLog,
		description: "a part of a JSON value arrived corrupt",
	},
	{
		errno: 13117, thread: applier, engine: mysql, reason: RelayLog, reproduced: true,
		text:        "log",
		description: "a relay log or its index is missing",
	},
	{
		errno: 1593, thread: applier, engine: mariadb, reason: RelayLog, reproduced: true,
		text:        "log",
		description: "a relay log is missing",
	},
	{
		errno: 13124, thread: applier, engine: mysql, reason: RelayLog, reproduced: true,
		description: "the relay log metadata cannot be read",
	},
	{
		errno: 1872, thread: applier, engine: anyEngine, reason: RelayLog, reproduced: true,
		description: "the relay log metadata cannot be read",
	},
	{
		errno: 1871, thread: applier, engine: anyEngine, reason: RelayLog,
		description: "the source connection metadata cannot be read",
	},
	{
		errno: 1201, thread: applier, engine: anyEngine, reason: RelayLog, reproduced: true,
		description: "the source connection metadata cannot be read",
	},
	{
		errno: 1380, thread: applier, engine: anyEngine, reason: RelayLog,
		description: "the relay log position does not exist",
	},
	{
		errno: 1610, thread: applier, engine: anyEngine, reason: RelayLog,
		description: "an event in the relay log is corrupt",
	},
	{
		errno: 1744, thread: applier, engine: anyEngine, reason: RelayLog,
		description: "an event in the relay log is corrupt",
	},
	{
		errno: 1803, thread: applier, engine: mysql, reason: RelayLog,
		description: "parallel workers were at different positions when mysqld crashed",
	},

	{
		errno: 1064, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica is too old for a statement",
	},
	{
		errno: 1115, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a character set",
	},
	{
		errno: 1273, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a collation",
	},
	{
		errno: 1193, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a variable",
	},
	{
		errno: 1126, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a library",
	},
	{
		errno: 1286, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a storage engine",
	},
	{
		errno: 1289, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a feature",
	},
	{
		errno: 1298, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a time zone",
	},
	{
		errno: 1524, thread: applier, engine: anyEngine, reason: FeatureMissing,
		description: "the replica lacks a plugin",
	},
	{
		errno: 4182, thread: applier, engine: mariadb, reason: FeatureMissing,
		description: "the replica has a storage engine turned off",
	},
	{
		errno: 4185, thread: applier, engine: mariadb, reason: FeatureMissing,
		description: "the replica lacks a plugin for compression",
	},
	{
		errno: 1290, thread: applier, engine: anyEngine, reason: Configuration,
		description: "an option of the replica forbids the statement",
	},
	{
		errno: 1874, thread: applier, engine: anyEngine, reason: Configuration,
		description: "innodb_read_only or innodb_force_recovery is set on the replica",
	},
	{
		errno: 1881, thread: applier, engine: mysql, reason: Configuration,
		description: "innodb_force_recovery is set on the replica",
	},
	{
		errno: 1755, thread: applier, engine: anyEngine, reason: Configuration,
		description: "an event cannot be applied in parallel; set one worker",
	},
	{
		errno: 1864, thread: applier, engine: mysql, reason: Configuration,
		description: "an event is larger than replica_pending_jobs_size_max",
	},
	{
		errno: 1153, thread: applier, engine: anyEngine, reason: Configuration,
		description: "an event is larger than max_allowed_packet",
	},
	{
		errno: 3098, thread: applier, engine: mysql, reason: Configuration,
		description: "a plugin rejects the table",
	},
	{
		errno: 3750, thread: applier, engine: mysql, reason: Configuration,
		description: "sql_require_primary_key is set on the replica",
	},
	{
		errno: 13149, thread: applier, engine: mysql, reason: Configuration,
		description: "the source writes transactions without GTIDs",
	},
	{
		errno: 13150, thread: applier, engine: mysql, reason: Configuration,
		description: "gtid_mode is off on the replica",
	},
	{
		errno: 1142, thread: applier, engine: anyEngine, reason: Configuration,
		description: "PRIVILEGE_CHECKS_USER lacks a privilege",
	},
	{
		errno: 1227, thread: applier, engine: anyEngine, reason: Configuration,
		description: "PRIVILEGE_CHECKS_USER lacks a privilege",
	},
}
