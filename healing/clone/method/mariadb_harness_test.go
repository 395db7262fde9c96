package method_test

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"resilver/gossip/peer"
	"resilver/gossip/peer/peertest"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/method"
	"resilver/healing/clone/tool"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/testport"
	"resilver/watchdog/sys/testtier"
)

// mariaBin returns the directory of MariaDB's binaries, either fetched or installed. The test fails without them.
func mariaBin(t *testing.T) (bin, basedir string) {
	t.Helper()
	root := testtier.ServerDir(t, "mariadb")
	if exists(filepath.Join(root, "bin", "mariadbd")) {
		return filepath.Join(root, "bin"), filepath.Join(root, "root", "usr")
	}
	found, err := exec.LookPath("mariadbd")
	if err != nil {
		t.Fatal("no mariadbd on PATH and none fetched: run make lab")
	}
	return filepath.Dir(found), "/usr"
}

// toolDirs returns the search path for the backup tools.
func toolDirs(t *testing.T) []string {
	bin, _ := mariaBin(t)
	return []string{bin, "/usr/bin", "/usr/local/bin"}
}

var mariaInitialised struct {
	sync.Once
	dir string
}

// mariaTemplate is a fresh datadir of MariaDB, in which the servers' user and
// the tests' may log in as the accounts of their names.
func mariaTemplate(t *testing.T) string {
	t.Helper()
	mariaInitialised.Do(func() {
		dir, err := os.MkdirTemp("/tmp", "method-maria-")
		if err != nil {
			t.Fatal(err)
		}
		mariaInitialised.dir = dir
		chownToOwner(t, dir)
		bin, _ := mariaBin(t)
		args := []string{"--no-defaults", "--datadir=" + dir + "/data", "--tmpdir=" + dir + "/data", "--skip-test-db", "--skip-name-resolve",
			"--auth-root-authentication-method=socket", "--auth-root-socket-user=" + currentUserName(t)}
		if os.Geteuid() == 0 {
			args = append(args, "--user="+ownerName(t))
		}
		cmd := exec.Command(filepath.Join(bin, "mariadb-install-db"), args...)
		cmd.Dir = "/"
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("initialise: %v\n%s", err, out)
		}
		uid, gid := serverOwner(t)
		err = filepath.WalkDir(dir+"/data", func(path string, _ fs.DirEntry, err error) error {
			return errors.Join(err, os.Lchown(path, int(uid), int(gid)))
		})
		if err != nil {
			t.Fatal(err)
		}
	})
	return mariaInitialised.dir + "/data"
}

// newMaria prepares a MariaDB in a directory of its own.
func newMaria(t *testing.T, options ...string) *testServer {
	t.Helper()
	s := mariaOn(t, "", options...)
	if out, err := exec.Command("cp", "-a", mariaTemplate(t), s.data).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v\n%s", err, out)
	}
	return s
}

