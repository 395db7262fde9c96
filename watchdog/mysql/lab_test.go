package mysql

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"go.uber.org/goleak"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/series/seriestest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/testport"
	"resilver/watchdog/sys/testtier"
)

// node is one real mysqld or mariadbd that the tests have set up.
type node struct {
	dir       string // holds the datadir, the socket, the option file and the error log
	datadir   string
	socket    string
	port      int
	args      []string
	program   func(args ...string) (*exec.Cmd, error)
	isMariaDB bool
	version   int // known once the server has started
	cmd       *exec.Cmd
	done      chan struct{} // closed when the process has exited
	root      *sql.DB       // sessions as root, which write to the binary log
	server    *Server       // the code under test, usually with the sidecar's account
}

// pair is a source and its replica.
type pair struct {
	source   *node
	replica  *node
	brokenBy string // the test after which the replica did not recover
}

// lab is the MySQL pair that all tests share, and the directory for all test servers.
var lab struct {
	dir   string
	owner *syscall.Credential // the servers' system user; nil if that is the current user
	pair
}

func TestMain(m *testing.M) {
	code := runTests(m)
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// runTests runs the tests. Unless they are short, it starts the shared MySQL pair first.
func runTests(m *testing.M) int {
	flag.Parse()
	if testing.Short() {
		return m.Run()
	}

	if err := setUp(); err != nil {
		fmt.Fprintln(os.Stderr, "set up servers:", err)
		tearDown()
		return 1
	}
	defer tearDown()
	return m.Run()
}

func tearDown() {
	for _, n := range []*node{lab.replica, lab.source, maria.replica, maria.source} {
		if n != nil {
			n.killAndDisconnect()
		}
	}
	_ = os.RemoveAll(lab.dir)
}

// setUp initialises a template datadir, and starts the shared MySQL pair from copies of it.
func setUp() error {
	var err error
	if lab.dir, err = os.MkdirTemp("", "resilver-replica-"); err != nil {
		return err
	}
	if os.Getuid() == 0 {
		u, err := user.Lookup("daemon")
		if err != nil {
			return err
		}
		uid, _ := strconv.Atoi(u.Uid)
		gid, _ := strconv.Atoi(u.Gid)
		lab.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		if err := os.Chown(lab.dir, uid, gid); err != nil {
			return err
		}
	}

	template := filepath.Join(lab.dir, "template")
	cmd, err := mysqld("--no-defaults", "--initialize-insecure", "--datadir="+template,
		"--log-error="+filepath.Join(lab.dir, "initialize.log"))
	if err != nil {
		return err
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("initialize: %w: %s", err, out)
	}

	for id, n := range map[int]**node{1: &lab.source, 2: &lab.replica} {
		if *n, err = newNode(fmt.Sprintf("node%d", id), id); err != nil {
			return err
		}
		if err := copyTree(template, (*n).datadir); err != nil {
			return err
		}
		if err := (*n).start(); err != nil {
			return err
		}
	}
	return setUpMySQLReplication()
}

// setUpMySQLReplication creates the accounts and a test table on the source, and attaches the replica.
func setUpMySQLReplication() error {
	me, err := user.Current()
	if err != nil {
		return err
	}
	var statements []string
	for _, opts := range []GrantsOptions{
		{Flavor: "mysql", Version: lab.source.version, Account: AccountSidecar, Name: "resilver", OSUser: me.Username},
		{Flavor: "mysql", Account: AccountClone, Name: "resilver_clone", OSUser: me.Username},
	} {
		grants, err := Grants(opts)
		if err != nil {
			return err
		}
		statements = append(statements, grants...)
	}
	statements = append(statements, "CREATE USER repl@'%' IDENTIFIED BY "+quote.Literal(replPassword),
		"GRANT REPLICATION SLAVE ON *.* TO repl@'%'", "CREATE DATABASE t",
		"CREATE TABLE t.a (id INT PRIMARY KEY, v VARCHAR(100))", "INSERT INTO t.a VALUES (1, 'one'), (2, 'two')")
	for _, s := range statements {
		if _, err := lab.source.root.Exec(s); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
	}

	// The replica is configured as root, because it gets the sidecar's account only through replication.
	for _, s := range []string{seriestest.ResetLogsStatement(flavorMySQL, lab.replica.version), fmt.Sprintf(`CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1',
		SOURCE_PORT=%d, SOURCE_USER='repl', SOURCE_PASSWORD=%s, SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1,
		SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=3`, lab.source.port, quote.Literal(replPassword)), "START REPLICA", "SET GLOBAL super_read_only=ON"} {
		if _, err := lab.replica.root.Exec(s); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
	}

	// A session keeps the privileges it had when it began, so all grants must have replicated before a test connects.
	var set string
	if err := lab.source.root.QueryRow("SELECT @@GLOBAL.gtid_executed").Scan(&set); err != nil {
		return err
	}
	var timedOut int
	if err := lab.replica.root.QueryRow("SELECT WAIT_FOR_EXECUTED_GTID_SET(?, 30)", set).Scan(&timedOut); err != nil || timedOut != 0 {
		return fmt.Errorf("the replica does not catch up: %d, %w", timedOut, err)
	}
	return nil
}

// replPassword contains the characters that quoting could get wrong.
const replPassword = `p'a"ss\word ?; -- x`

// newNode prepares a MySQL server in its own directory. The caller must create the datadir and start it.
func newNode(name string, id int, extra ...string) (*node, error) {
	n := &node{dir: filepath.Join(lab.dir, name), program: mysqld}
	if err := n.allocateDirAndPort(); err != nil {
		return nil, err
	}

	// An option file is used because --no-defaults would also make the server ignore mysqld-auto.cnf.
	options := filepath.Join(n.dir, "my.cnf")
	if err := os.WriteFile(options, []byte(strings.Join(append([]string{"[mysqld]"}, seriestest.Options()...), "\n")+"\n"), 0o644); err != nil {
		return nil, err
	}

	n.args = append([]string{"--defaults-file=" + options, "--datadir=" + n.datadir, "--socket=" + n.socket, "--tmpdir=" + n.dir,
		"--pid-file=" + filepath.Join(n.dir, "pid"), "--log-error=" + filepath.Join(n.dir, "error.log"),
		"--port=" + strconv.Itoa(n.port), "--bind-address=127.0.0.1", "--server-id=" + strconv.Itoa(id),
		"--gtid-mode=ON", "--enforce-gtid-consistency", "--log-bin=binlog", "--relay-log=relay",
		"--plugin-load-add=mysql_clone.so", "--plugin-load-add=auth_socket.so", "--sync-binlog=0",
		"--innodb-flush-log-at-trx-commit=2", "--innodb-buffer-pool-size=16M", "--innodb-redo-log-capacity=16M",
		"--auto-generate-certs=OFF", "--innodb-buffer-pool-load-at-startup=0", "--innodb-buffer-pool-dump-at-shutdown=0"}, extra...)
	return n, n.open(Options{User: "resilver"})
}

// allocateDirAndPort gives the node a directory and a port of its own.
func (n *node) allocateDirAndPort() error {
	n.datadir, n.socket = filepath.Join(n.dir, "data"), filepath.Join(n.dir, "s.sock")
	if err := os.MkdirAll(n.dir, 0o755); err != nil {
		return err
	}
	if lab.owner != nil {
		if err := os.Chown(n.dir, int(lab.owner.Uid), int(lab.owner.Gid)); err != nil {
			return err
		}
	}
	port, err := testport.Reserve()
	if err != nil {
		return err
	}
	n.port = port
	return nil
}

// open prepares n.root, and n.server with the account in opts.
func (n *node) open(opts Options) (err error) {
	if n.root, err = n.openAs("root"); err != nil {
		return err
	}
	opts.Socket, opts.Timeout, opts.Logger = n.socket, 5*time.Second, slog.New(slog.DiscardHandler)
	n.server, err = Open(opts)
	return err
}

// openAs opens a connection pool for an account without a password.
func (n *node) openAs(account string) (*sql.DB, error) {
	conf := mysql.NewConfig()
	conf.User, conf.Net, conf.Addr = account, "unix", n.socket
	return seriestest.Open(conf)
}

// supportsGTIDTags reports whether this MySQL version has tagged GTIDs.
func (n *node) supportsGTIDTags() bool { return seriestest.SupportsTags(flavorMySQL, n.version) }

// logsCascades reports whether the server writes the rows that foreign keys change to its binary log.
func (n *node) logsCascades(t *testing.T) bool {
	t.Helper()
	return !n.isMariaDB && n.queryValue(t, `SELECT COUNT(*) FROM performance_schema.global_variables
		WHERE VARIABLE_NAME = 'innodb_native_foreign_keys' AND VARIABLE_VALUE = 'OFF'`) == "1"
}

// start starts the server and waits until it answers.
func (n *node) start(extra ...string) error {
	cmd, err := n.program(append(n.args, extra...)...)
	if err != nil {
		return err
	}
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		return err
	}
	n.cmd = cmd
	n.done = make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(n.done)
	}()
	deadline := time.After(60 * time.Second)
	var version string
	for n.root.QueryRow("SELECT VERSION()").Scan(&version) != nil {
		select {
		case <-n.done:
			log, _ := os.ReadFile(filepath.Join(n.dir, "error.log"))
			return fmt.Errorf("the server ended: %s\n%s", out.String(), log)
		case <-deadline:
			return errors.New("the server does not answer")
		case <-time.After(50 * time.Millisecond):
		}
	}
	n.version = seriestest.ParseVersion(version)
	return nil
}

