package lab

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/renameio/v2"

	"resilver/cmd/resilver-lab/table"
	"resilver/watchdog/sys/statedir"
)

// Cluster is a lab: its nodes on this machine, db1 the primary at first.
type Cluster struct {
	Dir     string  // absolute
	Nodes   []*Node // the servers
	Arbiter *Node   // nil if the lab has none

	setup  storedSetup
	engine *engine
	users  systemUsers
	out    io.Writer

	// hangInjected is set by the first fault that makes client connections hang without an error.
	hangInjected atomic.Bool
}

// The files that describe a lab: one for its users, one for the lab itself.
const (
	descriptionFile = "lab.json"
	setupFile       = "setup.json"

	// Secrets, one for all nodes: of replication, and of the sidecars where
	// they need one.
	replicationPasswordFile = "repl.password"
	sidecarPasswordFile     = "sidecar.password"
)

// storedSetup is what a lab must remember to be started again.
type storedSetup struct {
	Engine    string            `json:"engine"`
	Version   string            `json:"version"`
	Mysqld    string            `json:"mysqld"`
	Client    string            `json:"client"`
	Root      string            `json:"root"`     // of an unpacked server, or empty
	Resilver  string            `json:"resilver"` // empty: bare mysqlds
	Subnet    int               `json:"subnet"`
	Nodes     int               `json:"nodes"`
	Arbiter   bool              `json:"arbiter"`
	LikeSetup bool              `json:"defaults"`
	Layout    string            `json:"layout"`
	Hosts     bool              `json:"hosts"`
	PoolMB    int               `json:"pool_mb"`
	Set       map[string]string `json:"set"`
	Options   []string          `json:"options"` // of the servers
}

// startsReadOnly reports whether all servers start read-only, as they do after `resilver setup`.
func (s *storedSetup) startsReadOnly() bool { return s.Set["policy.open_primary"] == "auto" }

// addressCount returns how many addresses of its subnet the lab uses.
func (s *storedSetup) addressCount() int {
	if s.Arbiter {
		return s.Nodes + 1
	}
	return s.Nodes
}

// labDescription is the content of lab.json.
type labDescription struct {
	Engine  string        `json:"engine"`
	Version string        `json:"version"`
	Client  []string      `json:"client"`
	Nodes   []Description `json:"nodes"`
	Arbiter *Description  `json:"arbiter,omitempty"`
}

// Open takes up the lab in dir, whatever of it runs. What it does later is
// told to out.
func Open(dir string, out io.Writer) (*Cluster, error) {
	id, err := chooseUsers()
	if err != nil {
		return nil, err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, fmt.Errorf("make a path absolute: %w", err)
	}
	c := &Cluster{Dir: dir, users: id, out: out}
	there, err := statedir.Load(filepath.Join(dir, setupFile), &c.setup)
	if err != nil {
		return nil, err
	}
	if !there {
		return nil, fmt.Errorf("no lab in %s: start one with `resilver-lab up --dir %s`", dir, dir)
	}
	if c.engine, err = engineNamed(c.setup.Engine); err != nil {
		return nil, fmt.Errorf("read the lab's setup: %w", err)
	}
	return c, c.addNodes()
}

func (c *Cluster) addNodes() error {
	for i := 1; i <= c.setup.Nodes; i++ {
		n, err := c.newNode(i)
		if err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, n)
	}
	if c.setup.Arbiter {
		c.Arbiter = c.newArbiter()
	}
	return nil
}

// Close gives back this process's connections; the lab goes on.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.db.Close())
	}
	return errors.Join(errs...)
}

// Node returns node number i, from 1: Node(2) is db2. It panics where there
// is none.
func (c *Cluster) Node(i int) *Node { return c.Nodes[i-1] }

// Named returns the server or arbiter of that name.
func (c *Cluster) Named(name string) (*Node, error) {
	var names []string
	for _, n := range c.Members() {
		if n.Name == name {
			return n, nil
		}
		names = append(names, n.Name)
	}
	return nil, fmt.Errorf("unknown node %q: this lab has %v", name, names)
}

// Engine is what the lab's servers are: MySQL or MariaDB.
func (c *Cluster) Engine() string { return c.setup.Engine }

// Series is the series of the lab's servers, as 11.8.
func (c *Cluster) Series() string {
	return strings.Join(strings.SplitN(c.setup.Version, ".", 3)[:2], ".")
}

// Version names the engine and its version, for a test's output.
func (c *Cluster) Version() string { return c.setup.Engine + " " + c.setup.Version }

