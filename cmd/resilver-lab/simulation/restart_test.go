//go:build simulation

package simulation

import (
	"fmt"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// restartWait is how long docs/crash.md lets a restarted primary wait for nodes that are down.
const restartWait = 30 * time.Second

// crashLosingRows makes the host lose its last two seconds of commits, which the replicas have.
func (n *Node) crashLosingRows(down time.Duration) {
	n.c.must(n.SQL("SET GLOBAL sync_binlog = 0", "SET GLOBAL innodb_flush_log_at_trx_commit = 2"))
	n.notDurable = true
	n.c.Sleep(2 * time.Second)
	n.PowerCycle(down)
}

// relaxDurability makes the servers unverified after their next crash.
func (c *Cluster) relaxDurability(nodes ...*Node) {
	for _, n := range nodes {
		c.must(n.SQL("SET GLOBAL innodb_flush_log_at_trx_commit = 0"))
		n.notDurable = true
	}
	c.Sleep(35 * time.Second) // until the sidecars have read it
}

// withoutAutomaticFailover returns a cluster with semi-sync and policy.failover: never.
func withoutAutomaticFailover(engine mysqlsim.Engine) Setup {
	setup := failoverSetup(engine, OptionFiles)
	setup.Failover = false
	return setup
}

func TestRestartedPrimaryThatIsBehindHandsOver(t *testing.T) {
	inParallel(t)
	for _, seconds := range []time.Duration{1, 4, 6, 8, 12} { // before, during and after a failover
		down := seconds * time.Second
		t.Run(fmt.Sprint("down for ", down), func(t *testing.T) {
			onBothEngines(t, failoverSetup("", OptionFiles), func(c *Cluster) {
				db1 := c.Node("db1")
				db1.crashLosingRows(down)
				c.expectReplacement(db1, 0, failoverAfter+5*time.Second)
				c.AwaitHealthy()
			})
		})
	}
}

// crashInPromotion makes the host lose the commits that it takes as the new primary, before that role change is recorded
// as done. The replicas have them. It returns once the power is cut and changeRole has returned.
func (n *Node) crashInPromotion(down time.Duration, changeRole func()) {
	n.c.must(n.SQL("SET GLOBAL sync_binlog = 0"))
	n.c.relaxDurability(n)
	frozen := n.AtStep("reaches switch-opened", func(*Step) {
		n.Freeze("the sidecar", n.Sidecar, time.Minute)
		machine.After(time.Second, func() { n.PowerCycle(down) })
	})
	changeRole()
	frozen()
	n.c.Sleep(time.Second)
}

// switchUnanswered runs a switchover whose outcome the command may not learn.
func (n *Node) switchUnanswered(to *Node) {
	_, _ = n.Resilver("switch", to.Name)
}

func TestNewPrimaryThatIsBehindIsReplaced(t *testing.T) {
	crash := func(db1, _ *Node) { db1.KillServer(2 * failoverAfter) }
	inParallel(t)
	for name, test := range map[string]struct {
		changeRole func(db1, db2 *Node)
		down       time.Duration
	}{
		"in a failover":         {crash, time.Second},
		"in a switchover":       {(*Node).switchUnanswered, time.Second},
		"back after a failover": {(*Node).switchUnanswered, 4 * failoverAfter},
	} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, failoverSetup("", Managed), func(c *Cluster) {
				db1, db2, _ := c.firstThree()
				db2.crashInPromotion(test.down, func() { test.changeRole(db1, db2) })
				c.AwaitNewPrimary(db2, restartWait)
				c.AwaitHealthy()
			})
		})
	}
}

func TestNewPrimaryThatIsBehindWaitsForAnOperator(t *testing.T) {
	inParallel(t)
	for name, decide := range map[string]func(db2 *Node){
		"switch": func(db2 *Node) { db2.Switch("db3") },
		"accept": func(db2 *Node) {
			db2.c.excuseLoss("an operator accepts that")
			db2.c.SkipDataCheck()
			db2.MustRun("accept", "db2")
			db2.AwaitWritable(restartWait)
		},
	} {
		subScenario(t, name, withoutAutomaticFailover(mysqlsim.MySQL), func(c *Cluster) {
			db1, db2, _ := c.firstThree()
			db2.crashInPromotion(time.Second, func() { db1.switchUnanswered(db2) })
			c.ExpectNoWritable(restartWait, c.Nodes...)
			c.ExpectText(db2.Condition(state.PrimaryBehind).Hint(), "`resilver switch db", "`resilver accept db2`")
			db2.MustRefuse("open")

			decide(db2)
			if c.Primary() != db2 {
				c.AwaitHealthy()
			}
		})
	}
}

func TestPrimaryThatIsBehindWaitsForAnOperator(t *testing.T) {
	onBothEngines(t, withoutAutomaticFailover(""), func(c *Cluster) {
		db1 := c.Node("db1")
		db1.crashLosingRows(2 * time.Second)
		c.ExpectNoWritable(2*restartWait, c.Nodes...)
		c.ExpectText(db1.Condition(state.PrimaryBehind).Hint(), "`resilver switch db2`")

		db1.MustRefuse("open")
		db1.Switch("db2")
		c.AwaitHealthy()
	})
}

