//go:build simulation

package simulation

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// In these scenarios check_logins.go fails if a refused login is repeated. Each then fixes the account, and expects the
// cluster to recover without a command.

const (
	lockAccount   = "ACCOUNT LOCK"
	unlockAccount = "ACCOUNT UNLOCK"
)

// expectRefusals lets d pass, in which the server must refuse the sidecars of some nodes.
func (n *Node) expectRefusals(d time.Duration, nodes ...*Node) {
	n.c.Sleep(d)
	for _, from := range nodes {
		n.c.Expect(from.refusals[n] > 0, "%s has refused no login of the sidecar on %s", n, from)
	}
}

func TestRefusedLoginIsNotRepeatedAtARestartedPrimary(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
		db1 := c.Node("db1")
		c.must(db1.AlterReplicationAccount(lockAccount))
		db1.KillServer(2 * time.Second)
		db1.expectRefusals(50*time.Second, db1.Others()...)

		c.must(db1.AlterReplicationAccount(unlockAccount))
		c.AwaitHealthy()
	})
}

func TestRefusedLoginIsNotRepeatedAtANewPrimary(t *testing.T) {
	setup := Setup{Servers: 3, SemiSync: Asynchronous, Failover: true, Config: []string{"policy.broken_for: 15s"}}
	onBothEngines(t, setup, func(c *Cluster) {
		db1 := c.Node("db1")
		for _, n := range db1.Others() {
			c.must(n.AlterReplicationAccount(lockAccount))
		}
		db1.Isolate(20 * time.Second) // it returns with errant transactions, so it plans a rejoin
		primary := c.AwaitNewPrimary(db1, 30*time.Second)
		primary.expectRefusals(time.Minute, primary.Others()...)

		for _, n := range db1.Others() {
			c.must(n.AlterReplicationAccount(unlockAccount))
		}
		c.AwaitHealthy()
	})
}

func TestRefusedLoginIsNotRepeatedAtACandidate(t *testing.T) {
	onBothEngines(t, Setup{Servers: 2, Arbiter: true, SemiSync: Managed, Failover: true}, func(c *Cluster) {
		db1, db2 := c.Node("db1"), c.Node("db2")
		c.must(db2.AlterReplicationAccount("IDENTIFIED BY 'another'"))
		db2.expectRefusals(150*time.Second, db1)
		c.ExpectText(db1.Status().Verdict.Failover, "NOT READY")

		c.must(db2.AlterReplicationAccount("IDENTIFIED BY '" + replicationPassword + "'"))
		c.AwaitHealthy()
	})
}

func TestRebuildStartsSoonAfterTheAccountIsFixed(t *testing.T) {
	onBothEngines(t, healingSetup(Asynchronous), func(c *Cluster) {
		db1, db2 := c.Node("db1"), c.Node("db2")
		db2.PowerCycle(10 * time.Second)
		c.Sleep(5 * time.Second)
		c.must(db1.PurgeBinaryLogs())
		c.Sleep(10 * time.Second) // the I/O thread has stopped, so only the sidecar logs in
		c.must(db1.AlterReplicationAccount(lockAccount))
		db1.expectRefusals(2*time.Minute, db2)

		c.must(db1.AlterReplicationAccount(unlockAccount))
		db2.AwaitRecord(state.TriggerAuto, 90*time.Second)
		c.AwaitHealthy()
	})
}
