package mysql

import "resilver/watchdog/series"

// mariaDB is the dialect of MariaDB from 10.6 on.
type mariaDB struct{ number int }

// keywordIfSupported returns the SQL keyword if the server's release series has it, and otherwise "".
func (d mariaDB) keywordIfSupported(keyword string) string {
	if series.Has(flavorMariaDB, d.number, series.Syntax, keyword) {
		return keyword
	}
	return ""
}

func (mariaDB) syntax() *sqlSyntax { return &mariadbSyntax }

func (mariaDB) binlogStatusQuery() string { return "SHOW MASTER STATUS" }

var mariadbSyntax = sqlSyntax{
	listRuntimeVariables: "SELECT VARIABLE_NAME AS name, GLOBAL_VALUE AS value FROM information_schema.SYSTEM_VARIABLES WHERE GLOBAL_VALUE_ORIGIN = 'SQL'",
	listEvents: `SELECT db, name, definer, character_set_client AS charset, collation_connection AS collation, db_collation
		FROM mysql.event WHERE (status = 'ENABLED') = ? ORDER BY 1, 2`,
	stopReceiver:  "STOP ALL SLAVES IO_THREAD",
	startReceiver: "START ALL SLAVES IO_THREAD",
	stopReplica:   "STOP ALL SLAVES",
	startReplica:  "START ALL SLAVES",
	replicaStatus: "SHOW ALL SLAVES STATUS",
	startChannel:  "START SLAVE ?",
	// RESET SLAVE is avoided. Before 10.10 it makes the replica use file positions, start at the source's first binary
	// log, and stop verifying the certificate.
	discardRelayLogs: "CHANGE MASTER ? TO MASTER_USE_GTID=slave_pos",

	readOnlySetBySQL: `EXISTS (SELECT 1 FROM information_schema.SYSTEM_VARIABLES
		WHERE VARIABLE_NAME = 'READ_ONLY' AND GLOBAL_VALUE_ORIGIN = 'SQL')`,
	readOnlyVariable: "read_only",
	// An abandoned SET GLOBAL leaves the server writable, but read_only then counts as set by a statement (tested on
	// 10.11). With this lock held, SET GLOBAL never has to wait.
	lockBeforeReadOnly: "FLUSH TABLES WITH READ LOCK",
	processListTable:   "information_schema.PROCESSLIST",
	readOnlySetting: `SELECT GLOBAL_VALUE AS value, GLOBAL_VALUE_ORIGIN AS source, GLOBAL_VALUE_PATH AS path
		FROM information_schema.SYSTEM_VARIABLES WHERE VARIABLE_NAME = 'READ_ONLY'`,

	// Each table also has a .frm file, which takes one block of 4096 bytes on most file systems.
	dataBytes: `SELECT CAST(COALESCE(SUM(FILE_SIZE + 4096), 0) AS SIGNED) AS size
		FROM information_schema.INNODB_SYS_TABLESPACES WHERE NAME <> 'innodb_temporary'`,
	listEncrypted: `(SELECT NAME AS name
			FROM information_schema.INNODB_TABLESPACES_ENCRYPTION WHERE ENCRYPTION_SCHEME <> 0 OR CURRENT_KEY_VERSION <> 0 LIMIT 10)
		UNION ALL SELECT LOWER(VARIABLE_NAME) FROM information_schema.GLOBAL_VARIABLES WHERE VARIABLE_VALUE = 'ON'
			AND VARIABLE_NAME IN ('INNODB_ENCRYPT_LOG', 'ARIA_ENCRYPT_TABLES', 'ENCRYPT_BINLOG')`,
	// Tables of the listed engines are cloned completely (see mariadb-backup's manual), or store no local data. MEMORY
	// tables arrive empty. The data of other engines, such as CONNECT or RocksDB, is skipped or untested.
	notClonedCondition: `TABLE_TYPE NOT IN ('VIEW', 'SYSTEM VIEW') AND ENGINE NOT IN (` +
		`'InnoDB', 'Aria', 'MyISAM', 'MRG_MyISAM', 'CSV', 'ARCHIVE', 'BLACKHOLE', 'FEDERATED', 'SEQUENCE')`,
	innodbTablesView: "information_schema.INNODB_SYS_TABLES",
	// This query and dataBytes miss unopened tablespaces; see mariadb_tablespaces.go.
	listOutsideDatadir: `SELECT FILENAME AS name, NAME LIKE 'innodb\_undo%' AS of_undo,
			NAME IN ('innodb_system', 'innodb_temporary') AS of_system FROM information_schema.INNODB_SYS_TABLESPACES
		WHERE FILENAME LIKE '/%' OR FILENAME LIKE '../%'`,

	extensionTables: []string{pluginTable, functionTable, serversTable},

	repairPrivileges:  []string{"SELECT", "REFERENCES", "INSERT", "DELETE", "BINLOG REPLAY"},
	listingPrivileges: []string{"PROCESS", "REFERENCES", "TRIGGER"},
	extraObjects: `UNION ALL SELECT LOWER(type), db, name, '' FROM mysql.proc
		UNION ALL SELECT 'event', db, name, '' FROM mysql.event
		UNION ALL SELECT 'account', User, Host, '' FROM mysql.global_priv`,
	// The server opens every table to report TABLE_CONSTRAINTS or certain columns, such as an index's COLLATION, which
	// takes ten times as long. CHECK constraints are therefore not read, and foreign keys come from InnoDB's dictionary.
	// Without BINARY, names that differ only in case or accents would fall into one group.
	extraDefinitions: `UNION ALL SELECT 'index', TABLE_SCHEMA, TABLE_NAME, INDEX_NAME,
			SUM(CRC32(CONCAT_WS('|', SEQ_IN_INDEX, COLUMN_NAME, SUB_PART, NON_UNIQUE)))
			FROM information_schema.STATISTICS
			GROUP BY TABLE_SCHEMA, TABLE_NAME, INDEX_NAME, BINARY TABLE_SCHEMA, BINARY TABLE_NAME, BINARY INDEX_NAME
		UNION ALL SELECT 'constraint', SUBSTRING_INDEX(FOR_NAME, '/', 1), SUBSTRING_INDEX(FOR_NAME, '/', -1), SUBSTRING_INDEX(ID, '/', -1), REF_NAME
			FROM information_schema.INNODB_SYS_FOREIGN
		UNION ALL SELECT LOWER(type), db, '', name, CRC32(CONCAT_WS('|', param_list, returns, body)) FROM mysql.proc
		UNION ALL SELECT 'event', db, '', name, CRC32(body) FROM mysql.event`,
	extraSystemTables: `mysql.column_stats mysql.event mysql.global_priv mysql.gtid_slave_pos mysql.index_stats
		mysql.proc mysql.roles_mapping mysql.table_stats mysql.transaction_registry
		mysql.spider_link_failed_log mysql.spider_link_mon_servers mysql.spider_table_crd
		mysql.spider_table_position_for_recovery mysql.spider_table_sts mysql.spider_tables
		mysql.spider_xa mysql.spider_xa_failed_log mysql.spider_xa_member`,

	pathVariables: []string{ // from SHOW VARIABLES on MariaDB 10.11
		"aria_log_dir_path", "basedir", "character_sets_dir", "datadir", "general_log_file", "init_file",
		"ignore_db_dirs", "innodb_data_file_path", "innodb_data_home_dir", "innodb_log_group_home_dir", "innodb_temp_data_file_path",
		"innodb_tmpdir", "innodb_undo_directory", "lc_messages_dir", "log_bin_basename", "log_bin_index", "log_error",
		"log_slow_query_file", "pid_file", "plugin_dir", "relay_log_basename", "relay_log_index", "relay_log_info_file",
		"secure_file_priv", "slave_load_tmpdir", "slow_query_log_file", "socket", "ssl_ca", "ssl_capath", "ssl_cert",
		"ssl_crl", "ssl_crlpath", "ssl_key", "tmpdir", BufferPoolFilename, "wsrep_data_home_dir",
	},
}
