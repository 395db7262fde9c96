package mysqlsim_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/sys/testport"
	"resilver/watchdog/sys/testtier"
)

// process is a running server, simulated or real.
type process interface {
	Shutdown()
	Kill()
}

// lab starts the servers of one scenario.
type lab struct {
	*testing.T
	engine mysqlsim.Engine
	real   *realEngine // nil for the simulation
	nodes  int
}

func (l *lab) isMySQL() bool { return l.engine == mysqlsim.MySQL }

// either returns the engine's own one of two values.
func either[T any](l *lab, onMySQL, onMariaDB T) T {
	if l.isMySQL() {
		return onMySQL
	}
	return onMariaDB
}

func (l *lab) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

// password is that of every account but root.
const password = "p'w\\d"

// newNode starts a writable server that has the accounts resilver, repl and app, and no GTIDs.
func (l *lab) newNode() *node {
	l.Helper()
	l.nodes++
	dir, err := os.MkdirTemp("", "resilver-contract-") // the path of a socket must be short
	l.must(err)
	l.Cleanup(func() { _ = os.RemoveAll(dir) })
	port, err := testport.Reserve()
	l.must(err)
	n := &node{lab: l, dir: dir, port: port}

	options := fmt.Sprintf("[mysqld]\ndatadir=%[1]s/data\nsocket=%[1]s/socket\npid_file=%[1]s/pid\ntmpdir=%[1]s\nlog_error=%[1]s/error.log\n"+
		"port=%d\nserver_id=%d\nbind_address=127.0.0.1\nreport_host=127.0.0.1\nlog_bin=binlog\nrelay_log=relay\ninnodb_buffer_pool_size=16M\n", dir, port, l.nodes)
	options += either(l,
		"gtid_mode=ON\nenforce_gtid_consistency\nmysqlx=OFF\nauto_generate_certs=OFF\ninnodb_redo_log_capacity=16M\nsecure_file_priv=\n"+
			"plugin_load_add=semisync_source.so;semisync_replica.so;mysql_clone.so\n",
		"log_slave_updates\nbinlog_format=ROW\ngtid_strict_mode\ninnodb_log_file_size=8M\nrpl_semi_sync_master_wait_point=AFTER_SYNC\n")
	l.must(os.WriteFile(filepath.Join(dir, "my.cnf"), []byte(options), 0o644))
	if l.real == nil {
		l.must(mysqlsim.Initialize(l.engine, n.datadir()))
	} else {
		l.must(os.CopyFS(n.datadir(), os.DirFS(l.real.template)))
		l.must(l.real.giveToServer(dir))
	}

	n.root = n.open("root", "")
	n.app = n.open("app", password)
	n.Server, err = mysql.Open(mysql.Options{
		Socket: n.socket(), User: "resilver", Password: secret.New(password), Timeout: 5 * time.Second, Logger: slog.New(slog.DiscardHandler),
	})
	l.must(err)
	l.Cleanup(func() { _ = n.Disconnect() })
	n.start()
	n.createAccounts()
	return n
}

func (n *node) createAccounts() {
	n.lab.Helper()
	statements, err := mysql.Grants(mysql.GrantsOptions{
		Flavor: string(n.lab.engine), Account: mysql.AccountSidecar, Name: "resilver", Password: secret.New(password),
	})
	n.lab.must(err)
	if n.lab.real != nil {
		statements = append(statements, "CREATE DATABASE shop",
			"CREATE TABLE shop.t (id BIGINT PRIMARY KEY, v BIGINT)", "CREATE TABLE shop.ignored LIKE shop.t")
	}
	n.execUnlogged(append(statements,
		`CREATE USER repl@'%' IDENTIFIED BY 'p\'w\\d'`, "GRANT REPLICATION SLAVE ON *.* TO repl@'%'",
		`CREATE USER app@'%' IDENTIFIED BY 'p\'w\\d'`, "GRANT SELECT, INSERT, UPDATE, DELETE ON shop.* TO app@'%'")...)
}

