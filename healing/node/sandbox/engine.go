package sandbox

import (
	"path/filepath"
	"slices"
	"strings"
)

// engine holds what differs between a temporary MySQL and a temporary MariaDB. Every option in it was tested on MySQL
// 9.7.4 or MariaDB 10.11.
type engine struct {
	flavor string // mysql or mariadb

	// outputPaths maps each variable that names a path to which the server writes to its value in a temporary mysqld.
	// [WritablePaths.resolve] expands the placeholders, such as $WORK. Paths inside the datadir are relative, because
	// the staging area's absolute path must not be stored in the data.
	outputPaths map[string]string
	// pluginOutputPaths is like outputPaths, for plugins that a server may lack.
	pluginOutputPaths map[string]string
	// outputPathAliases are other variables in which the server reports the paths of outputPaths.
	outputPathAliases map[string]bool
	// inputPaths are the variables whose paths the server only reads. They keep their live values.
	inputPaths map[string]bool
	// inputPathPrefixes are the name prefixes of more such variables.
	inputPathPrefixes []string

	// binlogOptions returns the binary log options of a test-start.
	binlogOptions func(paths map[string]string, p WritablePaths) []string
	// isolationOptions returns the options that every temporary mysqld gets.
	isolationOptions func() []string
	// testStartOptions returns the options that make a test-start small and fast.
	testStartOptions func() []string
	// replicaOptions are added to a test-start that replicates.
	replicaOptions []string

	// failedOnPrepared reports whether the end of an error log shows that prepared transactions, neither committed nor
	// rolled back, keep the server from starting. It is nil if the engine does not have this problem.
	failedOnPrepared func(log string) bool
	// alwaysRestoresGTIDs is set if a clone does not contain the GTID state, so that it must be set from the position
	// that the backup reported.
	alwaysRestoresGTIDs bool
	// lacksPersistedReadOnly is set if nothing in the datadir can make the server start read-only.
	lacksPersistedReadOnly bool
}

// detectEngine returns the description of MySQL or of MariaDB, whichever has these path variables. It recognises
// MariaDB by either of two variables that MySQL lacks. MariaDB has aria_log_dir_path only since 10.6.13 and 10.11.3.
func detectEngine(paths map[string]string) *engine {
	for _, name := range []string{"aria_log_dir_path", "ignore_db_dirs"} {
		if _, ok := paths[name]; ok {
			return &mariaDB
		}
	}
	return &mySQL
}

// knowsPathVariable reports whether e, the description of MySQL or MariaDB, lists the server variable as a path. It may
// be a path that the server writes to (an output) or one that it only reads (an input).
func (e *engine) knowsPathVariable(name string) bool {
	if e.writesTo(name) || e.inputPaths[name] {
		return true
	}
	return slices.ContainsFunc(e.inputPathPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// writesTo reports whether the variable is listed as a path that the server or a plugin writes to.
func (e *engine) writesTo(variable string) bool {
	_, byServer := e.outputPaths[variable]
	_, byPlugin := e.pluginOutputPaths[variable]
	return byServer || byPlugin || e.outputPathAliases[variable]
}

// outputPathWords occur in the names of variables whose paths a server only writes to.
var outputPathWords = []string{"log", "pid", "socket", "tmpdir"}

// IsOutputPath reports whether a variable names a path for the server's output, such as a log, rather than for a file
// that the server must read. A new datadir needs the location of an output path, but none of its contents. paths are
// the live server's path variables. The result is false for a variable that is not recognised.
func IsOutputPath(paths map[string]string, variable string) bool {
	if variable != "init_file" && detectEngine(paths).writesTo(variable) {
		return true
	}
	if variable == "secure_file_priv" || strings.HasPrefix(variable, "innodb_") || strings.HasPrefix(variable, "aria_") {
		return true
	}

	words := strings.Split(variable, "_")
	return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(outputPathWords, word) })
}

