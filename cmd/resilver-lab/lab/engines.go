package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"resilver/watchdog/series/seriestest"
)

// The engines.
const (
	MySQL   = "mysql"
	MariaDB = "mariadb"
)

// Engines returns the names of the engines that a lab can run.
func Engines() []string { return []string{MySQL, MariaDB} }

// EngineTitle returns an engine's product name, such as "MariaDB", for messages.
func EngineTitle(name string) (string, error) {
	e, err := engineNamed(name)
	if err != nil {
		return "", err
	}
	return e.title, nil
}

// engine holds everything that a lab does differently on MySQL and on MariaDB.
type engine struct {
	name  string // MySQL or MariaDB, the constants
	title string // the product name, for messages

	// programs must all be on the PATH for an installed server to be used. The first is the server, and the second is
	// the client.
	programs []string
	// debianSuites maps a release series, such as 11.8, to the Debian release that provides it.
	debianSuites map[string]string

	// debianOptions returns the my.cnf lines that Debian's package installs, adapted to the node's directories.
	debianOptions func(n *Node) []string
	// commandOptions returns the options for a node's command line, in addition to those that both engines get.
	commandOptions func(root string) []string
	// pidFileAndErrorLog returns where a server with these options writes its pid and its errors.
	pidFileAndErrorLog func(nodeDir string) (pidFile, errorLog string, err error)
	// pathOptions returns the options with which a server finds its own files, and avoids those of an installed one.
	pathOptions func(root string) []string
	// nodeOptions are in the my.cnf of every node.
	nodeOptions []string
	// templateOptions are in the my.cnf of the server that builds a template datadir.
	templateOptions []string
	// readOnlyOption makes a server read-only, both in my.cnf and with SET GLOBAL.
	readOnlyOption string
	// redoOption is the name of the option that sets the size of the redo log.
	redoOption string

	// splitFilePatterns match the engine-specific files that LayoutSplit moves out of the datadir.
	splitFilePatterns []string
	// splitOptions returns the engine-specific options for LayoutSplit.
	splitOptions func(n *Node) []string
	// mountOptions are the options for LayoutMount.
	mountOptions []string
	// dataDirectoryOptions returns the options that allow tables to have dir as their DATA DIRECTORY.
	dataDirectoryOptions func(dir string) []string

	// initialise creates an empty datadir at the path that the option file names.
	initialise func(ctx context.Context, s *Server, users systemUsers, optionFile string) error
	// socketLoginStatements returns the statements that let the lab's owner log in without a password.
	socketLoginStatements func(users systemUsers) []string
	// fillStatement returns an INSERT of incompressible rows, with the ids first to last, into lab.bulk.
	fillStatement func(first, last int) string
	// identityFiles are the files in a datadir that nodes must not share.
	identityFiles []string

	// adminUser returns the database account with which the lab logs in.
	adminUser func(users systemUsers) string
	// sidecarLoginConfig returns the keys of the mysql section that a sidecar needs to log in.
	sidecarLoginConfig func(c *Cluster) yamlMap
	// accountTables are the tables in the mysql schema that store accounts and privileges.
	accountTables []string

	// changeSource is the start of the statement that configures replication, up to its first option.
	changeSource string
	// sourcePrefix starts the names of that statement's options.
	sourcePrefix string
	// autoPosition holds that statement's options for GTID-based positioning.
	autoPosition string
	// beforeFirstSource are the statements to run before configuring a server that has no source yet.
	beforeFirstSource []string
	// beginUnlogged lets a session write to a read-only server, and keeps its writes out of the binary log.
	beginUnlogged []string
	// endUnlogged undoes the global effects of beginUnlogged.
	endUnlogged []string

	// executedGTIDsQuery selects the transactions that a server has executed.
	executedGTIDsQuery string
	// receivedGTIDs extracts from SHOW REPLICA STATUS the transactions that a replica has received, applied or not.
	receivedGTIDs func(status map[string]string) string
	// missingGTIDs returns the transactions of want that are not in have, or "" if there are none.
	missingGTIDs func(ctx context.Context, n *Node, want, have string) (string, error)
	// purgedErrno is the receiver's error number when its source has purged binary logs that it needs.
	purgedErrno string
	// workerStoppedErrno is the error number of an applier worker that stopped only because another one failed. It is
	// empty if the engine has no such error.
	workerStoppedErrno string

	// receiverIDQuery selects the id of the receiver thread, for KILL.
	receiverIDQuery string
	// applierIDQuery selects the id of the applier thread, for KILL.
	applierIDQuery string
	// replicaVarPrefix starts the names of the system variables for replicas.
	replicaVarPrefix string
	// resetSettings are the statements that undo the settings of faults that only this engine has.
	resetSettings []string
	// forgetSource are the statements that remove the replication configuration of a stopped replica.
	forgetSource []string
	// setPositionStatement returns the statement that sets a stopped replica's GTID position once its logs have been
	// reset. Replication then continues after the primary's transactions that the replica has, and those to skip.
	setPositionStatement func(ctx context.Context, primary, replica *Node, skip skipCount) (string, error)
}