// With policy.open_primary: never nothing checks the primary before the operator asks.
func TestSwitchoverFromAPrimaryThatStaysReadOnly(t *testing.T) {
	setup := withoutAutomaticFailover(mysqlsim.MySQL)
	setup.Config = append(setup.Config, "policy.open_primary: never")
	scenario(t, setup, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.crashLosingRows(2 * time.Second)
		c.ExpectNoWritable(15*time.Second, c.Nodes...)

		db1.Switch("db2")
		c.AwaitHealthy()
	})
}

func TestCrashedPrimaryHandsOverToAReplicaThatHasNotCrashed(t *testing.T) {
	const soon = 7 * time.Second
	inParallel(t)
	for name, test := range map[string]struct {
		relaxed int // how many servers, from db1 on, are unverified after a crash
		inject  func(db2, db3 *Node)
		primary string
		within  time.Duration
	}{
		"no replica has crashed":        {3, func(_, _ *Node) {}, "db2", soon},
		"one replica has crashed too":   {3, func(db2, _ *Node) { db2.KillServer(time.Second) }, "db3", soon},
		"all have crashed":              {3, func(db2, db3 *Node) { db2.KillServer(time.Second); db3.KillServer(time.Second) }, "db1", soon},
		"the sound replica starts late": {2, func(db2, db3 *Node) { db2.KillServer(time.Second); db3.KillServer(15 * time.Second) }, "db3", 15*time.Second + soon},
		"the sound replica stays down":  {2, func(db2, db3 *Node) { db2.KillServer(time.Second); db3.KillServer(time.Hour) }, "db1", restartWait + soon},
		"no quorum of servers":          {1, func(db2, db3 *Node) { db2.KillServer(time.Hour); db3.KillServer(time.Hour) }, "", 2 * restartWait},
		"a pause":                       {1, func(db2, _ *Node) { db2.c.pauseAutomation() }, "db1", soon},
	} {
		subScenario(t, name, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
			db1, db2, db3 := c.firstThree()
			c.SkipDataCheck()
			c.relaxDurability(c.Nodes[:test.relaxed]...)
			c.IdleClients(3 * time.Second) // so that no server is ahead
			c.Sleep(time.Second)
			test.inject(db2, db3)
			db1.KillServer(2 * time.Second)

			if test.primary == "" {
				c.ExpectNoWritable(test.within, c.Nodes...)
			} else {
				c.Node(test.primary).AwaitWritable(test.within)
			}
		})
	}
}

// The primary loses the answers of the other sidecars while it hands over. It must not become writable beside its
// successor.
func TestHandOverSurvivesLostMessages(t *testing.T) {
	inParallel(t)
	for at := 1; at <= 8; at++ {
		subScenario(t, fmt.Sprint("step ", at), failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
			db1 := c.Node("db1")
			c.relaxDurability(db1)
			db1.KillServer(2 * time.Second)
			steps := 0
			c.OnStep = func(step *Step) {
				if _, up := db1.Server(); up && step.Node == db1 {
					if steps++; steps == at {
						db1.Partition(db1.Others(), Incoming, 15*time.Second, peerPort)
					}
				}
			}

			c.Sleep(2 * failoverAfter)
			c.Expect(steps >= at, "db1 has taken only %d steps", steps)
			c.AwaitHealthy()
		})
	}
}

func TestCrashedPrimaryKeepsItsRoleWithoutFailover(t *testing.T) {
	scenario(t, withoutAutomaticFailover(mysqlsim.MariaDB), func(c *Cluster) {
		db1 := c.Node("db1")
		c.relaxDurability(db1)
		db1.KillServer(2 * time.Second)
		db1.AwaitWritable(5 * time.Second)
	})
}

func TestErrantReplicaDoesNotDelayARestartedPrimary(t *testing.T) {
	onBothEngines(t, withoutAutomaticFailover(""), func(c *Cluster) {
		db1, _, db3 := c.firstThree()
		db3.WriteErrant()
		db1.KillServer(2 * time.Second)
		db1.AwaitWritable(5 * time.Second)
		c.SkipDataCheck()
	})
}

func TestFailoverPrefersAReplicaThatHasNotCrashed(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		c.relaxDurability(db2)
		db2.KillServer(time.Second)
		db1.destroy()
		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db3)
	})
}

func TestStaleReplicasNeedAnOperator(t *testing.T) {
	stopReceiving := func(c *Cluster, d time.Duration) {
		c.Sleep(failoverAfter) // so that the replicas know the primary's earlier positions
		for _, n := range c.Nodes[1:] {
			c.must(n.SQL("STOP REPLICA IO_THREAD"))
		}
		c.Sleep(d)
		c.Node("db1").destroy()
	}

	inParallel(t)
	subScenario(t, "3 s", failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		stopReceiving(c, 3*time.Second)
		c.AwaitNewPrimary(c.Node("db1"), 2*failoverAfter)
	})
	subScenario(t, "20 s", failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		stopReceiving(c, 20*time.Second)
		c.ExpectNoWritable(3*failoverAfter, c.Nodes...)
		failover := c.Node("db2").Switch("--lose").Failover
		c.Expect(failover != nil && failover.MissingGTIDs != "", "the command reports %+v", failover)
	})
}
