package method_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
)

// startDonor starts a server with some data besides the 70 MB that every server has, an event that writes every second,
// both of resilver's accounts, and a replication configuration.
func startDonor(t *testing.T, options ...string) *testServer {
	t.Helper()
	s := newTestServer(t, append([]string{"log_bin=DIR/binlog", "event_scheduler=ON", "plugin-load-add=semisync_source.so"}, options...)...).start()
	for _, o := range []mysql.GrantsOptions{
		{Flavor: "mysql", Account: mysql.AccountSidecar, Name: "resilver", OSUser: currentUserName(t)},
		{Flavor: "mysql", Account: mysql.AccountClone, Name: "resilver_clone", OSUser: cloneUser(t)},
	} {
		o.Version = s.version()
		grants, err := mysql.Grants(o)
		if err != nil {
			t.Fatal(err)
		}
		s.exec(grants...)
	}
	s.exec("CREATE DATABASE d", "CREATE TABLE d.rows (id INT AUTO_INCREMENT PRIMARY KEY, v VARBINARY(16000))",
		"INSERT INTO d.rows (v) VALUES (RANDOM_BYTES(1000))")
	for range 4 {
		s.exec("INSERT INTO d.rows (v) SELECT CONCAT(RANDOM_BYTES(1000),RANDOM_BYTES(1000),RANDOM_BYTES(1000),RANDOM_BYTES(1000)) FROM d.rows")
	}
	for range 6 {
		s.exec("INSERT INTO d.rows (v) SELECT CONCAT(RANDOM_BYTES(1000),RANDOM_BYTES(1000),RANDOM_BYTES(1000)) FROM d.rows")
	}
	s.exec("CREATE TABLE d.ticks (id INT AUTO_INCREMENT PRIMARY KEY, at DATETIME)",
		"CREATE EVENT d.tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO d.ticks (at) VALUES (NOW())",
		"CREATE USER repl@'%' IDENTIFIED BY 'repl-secret'", "GRANT REPLICATION SLAVE ON *.* TO repl@'%'",
		"CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT=1, SOURCE_USER='elsewhere', SOURCE_PASSWORD='x', SOURCE_AUTO_POSITION=1")
	return s
}

// startReplicaOf starts a replica whose binary and relay logs have absolute paths, one of them outside the datadir. It
// is set read-only at run time, not in its option file.
func startReplicaOf(t *testing.T, source *testServer, options ...string) *testServer {
	t.Helper()
	s := newTestServer(t, append([]string{"log_bin=DIR/logs/binlog", "log_bin_index=DIR/logs/binlog.index", "event_scheduler=ON",
		"relay_log=DIR/data/relay", "relay_log_index=DIR/data/relay.index", "daemonize=OFF"}, options...)...)
	mkdir(t, s.dir+"/logs")
	mkdir(t, s.data+".resilver")
	s.start()
	installTemplate(t, s.data+".resilver", s.read("SELECT VERSION()"))
	s.exec(fmt.Sprintf("CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT=%d, SOURCE_USER='repl', "+
		"SOURCE_PASSWORD='repl-secret', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1", source.port),
		"START REPLICA", "SET GLOBAL super_read_only=ON")
	eventually(t, 60*time.Second, func() error {
		if n := s.read("SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA='d' AND TABLE_NAME='ticks'"); n != "1" {
			return errors.New("replica has not caught up")
		}
		return nil
	})
	return s
}

// installTemplate puts the template of scratch servers into a staging area, as an earlier clone would have left it.
func installTemplate(t *testing.T, area, version string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", template(t), area+"/template-"+version).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v\n%s", err, out)
	}
}

