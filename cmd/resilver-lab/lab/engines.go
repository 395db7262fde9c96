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

// Engines are the names of the engines that a lab can run.
func Engines() []string { return []string{MySQL, MariaDB} }

// EngineTitle is an engine's name as in a sentence.
func EngineTitle(name string) (string, error) {
	e, err := engineNamed(name)
	if err != nil {
		return "", err
	}
	return e.title, nil
}

// engine is what a lab does in one way on MySQL and in another on MariaDB.
type engine struct {
	name  string
	title string // as in a sentence
	// programs must all be on the PATH for an installed server to be taken:
	// the server, the client, then the rest.
	programs []string
	// debianSuites are the releases of Debian that have a series of it, as 11.8.
	debianSuites map[string]string

	// debianOptions are the lines of the option file that Debian's package brings, and
	// commandOptions what a lab's command line has beside those of all engines.
	debianOptions  func(n *Node) []string
	commandOptions func(root string) []string
	// pidFileAndErrorLog are where a server with these options leaves its pid and its errors.
	pidFileAndErrorLog func(home string) (pidFile, errorLog string, err error)
	// Lines of option files: by which a server finds its own files and keeps
	// out of those of an installed one; for a node; for a template while it is
	// made; for a replica.
	pathOptions                  func(root string) []string
	nodeOptions, templateOptions []string
	readOnlyOption               string // keeps a replica's writers out
	redoOption                   string // names the size of the redo log
	// splitFilePatterns are the files that LayoutSplit has outside the datadir, beside
	// logs, and splitOptions what more says so.
	splitFilePatterns []string
	splitOptions      func(n *Node) []string
	mountOptions      []string // for LayoutMount
	// dataDirectoryOptions let tables have files in a directory outside the datadir.
	dataDirectoryOptions func(dir string) []string

	// initialise makes an empty datadir where the option file says.
	initialise func(ctx context.Context, s *Server, id systemUsers, optionFile string) error
	// socketLoginStatements are the statements that let the lab's user in without a password.
	socketLoginStatements func(id systemUsers) []string
	// fillStatement is a statement that inserts rows into lab.bulk that do not compress.
	fillStatement func(first, last int) string
	// identityFiles names files that nodes must not share.
	identityFiles []string

	// adminUser is the account as which the lab enters.
	adminUser func(id systemUsers) string
	// sidecarLoginConfig is what a sidecar's configuration says of its accounts.
	sidecarLoginConfig func(c *Cluster) yamlMap
	accountTables      []string

	// changeSource begins the statement that says where to replicate from, in which
	// the names of settings begin with prefix; auto are those of the position.
	changeSource, sourcePrefix, autoPosition string
	// beforeFirstSource comes before the first such statement of a server.
	beforeFirstSource []string
	// Statements of a session that writes past a server that is shut, without
	// a trace in its binary log, and of its end.
	beginUnlogged, endUnlogged []string

	// executedGTIDsQuery is a query for the transactions that a server has.
	executedGTIDsQuery string
	// receivedGTIDs is what a replica has, applied or not, by its status.
	receivedGTIDs func(status map[string]string) string
	// missingGTIDs is what of want is not in have; empty: nothing.
	missingGTIDs func(ctx context.Context, n *Node, want, have string) (string, error)
	// Error numbers of a receiver whose source has purged, and of an applier's
	// worker that only stopped because another had failed; empty: there is none.
	purgedErrno, workerStoppedErrno string

	// Queries for the ids of a replica's threads, as KILL takes them.
	receiverIDQuery, applierIDQuery string
	// replicaVarPrefix begins the names of a replica's variables.
	replicaVarPrefix string
	// resetSettings are statements that give a replica back what only this engine's faults have set.
	resetSettings []string
	// forgetSource are statements by which a stopped replica forgets its source.
	forgetSource []string
	// setPositionStatement is the statement that has a stopped replica, once its logs are reset, go
	// on behind what it has of the primary's transactions, past the next one or past
	// all where it cannot apply them.
	setPositionStatement func(ctx context.Context, primary, n *Node, skip skipCount) (string, error)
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
		name: MySQL, title: "MySQL", programs: []string{"mysqld", "mysql"},
		debianSuites: map[string]string{"9.7": "sid"},
		// mysqld.cnf of Debian's package, but for mysqlx, which is off here. It names
		// no pid file, which lies in the datadir then.
		debianOptions: func(n *Node) []string {
			return []string{"user=" + n.cluster.users.OS, "key_buffer_size=16M", "myisam_recover_options=BACKUP",
				"log_error=" + n.ErrorLog, "max_binlog_size=100M"}
		},
		commandOptions: mysqlPathOptions,
		pidFileAndErrorLog: func(home string) (pidFile, errorLog string, err error) {
			host, err := os.Hostname()
			pid := strings.TrimSuffix(host, filepath.Ext(host)) + ".pid"
			return filepath.Join(home, "data", pid), filepath.Join(home, "log", "mysqld.err"), err
		},
		pathOptions: mysqlPathOptions,
		nodeOptions: append([]string{
			"gtid_mode=ON",
			"enforce_gtid_consistency=ON",
			"plugin_load_add=mysql_clone.so",
			"plugin_load_add=auth_socket.so",
		}, seriestest.Options()...),
		splitFilePatterns: []string{"#innodb_redo", "undo_0*"},
		splitOptions: func(n *Node) []string {
			return []string{"innodb_doublewrite_dir=" + n.InnoDBDir()}
		},
		dataDirectoryOptions: func(dir string) []string { return []string{"innodb_directories=" + dir} },
		redoOption:           "innodb_redo_log_capacity",
		readOnlyOption:       "super_read_only=ON",
		templateOptions:      []string{"innodb_redo_log_capacity=" + strconv.Itoa(minRedoLogBytes), "plugin_load_add=auth_socket.so"},

		initialise: func(ctx context.Context, s *Server, _ systemUsers, optionFile string) error {
			_, err := runCommand(ctx, s.Mysqld, "--defaults-file="+optionFile, "--initialize-insecure")
			return err
		},
		socketLoginStatements: func(id systemUsers) []string {
			return []string{fmt.Sprintf("ALTER USER root@localhost IDENTIFIED WITH auth_socket AS '%s'", id.Self)}
		},
		fillStatement: mysqlFillStatement,
		identityFiles: []string{"auto.cnf"}, // each node gets a server_uuid of its own

		adminUser:          func(systemUsers) string { return "root" },
		sidecarLoginConfig: func(*Cluster) yamlMap { return yamlMap{} }, // known by its system user; the server knows the rest
		accountTables:      []string{"mysql.user", "mysql.db", "mysql.global_grants", "mysql.role_edges", "mysql.tables_priv"},

		changeSource: "CHANGE REPLICATION SOURCE TO ", sourcePrefix: "SOURCE_",
		autoPosition:  "SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
		beginUnlogged: []string{"SET GLOBAL super_read_only=OFF", "SET SESSION sql_log_bin=0"},
		endUnlogged:   []string{"SET GLOBAL super_read_only=ON"},

		executedGTIDsQuery: "SELECT @@global.gtid_executed",
		receivedGTIDs: func(status map[string]string) string {
			return strings.Trim(status["Executed_Gtid_Set"]+","+status["Retrieved_Gtid_Set"], ",")
		},
		missingGTIDs: func(ctx context.Context, n *Node, want, have string) (string, error) {
			return n.Value(ctx, "SELECT GTID_SUBTRACT(?, ?)", want, have)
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
		name: MariaDB, title: "MariaDB",
		programs:     []string{"mariadbd", "mariadb", "mariadb-install-db", "mariadb-backup", "mbstream"},
		debianSuites: map[string]string{"10.11": "bookworm", "11.8": "trixie"},
		// 50-server.cnf of Debian's package. It names no error log and no relay log.
		debianOptions: func(n *Node) []string {
			return append(mariadbPathOptions(n.cluster.setup.Root), "pid_file="+n.MysqldPIDFile, "expire_logs_days=10",
				"character_set_server=utf8mb4", "collation_server=utf8mb4_general_ci")
		},
		pidFileAndErrorLog: func(home string) (pidFile, errorLog string, err error) { // errors go to whoever started it
			return filepath.Join(home, "run", "mysqld.pid"), filepath.Join(home, "sidecar", "supervise.log"), nil
		},
		commandOptions: func(string) []string { return nil },
		pathOptions:    mariadbPathOptions,
		nodeOptions: []string{
			"log_bin=binlog",
			"log_slave_updates=ON",
			"binlog_format=ROW", // in another format a row that is missing is no error
		},
		splitFilePatterns: []string{"ib_logfile*", "undo0*", "aria_log*"},
		splitOptions: func(n *Node) []string {
			return []string{"innodb_undo_tablespaces=2", "aria_log_dir_path=" + n.InnoDBDir()}
		},
		mountOptions:         []string{"ignore_db_dirs=.resilver", "ignore_db_dirs=lost+found"},
		dataDirectoryOptions: func(string) []string { return nil }, // it may put them anywhere
		redoOption:           "innodb_log_file_size",
		readOnlyOption:       "read_only=ON",
		templateOptions:      []string{fmt.Sprintf("innodb_log_file_size=%d", minRedoLogBytes)},

		initialise:            mariadbInitialise,
		socketLoginStatements: func(systemUsers) []string { return nil }, // mariadb-install-db has
		fillStatement:         mariadbFillStatement,

		adminUser:          func(id systemUsers) string { return id.Self }, // unix_socket asks for the very name
		sidecarLoginConfig: mariadbSidecarLoginConfig,
		accountTables:      []string{"mysql.global_priv", "mysql.db", "mysql.tables_priv", "mysql.columns_priv", "mysql.roles_mapping"},

		changeSource: "CHANGE MASTER TO ", sourcePrefix: "MASTER_",
		autoPosition: "MASTER_USE_GTID=slave_pos",
		// What a former primary wrote itself is where it goes on from.
		beforeFirstSource: []string{"SET GLOBAL gtid_slave_pos=@@global.gtid_current_pos"},
		// read_only does not hold back the lab's account.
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
		resetSettings: []string{"SET GLOBAL slave_ddl_exec_mode=DEFAULT",
			"ALTER TABLE IF EXISTS " + hiddenPositionsTable + " RENAME TO mysql.gtid_slave_pos"},
		// The CA would outlive RESET.
		forgetSource:         []string{"RESET REPLICA", "CHANGE MASTER TO MASTER_SSL_CA=''", "RESET REPLICA ALL"},
		setPositionStatement: mariadbSetPositionStatement,
	}
}