// mariaOn prepares a MariaDB server on an existing datadir, or on a new path if data is empty.
func mariaOn(t *testing.T, data string, options ...string) *testServer {
	t.Helper()
	bin, base := mariaBin(t)
	s := &testServer{t: t, dir: ownedTempDir(t), port: testport.Port(t), prefix: []string{filepath.Join(bin, "mariadbd")}, root: currentUserName(t)}
	s.data, s.socket, s.optFile = data, s.dir+"/mysqld.sock", s.dir+"/my.cnf"
	if data == "" {
		s.data = s.dir + "/data"
	}
	lines := append([]string{"[mysqld]", "basedir=" + base, "datadir=" + s.data, "socket=" + s.socket, "pid_file=" + s.dir + "/pid",
		"log_error=" + s.dir + "/error.log", "tmpdir=" + s.dir, "port=" + strconv.Itoa(s.port), "bind_address=127.0.0.1",
		"innodb_buffer_pool_size=32M", "server_id=" + strconv.Itoa(s.port), "gtid_strict_mode=1", "skip_slave_start"}, options...)
	if err := os.WriteFile(s.optFile, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	s.args = []string{"--defaults-file=" + s.optFile}
	return s
}

// withBackupAccount creates an account with the fewest privileges that a backup is known to work with. It is named
// after the servers' system user.
func (s *testServer) withBackupAccount() *testServer {
	s.t.Helper()
	name := ownerName(s.t)
	if name != "root" {
		s.exec("CREATE USER IF NOT EXISTS `"+name+"`@localhost IDENTIFIED VIA unix_socket",
			"GRANT RELOAD, PROCESS, BINLOG MONITOR, SLAVE MONITOR, REPLICATION SLAVE ADMIN ON *.* TO `"+name+"`@localhost")
	}
	return s
}

func ownerName(t *testing.T) string {
	t.Helper()
	uid, _ := serverOwner(t)
	u, err := user.LookupId(strconv.Itoa(int(uid)))
	if err != nil {
		t.Fatal(err)
	}
	return u.Username
}

type (
	options    = donor.Options
	settings   = donor.Settings
	serverInfo = donor.ServerInfo
)

// testDonor is a real donor with a fake view of its server.
type testDonor struct {
	replicationtest.Unused
	*donor.Donor
	t       *testing.T
	state   string
	server  serverInfo
	socket  string       // the sidecar's own way to the server
	restore func() error // the applier; nil: nothing restores it
	result  chan error   // of each stream served
	limit   *rate.Limiter
	// skipsInventory makes open ask as a recipient of release 0.6 does.
	skipsInventory bool
}

func (d *testDonor) Dial(context.Context) (net.Conn, error)   { return nil, errors.New("not here") }
func (d *testDonor) Info(context.Context) (serverInfo, error) { return d.server, nil }
func (d *testDonor) StartApplier(context.Context) error       { return d.restore() }

func (d *testDonor) BackupState(context.Context) (mysql.BackupState, error) {
	return mysql.BackupState{}, errors.ErrUnsupported
}

func (d *testDonor) DecodeFileNames(ctx context.Context, names []string) ([]string, error) {
	db, err := mysql.Open(mysql.Options{Socket: d.socket, User: currentUserName(d.t), Timeout: 10 * time.Second, Logger: quiet})
	if err != nil {
		return nil, err
	}
	defer func() { _ = db.Disconnect() }()
	return db.DecodeFileNames(ctx, names)
}

// Observe shows the SQL thread as a killed tool leaves it.
func (d *testDonor) Observe(context.Context) state.Observation {
	return replicationtest.Replica(replication.Set{Receiver: true})
}

// newTestDonor returns a donor for the server. change, if not nil, adjusts its options.
func newTestDonor(t *testing.T, live serverInfo, change func(*options)) *testDonor {
	t.Helper()
	d := &testDonor{t: t, state: t.TempDir(), server: live, socket: live.Socket, result: make(chan error, 10), limit: rate.NewLimiter(rate.Inf, 64<<10)}
	d.restore = func() error { t.Error("the applier was restored"); return nil }
	o := options{
		CheckToken: func(string, uint64, string) error { return nil }, Server: d, Limit: d.limit, Tools: &tool.Finder{Dirs: toolDirs(t)},
		StateDir: d.state, MaxPause: 30 * time.Second, Logger: logger(t), Backups: map[tool.Name]settings{tool.Mariabackup: {Parallel: 2}},
	}
	if change != nil {
		change(&o)
	}
	o.Replication = replicationtest.Reconciler(d, o.StateDir)
	var err error
	if d.Donor, err = donor.New(o); err != nil {
		t.Fatal(err)
	}
	return d
}

// open stands in for the peer client. It starts a backup, and returns the recipient's end of its connection.
func (d *testDonor) open(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
	serve, err := d.Backup(ctx, donor.Lease{}, donor.Request{Tool: req.Tool, Parallel: req.Parallel, SkipsInventory: d.skipsInventory})
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	defer func() { _ = l.Close() }()
	far, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return nil, err
	}
	near, err := l.Accept()
	if err != nil {
		return nil, err
	}
	go func() { d.result <- serve(context.WithoutCancel(ctx), near) }()
	return far, nil
}

// served waits for the donor's result of the last stream.
func (d *testDonor) served() error {
	d.t.Helper()
	select {
	case err := <-d.result:
		return err
	case <-time.After(60 * time.Second):
		d.t.Fatal("the donor's end did not end")
		return nil
	}
}