// stop shuts the server down cleanly.
func (n *node) stop() {
	_ = n.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-n.done:
	case <-time.After(30 * time.Second):
		n.killProcess()
	}
}

// killProcess kills the server, if it was started, and waits for it to exit.
func (n *node) killProcess() {
	if n.cmd != nil {
		_ = n.cmd.Process.Kill()
		<-n.done
	}
}

// killAndDisconnect kills the server and closes the test's connections to it.
func (n *node) killAndDisconnect() {
	n.killProcess()
	_ = n.server.Disconnect()
	_ = n.root.Close()
}

// mysqld returns the command for the mysqld on PATH, or else the one in the project's .servers directory. A missing
// mysqld is an error, and never a reason to skip tests.
func mysqld(args ...string) (*exec.Cmd, error) {
	path, err := exec.LookPath("mysqld")
	if err != nil {
		if path, err = filepath.Abs("../../.servers/mysql/bin/mysqld"); err != nil {
			return nil, err
		}
		if _, err := os.Stat(path); err != nil {
			return nil, fmt.Errorf("no mysqld on PATH nor unpacked by `make lab`: %w", err)
		}
		if path, err = filepath.EvalSymlinks(path); err != nil { // the target is a directory that mysqld's user can enter
			return nil, err
		}
		root := filepath.Join(filepath.Dir(filepath.Dir(path)), "root")
		args = append(args, "--lc-messages-dir="+root+"/usr/share/mysql", "--character-sets-dir="+root+"/usr/share/mysql/charsets",
			"--plugin-dir="+root+"/usr/lib/mysql/plugin")
	}
	return asServerUser(exec.Command(path, append(args, "--secure-file-priv=", "--mysqlx=OFF")...)), nil
}

