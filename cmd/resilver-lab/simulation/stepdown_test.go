//go:build simulation

package simulation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// stallAfter is policy.failover_after_stall.
const stallAfter = 30 * time.Second

// timeToNotice is how long the sidecars may need to find that a port is blocked, which takes several timeouts.
const timeToNotice = 15 * time.Second

func steppingDown(setup Setup) Setup {
	setup.Config = append(setup.Config, fmt.Sprint("policy.failover_after_stall: ", stallAfter))
	return setup
}

func (n *Node) hangDataDisk(d time.Duration) {
	n.c.note("the datadir's disk on %s hangs for %s", n, d)
	n.DataDisk.Hang(d)
}

// blockSQLPort cuts the other servers off. Clients keep writing, as local ones would.
func (n *Node) blockSQLPort(d time.Duration) { n.Partition(n.Others(), Both, d, sqlPort) }

func (n *Node) blockPeerPort(d time.Duration) { n.Partition(n.Others(), Both, d, peerPort) }

// setsReadOnly is the step at which a sidecar of MySQL fences its server.
const setsReadOnly = "sends SET GLOBAL super_read_only"

func TestImpairedPrimaryStepsDown(t *testing.T) {
	inParallel(t)
	for cause, impair := range map[string]func(*Node, time.Duration){
		"the disk of db1":     (*Node).hangDataDisk,
		"the SQL port of db1": (*Node).blockSQLPort,
	} {
		for kind, setup := range map[string]Setup{
			"mysql":    failoverSetup(mysqlsim.MySQL, OptionFiles),
			"mariadb":  failoverSetup(mysqlsim.MariaDB, OptionFiles),
			"two acks": withTwoAcks(),
		} {
			subScenario(t, cause+", "+kind, steppingDown(setup), func(c *Cluster) {
				db1 := c.Node("db1")
				impair(db1, time.Minute)
				failover := c.expectReplacement(db1, stallAfter-time.Second, stallAfter+timeToNotice).LastFailover()
				c.ExpectText(failover.CauseMessage, cause)
				c.Expect(failover.Lossless, "the status says: %s", failover.DataLossMessage)
				c.AwaitHealthy()
			})
		}
	}
}

// The replicas also get there first if a step-down takes longer than the lease.
func TestFailoverOfAnImpairedPrimaryCountsTheWholeOutage(t *testing.T) {
	scenario(t, steppingDown(failoverSetup(mysqlsim.MySQL, OptionFiles)), func(c *Cluster) {
		db1, began := c.Node("db1"), machine.Now()
		c.SkipDataCheck()
		db1.hangDataDisk(time.Hour)
		c.Sleep(stallAfter - 10*time.Second)
		db1.KillServer(time.Hour)

		next := c.AwaitNewPrimary(db1, 2*failoverAfter)
		failover, waited := next.LastFailover(), next.madeWritableAt.Sub(began).Seconds()
		c.ExpectText(failover.CauseMessage, "the disk of db1")
		c.Expect(waited-3 <= failover.WriteDowntimeSeconds && failover.WriteDowntimeSeconds <= waited+3,
			"clients waited for %.1f s, but the status says %.1f s", waited, failover.WriteDowntimeSeconds)
	})
}

// A primary keeps reporting its last commits while its disk hangs. They must not age meanwhile.
func TestHungDiskDoesNotMakeReplicasStale(t *testing.T) {
	inParallel(t)
	for layout, arbiter := range map[string]bool{"three servers": false, "an arbiter": true} {
		for end, fail := range map[string]func(*Node, time.Duration){"mysqld hangs": (*Node).hangServer, "the host dies": (*Node).PowerCycle} {
			for _, behind := range []time.Duration{time.Second, 12 * time.Second} {
				setup := steppingDown(failoverSetup(mysqlsim.MySQL, Asynchronous))
				if arbiter {
					setup.Servers, setup.Arbiter = 2, true
				}
				subScenario(t, fmt.Sprint(layout, ", ", end, ", ", behind, " behind"), setup, func(c *Cluster) {
					db1, db2 := c.Node("db1"), c.Node("db2")
					c.SkipDataCheck()
					db1.blockSQLPort(time.Hour)
					c.Sleep(behind)
					db1.hangDataDisk(time.Hour)
					c.Sleep(stallAfter - 10*time.Second)
					fail(db1, time.Hour)

					if behind > 10*time.Second {
						c.ExpectNoWritable(3*failoverAfter, db2)
						c.ExpectText(db2.Condition(state.FailoverBlocked).Object, "fallen behind")
						return
					}
					failover := c.AwaitNewPrimary(db1, 3*failoverAfter).LastFailover()
					c.Expect(!failover.Lossless, "the status says: %s", failover.DataLossMessage)
				})
			}
		}
	}
}