// start starts the node's server, and waits until it answers.
func (n *node) start(extra ...string) {
	l := n.lab
	l.Helper()
	args := append([]string{"--defaults-file=" + filepath.Join(n.dir, "my.cnf")}, extra...)
	var err error
	if l.real == nil {
		n.process, err = mysqlsim.Start(l.engine, args, mysqlsim.Hooks{
			Unknown: func(text string, err error) { l.Errorf("%v: %s", err, text) },
		})
	} else {
		n.process, err = l.real.start(args)
	}
	l.must(err)
	l.Cleanup(n.process.Kill)

	for deadline := time.Now().Add(time.Minute); n.root.PingContext(l.Context()) != nil; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			log, _ := os.ReadFile(filepath.Join(n.dir, "error.log"))
			l.Fatalf("the server does not answer:\n%s", log)
		}
	}
}

// realEngine is an installed MySQL or MariaDB.
type realEngine struct {
	program  string
	args     []string
	template string              // an initialised datadir
	owner    *syscall.Credential // nil unless the tests run as root
}

// findRealEngine initialises a template with the server that `make lab` has unpacked. It skips the test with -short.
func findRealEngine(t *testing.T, engine mysqlsim.Engine) *realEngine {
	t.Helper()
	l := &lab{T: t, engine: engine}
	installed, err := filepath.EvalSymlinks(testtier.ServerDir(t, string(engine)))
	l.must(err)
	dir, err := os.MkdirTemp("", "resilver-contract-")
	l.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	usr := installed + "/root/usr"
	e := &realEngine{
		program:  installed + either(l, "/bin/mysqld", "/bin/mariadbd"),
		args:     either(l, []string{"--lc-messages-dir=" + usr + "/share/mysql", "--plugin-dir=" + usr + "/lib/mysql/plugin"}, []string{"--basedir=" + usr}),
		template: filepath.Join(dir, "data"),
	}
	if os.Getuid() == 0 {
		daemon, err := user.Lookup("daemon")
		l.must(err)
		uid, _ := strconv.ParseUint(daemon.Uid, 10, 32)
		gid, _ := strconv.ParseUint(daemon.Gid, 10, 32)
		e.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	l.must(e.giveToServer(dir))

	args := []string{"--no-defaults", "--datadir=" + e.template, "--tmpdir=" + dir}
	initialize := either(l,
		e.command(e.program, append(append(args, e.args...), "--initialize-insecure", "--secure-file-priv=", "--innodb-redo-log-capacity=16M")),
		e.command(installed+"/bin/mariadb-install-db", append(args, "--skip-test-db", "--skip-name-resolve", "--auth-root-authentication-method=normal", "--innodb-log-file-size=8M")))
	if output, err := initialize.CombinedOutput(); err != nil {
		t.Fatalf("initialise: %v: %s", err, output)
	}
	if l.isMySQL() {
		l.must(os.Remove(filepath.Join(e.template, "auto.cnf")))
	}
	return e
}

func (e *realEngine) giveToServer(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if err != nil || e.owner == nil {
			return err
		}
		return os.Chown(path, int(e.owner.Uid), int(e.owner.Gid))
	})
}

func (e *realEngine) command(program string, args []string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = filepath.Dir(e.template)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: e.owner}
	return cmd
}

func (e *realEngine) start(args []string) (process, error) {
	p := realProcess{e.command(e.program, append(args, e.args...)), make(chan struct{})}
	if err := p.cmd.Start(); err != nil {
		return nil, errors.Join(errors.New("run `make lab` for both engines"), err)
	}
	go func() {
		_ = p.cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

type realProcess struct {
	cmd  *exec.Cmd
	done chan struct{}
}

func (p realProcess) Shutdown() { p.end(syscall.SIGTERM) }
func (p realProcess) Kill()     { p.end(syscall.SIGKILL) }

func (p realProcess) end(signal syscall.Signal) {
	_ = p.cmd.Process.Signal(signal)
	<-p.done
}
