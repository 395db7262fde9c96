package method_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"go.uber.org/goleak"

	"resilver/healing/clone/donor"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/sys/testport"
	"resilver/watchdog/sys/testtier"
)

func TestMain(m *testing.M) {
	go runLockedThread()
	code := m.Run()
	close(lockedThreadCalls)
	for _, dir := range []string{initialised.dir, mariaInitialised.dir} {
		if dir != "" {
			_ = os.RemoveAll(dir)
		}
	}
	if err := goleak.Find(); code == 0 && err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// lockedThreadCalls carries the calls that start servers to a thread that never exits. A child with a parent-death
// signal dies with the thread that forked it, and other threads exit with temporary servers that have bind mounts.
var lockedThreadCalls = make(chan func())

func runLockedThread() {
	runtime.LockOSThread()
	for start := range lockedThreadCalls {
		start()
	}
}

// findMysqld finds a real server, among the fetched ones or on PATH, and the options that locate its files. The test
// fails without one.
func findMysqld(t *testing.T) (string, []string) {
	t.Helper()
	root := testtier.ServerDir(t, "mysql")
	if fetched := filepath.Join(root, "bin", "mysqld"); exists(fetched) {
		share := filepath.Join(root, "root", "usr", "share", "mysql")
		return fetched, []string{"lc-messages-dir=" + share, "character-sets-dir=" + share + "/charsets",
			"plugin-dir=" + filepath.Join(root, "root", "usr", "lib", "mysql", "plugin"), "secure-file-priv="}
	}
	found, err := exec.LookPath("mysqld")
	if err != nil {
		t.Fatal("no mysqld on PATH and none fetched: run make lab")
	}
	return found, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// serverOwner returns the user that the servers run as, which is daemon if the test runs as root.
func serverOwner(t *testing.T) (uid, gid uint32) {
	t.Helper()
	if os.Geteuid() != 0 {
		return uint32(os.Getuid()), uint32(os.Getgid())
	}
	u, err := user.Lookup("daemon")
	if err != nil {
		t.Fatal(err)
	}
	id, _ := strconv.Atoi(u.Uid)
	group, _ := strconv.Atoi(u.Gid)
	return uint32(id), uint32(group)
}

// ownedTempDir creates a directory that the servers' user owns and can reach.
func ownedTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "method-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	chownToOwner(t, dir)
	return dir
}

func mkdir(t *testing.T, path string) string {
	t.Helper()
	if err := os.Mkdir(path, 0o755); err != nil {
		t.Fatal(err)
	}
	chownToOwner(t, path)
	return path
}

func chownToOwner(t *testing.T, path string) {
	t.Helper()
	uid, gid := serverOwner(t)
	if err := errors.Join(os.Chmod(path, 0o755), os.Chown(path, int(uid), int(gid))); err != nil {
		t.Fatal(err)
	}
}

// testServer is a running server with an option file of its own, as an
// administrator would have set it up.
type testServer struct {
	t                          *testing.T
	dir, data, socket, optFile string
	root                       string // the account that may do everything
	port                       int
	args                       []string
	prefix                     []string
	cmd                        *exec.Cmd
	db                         *sql.DB
}

const smallRedo = "--innodb-redo-log-capacity=8M"

// initialised is a fresh datadir that the live servers of this run begin with.
var initialised struct {
	sync.Once
	dir string
}

func template(t *testing.T) string {
	t.Helper()
	initialised.Do(func() {
		dir, err := os.MkdirTemp("/tmp", "method-init-")
		if err != nil {
			t.Fatal(err)
		}
		initialised.dir = dir
		chownToOwner(t, dir)
		bin, libs := findMysqld(t)
		// The redo log is most of a new datadir, and is copied each time.
		args := []string{"--no-defaults", "--initialize-insecure", "--datadir=" + dir + "/data", "--performance-schema=OFF", smallRedo}
		for _, l := range libs {
			args = append(args, "--"+l)
		}
		cmd := exec.Command(bin, args...)
		asOwner(t, cmd)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("initialise: %v\n%s", err, out)
		}
	})
	return initialised.dir + "/data"
}

func asOwner(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() == 0 {
		uid, gid := serverOwner(t)
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uid, Gid: gid}
	}
}