// Binary is the path of resilver, empty in a lab of bare mysqlds.
func (c *Cluster) Binary() string { return c.setup.Resilver }

// Tool is the path of a program that belongs to the lab's servers.
func (c *Cluster) Tool(name string) string {
	return filepath.Join(filepath.Dir(c.setup.Mysqld), name)
}

// ServerUser is the system user that the lab's mysqlds run as.
func (c *Cluster) ServerUser() string { return c.users.OS }

// Mysqld is the lab's server program, and the user and group that it runs as.
func (c *Cluster) Mysqld() (program string, uid, gid int) {
	return c.setup.Mysqld, c.users.uid, c.users.gid
}

// readPassword reads one of the lab's password files.
func (c *Cluster) readPassword(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join(c.Dir, name))
	return strings.TrimSpace(string(text)), err
}

// serversExcept returns all servers except n.
func (c *Cluster) serversExcept(n *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(other *Node) bool { return other == n })
}

// JSON is the text of lab.json.
func (c *Cluster) JSON() ([]byte, error) { return os.ReadFile(filepath.Join(c.Dir, descriptionFile)) }

func (c *Cluster) writeDescription() error {
	d := labDescription{Engine: c.setup.Engine, Version: c.setup.Version, Client: []string{c.setup.Client, "-u" + c.engine.adminUser(c.users)}}
	for _, n := range c.Nodes {
		d.Nodes = append(d.Nodes, n.Description)
	}
	if c.Arbiter != nil {
		d.Arbiter = &c.Arbiter.Description
	}
	return c.writeJSON(descriptionFile, d)
}

func (c *Cluster) writeJSON(name string, value any) error {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return renameio.WriteFile(filepath.Join(c.Dir, name), append(text, '\n'), 0o644)
}

// printProgress writes one line to the lab's progress output.
func (c *Cluster) printProgress(format string, args ...any) {
	fmt.Fprintf(c.out, format+"\n", args...)
}

// The ports of every node, each on an address of its own.
const (
	mysqlPort  = 3306
	gossipPort = 7373
	peerPort   = 7374
	httpPort   = 7375
)

// Description is a node's entry in lab.json. That of an arbiter lacks the fields about mysqld.
type Description struct {
	Name           string `json:"name"`
	Address        string `json:"address"`
	Port           int    `json:"port,omitempty"`
	Socket         string `json:"mysql_socket,omitempty"`
	Datadir        string `json:"datadir,omitempty"`
	AdminSocket    string `json:"admin_socket"`
	Config         string `json:"config"`
	ErrorLog       string `json:"error_log,omitempty"`
	MysqldPIDFile  string `json:"mysqld_pid_file,omitempty"`
	SidecarPIDFile string `json:"sidecar_pid_file"`
	Namespace      string `json:"network_namespace,omitempty"` // in a lab with hosts
}

// Node is one mysqld of a lab and its sidecar, or the arbiter, which is only a sidecar.
type Node struct {
	Description
	index   int // 1 for db1
	arbiter bool
	dir     string
	cluster *Cluster
	db      *sql.DB // nil on the arbiter
	// configOverrides are configuration keys of this node alone, over those of the lab.
	configOverrides map[string]string
	// sidecarEnv is added to the environment of the next sidecar that is started.
	sidecarEnv []string
	// resilverOverride takes the place of the lab's resilver here; empty: none does.
	resilverOverride string
	// frozen is set between FreezeDisk and ThawDisk.
	frozen atomic.Bool
}

// newMember describes what servers and the arbiter have in common: an address and a sidecar.
func (c *Cluster) newMember(name string, index int) *Node {
	home := filepath.Join(c.Dir, name)
	n := &Node{
		Description: Description{
			Name:           name,
			Address:        fmt.Sprintf("127.0.%d.%d", c.setup.Subnet, index),
			AdminSocket:    filepath.Join(home, "sidecar", "resilver.sock"),
			Config:         filepath.Join(home, "resilver.yaml"),
			SidecarPIDFile: filepath.Join(home, "sidecar", "sidecar.pid"),
		},
		index: index, dir: home, cluster: c, configOverrides: map[string]string{},
	}
	if c.setup.Hosts {
		n.Address = fmt.Sprintf("10.77.%d.%d", c.setup.Subnet, index)
		n.Namespace = namespacePath(c.setup.Subnet, name)
	}
	return n
}