// mariadbPathOptions returns the options with which a server unpacked in root finds its files. An installed server,
// whose root is empty, needs none.
func mariadbPathOptions(root string) []string {
	if root == "" {
		return nil
	}
	return []string{"basedir=" + filepath.Join(root, "usr")}
}

func mariadbInitialise(ctx context.Context, s *Server, id systemUsers, optionFile string) error {
	args := []string{"--defaults-file=" + optionFile, "--skip-test-db", "--skip-name-resolve",
		"--auth-root-authentication-method=socket", "--auth-root-socket-user=" + id.Self}
	if id.isRoot {
		args = append(args, "--user="+id.OS)
	}
	_, err := runCommand(ctx, s.programPath("mariadb-install-db"), args...)
	return err
}

// mariadbFillStatement does without RANDOM_BYTES, which came with 10.10.
func mariadbFillStatement(first, last int) string {
	const digest = 64
	parts := make([]string, (1000+digest-1)/digest)
	for i := range parts {
		parts[i] = fmt.Sprintf("UNHEX(SHA2(CONCAT(seq, '.%d.', RAND()), %d))", i, digest*8)
	}
	return fmt.Sprintf("INSERT INTO lab.bulk (id, body) SELECT seq, LEFT(CONCAT(%s), 1000) FROM lab.seq_%d_to_%d",
		strings.Join(parts, ", "), first, last)
}

