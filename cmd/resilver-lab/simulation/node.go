//go:build simulation

package simulation

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/mysql/mysqlsim"
)

// The passwords are long, so that the check for leaked secrets finds nothing else.
const (
	sidecarPassword     = "sidecar-password-7f3a"
	replicationPassword = "replication-password-91c4"
)

// restartDelay is how long a host's init waits before it starts a failed service again.
const restartDelay = 2 * time.Second

// Node is a host with a sidecar and, unless it is an arbiter, a mysqld under `resilver supervise`.
type Node struct {
	*machine.Host
	StateDisk, DataDisk *machine.Disk
	// These processes are nil before their first start. The supervisor includes the fence process.
	Sidecar, Supervisor, Mysqld *machine.Process

	c         *Cluster
	isArbiter bool
	server    *mysqlsim.Server // in Mysqld; nil while that starts
	// serverDownUntil delays the next start of mysqld, as a long crash recovery does.
	serverDownUntil time.Time
	// sidecarDownUntil delays the next start of the sidecar.
	sidecarDownUntil time.Time
	// losesAcksUntil is the end of a period in which the server receives transactions, but acknowledges none.
	losesAcksUntil time.Time
	// virtualIPUntil is when the kernel removes the address.
	virtualIPUntil time.Time
	// writableByMistake is set by MakeWritableByMistake.
	writableByMistake bool

	intent   intent
	status   *admin.Status // the last answer of its sidecar; nil before the first
	statusAt time.Time
	serverHistory
	rebuildHistory
	statementFaults
}

func (c *Cluster) addNode(name string) *Node {
	n := &Node{Host: c.m.AddHost(name), c: c}
	n.Drift = (c.rand.Float64() - 0.5) / 100
	n.StateDisk, n.DataDisk = n.AddDisk(n.path("state")), n.AddDisk(n.path("data"))
	c.Members = append(c.Members, n)
	return n
}

func (n *Node) path(name string) string { return filepath.Join(n.c.m.Dir, n.Name, name) }

func (n *Node) datadir() string     { return n.path("data/mysql") }
func (n *Node) socket() string      { return n.path("run/mysqld.sock") }
func (n *Node) adminSocket() string { return n.path("run/resilver.sock") }
func (n *Node) configFile() string  { return n.path("etc/resilver.yaml") }
func (n *Node) optionFile() string  { return n.path("etc/my.cnf") }
func (n *Node) binary() string      { return n.path("bin/" + n.c.binaryName()) }

func (n *Node) writeFiles() {
	c := n.c
	for _, dir := range []string{"run", "data", "tmp"} {
		c.must(os.MkdirAll(n.path(dir), 0o755))
	}
	c.writeFile(n.configFile(), 0o644, n.config()...)
	if !n.isArbiter {
		c.writeFile(n.path("etc/mysql.password"), 0o600, sidecarPassword)
		c.writeFile(n.path("etc/replication.password"), 0o600, replicationPassword)
		c.writeFile(n.optionFile(), 0o644, n.options()...)
		c.writeFile(n.binary(), 0o755)
	}
}

// config returns the lines of resilver.yaml. Setup.Config overrides the others.
func (n *Node) config() []string {
	c := n.c
	var join []string
	for _, member := range c.Members {
		join = append(join, fmt.Sprintf("%s:%d", member.Addr, gossipPort))
	}
	certificates := filepath.Join(c.caDir(), n.Name)
	lines := []string{
		"node.name: " + n.Name,
		"cluster.name: " + clusterName,
		"cluster.join: [" + strings.Join(join, ", ") + "]",
		"cluster.bind: " + n.Addr.String(),
		"cluster.gossip_key_file: " + c.caDir() + "/gossip.key",
		"cluster.tls.ca: " + certificates + "/ca.crt",
		"cluster.tls.cert: " + certificates + "/" + n.Name + ".crt",
		"cluster.tls.key: " + certificates + "/" + n.Name + ".key",
		"state_dir: " + n.path("state"),
		"admin.socket: " + n.adminSocket(),
		`http.listen: ""`,
	}
	if n.isArbiter {
		return append(lines, "node.arbiter: true")
	}

	lines = append(lines,
		"mysql.socket: "+n.socket(),
		"mysql.password_file: "+n.path("etc/mysql.password"),
		"mysql.service.kind: supervise",
		"mysql.replication.user: repl",
		"mysql.replication.password_file: "+n.path("etc/replication.password"),
		"donor.os_user: nobody",
		"policy.open_primary: auto",
		"policy.former_primary: close",
		"policy.errant: archive",
		"policy.cooldown: 1m",
		"policy.budget.node_per_day: 100",
		"policy.budget.cluster_per_hour: 100",
	)
	if c.Failover {
		lines = append(lines, "policy.failover: auto")
	}
	if c.isManaged() {
		lines = append(lines, "policy.semi_sync: "+string(c.SemiSync))
	}
	if c.VirtualIP {
		lines = append(lines, "node.virtual_ip: "+virtualIP)
	}
	if c.Backups {
		c.must(os.MkdirAll(c.storeDir(), 0o700))
		lines = append(lines, "backup.store: "+c.storeDir(), `backup.schedule: "1 * * * *"`,
			"backup.archive_binlogs: true", "backup.archive_interval: 10s",
			`backup.test_schedule: ""`) // restores are not simulated
	}
	for _, line := range slices.Concat(c.Config, c.NodeConfig[n.Name]) {
		key, _, _ := strings.Cut(line, " ")
		lines = append(slices.DeleteFunc(lines, func(other string) bool { return strings.HasPrefix(other, key) }), line)
	}
	return lines
}