// The primary must not even be fenced, and must report why it does not step down.
func TestImpairedPrimaryKeepsItsRole(t *testing.T) {
	const lasts = 2*stallAfter + failoverAfter
	inParallel(t)
	for name, test := range map[string]struct {
		inject func(db1, db2, db3 *Node)
		reason string
	}{
		"it recovers in time": {func(db1, _, _ *Node) { db1.hangDataDisk(stallAfter - 2*time.Second) }, ""},
		"every disk hangs": {func(db1, db2, db3 *Node) {
			db1.hangDataDisk(lasts)
			db2.hangDataDisk(lasts)
			db3.hangDataDisk(lasts)
		}, "completes no writes"},
		"the disks of the replicas return first": {func(db1, db2, db3 *Node) {
			db1.hangDataDisk(lasts + failoverAfter)
			db2.hangDataDisk(lasts)
			db3.hangDataDisk(lasts)
		}, "completes no writes"},
		"every port is blocked":    {func(db1, db2, _ *Node) { db1.blockSQLPort(lasts); db2.blockSQLPort(lasts) }, "no other node can connect"},
		"a pause":                  {func(db1, _, _ *Node) { db1.c.pauseAutomation(); db1.hangDataDisk(lasts) }, "paused"},
		"commits reach no replica": {func(db1, _, _ *Node) { db1.blockSQLPort(lasts) }, "fallen behind"},
		"its sidecar has forgotten their age": {func(db1, _, _ *Node) {
			db1.blockSQLPort(lasts)
			machine.After(stallAfter/2, func() {
				db1.c.IdleClients(lasts - stallAfter/2)
				db1.KillSidecar(time.Second)
			})
		}, "fallen behind"},
	} {
		subScenario(t, name, steppingDown(failoverSetup(mysqlsim.MySQL, Asynchronous)), func(c *Cluster) {
			db1, db2, db3 := c.firstThree()
			began := machine.Now()
			test.inject(db1, db2, db3)
			c.Sleep(2 * stallAfter)
			c.ExpectText(db1.Condition(state.FailoverBlocked).Object, test.reason)
			if test.reason == "paused" {
				c.Sleep(lasts - 2*stallAfter + 5*time.Second)
				db1.MustRun("resume")
			}

			c.expectPrimary(c.AwaitHealthy(), db1)
			c.Expect(db1.madeWritableAt.Before(began), "db1 was fenced")
		})
	}
}

func TestSelfFencedPrimaryIsReplaced(t *testing.T) {
	onBothEngines(t, failoverSetup("", OptionFiles), func(c *Cluster) {
		db1 := c.Node("db1")
		db1.blockPeerPort(30 * time.Second)
		failover := c.expectReplacement(db1, 0, 2*failoverAfter).LastFailover()
		c.ExpectText(failover.CauseMessage, "fenced itself")
		c.Expect(failover.Lossless, "the status says: %s", failover.DataLossMessage)
		c.AwaitHealthy()
	})
}

// The replicas' sidecars cannot log in to read the primary's read_only.
func TestFencingWithoutEvidenceNeedsAnOverride(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.alterReplicationAccount("LOCK")
		db1.blockPeerPort(45 * time.Second)
		c.ExpectNoWritable(3*failoverAfter, db2, db3)

		db2.Switch("--override", "fenced")
		db1.alterReplicationAccount("UNLOCK")
		c.AwaitHealthy()
	})
}

// Not even the override replaces a primary that is evidently writable.
func TestUnfencedPrimaryIsNotReplaced(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		const outage = 45 * time.Second
		db1, db2, _ := c.firstThree()
		db1.blockPeerPort(outage)
		db1.KillSidecar(outage)
		db1.freezeFence(outage)
		c.Sleep(2 * failoverAfter)

		db2.MustRefuse("switch", "--override", "fenced")
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

// Whichever server is the primary keeps crashing.
func TestCrashLoopMovesTheRoleOncePerNode(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
		var primaries []string
		for range 9 {
			primaries = append(primaries, c.Primary().Name)
			c.Primary().KillServer(2 * time.Second)
			c.Sleep(25 * time.Second)
		}
		got, want := strings.Join(append(primaries, c.Primary().Name), " "), "db1 db1 db1 db2 db2 db2 db3 db3 db3 db3"
		c.Expect(got == want, "the primaries were %s, not %s", got, want)
	})
}