// serverInfo describes the server as its sidecar sees it.
func (s *testServer) serverInfo(flavor string, version int) serverInfo {
	uid, gid := serverOwner(s.t)
	return serverInfo{Flavor: flavor, VersionNumber: version, Socket: s.socket, Datadir: s.data, Args: s.args,
		UID: uid, GID: gid, Bytes: 1 << 20}
}

// version returns the server's version as one number.
func (s *testServer) version() int {
	s.t.Helper()
	parts := strings.SplitN(strings.SplitN(s.read("SELECT VERSION()"), "-", 2)[0], ".", 3)
	n := 0
	for _, p := range parts {
		v, err := strconv.Atoi(p)
		if err != nil {
			s.t.Fatal(err)
		}
		n = n*100 + v
	}
	return n
}

func mariabackup(t *testing.T, dirs ...string) *method.Physical {
	t.Helper()
	if dirs == nil {
		dirs = toolDirs(t)
	}
	m, err := method.NewMariabackup(method.PhysicalOptions{Dirs: dirs, Parallel: 2, UseMemory: 64 << 20, StallTimeout: 30 * time.Second, Logger: logger(t),
		Args: []string{"--throttle=1000", "--safe-slave-backup"}})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// newJob returns a job with its own staging area.
func newJob(t *testing.T, open func(context.Context, method.BackupRequest) (net.Conn, error)) method.Job {
	t.Helper()
	uid, gid := serverOwner(t)
	area := mkdir(t, ownedTempDir(t)+"/data.resilver")
	return method.Job{ID: "r1", StagingArea: area, CloneDir: area + "/new", CommandLine: sandbox.CommandLine{UID: uid, GID: gid}, Backup: open}
}

// recordedPID returns the process id in the record of the running backup.
func recordedPID(state string) (int, error) {
	text, err := os.ReadFile(filepath.Join(state, "backup.json"))
	if err != nil {
		return 0, err
	}
	var r struct {
		Process proc.Record `json:"process"`
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return 0, err
	}
	if r.Process.PID == 0 {
		return 0, errors.New("no tool runs")
	}
	return r.Process.PID, nil
}

// overPeers returns a function that requests backups from d through the peer ports of two sidecars.
func overPeers(t *testing.T, d *testDonor) func(context.Context, method.BackupRequest) (net.Conn, error) {
	t.Helper()
	ca, dir := t.TempDir(), t.TempDir()
	if err := peer.InitCA(ca, "orders"); err != nil {
		t.Fatal(err)
	}
	nodes := map[string]string{}
	port := func(node string) *peer.Port {
		if err := peer.Issue(ca, dir, "orders", node, []string{"127.0.0.1"}, time.Hour); err != nil {
			t.Fatal(err)
		}
		p, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: "orders", Node: node,
			CAFile: filepath.Join(dir, peer.CACertFile), CertFile: filepath.Join(dir, node+".crt"), KeyFile: filepath.Join(dir, node+".key"),
			Nodes: func() map[string]string { return nodes }, Logger: quiet})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Close() })
		p.SetMembership(peertest.AdmitAll{})
		return p
	}
	recipient, giver := port("db1"), port("db2")
	nodes["db1"], nodes["db2"] = recipient.Address(), giver.Address()
	giver.Handle(peer.Handlers{
		Backup: func(ctx context.Context, req peer.BackupRequest) (peer.Serve, error) {
			if req.Caller != "db1" || req.ClusterID != "c1" || req.Token != 7 {
				t.Errorf("asked by %+v", req)
			}
			serve, err := d.Backup(ctx, donor.Lease(req.TunnelRequest), donor.Request{Tool: tool.Name(req.Tool), Parallel: req.Parallel, SkipsInventory: req.SkipsInventory})
			return func(ctx context.Context, conn net.Conn) error {
				err := serve(ctx, conn)
				d.result <- err
				return err
			}, err
		},
	})
	return func(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
		return recipient.Client().Backup(ctx, "db2", "c1", 7, string(req.Tool), req.Parallel)
	}
}
