//go:build simulation

package simulation

import (
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// arbiterSetup returns two servers and an arbiter.
func arbiterSetup(engine mysqlsim.Engine, semiSync SemiSync) Setup {
	setup := failoverSetup(engine, semiSync)
	setup.Servers, setup.Arbiter = 2, true
	return setup
}

func (c *Cluster) twoAndArbiter() (db1, db2, arbiter *Node) {
	return c.Members[0], c.Members[1], c.Members[2]
}

func TestArbiterKeepsWritesRunning(t *testing.T) {
	const (
		outage    = 30 * time.Second
		unnoticed = 3 * time.Second
		oneDelay  = failoverAfter + 5*time.Second
	)
	cut := func(a, b *Node) { a.Partition([]*Node{b}, Both, outage) }

	inParallel(t)
	for name, test := range map[string]struct {
		inject      func(db1, db2, arbiter *Node)
		primary     string
		maxDowntime time.Duration
	}{
		"the primary dies":         {func(db1, _, _ *Node) { db1.PowerCycle(outage) }, "db2", oneDelay},
		"the primary is isolated":  {func(db1, _, _ *Node) { db1.Isolate(outage) }, "db2", oneDelay},
		"the replica dies":         {func(_, db2, _ *Node) { db2.PowerCycle(outage) }, "db1", oneDelay},
		"the arbiter dies":         {func(_, _, arbiter *Node) { arbiter.PowerCycle(outage) }, "db1", unnoticed},
		"primary-replica link":     {func(db1, db2, _ *Node) { cut(db1, db2) }, "db1", oneDelay},
		"primary-arbiter link":     {func(db1, _, arbiter *Node) { cut(db1, arbiter) }, "db1", unnoticed},
		"replica-arbiter link":     {func(_, db2, arbiter *Node) { cut(db2, arbiter) }, "db1", unnoticed},
		"both other sidecars stop": {func(_, db2, arbiter *Node) { db2.KillSidecar(outage); arbiter.KillSidecar(outage) }, "db1", unnoticed},
	} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, arbiterSetup("", Managed), func(c *Cluster) {
				began := machine.Now()
				test.inject(c.twoAndArbiter())
				c.Sleep(outage)
				c.ExpectDowntime(began, test.maxDowntime)
				c.expectPrimary(c.AwaitHealthy(), c.Node(test.primary))
			})
		})
	}
}

// The cooldown after a failover ends when every data node replicates. An arbiter never does.
func TestArbiterDoesNotProlongTheCooldown(t *testing.T) {
	onBothEngines(t, arbiterSetup("", Managed), func(c *Cluster) {
		for _, primary := range c.Nodes {
			primary.PowerCycle(20 * time.Second)
			c.AwaitNewPrimary(primary, 20*time.Second)
			c.AwaitHealthy()
			c.Sleep(5 * time.Second)
		}
	})
}

// While the replica is partitioned, only the arbiter learns what the primary commits.
func TestArbiterPreventsPromotionOfAStaleReplica(t *testing.T) {
	inParallel(t)
	for _, semiSync := range []SemiSync{Asynchronous, Managed} {
		subScenario(t, string(semiSync), arbiterSetup(mysqlsim.MySQL, semiSync), func(c *Cluster) {
			db1, db2, _ := c.twoAndArbiter()
			db1.Partition([]*Node{db2}, Both, time.Hour)
			c.Sleep(40 * time.Second)
			db1.destroy()
			c.ExpectNoWritable(3*failoverAfter, db2)
			c.ExpectText(db2.Condition(state.FailoverBlocked).Hint(), "--lose")

			c.excuseLoss("an operator accepts that")
			failover := db2.Switch("--lose").Failover
			c.Expect(failover != nil && !failover.Lossless, "the command reports %+v", failover)
		})
	}
}

// An unreachable arbiter is excused only if the replica's sidecar is known to be stopped.
func TestPrimaryWithoutReplicaAndArbiterIsFenced(t *testing.T) {
	onBothEngines(t, arbiterSetup("", Managed), func(c *Cluster) {
		db1, db2, arbiter := c.twoAndArbiter()
		db2.PowerCycle(30 * time.Second)
		arbiter.KillSidecar(30 * time.Second)
		c.Sleep(failoverAfter)

		c.ExpectNoWritable(15*time.Second, db1)
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

func TestSwitchoverBetweenTwoServers(t *testing.T) {
	onBothEngines(t, arbiterSetup("", Managed), func(c *Cluster) {
		db1, db2, arbiter := c.twoAndArbiter()
		db1.Switch()
		c.expectPrimary(c.AwaitHealthy(), db2)

		arbiter.PowerCycle(30 * time.Second)
		c.Sleep(15 * time.Second) // it may have been the Raft leader, or about to become that
		db1.Switch()
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

// Only the fence process renews the lease, and it does not read the record. The replica's sidecar has stopped, which
// alone would let the primary stay writable. But the arbiter knows that a failover has begun.
func TestArbitersRefusalFencesThePrimary(t *testing.T) {
	scenario(t, arbiterSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		const frozen = 15 * time.Second
		db1, db2, _ := c.twoAndArbiter()
		db1.KillSidecar(time.Minute)
		db1.Pause(frozen)
		failoverBegun := db2.AtStep("sends STOP REPLICA", func(step *Step) {
			step.Err = mysqlsim.ErrDisconnect
			db2.KillSidecar(40 * time.Second)
		})
		c.Sleep(frozen + resumeGrace)

		failoverBegun()
		c.ExpectNoWritable(20*time.Second, db1)
		c.AwaitHealthy()
	})
}

// Nodes that are removed while the primary is down stay in its lease.
func TestRemovedArbiterIsNoReplica(t *testing.T) {
	scenario(t, arbiterSetup(mysqlsim.MySQL, Managed), func(c *Cluster) {
		db1, db2, arbiter := c.twoAndArbiter()
		db1.destroy()
		arbiter.destroy()
		c.Sleep(4 * failoverAfter)
		db2.MustRun("node", "remove", "db1", "arbiter", "--majority-lost")
		c.Sleep(failoverAfter)

		plan := db2.MustRun("switch", "--lose", "--plan")
		c.Expect(!strings.Contains(plan, "arbiter"), "the plan takes the arbiter for a replica: %s", plan)
		db2.Switch("--lose")
	})
}
