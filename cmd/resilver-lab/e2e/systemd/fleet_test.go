//go:build proof

package systemd

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"go.yaml.in/yaml/v4"
	"golang.org/x/sync/errgroup"

	"resilver/cmd/resilver-lab/testmachine"
	"resilver/config/quote"
)

// fleet is a primary, db1, and two replicas on stock machines, on which resilver is installed as docs/install-manual.md and
// deploy/systemd describe.
type fleet struct {
	t      *testing.T
	suite  string // the release of Debian
	engine engine
	net    *testmachine.Network
	nodes  []*machine
	db     []*sql.DB // network connections with all privileges
	names  []string
	pass   string // the password of every account
	// authority is the CA directory that setup created; bin has the binaries.
	authority, bin string
}

// fastSettings shorten the policy's delays, throttle the donor so that a clone lasts a few seconds, and make a lost row
// cause a clone.
var fastSettings = map[string]any{
	"lease": map[string]any{"ttl": "20s"},
	"policy": map[string]any{"mode": "heal", "broken_for": "3s", "cooldown": "1s", "systemic_window": "10s", "errant_confirm": "2s",
		"budget": map[string]any{"node_per_day": 100, "cluster_per_hour": 100}},
	"donor":  map[string]any{"max_rate": "16MiB"},
	"repair": map[string]any{"max_rows": 0},
	"log":    map[string]any{"level": "debug"},
}