func (s *testServer) sidecar(t *testing.T, socket string) *mysql.Server {
	t.Helper()
	db, err := mysql.Open(mysql.Options{Socket: socket, User: "resilver", Timeout: 10 * time.Second, Logger: logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	return db
}

func (s *testServer) paths(t *testing.T) map[string]string {
	t.Helper()
	db := s.sidecar(t, s.socket)
	defer func() { _ = db.Disconnect() }()
	paths, err := db.PathVariables(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func newClone(t *testing.T, stall time.Duration) *method.Clone {
	t.Helper()
	c, err := method.NewClone(method.CloneOptions{Account: "resilver_clone", StallTimeout: stall, BootTimeout: time.Minute, Logger: logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// fileHashes returns the hash and size of each file below dir, by path.
func fileHashes(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		out[path] = fmt.Sprintf("%x %d", sha256.Sum256(b), len(b))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestClone runs a complete clone, and then every way in which one can be refused or aborted, against one donor.
func TestClone(t *testing.T) {
	source := startDonor(t)
	node := startReplicaOf(t, source, "loose-clone_block_ddl=ON")
	paths := node.paths(t)
	area := node.data + ".resilver"
	job := func(tunnel func(context.Context) (net.Conn, error)) method.Job {
		return method.Job{ID: "r1", StagingArea: area, CloneDir: area + "/new", CommandLine: node.commandLine(), Paths: paths, Tunnel: tunnel}
	}
	plain := source.tunnel(cloneUser(t))
	run := func(name string, test func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			test(t)
			if left := leftoverProcesses(t, area); len(left) > 0 {
				t.Errorf("processes are left: %v", left)
			}
			if err := os.RemoveAll(area + "/new"); err != nil {
				t.Fatal(err)
			}
			if exists(area + "/scratch") {
				t.Error("the scratch datadir is left")
			}
		})
	}
	run("replaces the live data", func(t *testing.T) {
		// CLONE requires the same collation on the scratch server, which has to adopt it.
		source.exec("SET GLOBAL collation_server=utf8mb4_bin")
		defer source.exec("SET GLOBAL collation_server=utf8mb4_0900_ai_ci")
		testReplace(t, source, node, job(plain))
	})
	run("wrong system user", func(t *testing.T) {
		source.exec("ALTER USER resilver_clone@localhost IDENTIFIED WITH auth_socket AS 'games'")
		defer source.exec("ALTER USER resilver_clone@localhost IDENTIFIED WITH auth_socket AS '" + cloneUser(t) + "'")
		wantRefused(t, job(plain), "must use auth_socket")
	})
	run("no BACKUP_ADMIN", func(t *testing.T) {
		source.exec("REVOKE BACKUP_ADMIN ON *.* FROM resilver_clone@localhost")
		defer source.exec("GRANT BACKUP_ADMIN ON *.* TO resilver_clone@localhost")
		wantRefused(t, job(plain), "lacks BACKUP_ADMIN")
	})
	run("no clone plugin", func(t *testing.T) {
		source.exec("UNINSTALL PLUGIN clone")
		defer source.exec("INSTALL PLUGIN clone SONAME 'mysql_clone.so'")
		wantRefused(t, job(plain), "plugin_load_add=mysql_clone.so")
	})
	run("no connection left", func(t *testing.T) {
		source.exec("SET GLOBAL max_connections=1")
		defer source.exec("SET GLOBAL max_connections=151")
		_, err := newClone(t, time.Minute).Stage(t.Context(), job(plain), func(int64, int64) {})
		if no, is := errors.AsType[*method.RefusedError](err); !is || no.Errno != 1040 || !no.Transient() {
			t.Errorf("ended with %v", err)
		}
	})
	run("tunnel refused", func(t *testing.T) {
		wantRefused(t, job(func(context.Context) (net.Conn, error) { return nil, errors.New("token is stale") }), "token is stale")
	})
	run("DDL runs on the donor despite clone_block_ddl", func(t *testing.T) {
		source.exec("SET GLOBAL clone_block_ddl=ON") // the node has it in its option file
		defer source.exec("SET GLOBAL clone_block_ddl=OFF")
		testDDLIsNotBlocked(t, source, job, plain)
	})
	run("stall", func(t *testing.T) { testStall(t, job, plain) })
	run("cancelled midway", func(t *testing.T) {
		other := job(plain)
		other.StagingArea = ownedTempDir(t)
		other.CloneDir = other.StagingArea + "/new"
		installTemplate(t, other.StagingArea, node.read("SELECT VERSION()"))
		testCancelledCloneFreesDonor(t, job, plain, other)
	})
	run("staging exists", func(t *testing.T) {
		mkdir(t, area+"/new")
		wantRefused(t, job(plain), "must not exist")
	})
}

func testReplace(t *testing.T, source, node *testServer, job method.Job) {
	// The live replica is stopped, so that its files can be compared.
	node.exec("STOP REPLICA", "FLUSH BINARY LOGS")
	logs := fileHashes(t, node.dir+"/logs")
	if len(logs) < 3 {
		t.Fatalf("live binary logs: %v", logs)
	}
	ran := node.read("SELECT COUNT(*) FROM d.ticks")
	var reports, last, total int64
	copied, err := newClone(t, time.Minute).Stage(t.Context(), job, func(d, all int64) {
		if d < last || all < d {
			t.Errorf("progress went from %d to %d of %d", last, d, all)
		}
		reports, last, total = reports+1, d, all
	})
	if err != nil {
		t.Fatal(err)
	}
	if copied.Bytes < 30<<20 || copied.Bytes != last || total < last || reports < 2 || copied.ReportedGTIDs != "" {
		t.Errorf("copy %+v after %d reports, the last %d of %d", copied, reports, last, total)
	}
	if left := leftoverProcesses(t, job.StagingArea); len(left) > 0 {
		t.Errorf("processes are left: %v", left)
	}
	donorExecuted := source.read("SELECT @@GLOBAL.gtid_executed")
	unchanged := func(after string) {
		t.Helper()
		if now := fileHashes(t, node.dir+"/logs"); !maps.Equal(now, logs) {
			t.Errorf("live binary logs changed by %s:\n%v\n%v", after, logs, now)
		}
		if now := node.read("SELECT COUNT(*) FROM d.ticks"); now != ran {
			t.Errorf("live table changed by %s from %s to %s rows", after, ran, now)
		}
	}
	unchanged("the copy")
	rehearsed, err := sandbox.TestStart(t.Context(), sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: job.CommandLine, Paths: job.Paths, StagingArea: job.StagingArea, BootTimeout: time.Minute, Logger: logger(t)},
		Datadir: job.CloneDir, DonorExecuted: donorExecuted,
		Connect: func(socket string) (*mysql.Server, error) { return node.sidecar(t, socket), nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	if rehearsed.GTIDsRestored || rehearsed.DisabledEvents != 1 || rehearsed.Executed == "" {
		t.Errorf("rehearsed: %+v", rehearsed)
	}
	unchanged("the rehearsal")
	checkOwner(t, job.CloneDir)

	swapAndStart(t, node, job.CloneDir)
	if got := node.read("SELECT CONCAT(@@GLOBAL.super_read_only, @@GLOBAL.read_only, @@GLOBAL.offline_mode)"); got != "111" {
		t.Errorf("super_read_only, read_only, offline_mode are %s, want 111", got)
	}
	if got := node.read("SELECT COUNT(*) FROM performance_schema.replication_connection_configuration"); got != "0" {
		t.Errorf("%s source configurations are left", got)
	}
	if got := node.read("SELECT STATUS FROM information_schema.EVENTS"); !strings.Contains(got, "DISABLED") {
		t.Errorf("the event is %s", got)
	}
	if got := node.read("SELECT @@GLOBAL.gtid_executed"); got != strings.ReplaceAll(rehearsed.Executed, ",", ",\n") {
		t.Errorf("gtid_executed is %s, rehearsed %s", got, rehearsed.Executed)
	}
	checkSameRows(t, source, node)
	checkOwner(t, node.data)
	if left := leftoverProcesses(t, job.StagingArea); len(left) > 0 {
		t.Errorf("processes are left: %v", left)
	}
}

// swapAndStart stops the server, swaps the clone in, and starts it with the real options. It moves the old logs aside,
// as package swap does.
func swapAndStart(t *testing.T, node *testServer, staging string) {
	t.Helper()
	_ = node.db.Close()
	node.kill()
	for from, to := range map[string]string{node.data: node.dir + "/old", node.dir + "/logs": node.dir + "/oldlogs"} {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	mkdir(t, node.dir+"/logs")
	if err := os.Rename(staging, node.data); err != nil {
		t.Fatal(err)
	}
	node.start()
}

// checkSameRows compares the table d.rows on two servers.
func checkSameRows(t *testing.T, a, b *testServer) {
	t.Helper()
	const sum = "SELECT CONCAT(COUNT(*), ' ', BIT_XOR(CRC32(v))) FROM d.rows"
	if x, y := a.read(sum), b.read(sum); x != y {
		t.Errorf("table differs: %s, %s", x, y)
	}
}

// checkOwner checks that every file belongs to the datadir's owner.
func checkOwner(t *testing.T, dir string) {
	t.Helper()
	uid, gid := serverOwner(t)
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Lstat(path)
		if err != nil {
			return err
		}
		if st := info.Sys().(*syscall.Stat_t); st.Uid != uid || st.Gid != gid {
			t.Errorf("%s belongs to %d:%d", path, st.Uid, st.Gid)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
