package mysql

import "resilver/watchdog/series"

// mySQL is the dialect of MySQL and Percona Server.
type mySQL struct{ number int }

// firstSupported returns the first of the alternative statements that the server's release series supports.
func (d mySQL) firstSupported(statements ...string) string {
	return series.FirstSupported(flavorMySQL, d.number, statements...)
}

func (mySQL) syntax() *sqlSyntax { return &mysqlSyntax }

func (d mySQL) binlogStatusQuery() string {
	return d.firstSupported("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS")
}

var mysqlSyntax = sqlSyntax{
	listRuntimeVariables: `SELECT i.VARIABLE_NAME AS name, g.VARIABLE_VALUE AS value FROM performance_schema.variables_info i
		JOIN performance_schema.global_variables g USING (VARIABLE_NAME)
		LEFT JOIN performance_schema.persisted_variables p USING (VARIABLE_NAME)
		WHERE i.VARIABLE_SOURCE = 'DYNAMIC' AND (p.VARIABLE_VALUE IS NULL OR p.VARIABLE_VALUE <> g.VARIABLE_VALUE)`,
	listEvents: `SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name, DEFINER AS definer,
			CHARACTER_SET_CLIENT AS charset, COLLATION_CONNECTION AS collation, DATABASE_COLLATION AS db_collation, ORIGINATOR AS originator
		FROM information_schema.EVENTS WHERE (STATUS = 'ENABLED') = ? ORDER BY 1, 2`,
	stopReceiver:     "STOP REPLICA IO_THREAD",
	startReceiver:    "START REPLICA IO_THREAD",
	stopReplica:      "STOP REPLICA",
	startReplica:     "START REPLICA",
	startChannel:     "START REPLICA FOR CHANNEL ?",
	discardRelayLogs: "RESET REPLICA FOR CHANNEL ?",
	restoreDelay:     "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = ? FOR CHANNEL ?",
	replicaStatus:    "SHOW REPLICA STATUS",

	readOnlySetBySQL: `EXISTS (SELECT 1 FROM performance_schema.variables_info
		WHERE VARIABLE_NAME IN ('read_only', 'super_read_only') AND VARIABLE_SOURCE = 'DYNAMIC')`,
	readOnlyVariable: "super_read_only",
	processListTable: "performance_schema.processlist",
	readOnlySetting: `SELECT @@GLOBAL.super_read_only AS value,
		VARIABLE_SOURCE AS source, VARIABLE_PATH AS path
		FROM performance_schema.variables_info WHERE VARIABLE_NAME = 'super_read_only'`,

	// File sizes are used because the extent count misses most of a small file. The system tablespace is listed only in
	// information_schema.FILES. Tested on 9.7.4.
	dataBytes: `SELECT CAST(
		(SELECT COALESCE(SUM(FILE_SIZE), 0) FROM information_schema.INNODB_TABLESPACES WHERE NAME <> 'innodb_temporary') +
		(SELECT COALESCE(SUM(TOTAL_EXTENTS * EXTENT_SIZE), 0) FROM information_schema.FILES
			WHERE TABLESPACE_NAME = 'innodb_system') AS SIGNED) AS size`,
	listEncrypted: `(SELECT NAME AS name
			FROM information_schema.INNODB_TABLESPACES WHERE ENCRYPTION = 'Y' LIMIT 10)
		UNION ALL SELECT VARIABLE_NAME FROM performance_schema.global_variables WHERE VARIABLE_VALUE = 'ON'
			AND VARIABLE_NAME IN ('innodb_redo_log_encrypt', 'innodb_undo_log_encrypt', 'innodb_sys_tablespace_encrypt')`,
	notClonedCondition: `TABLE_TYPE = 'BASE TABLE' AND ENGINE <> 'InnoDB'`,
	innodbTablesView:   "information_schema.INNODB_TABLES",
	// The server shows undo tablespaces with absolute paths, and all other files in the datadir with relative ones.
	// Tested on 9.7.4 with DATA DIRECTORY, general tablespaces and undo tablespaces.
	listOutsideDatadir: `SELECT FILE_NAME AS name, FILE_TYPE = 'UNDO LOG' AS of_undo,
			TABLESPACE_NAME IN ('innodb_system', 'innodb_temporary') AS of_system FROM information_schema.FILES
		WHERE FILE_NAME LIKE '/%' OR FILE_NAME LIKE '../%'`,

	extensionTables: []string{pluginTable, componentTable, functionTable, serversTable, failoverSourcesTable},

	repairPrivileges:  []string{"SELECT", "REFERENCES", "INSERT", "DELETE", "BINLOG_ADMIN"},
	listingPrivileges: []string{"REFERENCES", "TRIGGER", "SHOW_ROUTINE", "EVENT"},
	extraObjects: `UNION ALL SELECT LOWER(ROUTINE_TYPE), ROUTINE_SCHEMA, ROUTINE_NAME, '' FROM information_schema.ROUTINES
		UNION ALL SELECT 'event', EVENT_SCHEMA, EVENT_NAME, '' FROM information_schema.EVENTS
		UNION ALL SELECT 'account', User, Host, '' FROM mysql.user`,
	extraDefinitions: `UNION ALL SELECT 'index', TABLE_SCHEMA, TABLE_NAME, INDEX_NAME,
			SUM(CRC32(CONCAT_WS('|', SEQ_IN_INDEX, COLUMN_NAME, SUB_PART, NON_UNIQUE, COLLATION, EXPRESSION)))
			FROM information_schema.STATISTICS WHERE COLUMN_NAME IS NULL OR COLUMN_NAME <> 'my_row_id' GROUP BY TABLE_SCHEMA, TABLE_NAME, INDEX_NAME
		UNION ALL SELECT 'constraint', TABLE_SCHEMA, TABLE_NAME, CONSTRAINT_NAME, CONSTRAINT_TYPE
			FROM information_schema.TABLE_CONSTRAINTS WHERE CONSTRAINT_TYPE IN ('FOREIGN KEY', 'CHECK')
		UNION ALL SELECT LOWER(ROUTINE_TYPE), ROUTINE_SCHEMA, '', ROUTINE_NAME, CRC32(CONCAT_WS('|', DTD_IDENTIFIER, ROUTINE_DEFINITION))
			FROM information_schema.ROUTINES
		UNION ALL SELECT 'event', EVENT_SCHEMA, '', EVENT_NAME, CRC32(EVENT_DEFINITION) FROM information_schema.EVENTS`,
	extraSystemTables: `mysql.component mysql.default_roles mysql.engine_cost mysql.global_grants mysql.gtid_executed
		mysql.ndb_binlog_index mysql.password_history mysql.replication_asynchronous_connection_failover
		mysql.replication_asynchronous_connection_failover_managed mysql.replication_group_configuration_version
		mysql.replication_group_member_actions mysql.role_edges mysql.server_cost mysql.slave_master_info
		mysql.slave_relay_log_info mysql.slave_worker_info mysql.user`,

	pathVariables: []string{ // from the MySQL 9.7 reference manual
		"basedir", "character_sets_dir", "datadir", "general_log_file", "init_file", "innodb_data_file_path",
		"innodb_data_home_dir", "innodb_directories", "innodb_doublewrite_dir", "innodb_log_group_home_dir",
		"innodb_redo_log_archive_dirs", "innodb_temp_data_file_path", "innodb_temp_tablespaces_dir", "innodb_tmpdir",
		"innodb_undo_directory", "lc_messages_dir", "log_bin_basename", "log_bin_index", "log_error", "pid_file",
		"plugin_dir", "relay_log_basename", "relay_log_index", "replica_load_tmpdir", "secure_file_priv",
		"slow_query_log_file", "socket", "tmpdir", BufferPoolFilename, "mysqlx_socket", "admin_ssl_ca", "admin_ssl_capath",
		"admin_ssl_cert", "admin_ssl_crl", "admin_ssl_crlpath", "admin_ssl_key", "ssl_ca", "ssl_capath",
		"ssl_cert", "ssl_crl", "ssl_crlpath", "ssl_key",
	},
}