var mySQL = engine{
	flavor: "mysql",
	outputPaths: map[string]string{
		"datadir":                      "$DATADIR",
		"socket":                       "$SOCKET",
		"pid_file":                     "$WORK/mysqld.pid",
		"log_error":                    "$WORK/mysqld.err",
		"general_log_file":             "$WORK/general.log",
		"slow_query_log_file":          "$WORK/slow.log",
		"log_bin":                      "$WORK/binlog",
		"log_bin_index":                "$WORK/binlog.index",
		"relay_log":                    "$WORK/relay",
		"relay_log_index":              "$WORK/relay.index",
		"tmpdir":                       "$TMPDIR",
		"replica_load_tmpdir":          "$TMPDIR",
		"innodb_tmpdir":                "$TMPDIR",
		"innodb_temp_tablespaces_dir":  "$TMPDIR", // ./ would leave files in the clone, and ./#innodb_temp/ is refused
		"innodb_temp_data_file_path":   "ibtmp1:12M:autoextend",
		"innodb_data_home_dir":         "./",
		"innodb_log_group_home_dir":    "./",
		"innodb_undo_directory":        "./",
		"innodb_doublewrite_dir":       "./",
		"innodb_directories":           "", // the server must not find the live server's tablespaces
		"innodb_redo_log_archive_dirs": "",
		"innodb_buffer_pool_filename":  "ib_buffer_pool",
		"init_file":                    "/dev/null", // an empty value is an error (MY-010119); /dev/null contains no SQL
	},
	pluginOutputPaths: map[string]string{"audit_log_file": "$WORK/audit.log"}, // Percona Server and MySQL Enterprise
	outputPathAliases: map[string]bool{"log_bin_basename": true, "relay_log_basename": true, "slave_load_tmpdir": true},
	inputPaths: map[string]bool{
		"basedir": true, "plugin_dir": true, "lc_messages_dir": true, "character_sets_dir": true,
		"secure_file_priv": true, "ft_stopword_file": true, "mecab_rc_file": true,
		"validate_password.dictionary_file": true, "validate_password_dictionary_file": true,
	},
	// These variables name keys and certificates, or belong to plugins that a temporary mysqld does not start.
	inputPathPrefixes: []string{"ssl_", "admin_ssl_", "tls_", "admin_tls_", "caching_sha2_password_",
		"sha256_password_", "authentication_", "mysqlx_", "group_replication_recovery_", "percona_telemetry."},
	binlogOptions:    func(map[string]string, WritablePaths) []string { return nil },
	isolationOptions: mySQLIsolationOptions,
	testStartOptions: func() []string {
		return append([]string{"--persisted-globals-load=OFF"}, mySQLTestStartOptions()...)
	},
}

var mariaDB = engine{
	flavor: "mariadb",
	outputPaths: map[string]string{
		"datadir":                     "$DATADIR",
		"socket":                      "$SOCKET",
		"pid_file":                    "$WORK/mysqld.pid",
		"log_error":                   "$WORK/mysqld.err",
		"general_log_file":            "$WORK/general.log",
		"slow_query_log_file":         "$WORK/slow.log",
		"relay_log":                   "$WORK/relay",
		"relay_log_index":             "$WORK/relay.index",
		"relay_log_info_file":         "$WORK/relay-log.info",
		"master_info_file":            "$WORK/master.info",
		"tmpdir":                      "$TMPDIR",
		"slave_load_tmpdir":           "$TMPDIR",
		"innodb_tmpdir":               "$TMPDIR",
		"innodb_temp_data_file_path":  "ibtmp1:12M:autoextend",
		"innodb_data_home_dir":        "./",
		"innodb_log_group_home_dir":   "./",
		"innodb_undo_directory":       "./",
		"innodb_buffer_pool_filename": "ib_buffer_pool",
		"aria_log_dir_path":           "$DATADIR", // ./ would mean the directory in which the server was started
		"init_file":                   "/dev/null",
	},
	pluginOutputPaths: map[string]string{
		"server_audit_file_path": "$WORK/audit.log",
		"sql_error_log_filename": "$WORK/sql_errors.log",
	},
	outputPathAliases: map[string]bool{
		"log_bin_basename": true, "log_bin_index": true, "relay_log_basename": true,
		"log_slow_query_file": true, "binlog_directory": true,
	},
	inputPaths: map[string]bool{
		"basedir": true, "plugin_dir": true, "lc_messages_dir": true, "character_sets_dir": true,
		"secure_file_priv": true, "ft_stopword_file": true, "ignore_db_dirs": true, "connect_class_path": true,
	},
	inputPathPrefixes: []string{
		"ssl_", "tls_", "wsrep_", "file_key_management_", "hashicorp_key_management_", "cracklib_", "gssapi_",
		"caching_sha2_password_",
	},
	binlogOptions:    mariaDBBinlogOptions,
	isolationOptions: mariaDBIsolationOptions,
	testStartOptions: mariaDBTestStartOptions,
	// Without symlinks MariaDB ignores DATA DIRECTORY, so a table that the source creates meanwhile is stored in the
	// clone. MySQL needs no such option, because it refuses directories that it does not know.
	replicaOptions:         []string{"--skip-symbolic-links"},
	failedOnPrepared:       preparedTransactionsError.MatchString,
	alwaysRestoresGTIDs:    true,
	lacksPersistedReadOnly: true,
}

// mariaDBBinlogOptions returns the binary log options for the temporary MariaDB that validates a clone. That server
// must write a binary log, because the log stores gtid_binlog_state. Without that state, the rebuilt server would
// refuse its own replicas. The options put the log inside the clone, under the file name of the live server's log. It
// later becomes the rebuilt server's first binary log, even if that server keeps its logs in another directory. If the
// live server writes no binary log, neither does the temporary one.
func mariaDBBinlogOptions(paths map[string]string, _ WritablePaths) []string {
	basename := paths["log_bin_basename"]
	if basename == "" {
		return []string{"--skip-log-bin"}
	}

	index := filepath.Base(basename) + ".index"
	if liveIndex := paths["log_bin_index"]; liveIndex != "" {
		index = filepath.Base(liveIndex)
	}
	return []string{"--log-bin=" + filepath.Base(basename), "--log-bin-index=" + index}
}