// choose returns the first value on MySQL, and the second on MariaDB.
func (e *engine) choose(mysql, mariadb string) string {
	if e.name == MariaDB {
		return mariadb
	}
	return mysql
}

func engineNamed(name string) (*engine, error) {
	switch name {
	case MySQL:
		return mysqlEngine(), nil
	case MariaDB:
		return mariadbEngine(), nil
	}
	return nil, fmt.Errorf("unknown engine %q: use %s", name, strings.Join(Engines(), " or "))
}

func mysqlEngine() *engine {
	return &engine{
		name:         MySQL,
		title:        "MySQL",
		programs:     []string{"mysqld", "mysql"},
		debianSuites: map[string]string{"9.7": "sid"},

		debianOptions:      mysqlDebianOptions,
		commandOptions:     mysqlPathOptions,
		pidFileAndErrorLog: mysqlPIDFileAndErrorLog,
		pathOptions:        mysqlPathOptions,
		nodeOptions: append([]string{
			"gtid_mode=ON",
			"enforce_gtid_consistency=ON",
			"plugin_load_add=mysql_clone.so",
			"plugin_load_add=auth_socket.so",
		}, seriestest.Options()...),
		templateOptions: []string{
			"innodb_redo_log_capacity=" + strconv.Itoa(minRedoLogBytes),
			"plugin_load_add=auth_socket.so",
		},
		readOnlyOption: "super_read_only=ON",
		redoOption:     "innodb_redo_log_capacity",

		splitFilePatterns:    []string{"#innodb_redo", "undo_0*"},
		splitOptions:         func(n *Node) []string { return []string{"innodb_doublewrite_dir=" + n.InnoDBDir()} },
		dataDirectoryOptions: func(dir string) []string { return []string{"innodb_directories=" + dir} },

		initialise: func(ctx context.Context, s *Server, _ systemUsers, optionFile string) error {
			_, err := runCommand(ctx, s.Mysqld, "--defaults-file="+optionFile, "--initialize-insecure")
			return err
		},
		socketLoginStatements: func(users systemUsers) []string {
			return []string{fmt.Sprintf("ALTER USER root@localhost IDENTIFIED WITH auth_socket AS '%s'", users.owner)}
		},
		fillStatement: mysqlFillStatement,
		identityFiles: []string{"auto.cnf"}, // each node must generate its own server_uuid

		adminUser: func(systemUsers) string { return "root" },
		// The server authenticates the sidecar by its system user, so the sidecar needs no further keys.
		sidecarLoginConfig: func(*Cluster) yamlMap { return yamlMap{} },
		accountTables:      []string{"mysql.user", "mysql.db", "mysql.global_grants", "mysql.role_edges", "mysql.tables_priv"},

		changeSource:  "CHANGE REPLICATION SOURCE TO ",
		sourcePrefix:  "SOURCE_",
		autoPosition:  "SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
		beginUnlogged: []string{"SET GLOBAL super_read_only=OFF", "SET SESSION sql_log_bin=0"},
		endUnlogged:   []string{"SET GLOBAL super_read_only=ON"},

		executedGTIDsQuery: "SELECT @@global.gtid_executed",
		receivedGTIDs: func(status map[string]string) string {
			return strings.Trim(status["Executed_Gtid_Set"]+","+status["Retrieved_Gtid_Set"], ",")
		},
		missingGTIDs: func(ctx context.Context, n *Node, want, have string) (string, error) {
			return n.QueryValue(ctx, "SELECT GTID_SUBTRACT(?, ?)", want, have)
		},
		purgedErrno:        "13114",
		workerStoppedErrno: "3030", // ER_REPLICA_WORKER_STOPPED_PREVIOUS_THD_ERROR

		receiverIDQuery:      "SELECT MAX(PROCESSLIST_ID) FROM performance_schema.threads WHERE NAME='thread/sql/replica_io'",
		applierIDQuery:       "SELECT MAX(PROCESSLIST_ID) FROM performance_schema.threads WHERE NAME='thread/sql/replica_sql'",
		replicaVarPrefix:     "replica_",
		forgetSource:         []string{"RESET REPLICA ALL"},
		setPositionStatement: mysqlSetPositionStatement,
	}
}

// mysqlDebianOptions returns the lines of Debian's mysqld.cnf, except those for mysqlx, which the lab disables.
func mysqlDebianOptions(n *Node) []string {
	return []string{
		"user=" + n.cluster.users.server,
		"key_buffer_size=16M",
		"myisam_recover_options=BACKUP",
		"log_error=" + n.ErrorLog,
		"max_binlog_size=100M",
	}
}