// options returns the lines of my.cnf.
func (n *Node) options() []string {
	c := n.c
	lines := []string{
		"[mysqld]",
		"datadir=" + n.datadir(),
		"socket=" + n.socket(),
		"pid-file=" + n.path("run/mysqld.pid"),
		"tmpdir=" + n.path("tmp"),
		fmt.Sprint("port=", sqlPort),
		"report-host=" + n.Addr.String(),
		fmt.Sprint("server-id=", slices.Index(c.Nodes, n)+1),
		"sync_binlog=1",
		"read_only=ON",
		"event_scheduler=ON",
	}
	if c.Engine == mysqlsim.MariaDB {
		lines = append(lines, "log_bin=binlog", "log_slave_updates=ON", "binlog_format=ROW", "gtid_strict_mode=ON")
	}
	if c.SemiSync == OptionFiles {
		if c.Engine == mysqlsim.MySQL {
			lines = append(lines, "plugin_load_add=semisync_source.so", "plugin_load_add=semisync_replica.so")
		}
		lines = append(lines, c.Say("rpl_semi_sync_replica_enabled=ON"), c.Say("rpl_semi_sync_source_timeout=36000000"),
			c.Say("rpl_semi_sync_source_wait_point=AFTER_SYNC"))
	}
	return append(lines, c.Options...)
}

// exec starts resilver as a service, whose log goes to the trace.
func (n *Node) exec(prefix string, args ...string) *machine.Process {
	log := newLineWriter(func(line string) { n.logged(prefix, line) })
	p, err := n.Exec(append([]string{"resilver"}, args...), io.Discard, log)
	n.c.must(err)
	return p
}

// logged traces a line of a service's log. A line of the sidecar is also a step.
func (n *Node) logged(prefix, line string) {
	message, shown := splitLogLine(line)
	n.c.checkNoSecret("the log of "+n.Name, line)
	if isChatter(message, line) {
		return
	}
	n.c.trace.add(n.Name, "%s%s", prefix, shown)
	if message == "rebuild ended" {
		n.checkRebuildEnd(line)
	}
	if machine.Current() == n.Sidecar {
		n.c.step(&Step{Node: n, Name: "logs " + message})
	}
}

// StartSidecar starts the sidecar unless it runs. Like systemd, the host starts it again whenever it ends.
func (n *Node) StartSidecar() {
	if !n.On() || n.Sidecar.Alive() || machine.Now().Before(n.sidecarDownUntil) {
		return
	}
	n.Sidecar = n.exec("", "run", "--config", n.configFile())
	n.sidecarStarts++
	clear(n.refusals)
	restartAfterExit(n.Sidecar, n.StartSidecar)
}

func (n *Node) startSupervisor() {
	if !n.On() || n.Supervisor.Alive() || n.isArbiter {
		return
	}
	n.Supervisor = n.exec("supervisor ", "supervise", "--config", n.configFile(), "--user=nobody", "--",
		n.binary(), "--defaults-file="+n.optionFile())
	restartAfterExit(n.Supervisor, n.startSupervisor)
}

func restartAfterExit(p *machine.Process, start func()) {
	machine.Outside(func() {
		go func() {
			p.Wait()
			time.Sleep(restartDelay)
			start()
		}()
	})
}

// Server returns the state of the live mysqld, or false if that is down or still starting.
func (n *Node) Server() (mysqlsim.State, bool) {
	if !n.Mysqld.Alive() || n.server == nil {
		return mysqlsim.State{}, false
	}
	return n.server.State(), true
}

// Source returns the node that the server is configured to replicate from, or nil.
func (n *Node) Source() *Node {
	if st, _ := n.Server(); st.Channel != nil {
		return n.c.nodeAt(st.Channel.Host)
	}
	return nil
}
