package sandbox

import (
	"path/filepath"
	"slices"
	"strings"
)

// engine is what differs between MySQL and MariaDB in a private server. Every
// option in it was tried on MySQL 9.7.4 or MariaDB 10.11.
type engine struct {
	flavor string // mysql or mariadb
	// outputPaths lists the variables that name a place the server writes to, with
	// what a private one gets instead: D, W, T and S stand for its datadir,
	// its work directory, its directory for temporary files and its socket.
	// Paths below the datadir are relative, as the server resolves them: an
	// absolute path of the staging directory must not be stored in the data.
	outputPaths map[string]string
	// pluginOutputPaths are the same of plugins that a server may have or not.
	pluginOutputPaths map[string]string
	// outputPathAliases are other names under which the server shows the paths in writes.
	outputPathAliases map[string]bool
	// inputPaths are the variables whose paths the server only reads: kept as they
	// are; inputPathPrefixes are families of them.
	inputPaths        map[string]bool
	inputPathPrefixes []string
	// binlogOptions are the options for the binary log of a rehearsal.
	binlogOptions func(paths map[string]string, p WritablePaths) []string
	// isolationOptions are what every private server gets, and rehearsal what makes a
	// rehearsal small and quick.
	isolationOptions, testStartOptions func() []string
	// replicaOptions are the options of a rehearsal that replicates.
	replicaOptions []string
	// failedOnPrepared says, by the end of a log, that the server does not boot for
	// transactions that were prepared and neither committed nor rolled back;
	// nil: that does not happen.
	failedOnPrepared func(log string) bool
	// alwaysRestoresGTIDs says that the GTID state is not in the copy: it is always set
	// to what was reported with the backup.
	alwaysRestoresGTIDs bool
	// lacksPersistedReadOnly says that nothing in its datadir can have the server
	// start closed to writers.
	lacksPersistedReadOnly bool
}

// detectEngine knows a server by its variables: two that MariaDB alone has. The first is
// none of its variables before 10.6.13 and 10.11.3.
func detectEngine(paths map[string]string) *engine {
	for _, name := range []string{"aria_log_dir_path", "ignore_db_dirs"} {
		if _, ok := paths[name]; ok {
			return &mariaDB
		}
	}
	return &mySQL
}

