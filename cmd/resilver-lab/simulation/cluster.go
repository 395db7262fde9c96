//go:build simulation

package simulation

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/cmd/internal/cli"
	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/mysql/mysqlsim"
)

const (
	clusterName = "orders"
	sqlPort     = 3306
	gossipPort  = 7373
	peerPort    = 7374

	// certificateAge lets a clock be set back without making the certificates invalid.
	certificateAge = 30 * 24 * time.Hour
)

// Cluster is a simulated cluster, its clients, and the checks that watch it.
type Cluster struct {
	Setup
	Nodes   []*Node // the data nodes
	Members []*Node // those and the arbiter
	// OnStep, if set, is called at each step of a sidecar, in its process. It may inject faults.
	OnStep func(*Step)

	m       *machine.Machine
	rand    *rand.Rand
	trace   trace
	failure string // the first failed check
	// leftToOperator is the safety check that has rightly stopped the recovery, if any.
	leftToOperator string

	skipsDataCheck  bool
	splitBrainUntil time.Time
	partitionsEndAt time.Time

	clients       clients
	leases        leaseHistory
	data          dataHistory
	semiSyncWatch semiSyncWatch
}

// newCluster creates the hosts, and starts nothing.
func newCluster(m *machine.Machine, r *rand.Rand, setup Setup) *Cluster {
	c := &Cluster{Setup: setup, m: m, rand: r, trace: trace{began: machine.Now(), dir: m.Dir}}
	m.Programs["resilver"] = c.runResilver
	m.Programs[c.binaryName()] = c.runMysqld
	m.BeforeWrite = c.beforeWrite
	c.interceptVirtualIP()

	for i := range setup.Servers {
		c.Nodes = append(c.Nodes, c.addNode(fmt.Sprint("db", i+1)))
	}
	if setup.Arbiter {
		c.addNode("arbiter").isArbiter = true
	}
	return c
}

// start installs the cluster. It returns when that is healthy and clients write to it, or a check has failed.
func (c *Cluster) start() {
	c.note("%s", c.Setup)
	c.issueCertificates()

	for _, n := range c.Members {
		n.writeFiles()
	}
	for _, n := range c.Nodes {
		n.initializeServer()
		n.startSupervisor()
	}
	time.Sleep(2 * time.Second)
	c.startReplication()

	for _, n := range c.Members {
		n.StartSidecar()
	}
	go c.watch()
	c.Await("the new cluster is healthy", 2*time.Minute, func() string { return cmp.Or(c.whyNotHealthy(), c.whyNotProtected()) })
	c.startClients()
	time.Sleep(3 * time.Second)
}

func (c *Cluster) caDir() string    { return filepath.Join(c.m.Dir, "ca") }
func (c *Cluster) storeDir() string { return filepath.Join(c.m.Dir, "store") }

func (c *Cluster) issueCertificates() {
	first := c.Members[0]
	first.SetClockOffset(-certificateAge)
	defer first.SetClockOffset(0)

	c.must(first.run("certs", "init", "--cluster", clusterName, "--dir", c.caDir()))
	for _, n := range c.Members {
		c.must(first.run("certs", "issue", "--cluster", clusterName, "--dir", c.caDir(), "--node", n.Name,
			"--host", n.Addr.String(), fmt.Sprint("--arbiter=", n.isArbiter)))
	}
}

// startReplication does what a DBA has done before installing resilver.
func (c *Cluster) startReplication() {
	primary := c.Nodes[0]
	c.must(primary.SQL(
		"SET GLOBAL read_only = OFF",
		"CREATE USER 'resilver'@'localhost' IDENTIFIED BY '"+sidecarPassword+"'",
		"GRANT ALL ON *.* TO 'resilver'@'localhost'",
		"CREATE USER 'repl'@'%' IDENTIFIED BY '"+replicationPassword+"'",
		"GRANT REPLICATION SLAVE ON *.* TO 'repl'@'%'",
		"CREATE USER 'app'@'%' IDENTIFIED BY 'app'",
		"GRANT SELECT, INSERT, UPDATE, DELETE ON shop.* TO 'app'@'%'",
		createEvent,
	))
	for _, n := range c.Nodes[1:] {
		c.must(n.ReplicateFrom(primary))
	}
	if c.SemiSync == OptionFiles {
		c.must(primary.SQL(c.Say("SET GLOBAL rpl_semi_sync_source_enabled = ON")))
	}
	time.Sleep(time.Second)
	for _, n := range c.Nodes[1:] {
		c.must(n.applySettings(c.Replicas[n.Name]))
	}
}

// runResilver is the binary resilver.
func (c *Cluster) runResilver(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	n := c.nodeOf(machine.Current())
	return cli.Program{
		Version: "simulated",
		Failpoint: func(point string) {
			n.checkFailpoint(point)
			c.step(&Step{Node: n, Name: "reaches " + point})
		},
		Stdout: stdout,
		Stderr: stderr,
	}.Main(ctx, args[1:])
}