// mysqlPIDFileAndErrorLog returns the paths of a node's pid file and error log. Debian's mysqld.cnf sets no pid file,
// so MySQL creates one in the datadir and names it after the host.
func mysqlPIDFileAndErrorLog(nodeDir string) (pidFile, errorLog string, err error) {
	host, err := os.Hostname()
	pidName := strings.TrimSuffix(host, filepath.Ext(host)) + ".pid"
	return filepath.Join(nodeDir, "data", pidName), filepath.Join(nodeDir, "log", "mysqld.err"), err
}

// mysqlPathOptions returns the options that keep MySQL away from the files and the X Protocol port of an installed
// server. If the server is unpacked in root, they also tell it where its own files are.
func mysqlPathOptions(root string) []string {
	lines := []string{"secure_file_priv=", "mysqlx=OFF"}
	if root == "" {
		return lines
	}
	return append(lines,
		"lc_messages_dir="+filepath.Join(root, "usr/share/mysql"),
		"character_sets_dir="+filepath.Join(root, "usr/share/mysql/charsets"),
		"plugin_dir="+filepath.Join(root, "usr/lib/mysql/plugin"))
}

// mysqlFillStatement returns an INSERT of the rows first to last of lab.bulk, with random contents.
func mysqlFillStatement(first, last int) string {
	return fmt.Sprintf("INSERT INTO lab.bulk (id, body) "+
		"WITH RECURSIVE n (i) AS (SELECT %d UNION ALL SELECT i+1 FROM n WHERE i < %d) "+
		"SELECT /*+ SET_VAR(cte_max_recursion_depth=%d) */ i, RANDOM_BYTES(1000) FROM n",
		first, last, last-first+1)
}

func mariadbEngine() *engine {
	return &engine{
		name:         MariaDB,
		title:        "MariaDB",
		programs:     []string{"mariadbd", "mariadb", "mariadb-install-db", "mariadb-backup", "mbstream"},
		debianSuites: map[string]string{"10.11": "bookworm", "11.8": "trixie"},

		debianOptions:      mariadbDebianOptions,
		commandOptions:     func(string) []string { return nil },
		pidFileAndErrorLog: mariadbPIDFileAndErrorLog,
		pathOptions:        mariadbPathOptions,
		nodeOptions: []string{
			"log_bin=binlog",
			"log_slave_updates=ON",
			"binlog_format=ROW", // in the other formats, a missing row causes no error
		},
		templateOptions: []string{fmt.Sprintf("innodb_log_file_size=%d", minRedoLogBytes)},
		readOnlyOption:  "read_only=ON",
		redoOption:      "innodb_log_file_size",

		splitFilePatterns: []string{"ib_logfile*", "undo0*", "aria_log*"},
		splitOptions: func(n *Node) []string {
			return []string{"innodb_undo_tablespaces=2", "aria_log_dir_path=" + n.InnoDBDir()}
		},
		mountOptions:         []string{"ignore_db_dirs=.resilver"},
		dataDirectoryOptions: func(string) []string { return nil }, // MariaDB accepts any DATA DIRECTORY

		initialise:            mariadbInitialise,
		socketLoginStatements: func(systemUsers) []string { return nil }, // mariadb-install-db creates the account
		fillStatement:         mariadbFillStatement,

		// The unix_socket plugin requires the account to have the name of the system user.
		adminUser:          func(users systemUsers) string { return users.owner },
		sidecarLoginConfig: mariadbSidecarLoginConfig,
		accountTables: []string{
			"mysql.global_priv", "mysql.db", "mysql.tables_priv", "mysql.columns_priv", "mysql.roles_mapping",
		},

		changeSource: "CHANGE MASTER TO ",
		sourcePrefix: "MASTER_",
		autoPosition: "MASTER_USE_GTID=slave_pos",
		// A former primary must continue after the transactions that it wrote itself.
		beforeFirstSource: []string{"SET GLOBAL gtid_slave_pos=@@global.gtid_current_pos"},
		// read_only does not apply to the lab's account, so it can stay on.
		beginUnlogged: []string{"SET SESSION sql_log_bin=0"},

		executedGTIDsQuery: "SELECT @@global.gtid_current_pos",
		receivedGTIDs:      func(status map[string]string) string { return status["Gtid_IO_Pos"] },
		missingGTIDs: func(_ context.Context, _ *Node, want, have string) (string, error) {
			return mariadbMissingGTIDs(want, have)
		},
		purgedErrno: "1236",

		receiverIDQuery:  "SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND='Slave_IO'",
		applierIDQuery:   "SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND='Slave_SQL'",
		replicaVarPrefix: "slave_",
		resetSettings: []string{
			"SET GLOBAL slave_ddl_exec_mode=DEFAULT",
			"ALTER TABLE IF EXISTS " + hiddenPositionsTable + " RENAME TO mysql.gtid_slave_pos",
		},
		// RESET REPLICA ALL does not clear the CA file.
		forgetSource:         []string{"RESET REPLICA", "CHANGE MASTER TO MASTER_SSL_CA=''", "RESET REPLICA ALL"},
		setPositionStatement: mariadbSetPositionStatement,
	}
}