func (e *engine) knowsVariable(name string) bool {
	_, sealed := e.outputPaths[name]
	_, plugin := e.pluginOutputPaths[name]
	if sealed || plugin || e.outputPathAliases[name] || e.inputPaths[name] {
		return true
	}
	for _, prefix := range e.inputPathPrefixes {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// outputPathWords are in the names of options of places that a server only writes to.
var outputPathWords = []string{"log", "pid", "socket", "tmpdir"}

// IsOutputPath says that the server only writes to what a variable names: a new datadir
// needs the place, and nothing that is in it. Of what is not known here it says
// no.
func IsOutputPath(paths map[string]string, variable string) bool {
	e := detectEngine(paths)
	_, sealed := e.outputPaths[variable]
	_, plugin := e.pluginOutputPaths[variable]
	return variable != "init_file" && (sealed || plugin || e.outputPathAliases[variable]) || variable == "secure_file_priv" ||
		strings.HasPrefix(variable, "innodb_") || strings.HasPrefix(variable, "aria_") ||
		slices.ContainsFunc(strings.Split(variable, "_"), func(w string) bool { return slices.Contains(outputPathWords, w) })
}

var mySQL = engine{
	flavor: "mysql",
	outputPaths: map[string]string{
		"datadir":                      "D",
		"socket":                       "S",
		"pid_file":                     "W/mysqld.pid",
		"log_error":                    "W/mysqld.err",
		"general_log_file":             "W/general.log",
		"slow_query_log_file":          "W/slow.log",
		"log_bin":                      "W/binlog",
		"log_bin_index":                "W/binlog.index",
		"relay_log":                    "W/relay",
		"relay_log_index":              "W/relay.index",
		"tmpdir":                       "T",
		"replica_load_tmpdir":          "T",
		"innodb_tmpdir":                "T",
		"innodb_temp_tablespaces_dir":  "T", // ./ would leave files in the copy, and ./#innodb_temp/ is refused
		"innodb_temp_data_file_path":   "ibtmp1:12M:autoextend",
		"innodb_data_home_dir":         "./",
		"innodb_log_group_home_dir":    "./",
		"innodb_undo_directory":        "./",
		"innodb_doublewrite_dir":       "./",
		"innodb_directories":           "", // scanned for tablespaces: those of the live server must not be found
		"innodb_redo_log_archive_dirs": "",
		"innodb_buffer_pool_filename":  "ib_buffer_pool",
		"init_file":                    "/dev/null", // an empty value is an error (MY-010119); this file holds no SQL
	},
	pluginOutputPaths: map[string]string{"audit_log_file": "W/audit.log"}, // Percona's, and MySQL Enterprise's
	outputPathAliases: map[string]bool{"log_bin_basename": true, "relay_log_basename": true, "slave_load_tmpdir": true},
	inputPaths: map[string]bool{
		"basedir": true, "plugin_dir": true, "lc_messages_dir": true, "character_sets_dir": true,
		"secure_file_priv": true, "ft_stopword_file": true, "mecab_rc_file": true,
		"validate_password.dictionary_file": true, "validate_password_dictionary_file": true,
	},
	// Keys, certificates, and plugins that a private server does not start.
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
		"datadir":                     "D",
		"socket":                      "S",
		"pid_file":                    "W/mysqld.pid",
		"log_error":                   "W/mysqld.err",
		"general_log_file":            "W/general.log",
		"slow_query_log_file":         "W/slow.log",
		"relay_log":                   "W/relay",
		"relay_log_index":             "W/relay.index",
		"relay_log_info_file":         "W/relay-log.info",
		"master_info_file":            "W/master.info",
		"tmpdir":                      "T",
		"slave_load_tmpdir":           "T",
		"innodb_tmpdir":               "T",
		"innodb_temp_data_file_path":  "ibtmp1:12M:autoextend",
		"innodb_data_home_dir":        "./",
		"innodb_log_group_home_dir":   "./",
		"innodb_undo_directory":       "./",
		"innodb_buffer_pool_filename": "ib_buffer_pool",
		"aria_log_dir_path":           "D", // ./ is taken for the directory the server was started in
		"init_file":                   "/dev/null",
	},
	pluginOutputPaths: map[string]string{"server_audit_file_path": "W/audit.log", "sql_error_log_filename": "W/sql_errors.log"},
	outputPathAliases: map[string]bool{"log_bin_basename": true, "log_bin_index": true, "relay_log_basename": true, "log_slow_query_file": true, "binlog_directory": true},
	inputPaths: map[string]bool{
		"basedir": true, "plugin_dir": true, "lc_messages_dir": true, "character_sets_dir": true,
		"secure_file_priv": true, "ft_stopword_file": true, "ignore_db_dirs": true, "connect_class_path": true,
	},
	inputPathPrefixes: []string{"ssl_", "tls_", "wsrep_", "file_key_management_", "hashicorp_key_management_", "cracklib_", "gssapi_", "caching_sha2_password_"},
	binlogOptions:     mariaDBBinlogOptions,
	isolationOptions:  mariaDBIsolationOptions,
	testStartOptions:  mariaDBTestStartOptions,
	// Without links DATA DIRECTORY is passed over: a table that the source makes
	// now is made in the copy. MySQL refuses directories that it does not know.
	replicaOptions:         []string{"--skip-symbolic-links"},
	failedOnPrepared:       preparedTransactionsError.MatchString,
	alwaysRestoresGTIDs:    true,
	lacksPersistedReadOnly: true,
}

// mariaDBBinlogOptions are the options for the binary log of a rehearsal: with it goes
// gtid_binlog_state, without which a replica below the rebuilt server would be
// refused. It is written into the copy under the live one's name, by a path
// relative to it, so that it is the first of the rebuilt server's, wherever
// that has its own.
func mariaDBBinlogOptions(paths map[string]string, _ WritablePaths) []string {
	base := paths["log_bin_basename"]
	if base == "" {
		return []string{"--skip-log-bin"}
	}
	index := filepath.Base(base) + ".index"
	if named := paths["log_bin_index"]; named != "" {
		index = filepath.Base(named)
	}
	return []string{"--log-bin=" + filepath.Base(base), "--log-bin-index=" + index}
}