// newTestServer prepares a server in a directory of its own; options are lines of
// its option file, in which DIR stands for that directory.
func newTestServer(t *testing.T, options ...string) *testServer {
	t.Helper()
	bin, libs := findMysqld(t)
	s := &testServer{t: t, dir: ownedTempDir(t), port: testport.Port(t), prefix: []string{bin}, root: "root"}
	s.data, s.socket, s.optFile = s.dir+"/data", s.dir+"/mysqld.sock", s.dir+"/my.cnf"
	cp := exec.Command("cp", "-a", template(t), s.data)
	if out, err := cp.CombinedOutput(); err != nil {
		t.Fatalf("copy: %v\n%s", err, out)
	}
	_ = os.Remove(s.data + "/auto.cnf")
	lines := append([]string{"[mysqld]"}, libs...)
	lines = append(lines, "datadir="+s.data, "socket="+s.socket, "pid-file="+s.dir+"/mysqld.pid", "log-error="+s.dir+"/error.log",
		"port="+strconv.Itoa(s.port), "bind-address=127.0.0.1", "mysqlx=OFF", "gtid_mode=ON", "enforce_gtid_consistency=ON",
		"plugin-load-add=mysql_clone.so", "plugin-load-add=auth_socket.so", "innodb-buffer-pool-size=64M", strings.TrimPrefix(smallRedo, "--"),
		"skip-replica-start", "server_id="+strconv.Itoa(s.port))
	text := strings.ReplaceAll(strings.Join(append(lines, options...), "\n")+"\n", "DIR", s.dir)
	if err := os.WriteFile(s.optFile, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	s.args = []string{"--defaults-file=" + s.optFile}
	return s
}

// start boots the server and waits until it answers.
func (s *testServer) start() *testServer {
	s.t.Helper()
	s.cmd = exec.Command(s.prefix[0], s.args...)
	asOwner(s.t, s.cmd)
	started := make(chan error)
	lockedThreadCalls <- func() { started <- s.cmd.Start() }
	if err := <-started; err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(s.kill)
	db, err := sql.Open("mysql", s.root+"@unix("+s.socket+")/?interpolateParams=true")
	if err != nil {
		s.t.Fatal(err)
	}
	s.db = db
	s.t.Cleanup(func() { _ = db.Close() })
	eventually(s.t, 60*time.Second, func() error {
		if err := db.Ping(); err != nil {
			log, _ := os.ReadFile(s.dir + "/error.log")
			return fmt.Errorf("%w\n%s", err, log)
		}
		return nil
	})
	s.t.Logf("server: %s", s.read("SELECT CONCAT(IF(VERSION() LIKE '%MariaDB%', 'mariadb ', 'mysql '), VERSION())"))
	return s
}

func (s *testServer) kill() {
	if s.cmd == nil {
		return
	}
	_ = syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL)
	_ = s.cmd.Wait()
	s.cmd = nil
	_ = os.Remove(s.socket)
	_ = os.Remove(s.socket + ".lock")
}

func (s *testServer) exec(statements ...string) {
	s.t.Helper()
	for _, st := range statements {
		if _, err := s.db.Exec(st); err != nil {
			s.t.Fatalf("%s: %v", st, err)
		}
	}
}

func (s *testServer) read(query string) string {
	s.t.Helper()
	var v sql.NullString
	if err := s.db.QueryRow(query).Scan(&v); err != nil {
		s.t.Fatalf("%s: %v", query, err)
	}
	return v.String
}

// commandLine returns the server's command line, as its sidecar sees it.
func (s *testServer) commandLine() sandbox.CommandLine {
	uid, gid := serverOwner(s.t)
	return sandbox.CommandLine{Prefix: s.prefix, Args: s.args, UID: uid, GID: gid}
}

// eventually polls a condition until it holds, with a deadline.
func eventually(t *testing.T, limit time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("not within %s: %v", limit, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

var quiet = slog.New(slog.DiscardHandler)

func logger(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// leftoverProcesses returns the processes that have dir on their command line.
func leftoverProcesses(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir("/proc")
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		b, err := os.ReadFile("/proc/" + e.Name() + "/cmdline")
		if err == nil && strings.Contains(string(b), dir) {
			out = append(out, e.Name()+" "+strings.ReplaceAll(string(b), "\x00", " "))
		}
	}
	return out
}

// tunnel dials the donor's socket as the user that its clone account names.
func (s *testServer) tunnel(as string) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) { return donor.DialAs(ctx, as, s.socket) }
}

// cloneUser returns the unprivileged system user that clones.
func cloneUser(t *testing.T) string {
	t.Helper()
	if os.Geteuid() == 0 {
		return "nobody"
	}
	return currentUserName(t)
}

func currentUserName(t *testing.T) string {
	t.Helper()
	u, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	return u.Username
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}
