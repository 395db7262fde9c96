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
	e, err := engineOf(name)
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
	// suites are the releases of Debian that have a series of it, as 11.8.
	suites map[string]string

	// shipped are the lines of the option file that Debian's package brings, and
	// commandOptions what a lab's command line has beside those of all engines.
	shipped        func(n *Node) []string
	commandOptions func(root string) []string
	// pidAndLog are where a server with these options leaves its pid and its errors.
	pidAndLog func(home string) (pidFile, errorLog string, err error)
	// Lines of option files: by which a server finds its own files and keeps
	// out of those of an installed one; for a node; for a template while it is
	// made; for a replica.
	paths                      func(root string) []string
	nodeOptions, seededOptions []string
	closed                     string // keeps a replica's writers out
	redoOption                 string // names the size of the redo log
	// split are the files that LayoutSplit has outside the datadir, beside
	// logs, and splitOptions what more says so.
	split        []string
	splitOptions func(n *Node) []string
	mountOptions []string // for LayoutMount
	// directories let tables have files in a directory outside the datadir.
	directories func(dir string) []string

	// initialise makes an empty datadir where the option file says.
	initialise func(ctx context.Context, s *Server, id identity, optionFile string) error
	// admit are the statements that let the lab's user in without a password.
	admit func(id identity) []string
	// fill is a statement that inserts rows into lab.bulk that do not compress.
	fill func(first, last int) string
	// identityFiles names files that nodes must not share.
	identityFiles []string

	// user is the account as which the lab enters.
	user func(id identity) string
	// login is what a sidecar's configuration says of its accounts.
	login         func(c *Cluster) yamlMap
	accountTables []string

	// change begins the statement that says where to replicate from, in which
	// the names of settings begin with prefix; auto are those of the position.
	change, prefix, auto string
	// begin comes before the first such statement of a server.
	begin []string
	// Statements of a session that writes past a server that is shut, without
	// a trace in its binary log, and of its end.
	beginUnlogged, endUnlogged []string

	// executed is a query for the transactions that a server has.
	executed string
	// received is what a replica has, applied or not, by its status.
	received func(status map[string]string) string
	// missing is what of want is not in have; empty: nothing.
	missing func(ctx context.Context, n *Node, want, have string) (string, error)
	// Error numbers of a receiver whose source has purged, and of an applier's
	// worker that only stopped because another had failed; empty: there is none.
	purged, workerStopped string

	// Queries for the ids of a replica's threads, as KILL takes them.
	receiverThread, applierThread string
	// replica begins the names of a replica's variables.
	replica string
	// resetSettings are statements that give a replica back what only this engine's faults have set.
	resetSettings []string
	// forgetSource are statements by which a stopped replica forgets its source.
	forgetSource []string
	// setPosition is the statement that has a stopped replica, once its logs are reset, go
	// on behind what it has of the primary's transactions, past the next one or past
	// all where it cannot apply them.
	setPosition func(ctx context.Context, primary, n *Node, skip skipCount) (string, error)
}

// either is what of two values is of the engine.
func (e *engine) either(mysql, mariadb string) string {
	if e.name == MariaDB {
		return mariadb
	}
	return mysql
}