func (c *Cluster) nodeOf(p *machine.Process) *Node {
	for _, n := range c.Members {
		if n.Host == p.Host {
			return n
		}
	}
	return nil
}

// nodeAt returns the data node whose address begins a host:port, or nil.
func (c *Cluster) nodeAt(address string) *Node {
	host, _, _ := strings.Cut(address, ":")
	for _, n := range c.Nodes {
		if n.Addr.String() == host {
			return n
		}
	}
	return nil
}

// Node returns the member of that name, or nil.
func (c *Cluster) Node(name string) *Node {
	for _, n := range c.Members {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// Primary returns the node whose server was last made writable.
func (c *Cluster) Primary() *Node {
	primary := c.Nodes[0]
	for _, n := range c.Nodes {
		if n.madeWritableAt.After(primary.madeWritableAt) {
			primary = n
		}
	}
	return primary
}

// Failf ends the run with a failure, unless it has ended.
func (c *Cluster) Failf(format string, args ...any) {
	if !c.Ended() {
		c.failure = fmt.Sprintf(format, args...)
		c.trace.add("FAILURE", "%s", c.failure)
		c.traceState()
		c.trace.ended = true
	}
}

// Ended reports whether a check has failed, or the cluster has been left to an operator. Nothing is checked then.
func (c *Cluster) Ended() bool { return c.failure != "" || c.leftToOperator != "" }

func (c *Cluster) must(err error) {
	if err != nil {
		c.Failf("%v", err)
	}
}

// note adds what the test does to the trace.
func (c *Cluster) note(format string, args ...any) { c.trace.add("***", format, args...) }

// Await waits until whyNot returns "", and fails after the timeout.
func (c *Cluster) Await(what string, timeout time.Duration, whyNot func() string) {
	if reason := c.waitFor(timeout, whyNot); reason != "" {
		c.Failf("waited %s until %s, but %s", timeout, what, reason)
	}
}

// waitFor waits until whyNot returns "", and returns its last result after the timeout.
func (c *Cluster) waitFor(timeout time.Duration, whyNot func() string) string {
	for deadline := machine.Now().Add(timeout); ; time.Sleep(250 * time.Millisecond) {
		if reason := whyNot(); reason == "" || c.Ended() || !machine.Now().Before(deadline) {
			return reason
		}
	}
}

// Sleep lets time pass, but returns early after a failure.
func (c *Cluster) Sleep(d time.Duration) {
	for ; d > 0 && !c.Ended(); d -= time.Second {
		time.Sleep(min(d, time.Second))
	}
}

// traceState adds the state of every node to the trace.
func (c *Cluster) traceState() {
	for _, n := range c.Members {
		server := "no server"
		if st, up := n.Server(); up {
			channel := st.Channel
			st.Channel = nil
			server = fmt.Sprintf("%+v; channel %+v", st, channel)
		}
		c.trace.add(n.Name, "%s", server)
		if n.status != nil {
			c.trace.add(n.Name, "its status of %s ago: %s", machine.Now().Sub(n.statusAt), describeStatus(n.status))
		}
	}
}

func describeStatus(s *admin.Status) string {
	lines := []string{s.Verdict.Summary, "failover: " + s.Verdict.Failover}
	if s.Writes != nil && s.Writes.Reason != "" {
		lines = append(lines, "writes: "+s.Writes.Reason+" -> "+s.Writes.Hint)
	}
	for _, n := range s.Nodes {
		if len(n.Conditions) > 0 || n.ThreadHolders.Receiver+n.ThreadHolders.Applier != "" {
			lines = append(lines, fmt.Sprintf("%s: %+v %+v", n.Name, n.Description, n.ThreadHolders))
		}
	}
	return strings.Join(lines, "\n"+strings.Repeat(" ", 21))
}

// mariadbTerms translates MySQL's statements and variables.
var mariadbTerms = strings.NewReplacer("REPLICATION SOURCE", "MASTER", "SOURCE_", "MASTER_", "REPLICA", "SLAVE",
	"_source_", "_master_", "_replica_", "_slave_")

// Say returns a statement of MySQL in the cluster's dialect.
func (c *Cluster) Say(statement string) string {
	if c.Engine == mysqlsim.MariaDB {
		return mariadbTerms.Replace(statement)
	}
	return statement
}

func (c *Cluster) binaryName() string { return c.byEngine("mysqld", "mariadbd") }

func (c *Cluster) writeFile(path string, mode os.FileMode, lines ...string) {
	c.must(os.MkdirAll(filepath.Dir(path), 0o755))
	c.must(os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), mode))
}

func (c *Cluster) byEngine(forMySQL, forMariaDB string) string {
	if c.Engine == mysqlsim.MariaDB {
		return forMariaDB
	}
	return forMySQL
}