// asServerUser makes a command run as the servers' system user, and be killed when the test process exits.
func asServerUser(cmd *exec.Cmd) *exec.Cmd {
	cmd.Dir = lab.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: lab.owner}
	cmd.WaitDelay = time.Second
	return cmd
}

// copyTree copies a stopped server's datadir, without the auto.cnf that holds its UUID.
func copyTree(from, to string) error {
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(to, "auto.cnf")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return filepath.WalkDir(to, func(path string, _ os.DirEntry, err error) error {
		if err != nil || lab.owner == nil {
			return err
		}
		return os.Lchown(path, int(lab.owner.Uid), int(lab.owner.Gid))
	})
}

// mustExec runs statements in one session as root, and fails the test on an error.
func (n *node) mustExec(t *testing.T, statements ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	conn, err := n.root.Conn(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, s := range statements {
		if _, err := conn.ExecContext(ctx, s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// execUnlogged runs statements on a read-only replica without writing them to its binary log.
func (n *node) execUnlogged(t *testing.T, statements ...string) {
	t.Helper()
	if n.isMariaDB { // root can write despite read_only
		n.mustExec(t, append(append([]string{"SET SESSION sql_log_bin=0"}, statements...), "SET SESSION sql_log_bin=1")...)
		return
	}
	all := append([]string{"SET GLOBAL super_read_only=OFF", "SET SESSION sql_log_bin=0"}, statements...)
	n.mustExec(t, append(all, "SET SESSION sql_log_bin=1", "SET GLOBAL super_read_only=ON")...)
}

// queryValue runs a query as root, and returns its single value. NULL becomes "".
func (n *node) queryValue(t *testing.T, query string) string {
	t.Helper()
	var v sql.NullString
	if err := n.root.QueryRowContext(t.Context(), query).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v.String
}

// waitFor polls a condition, and fails the test if it is not true within 30 seconds.
func waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain: %s", what)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// waitHealthy is pair.waitHealthy for the shared MySQL pair. It skips the test in short mode.
func waitHealthy(t *testing.T) state.Observation {
	t.Helper()
	testtier.Integration(t)
	return lab.waitHealthy(t)
}

// waitHealthy waits until the replica runs both threads and has applied everything, and returns its observation. Once
// that has failed, it fails all later tests at once.
func (p *pair) waitHealthy(t *testing.T) state.Observation {
	t.Helper()
	if p.brokenBy != "" {
		t.Fatalf("%s left the replica broken", p.brokenBy)
	}
	p.brokenBy = t.Name()
	var obs state.Observation
	waitFor(t, "the replica to catch up", func() bool {
		want, err := p.source.server.ExecutedGTIDs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		obs = p.replica.server.Observe(t.Context())
		return obs.Reachable && len(obs.Sources) == 1 && obs.Sources[0].Receiver.Running == state.ThreadRunning &&
			obs.Sources[0].Applier.Running == state.ThreadRunning && p.isGTIDSubset(t, want, obs.Executed)
	})
	p.brokenBy = ""
	return obs
}

func isGTIDSubset(t *testing.T, part, whole string) bool {
	t.Helper()
	return lab.isGTIDSubset(t, part, whole)
}

func (p *pair) isGTIDSubset(t *testing.T, part, whole string) bool {
	t.Helper()
	ok, err := gtidset.Subset(part, whole)
	if err != nil {
		t.Fatal(err)
	}
	return ok
}

// forwardTCPToSocket forwards a new local TCP port to a Unix socket until the test ends, and returns the port.
func forwardTCPToSocket(t *testing.T, socket string) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("unix", socket)
			if err != nil {
				_ = in.Close()
				continue
			}
			pipe := func(to, from net.Conn) { _, _ = io.Copy(to, from); _ = to.Close(); _ = from.Close() }
			go pipe(in, out)
			go pipe(out, in)
		}
	}()
	t.Cleanup(func() { _ = l.Close(); <-ended })
	return l.Addr().(*net.TCPAddr).Port
}

// freeze suspends a server's process with SIGSTOP while action runs.
func freeze(t *testing.T, n *node, action func()) {
	t.Helper()
	if err := n.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = n.cmd.Process.Signal(syscall.SIGCONT) }()

	// Threads keep running until one of them has handled the signal.
	waitFor(t, "the server to stop", func() bool {
		stat, err := proc.ReadStat(n.cmd.Process.Pid)
		return err == nil && stat.State == 'T'
	})
	action()
}