func TestImpairedPrimaryDoesNotHandBackToNodesThatHaveFailed(t *testing.T) {
	setup := steppingDown(failoverSetup(mysqlsim.MySQL, OptionFiles))
	setup.NodeConfig = map[string][]string{"db2": {"node.priority: 2"}, "db3": {"node.priority: 1"}}
	scenario(t, setup, func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.PowerCycle(15 * time.Second)
		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db2)
		c.AwaitHealthy()
		db2.PowerCycle(15 * time.Second)
		c.expectPrimary(c.AwaitNewPrimary(db2, 2*failoverAfter), db3)
		c.AwaitHealthy()

		db3.hangDataDisk(2 * stallAfter)
		c.ExpectNoWritable(2*stallAfter-5*time.Second, db1, db2)
		c.ExpectText(db3.Condition(state.FailoverBlocked).Object, "does not get the role back")
		c.expectPrimary(c.AwaitHealthy(), db3)
	})
}

// There is neither semi-sync nor a lease, so only the primary's final position can show that nothing is lost.
func TestForcedSwitchoverLosesNothingWithoutLose(t *testing.T) {
	const outage = 30 * time.Second
	unreplicated := func(db1 *Node) { db1.blockSQLPort(outage + timeToNotice); db1.c.Sleep(timeToNotice) }
	freezes := func(db1 *Node) { db1.AtStep(setsReadOnly, func(*Step) { db1.Freeze("mysqld", db1.Mysqld, outage) }) }

	inParallel(t)
	for name, test := range map[string]struct {
		before         func(db1 *Node)
		lose, promotes bool
	}{
		"a healthy primary":                {func(*Node) {}, false, true},
		"unreplicated commits":             {unreplicated, false, false},
		"unreplicated commits with --lose": {unreplicated, true, true},
		"a hung disk":                      {func(db1 *Node) { db1.hangDataDisk(outage) }, false, true},
		"a hung disk that returns during the fencing": {func(db1 *Node) {
			db1.hangDataDisk(5 * time.Second)
			db1.blockSQLPort(outage)
		}, false, false},
		"an unknown final position":             {freezes, false, false},
		"an unknown final position with --lose": {freezes, true, true},
	} {
		setup := failoverSetup(mysqlsim.MySQL, Asynchronous)
		setup.Failover = false
		subScenario(t, name, setup, func(c *Cluster) {
			db1 := c.Node("db1")
			test.before(db1)
			c.Sleep(2 * time.Second)
			if test.lose {
				c.IdleClients(outage)
				c.Sleep(clientPause)
				c.excuseLoss("an operator accepts that")
			}

			_, err := db1.Resilver("switch", "--force", fmt.Sprint("--lose=", test.lose))
			c.Expect((err == nil) == test.promotes, "the command has ended with %v", err)
			primary := c.AwaitHealthy()
			c.Expect((primary != db1) == test.promotes, "the primary is %s", primary)
			c.awaitLease(false)
		})
	}
}

// Without semi-sync, the last commits are unknown.
func TestForceOnADeadPrimaryNeedsLose(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		db1.MustRun("pause", "--reason", "maintenance", "--for", "1m")
		db1.PowerCycle(30 * time.Second)
		c.Sleep(failoverAfter)

		c.ExpectText(db2.MustRefuse("switch", "--force"), "refused by 1 guard: acknowledged", "--lose")
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

// The old primary's sidecar stalls until the replicas have replaced it. It must not then depose its successor.
func TestForceAfterAnotherFailover(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		db1.AtStep(setsReadOnly, func(*Step) {
			db1.Freeze("the sidecar", db1.Sidecar, 2*failoverAfter)
			db1.Freeze("mysqld", db1.Mysqld, 3*failoverAfter)
		})

		db1.MustRefuse("switch", "--force")
		c.expectPrimary(c.Primary(), db2)
		promotedAt := db2.madeWritableAt
		c.expectPrimary(c.AwaitHealthy(), db2)
		c.Expect(db2.madeWritableAt.Equal(promotedAt), "db2 was fenced")
	})
}