// mariadbDebianOptions returns the lines of Debian's 50-server.cnf, which sets neither an error log nor a relay log.
func mariadbDebianOptions(n *Node) []string {
	return append(mariadbPathOptions(n.server().Root),
		"pid_file="+n.MysqldPIDFile,
		"expire_logs_days=10",
		"character_set_server=utf8mb4",
		"collation_server=utf8mb4_general_ci")
}

// mariadbPIDFileAndErrorLog returns the paths of a node's pid file and error log. Without log_error, MariaDB writes
// its errors to stderr, which goes to the supervisor's log.
func mariadbPIDFileAndErrorLog(nodeDir string) (pidFile, errorLog string, err error) {
	return filepath.Join(nodeDir, "run", "mysqld.pid"), filepath.Join(nodeDir, "sidecar", "supervise.log"), nil
}

// mariadbPathOptions returns the options with which a server unpacked in root finds its files. An installed server,
// whose root is empty, needs none.
func mariadbPathOptions(root string) []string {
	if root == "" {
		return nil
	}
	return []string{"basedir=" + filepath.Join(root, "usr")}
}

// mariadbInitialise runs mariadb-install-db, which also creates a socket-authenticated account for the lab's owner.
func mariadbInitialise(ctx context.Context, s *Server, users systemUsers, optionFile string) error {
	args := []string{"--defaults-file=" + optionFile, "--skip-test-db", "--skip-name-resolve",
		"--auth-root-authentication-method=socket", "--auth-root-socket-user=" + users.owner}
	if users.isRoot {
		args = append(args, "--user="+users.server)
	}
	_, err := runCommand(ctx, s.programPath("mariadb-install-db"), args...)
	return err
}

// mariadbFillStatement returns an INSERT of the rows first to last of lab.bulk, each with 1000 random bytes. It
// concatenates SHA-512 digests, because RANDOM_BYTES exists only since MariaDB 10.10.
func mariadbFillStatement(first, last int) string {
	const digestBytes = 64
	digests := make([]string, (1000+digestBytes-1)/digestBytes)
	for i := range digests {
		digests[i] = fmt.Sprintf("UNHEX(SHA2(CONCAT(seq, '.%d.', RAND()), %d))", i, digestBytes*8)
	}
	return fmt.Sprintf("INSERT INTO lab.bulk (id, body) SELECT seq, LEFT(CONCAT(%s), 1000) FROM lab.seq_%d_to_%d",
		strings.Join(digests, ", "), first, last)
}

// mariadbSidecarLoginConfig returns the configuration key that names the sidecar's password file. MariaDB's unix_socket
// plugin lets a system user log in only under its own name, and the sidecar should have fewer privileges than root.
func mariadbSidecarLoginConfig(c *Cluster) yamlMap {
	return yamlMap{"password_file": filepath.Join(c.Dir, sidecarPasswordFile)}
}

// mariadbMissingGTIDs returns the GTIDs of the position want that are ahead of the position have. A MariaDB position
// lists the last transaction of each replication domain.
func mariadbMissingGTIDs(want, have string) (string, error) {
	haveSequences, err := parseMariaDBPosition(have)
	if err != nil {
		return "", err
	}
	wantSequences, err := parseMariaDBPosition(want)
	if err != nil {
		return "", err
	}

	var missing []string
	for _, gtid := range strings.Split(want, ",") {
		domain, _, _ := strings.Cut(gtid, "-")
		if domain != "" && wantSequences[domain] > haveSequences[domain] {
			missing = append(missing, gtid)
		}
	}
	return strings.Join(missing, ","), nil
}

// parseMariaDBPosition parses a GTID position, and returns the highest sequence number of each domain.
func parseMariaDBPosition(text string) (map[string]uint64, error) {
	sequences := map[string]uint64{}
	for _, gtid := range strings.Split(text, ",") {
		if gtid == "" {
			continue
		}

		parts := strings.Split(gtid, "-")
		if len(parts) != 3 {
			return nil, fmt.Errorf("read GTID position %q: expected domain-server-sequence", text)
		}
		sequence, err := strconv.ParseUint(parts[2], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("read GTID position %q: %w", text, err)
		}

		domain := parts[0]
		sequences[domain] = max(sequences[domain], sequence)
	}
	return sequences, nil
}
