package mysql

import (
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/sys/testtier"
)

// maria is the MariaDB pair that all tests share. The first call of mariaPair starts it.
var maria struct {
	once sync.Once
	err  error
	pair
}

// sidecarPassword is the password of the sidecar's account on MariaDB. With unix_socket, the account would have to be
// named after the user who runs the tests.
const sidecarPassword = "own-secret"

func mariaPair(t *testing.T) *pair {
	t.Helper()
	testtier.Integration(t)
	maria.once.Do(func() { maria.err = setUpMaria() })
	if maria.err != nil {
		t.Fatal("set up MariaDB:", maria.err)
	}
	return &maria.pair
}

func setUpMaria() error {
	if out, err := mariaInstall(filepath.Join(lab.dir, "maria-template")); err != nil {
		return fmt.Errorf("initialise: %w: %s", err, out)
	}
	for id, n := range map[int]**node{1: &maria.source, 2: &maria.replica} {
		var err error
		if *n, err = newMaria(fmt.Sprintf("maria%d", id), id); err != nil {
			return err
		}
		if err := (*n).initMariaDBDatadir(); err != nil {
			return err
		}
		if err := (*n).start(); err != nil {
			return err
		}
	}
	return mariaReplicate()
}

// initMariaDBDatadir gives the node a copy of the freshly initialised template datadir.
func (n *node) initMariaDBDatadir() error {
	return copyTree(filepath.Join(lab.dir, "maria-template"), n.datadir)
}

// mariaReplicate creates the accounts and a test table on the source, and attaches the replica.
func mariaReplicate() error {
	opts := GrantsOptions{Flavor: "mariadb", Account: AccountSidecar, Name: "resilver", Password: pw(sidecarPassword)}
	statements, err := Grants(opts)
	if err != nil {
		return err
	}
	opts = GrantsOptions{Flavor: "mariadb", Account: AccountBackup, Name: "daemon", OSUser: "daemon"}
	backup, err := Grants(opts)
	if err != nil {
		return err
	}
	statements = append(append(statements, backup...), "CREATE USER repl@'%' IDENTIFIED BY "+quote.Literal(replPassword),
		"GRANT REPLICATION SLAVE ON *.* TO repl@'%'", "CREATE DATABASE t",
		"CREATE TABLE t.a (id BIGINT PRIMARY KEY, v VARCHAR(100))", "INSERT INTO t.a VALUES (1, 'one'), (2, 'two')")
	if err := execAll(maria.source.root, statements...); err != nil {
		return err
	}

	// RESET MASTER discards the GTIDs of the replica's initialisation, which would otherwise count as errant.
	if err := execAll(maria.replica.root, "RESET MASTER", mariaChangeMasterSQL(maria.source), "START SLAVE", "SET GLOBAL read_only=ON"); err != nil {
		return err
	}

	var pos string
	if err := maria.source.root.QueryRow("SELECT @@GLOBAL.gtid_binlog_pos").Scan(&pos); err != nil {
		return err
	}
	var timedOut int
	if err := maria.replica.root.QueryRow("SELECT MASTER_GTID_WAIT(?, 30)", pos).Scan(&timedOut); err != nil || timedOut != 0 {
		return fmt.Errorf("the replica does not catch up: %d, %w", timedOut, err)
	}
	return nil
}

// mariaChangeMasterSQL returns the statement that makes a MariaDB server replicate from source.
func mariaChangeMasterSQL(source *node) string {
	return fmt.Sprintf(`CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT=%d, MASTER_USER='repl', MASTER_PASSWORD=%s,
		MASTER_USE_GTID=slave_pos, MASTER_CONNECT_RETRY=1, MASTER_SSL_VERIFY_SERVER_CERT=0`, source.port, quote.Literal(replPassword))
}

func execAll(db *sql.DB, statements ...string) error {
	for _, s := range statements {
		if _, err := db.Exec(s); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
	}
	return nil
}

// newMaria prepares a MariaDB server with extra lines in its option file. The options are in a file so that the server
// reports that as their origin. It syncs its redo log, because each RESET MASTER would otherwise take two seconds. Its
// relay logs have the default name, as on hosts where relay_log is not set.
func newMaria(name string, id int, lines ...string) (*node, error) {
	n := &node{dir: filepath.Join(lab.dir, name), program: mariadbd, isMariaDB: true}
	if err := n.allocateDirAndPort(); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("[mariadbd]\ndatadir=%s\nsocket=%s\ntmpdir=%s\npid_file=%s\nlog_error=%s\nport=%d\nserver_id=%d\n"+
		"bind_address=127.0.0.1\nreport_host=127.0.0.1\nlog_bin=binlog\nlog_slave_updates=ON\nbinlog_format=ROW\n"+
		"gtid_strict_mode=ON\ninnodb_buffer_pool_size=16M\ninnodb_log_file_size=8M\n", n.datadir, n.socket, n.dir, filepath.Join(n.dir, "pid"), filepath.Join(n.dir, "error.log"), n.port, id)
	for _, l := range lines {
		text += l + "\n"
	}
	options := filepath.Join(n.dir, "my.cnf")
	if err := os.WriteFile(options, []byte(text), 0o644); err != nil {
		return nil, err
	}
	n.args = []string{"--defaults-file=" + options}
	return n, n.open(Options{User: "resilver", Password: pw(sidecarPassword)})
}

// mariaNode prepares a MariaDB server for this test alone, whose Server logs in as root.
func mariaNode(t *testing.T, name string, id int, lines ...string) *node {
	t.Helper()
	mariaPair(t)
	n, err := newMaria(name+"-"+strconv.FormatInt(time.Now().UnixNano(), 36), id, lines...)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.server.Disconnect(); err != nil {
		t.Fatal(err)
	}
	if err := n.root.Close(); err != nil {
		t.Fatal(err)
	}
	if err := n.open(Options{User: "root"}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.killAndDisconnect)
	return n
}

// mariaProgram finds one of MariaDB's binaries, and returns its path and the options that it needs there.
func mariaProgram(name string) (string, []string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil, nil
	}
	path, err := filepath.Abs("../../.servers/mariadb/bin/" + name)
	if err != nil {
		return "", nil, err
	}
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return "", nil, fmt.Errorf("no %s on PATH nor unpacked by `make lab ENGINE=mariadb`: %w", name, err)
	}
	return path, []string{"--basedir=" + filepath.Join(filepath.Dir(filepath.Dir(path)), "root", "usr")}, nil
}

func mariadbd(args ...string) (*exec.Cmd, error) {
	path, extra, err := mariaProgram("mariadbd")
	if err != nil {
		return nil, err
	}
	return asServerUser(exec.Command(path, append(args, extra...)...)), nil
}

// mariaInstall initialises a datadir. It passes no --basedir, because the script of an unpacked server knows its own.
// Each server needs its own tmpdir, because it deletes the temporary tables there when it starts.
func mariaInstall(datadir string) ([]byte, error) {
	path, _, err := mariaProgram("mariadb-install-db")
	if err != nil {
		return nil, err
	}
	return asServerUser(exec.Command(path, "--no-defaults", "--datadir="+datadir, "--tmpdir="+datadir, "--skip-test-db", "--skip-name-resolve",
		"--auth-root-authentication-method=normal")).CombinedOutput()
}