// mariadbSidecarLoginConfig returns the configuration key that names the sidecar's password file. MariaDB's unix_socket
// plugin lets a system user log in only under its own name, and the sidecar should have fewer privileges than root.
func mariadbSidecarLoginConfig(c *Cluster) yamlMap {
	return yamlMap{"password_file": filepath.Join(c.Dir, sidecarPasswordFile)}
}

// mariadbMissingGTIDs is what of a GTID position is beyond another: both have
// the last transaction of each domain.
func mariadbMissingGTIDs(want, have string) (string, error) {
	had, err := parseMariaDBPosition(have)
	if err != nil {
		return "", err
	}
	wanted, err := parseMariaDBPosition(want)
	if err != nil {
		return "", err
	}
	var out []string
	for _, gtid := range strings.Split(want, ",") {
		if domain, _, _ := strings.Cut(gtid, "-"); domain != "" && wanted[domain] > had[domain] {
			out = append(out, gtid)
		}
	}
	return strings.Join(out, ","), nil
}

// parseMariaDBPosition reads a GTID position as the last sequence number by domain.
func parseMariaDBPosition(text string) (map[string]uint64, error) {
	out := map[string]uint64{}
	for _, gtid := range strings.Split(text, ",") {
		if gtid == "" {
			continue
		}
		parts := strings.Split(gtid, "-")
		if len(parts) != 3 {
			return nil, fmt.Errorf("read GTID position %q: expected domain-server-sequence", text)
		}
		n, err := strconv.ParseUint(parts[2], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("read GTID position %q: %w", text, err)
		}
		out[parts[0]] = max(out[parts[0]], n)
	}
	return out, nil
}