func engineOf(name string) (*engine, error) {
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
		suites: map[string]string{"9.7": "sid"},
		// mysqld.cnf of Debian's package, but for mysqlx, which is off here. It names
		// no pid file, which lies in the datadir then.
		shipped: func(n *Node) []string {
			return []string{"user=" + n.cluster.id.OS, "key_buffer_size=16M", "myisam_recover_options=BACKUP",
				"log_error=" + n.ErrorLog, "max_binlog_size=100M"}
		},
		commandOptions: mysqlPaths,
		pidAndLog: func(home string) (pidFile, errorLog string, err error) {
			host, err := os.Hostname()
			pid := strings.TrimSuffix(host, filepath.Ext(host)) + ".pid"
			return filepath.Join(home, "data", pid), filepath.Join(home, "log", "mysqld.err"), err
		},
		paths: mysqlPaths,
		nodeOptions: append([]string{
			"gtid_mode=ON",
			"enforce_gtid_consistency=ON",
			"plugin_load_add=mysql_clone.so",
			"plugin_load_add=auth_socket.so",
		}, seriestest.Options()...),
		split: []string{"#innodb_redo", "undo_0*"},
		splitOptions: func(n *Node) []string {
			return []string{"innodb_doublewrite_dir=" + n.InnoDBDir()}
		},
		directories:   func(dir string) []string { return []string{"innodb_directories=" + dir} },
		redoOption:    "innodb_redo_log_capacity",
		closed:        "super_read_only=ON",
		seededOptions: []string{"innodb_redo_log_capacity=" + strconv.Itoa(redoCapacity), "plugin_load_add=auth_socket.so"},

		initialise: func(ctx context.Context, s *Server, _ identity, optionFile string) error {
			_, err := output(ctx, s.Mysqld, "--defaults-file="+optionFile, "--initialize-insecure")
			return err
		},
		admit: func(id identity) []string {
			return []string{fmt.Sprintf("ALTER USER root@localhost IDENTIFIED WITH auth_socket AS '%s'", id.Self)}
		},
		fill:          mysqlFill,
		identityFiles: []string{"auto.cnf"}, // each node gets a server_uuid of its own

		user:          func(identity) string { return "root" },
		login:         func(*Cluster) yamlMap { return yamlMap{} }, // known by its system user; the server knows the rest
		accountTables: []string{"mysql.user", "mysql.db", "mysql.global_grants", "mysql.role_edges", "mysql.tables_priv"},

		change: "CHANGE REPLICATION SOURCE TO ", prefix: "SOURCE_",
		auto:          "SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
		beginUnlogged: []string{"SET GLOBAL super_read_only=OFF", "SET SESSION sql_log_bin=0"},
		endUnlogged:   []string{"SET GLOBAL super_read_only=ON"},

		executed: "SELECT @@global.gtid_executed",
		received: func(status map[string]string) string {
			return strings.Trim(status["Executed_Gtid_Set"]+","+status["Retrieved_Gtid_Set"], ",")
		},
		missing: func(ctx context.Context, n *Node, want, have string) (string, error) {
			return n.Value(ctx, "SELECT GTID_SUBTRACT(?, ?)", want, have)
		},
		purged:        "13114",
		workerStopped: "3030", // ER_REPLICA_WORKER_STOPPED_PREVIOUS_THD_ERROR

		receiverThread: "SELECT MAX(PROCESSLIST_ID) FROM performance_schema.threads WHERE NAME='thread/sql/replica_io'",
		applierThread:  "SELECT MAX(PROCESSLIST_ID) FROM performance_schema.threads WHERE NAME='thread/sql/replica_sql'",
		replica:        "replica_",
		forgetSource:   []string{"RESET REPLICA ALL"},
		setPosition:    mysqlSetPosition,
	}
}

func mysqlPaths(root string) []string {
	lines := []string{"secure_file_priv=", "mysqlx=OFF"}
	if root == "" {
		return lines
	}
	return append(lines,
		"lc_messages_dir="+filepath.Join(root, "usr/share/mysql"),
		"character_sets_dir="+filepath.Join(root, "usr/share/mysql/charsets"),
		"plugin_dir="+filepath.Join(root, "usr/lib/mysql/plugin"))
}

func mysqlFill(first, last int) string {
	return fmt.Sprintf("INSERT INTO lab.bulk (id, body) "+
		"WITH RECURSIVE n (i) AS (SELECT %d UNION ALL SELECT i+1 FROM n WHERE i < %d) "+
		"SELECT /*+ SET_VAR(cte_max_recursion_depth=%d) */ i, RANDOM_BYTES(1000) FROM n",
		first, last, last-first+1)
}

