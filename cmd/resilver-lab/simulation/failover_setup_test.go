//go:build simulation

package simulation

import (
	"fmt"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

// This file has the clusters, faults and assertions that the scenarios of failovers share.

// failoverAfter is the default of policy.failover_after.
const failoverAfter = 10 * time.Second

// failoverSetup returns three servers with automatic failover. db2 is promoted if the replicas are equally safe.
func failoverSetup(engine mysqlsim.Engine, semiSync SemiSync) Setup {
	return Setup{
		Engine: engine, Servers: 3, SemiSync: semiSync, Failover: true, VirtualIP: true, ConnectRetry: time.Second,
		Config:     []string{"policy.broken_for: 15s"},
		NodeConfig: map[string][]string{"db2": {"node.priority: 1"}},
		Options:    []string{"innodb_lock_wait_timeout=3600"},
	}
}

// withTwoAcks returns five servers, two of which must acknowledge each commit.
func withTwoAcks() Setup {
	setup := failoverSetup(mysqlsim.MySQL, OptionFiles)
	setup.Servers = 5
	setup.Options = append(setup.Options, "rpl_semi_sync_source_wait_for_replica_count=2")
	return setup
}

// neverPromoting returns the setup with node.candidate: never on some nodes.
func neverPromoting(setup Setup, names ...string) Setup {
	for _, name := range names {
		setup.NodeConfig[name] = []string{"node.candidate: never"}
	}
	return setup
}

// subScenario runs a scenario as a subtest. Its parent must call inParallel.
func subScenario(t *testing.T, name string, setup Setup, test func(c *Cluster)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { scenario(t, setup, test) })
}

func (c *Cluster) firstThree() (db1, db2, db3 *Node) { return c.Nodes[0], c.Nodes[1], c.Nodes[2] }

// destroy cuts the power for the rest of the scenario, which then cannot compare the data at its end.
func (n *Node) destroy() {
	n.PowerCycle(24 * time.Hour)
	n.c.SkipDataCheck()
}

// hangServer freezes mysqld for d. If resilver kills it, its crash recovery takes the rest of that time.
func (n *Node) hangServer(d time.Duration) {
	n.Freeze("mysqld", n.Mysqld, d)
	n.serverDownUntil = machine.Now().Add(d)
}

func (n *Node) freezeFence(d time.Duration) { n.Freeze("the fence process", n.Supervisor, d) }

func (c *Cluster) pauseAutomation() { c.Nodes[0].MustRun("pause", "--reason", "maintenance") }

func (c *Cluster) expectPrimary(got, want *Node) {
	c.Expect(got == want, "the primary is %s, not %s", got, want)
}

// expectReplacement waits for a new primary, which must become writable between least and most from now.
func (c *Cluster) expectReplacement(former *Node, least, most time.Duration) *Node {
	began := machine.Now()
	next := c.AwaitNewPrimary(former, most+5*time.Second)
	took := next.madeWritableAt.Sub(began)
	c.Expect(least <= took && took <= most, "%s is writable after %s, not after %s to %s", next, took, least, most)
	return next
}

// awaitReceiving waits until the I/O threads of the nodes are connected to the primary.
func (c *Cluster) awaitReceiving(timeout time.Duration, nodes ...*Node) {
	c.Await("the replicas receive from the primary", timeout, func() string {
		for _, n := range nodes {
			if st, _ := n.Server(); n != c.Primary() && (n.Source() != c.Primary() || !st.Channel.Connected) {
				return n.Name + " does not"
			}
		}
		return ""
	})
}

// awaitLease waits until the primary's status says that automatic failover is active, or that it is not.
func (c *Cluster) awaitLease(active bool) {
	c.Await(fmt.Sprint("automatic failover is active: ", active), 30*time.Second, func() string {
		if (c.Primary().Status().FailoverSeconds != nil) != active {
			return "the status says otherwise"
		}
		return ""
	})
}