// newNode describes the lab's server number index.
func (c *Cluster) newNode(index int) (*Node, error) {
	n := c.newMember(fmt.Sprintf("db%d", index), index)
	pidFile, errorLog, err := c.engine.pidFileAndErrorLog(n.dir)
	if err != nil {
		return nil, err
	}

	n.Port = mysqlPort
	n.Socket = filepath.Join(n.dir, "run", "mysqld.sock")
	n.Datadir = filepath.Join(n.dir, "data")
	n.ErrorLog = errorLog
	n.MysqldPIDFile = pidFile
	n.db, err = OpenSocket(n.Socket, c.engine.adminUser(c.users))
	return n, err
}

// Engine is what the node's server is: MySQL or MariaDB.
func (n *Node) Engine() string { return n.cluster.Engine() }

// Series is the series of the node's server, as 11.8.
func (n *Node) Series() string { return n.cluster.Series() }

// Layout is where the node's server has its files.
func (n *Node) Layout() string { return n.cluster.setup.Layout }

// OptionFile is the path of the node's my.cnf.
func (n *Node) OptionFile() string { return filepath.Join(n.dir, "my.cnf") }

// StateDir is the state directory of the node's sidecar.
func (n *Node) StateDir() string { return filepath.Join(n.dir, "state") }

// SidecarLog is where the node's sidecar logs to.
func (n *Node) SidecarLog() string { return filepath.Join(n.dir, "sidecar", "sidecar.log") }

// SuperviseLog is where the supervisor of the node's mysqld logs to.
func (n *Node) SuperviseLog() string { return filepath.Join(n.dir, "sidecar", "supervise.log") }

// SuperviseSocket is where the supervisor of the node's mysqld listens.
func (n *Node) SuperviseSocket() string { return filepath.Join(n.StateDir(), "supervise.sock") }

// HTTPAddress is where the node's sidecar serves its metrics.
func (n *Node) HTTPAddress() string { return fmt.Sprintf("%s:%d", n.Address, httpPort) }

func (n *Node) gossipAddress() string { return fmt.Sprintf("%s:%d", n.Address, gossipPort) }

// Overview is the lab in a table: what runs, what the servers say of
// themselves, what the sidecars say of them, and where the network is cut.
func (c *Cluster) Overview(ctx context.Context) string {
	nodes := table.Table{{"NODE", "ADDRESS", "MYSQLD", "SIDECAR", "WRITES", "REPLICATION", "SIDECAR STATUS"}}
	for _, n := range c.Nodes {
		nodes.Add(append([]string{n.Name, fmt.Sprintf("%s:%d", n.Address, n.Port), formatPID(n.PID(Mysqld)), formatPID(n.PID(Sidecar))}, n.statusCells(ctx)...)...)
	}
	if a := c.Arbiter; a != nil {
		nodes.Add(a.Name, a.Address, "-", formatPID(a.PID(Sidecar)), "-", "-", a.arbiterSummary(ctx))
	}

	text := nodes.Text()
	if cuts, err := c.listPartitions(ctx); err != nil {
		text += fmt.Sprintln("cut: unknown:", err)
	} else if len(cuts) > 0 {
		text += fmt.Sprintln("cut:", strings.Join(cuts, ", "))
	}
	return text
}

// formatPID returns a process's cell in the status table. A pid of 0 means that it is not running.
func formatPID(pid int) string {
	if pid == 0 {
		return "off"
	}
	return fmt.Sprintf("pid %d", pid)
}

// statusCells is what the node's server and sidecar say, in three short texts.
func (n *Node) statusCells(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	out := []string{"?", "?", "-"}
	if readOnly, err := n.Value(ctx, "SELECT @@global.read_only"); err == nil {
		out[0] = map[string]string{"0": "yes", "1": "no"}[readOnly]
	}
	switch status, err := n.Replica(ctx); {
	case err != nil:
	case status == nil:
		out[1] = "no source"
	default:
		out[1] = fmt.Sprintf("I/O thread %s, SQL thread %s", status["Replica_IO_Running"], status["Replica_SQL_Running"])
		for _, errno := range []string{status["Last_IO_Errno"], status["Last_SQL_Errno"]} {
			if errno != "0" {
				out[1] += ", error " + errno
			}
		}
	}
	if self, err := n.Self(ctx); err == nil {
		out[2] = fmt.Sprintf("%s, %s", self.Role, self.Health)
		if self.Reason != "" {
			out[2] += fmt.Sprintf(" (%s)", self.Reason)
		}
		if self.Rebuild != nil {
			out[2] += fmt.Sprintf(", rebuild step %s", self.Rebuild.Step)
		}
	}
	return out
}