// newFleet returns a fleet that replicates, without resilver.
func newFleet(t *testing.T, suite string, e engine) *fleet {
	t.Helper()
	image, err := testmachine.Image(t.Context(), suite, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{t: t, suite: suite, engine: e, names: []string{"db1", "db2", "db3"}, pass: rand.Text()}
	if f.net, err = testmachine.NewNetwork(t.Context(), slices.Concat(f.names, spareMachines)...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.net.Remove(); err != nil {
			t.Error(err)
		}
	})
	machines := make([]*testmachine.Machine, len(f.names))
	var all errgroup.Group
	for i, name := range f.names {
		all.Go(func() (err error) { machines[i], err = f.net.Start(t.Context(), image, name); return err })
	}
	err = all.Wait()
	for i, b := range machines {
		if b != nil {
			f.nodes = append(f.nodes, machineOf(t, b, f.names[i], e))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	f.configureServers()
	f.replicate()
	return f
}

// installManually follows the manual's steps for a manual installation.
func (f *fleet) installManually() {
	t, bin := f.t, buildPrograms(f.t)
	t.Helper()
	for _, m := range f.nodes {
		m.copyPrograms(bin)
	}
	r := readManualCommands(t)
	f.addServerOptions(r)
	f.createAccounts(r)
	ca := f.createCertificates(r, bin)
	for i := range f.nodes {
		f.configure(r, i, ca)
	}
	for _, m := range f.nodes {
		m.sh("cd /root/systemd && " + r.block(t, "install -Dm644"))
		m.sh(r.block(t, "enable --now"))
	}
	f.awaitMembership()
}

func (f *fleet) forSubtest(t *testing.T) *fleet {
	g := *f
	g.t, g.nodes = t, nil
	for _, m := range f.nodes {
		g.nodes = append(g.nodes, m.forSubtest(t))
	}
	return &g
}

// configureServers sets the options that a replication source needs, including a name for its binary log.
func (f *fleet) configureServers() {
	f.t.Helper()
	for i, m := range f.nodes {
		options := fmt.Sprintf(f.engine.options, i+1)
		if i == 0 { // those of MariaDB that are replicas have none by default
			options += "log_bin=mysql-bin\n"
		}
		if i == 1 && f.suite == "trixie" {
			options += m.moveDatadir("/srv/my data/50%h $$ it's")
		}
		m.must(m.WriteFile(f.t.Context(), f.engine.file, "644", options))
		db, err := sql.Open("mysql", fmt.Sprintf("tester:%s@tcp(%s:3306)/?timeout=2s&readTimeout=2m", f.pass, f.net.Address(m.name)))
		m.must(err)
		f.t.Cleanup(func() { _ = db.Close() })
		f.db = append(f.db, db)
	}
	f.restart(f.nodes)
}

// moveDatadir moves the server's datadir, and returns the option that names the new one.
func (m *machine) moveDatadir(to string) (option string) {
	m.t.Helper()
	from := m.live
	m.live, m.staging = quote.Shell(to+"/mysql"), quote.Shell(to+"/mysql.resilver")
	m.sh("systemctl stop " + m.engine.unit + " 2>&1; mkdir -p " + quote.Shell(to) + "; mv " + from + " " + m.live)
	return "datadir=" + to + "/mysql\n"
}

// restart restarts servers in parallel, because each takes seconds.
func (f *fleet) restart(nodes []*machine) {
	f.t.Helper()
	var all errgroup.Group
	for _, m := range nodes {
		all.Go(func() error { _, err := m.Run(f.t.Context(), "systemctl", "restart", m.engine.unit); return err })
	}
	f.must(all.Wait())
	for _, m := range nodes {
		m.awaitServer()
	}
}

// createCertificates runs on the test's own host.
func (f *fleet) createCertificates(r manualCommands, bin string) (ca string) {
	f.t.Helper()
	dir := f.t.TempDir()
	for line := range strings.Lines(r.block(f.t, "--cluster orders --dir ca --node")) {
		names := []string{"db2"}
		if strings.Contains(line, "certs issue") {
			names = f.names
		}
		for _, name := range names {
			cmd := exec.CommandContext(f.t.Context(), "sh", "-ec", f.substituteNode(line, name)) //nolint:gosec // the manual's own line
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
			if out, err := cmd.CombinedOutput(); err != nil {
				f.t.Fatalf("%s: %v\n%s", line, err, out)
			}
		}
	}
	return filepath.Join(dir, "ca")
}

// substituteNode replaces db2's name and address in text from the manual with those of a node.
func (f *fleet) substituteNode(text, name string) string {
	return strings.NewReplacer("db2.example.net", name+".example.net", "--node db2", "--node "+name, "name: db2", "name: "+name,
		"/db2.", "/"+name+".", "10.0.0.2", f.net.Address(name)).Replace(text)
}

func (f *fleet) configure(r manualCommands, i int, ca string) {
	f.t.Helper()
	m := f.nodes[i]
	m.sh(r.block(f.t, "useradd"))
	for _, from := range []string{filepath.Join(ca, m.name) + "/.", filepath.Join(ca, "gossip.key")} {
		m.must(m.CopyFromHost(f.t.Context(), from, "/etc/resilver/"))
	}
	f.set(m, fastSettings, r)
	if out := m.sh("resilver check-config /etc/resilver/resilver.yaml 2>&1"); out != "/etc/resilver/resilver.yaml: ok" {
		f.t.Errorf("the manual's configuration: %s", out)
	}
}

// set writes the manual's configuration with changes.
func (f *fleet) set(m *machine, changes map[string]any, r manualCommands) {
	f.t.Helper()
	conf := map[string]any{}
	m.must(yaml.Unmarshal([]byte(f.substituteNode(r.block(f.t, "advertise:"), m.name)), &conf))
	merge(conf, changes)
	text, err := yaml.Marshal(conf)
	m.must(err)
	m.must(m.WriteFile(f.t.Context(), "/etc/resilver/resilver.yaml", "644", string(text)))
}

// merge merges one YAML mapping into another.
func merge(into, more map[string]any) {
	for key, value := range more {
		under, ok := into[key].(map[string]any)
		over, both := value.(map[string]any)
		if ok && both {
			merged := maps.Clone(under)
			merge(merged, over)
			value = merged
		}
		into[key] = value
	}
}

// replicate creates data, and attaches the replicas.
func (f *fleet) replicate() {
	f.t.Helper()
	primary := f.nodes[0]
	primary.sql(fmt.Sprintf("CREATE USER repl@'%%' IDENTIFIED BY '%[1]s'; GRANT REPLICATION SLAVE ON *.* TO repl@'%%';"+
		"CREATE USER tester@'%%' IDENTIFIED BY '%[1]s'; GRANT ALL ON *.* TO tester@'%%'", f.pass))
	f.exec(0, append([]string{"CREATE DATABASE app", "CREATE TABLE app.faults (id BIGINT AUTO_INCREMENT PRIMARY KEY, note TEXT)",
		"CREATE TABLE app.writes (id BIGINT PRIMARY KEY, body TEXT)", "CREATE TABLE app.bulk (id BIGINT PRIMARY KEY, body BLOB)"}, f.engine.bulk...)...)
	for _, m := range f.nodes[1:] {
		m.sql(fmt.Sprintf(f.engine.follow, f.net.Address("db1"), f.pass))
	}
	for i := range f.nodes {
		m := f.nodes[i]
		m.wait("it has the data", func() bool {
			return m.sql("SELECT COUNT(*) FROM information_schema.tables WHERE table_name='bulk'") == "1"
		})
	}
}

// addServerOptions adds the manual's options to servers that already replicate, the replicas first. Replication must
// keep running.
func (f *fleet) addServerOptions(r manualCommands) {
	f.t.Helper()
	for i, m := range f.nodes {
		options := r.block(f.t, "[mariadbd]")
		if i > 0 {
			options += "read_only=ON\nlog_bin=binlog\n"
		}
		m.must(m.WriteFile(f.t.Context(), "/etc/mysql/conf.d/resilver.cnf", "644", options))
	}
	f.restart(f.nodes[1:])
	f.restart(f.nodes[:1])
	f.exec(0, "CREATE TABLE app.after_the_options (id INT PRIMARY KEY)")
	for _, m := range f.nodes[1:] {
		m.wait("it replicates as before", func() bool {
			return m.sql("SELECT COUNT(*) FROM information_schema.tables WHERE table_name='after_the_options'") == "1"
		})
	}
}

// createAccounts creates resilver's accounts, with the same password on every node.
func (f *fleet) createAccounts(r manualCommands) {
	f.t.Helper()
	primary := f.nodes[0]
	out := primary.sh(r.block(f.t, "resilver grants --flavor mariadb"))
	password := primary.sh("cat /etc/resilver/mysql.password")
	if len(password) < 20 || strings.Contains(out, password) {
		f.t.Errorf("the password has %d letters, and the grants print %q", len(password), out)
	}
	for _, m := range f.nodes[1:] {
		m.must(m.WriteFile(f.t.Context(), "/etc/resilver/mysql.password", "600", password+"\n"))
	}
}

// exec runs statements on a node over the network.
func (f *fleet) exec(node int, statements ...string) {
	f.t.Helper()
	conn, err := f.db[node].Conn(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, s := range statements {
		if _, err := conn.ExecContext(f.t.Context(), s); err != nil {
			f.t.Fatalf("%s: %s: %v", f.names[node], s, err)
		}
	}
}

// awaitMembership waits until each sidecar knows a leader and every node's role.
func (f *fleet) awaitMembership() {
	f.t.Helper()
	for _, m := range f.nodes {
		m.wait("the sidecars know each other", func() bool {
			s := status(m)
			return s.Leader != "" && len(s.Nodes) == len(f.names) &&
				!slices.ContainsFunc(s.Nodes, func(n nodeStatus) bool { return n.Role != "primary" && n.Role != "replica" || n.Health != "healthy" })
		})
	}
}