func mariadbEngine() *engine {
	return &engine{
		name: MariaDB, title: "MariaDB",
		programs: []string{"mariadbd", "mariadb", "mariadb-install-db", "mariadb-backup", "mbstream"},
		suites:   map[string]string{"10.11": "bookworm", "11.8": "trixie"},
		// 50-server.cnf of Debian's package. It names no error log and no relay log.
		shipped: func(n *Node) []string {
			return append(mariadbPaths(n.cluster.setup.Root), "pid_file="+n.MysqldPIDFile, "expire_logs_days=10",
				"character_set_server=utf8mb4", "collation_server=utf8mb4_general_ci")
		},
		pidAndLog: func(home string) (pidFile, errorLog string, err error) { // errors go to whoever started it
			return filepath.Join(home, "run", "mysqld.pid"), filepath.Join(home, "sidecar", "supervise.log"), nil
		},
		commandOptions: func(string) []string { return nil },
		paths:          mariadbPaths,
		nodeOptions: []string{
			"log_bin=binlog",
			"log_slave_updates=ON",
			"binlog_format=ROW", // in another format a row that is missing is no error
		},
		split: []string{"ib_logfile*", "undo0*", "aria_log*"},
		splitOptions: func(n *Node) []string {
			return []string{"innodb_undo_tablespaces=2", "aria_log_dir_path=" + n.InnoDBDir()}
		},
		mountOptions:  []string{"ignore_db_dirs=.resilver", "ignore_db_dirs=lost+found"},
		directories:   func(string) []string { return nil }, // it may put them anywhere
		redoOption:    "innodb_log_file_size",
		closed:        "read_only=ON",
		seededOptions: []string{fmt.Sprintf("innodb_log_file_size=%d", redoCapacity)},

		initialise: mariadbInitialise,
		admit:      func(identity) []string { return nil }, // mariadb-install-db has
		fill:       mariadbFill,

		user:          func(id identity) string { return id.Self }, // unix_socket asks for the very name
		login:         mariadbLogin,
		accountTables: []string{"mysql.global_priv", "mysql.db", "mysql.tables_priv", "mysql.columns_priv", "mysql.roles_mapping"},

		change: "CHANGE MASTER TO ", prefix: "MASTER_",
		auto: "MASTER_USE_GTID=slave_pos",
		// What a former primary wrote itself is where it goes on from.
		begin: []string{"SET GLOBAL gtid_slave_pos=@@global.gtid_current_pos"},
		// read_only does not hold back the lab's account.
		beginUnlogged: []string{"SET SESSION sql_log_bin=0"},

		executed: "SELECT @@global.gtid_current_pos",
		received: func(status map[string]string) string { return status["Gtid_IO_Pos"] },
		missing: func(_ context.Context, _ *Node, want, have string) (string, error) {
			return positionsMissing(want, have)
		},
		purged: "1236",

		receiverThread: "SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND='Slave_IO'",
		applierThread:  "SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND='Slave_SQL'",
		replica:        "slave_",
		resetSettings: []string{"SET GLOBAL slave_ddl_exec_mode=DEFAULT",
			"ALTER TABLE IF EXISTS " + hiddenPositions + " RENAME TO mysql.gtid_slave_pos"},
		// The CA would outlive RESET.
		forgetSource: []string{"RESET REPLICA", "CHANGE MASTER TO MASTER_SSL_CA=''", "RESET REPLICA ALL"},
		setPosition:  mariadbSetPosition,
	}
}

func mariadbPaths(root string) []string {
	if root == "" {
		return nil
	}
	return []string{"basedir=" + filepath.Join(root, "usr")}
}

func mariadbInitialise(ctx context.Context, s *Server, id identity, optionFile string) error {
	args := []string{"--defaults-file=" + optionFile, "--skip-test-db", "--skip-name-resolve",
		"--auth-root-authentication-method=socket", "--auth-root-socket-user=" + id.Self}
	if id.root {
		args = append(args, "--user="+id.OS)
	}
	_, err := output(ctx, s.program("mariadb-install-db"), args...)
	return err
}

// mariadbFill does without RANDOM_BYTES, which came with 10.10.
func mariadbFill(first, last int) string {
	const digest = 64
	parts := make([]string, (1000+digest-1)/digest)
	for i := range parts {
		parts[i] = fmt.Sprintf("UNHEX(SHA2(CONCAT(seq, '.%d.', RAND()), %d))", i, digest*8)
	}
	return fmt.Sprintf("INSERT INTO lab.bulk (id, body) SELECT seq, LEFT(CONCAT(%s), 1000) FROM lab.seq_%d_to_%d",
		strings.Join(parts, ", "), first, last)
}

// mariadbLogin names the file of the sidecar's password: unix_socket lets a
// system user in under its own name only, and the sidecar should have fewer
// rights than root.
func mariadbLogin(c *Cluster) yamlMap {
	return yamlMap{"password_file": filepath.Join(c.Dir, sidecarPassword)}
}

// positionsMissing is what of a GTID position is beyond another: both have
// the last transaction of each domain.
func positionsMissing(want, have string) (string, error) {
	had, err := positions(have)
	if err != nil {
		return "", err
	}
	wanted, err := positions(want)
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

// positions reads a GTID position as the last sequence number by domain.
func positions(text string) (map[string]uint64, error) {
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
