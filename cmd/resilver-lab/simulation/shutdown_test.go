//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/mysqlsim"
)

// switchingOnShutdown returns a cluster with automatic failover and policy.switchover_on_shutdown. Two servers get an arbiter.
func switchingOnShutdown(servers int, semiSync SemiSync) Setup {
	return Setup{
		Engine: mysqlsim.MySQL, Servers: servers, Arbiter: servers == 2, SemiSync: semiSync, Failover: true,
		Config: []string{"policy.switchover_on_shutdown: true"},
	}
}

// shutDownHost stops mysqld's service, then powers the host off, and boots it after d.
func (n *Node) shutDownHost(d time.Duration) {
	if supervisor := n.Supervisor; supervisor.Alive() {
		n.StopService(0)
		supervisor.Wait()
	}
	n.PowerCycle(d)
}

// announceStop does what a service manager does before it stops mysqld, but stops nothing.
func (n *Node) announceStop() (result model.ShutdownResult) {
	n.c.note("the service manager on %s announces a stop", n)
	n.Spawn([]string{"before-stop"}, func(ctx context.Context) int {
		client, err := admin.Dial(n.adminSocket())
		if err == nil {
			result, err = client.PrepareShutdown(ctx)
		}
		n.c.must(err)
		return 0
	}).Wait()
	return result
}

func TestShutdownKeepsWritesRunning(t *testing.T) {
	inParallel(t)
	for name, setup := range map[string]Setup{
		"arbiter": switchingOnShutdown(2, Managed),
		"auto":    switchingOnShutdown(3, Managed),
		"strict":  switchingOnShutdown(3, Strict),
		"five":    switchingOnShutdown(5, Strict),
	} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, setup, func(c *Cluster) {
				began := machine.Now()
				db1 := c.Node("db1")
				c.Node("db2").shutDownHost(15 * time.Second)
				c.Sleep(15 * time.Second)
				c.Expect(c.AwaitHealthy() == db1, "the shutdown of a replica has changed the primary")
				c.Sleep(5 * time.Second)

				db1.shutDownHost(15 * time.Second)
				c.Expect(c.Primary() != db1, "db1 was stopped without a switchover")
				c.Sleep(15 * time.Second)
				primary := c.AwaitHealthy()
				c.ExpectDowntime(began, 2*time.Second)
				c.Expect(len(primary.Status().RecentFailovers) == 0, "there was a failover")
			})
		})
	}
}

func TestShutdownOfAPausedReplicaKeepsWritesRunning(t *testing.T) {
	scenario(t, switchingOnShutdown(2, Managed), func(c *Cluster) {
		began, db2 := machine.Now(), c.Node("db2")
		db2.MustRun("pause", "--node", "db2", "--reason", "maintenance")
		db2.shutDownHost(15 * time.Second)
		c.Sleep(30 * time.Second)
		c.ExpectDowntime(began, 2*time.Second)
	})
}

// A busy host takes seconds between the announcement and the stop.
func TestStoppingReplicaDoesNotStartToAcknowledge(t *testing.T) {
	onBothEngines(t, switchingOnShutdown(2, Managed), func(c *Cluster) {
		began, db1, db2 := machine.Now(), c.Node("db1"), c.Node("db2")
		db2.shutDownHost(5 * time.Second)
		db2.CutReplication(db1, 20*time.Second)
		c.Sleep(18 * time.Second)

		db2.announceStop()
		c.Sleep(25 * time.Second)
		db2.PowerCycle(30 * time.Second)
		c.Sleep(20 * time.Second)
		c.ExpectDowntime(began, 2*time.Second)
	})
}

func TestStoppingReplicaLeavesSemiSyncAlthoughThePrimaryIsSlow(t *testing.T) {
	onBothEngines(t, switchingOnShutdown(2, Managed), func(c *Cluster) {
		began, db1, db2 := machine.Now(), c.Node("db1"), c.Node("db2")
		db1.Freeze("sidecar", db1.Sidecar, 5500*time.Millisecond)
		db2.announceStop()
		c.Sleep(2 * time.Second)
		db2.PowerCycle(30 * time.Second)
		c.Sleep(20 * time.Second)
		c.ExpectDowntime(began, 2*time.Second)
	})
}

func TestShutdownChoosesAnEligibleReplica(t *testing.T) {
	inParallel(t)
	for name, disqualify := range map[string]func(*Node){
		"paused":   func(n *Node) { n.MustRun("pause", "--node", n.Name, "--reason", "maintenance") },
		"stopping": func(n *Node) { n.announceStop() },
		"dead": func(n *Node) {
			n.PowerCycle(time.Hour)
			n.c.Await("there is another Raft leader", 20*time.Second, func() string {
				if leader := n.c.Primary().Status().Leader; leader == "" || leader == n.Name {
					return "there is none"
				}
				return ""
			})
		},
		"frozen": func(n *Node) { n.Freeze("mysqld", n.Mysqld, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, switchingOnShutdown(3, Managed), func(c *Cluster) {
				c.SkipDataCheck()
				disqualify(c.Node("db2"))
				result := c.Node("db1").announceStop()
				c.Expect(result.Switchover != nil && c.Primary().Name == "db3", "the primary is %s: %+v", c.Primary(), result)
			})
		})
	}
}

func TestShutdownWithoutSwitchoverSaysWhy(t *testing.T) {
	inParallel(t)
	onReplicas := func(fault func(*Node, time.Duration)) func(*Node) {
		return func(db1 *Node) {
			for _, n := range db1.Others() {
				fault(n, time.Minute)
			}
		}
	}

	for name, test := range map[string]struct {
		reason  string
		prevent func(db1 *Node)
	}{
		"a paused cluster": {"paused by", func(db1 *Node) { db1.MustRun("pause", "--reason", "maintenance") }},
		"a paused primary": {"paused by", func(db1 *Node) { db1.MustRun("pause", "--node", "db1", "--reason", "maintenance") }},
		"no quorum":        {"quorum", onReplicas((*Node).KillSidecar)},
		"no replica":       {"db3", onReplicas((*Node).KillServer)},
		"a rebuild":        {"db3 is in the critical phase", func(db1 *Node) { db1.c.Node("db3").beginSlowRebuild() }},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, switchingOnShutdown(3, Managed), func(c *Cluster) {
				c.SkipDataCheck()
				db1 := c.Node("db1")
				c.Sleep(5 * time.Second) // just after a role change, a refused switchover is tried again
				test.prevent(db1)

				began := machine.Now()
				c.ExpectText(db1.announceStop().Reason, test.reason)
				took := machine.Now().Sub(began)
				c.Expect(took <= 4*time.Second && c.Primary() == db1, "after %s, the primary is %s", took, c.Primary())
			})
		})
	}
}

// A test rebuild, like a backup, disqualifies its node for an operator's switchover, but not for a shutdown.
func TestShutdownDuringATestRebuild(t *testing.T) {
	scenario(t, switchingOnShutdown(2, Managed), func(c *Cluster) {
		c.SkipDataCheck()
		db1, db2 := c.Node("db1"), c.Node("db2")
		go func() { _, _ = db2.Resilver("drill") }()
		c.Sleep(3 * time.Second)
		c.Expect(db1.Status().Lease != nil, "the test rebuild is not running")

		c.Expect(len(db1.failedChecks()) > 0, "an operator's switchover does not wait for it")
		result := db1.announceStop()
		c.Expect(result.Switchover != nil && c.Primary() == db2, "the primary is %s: %+v", c.Primary(), result)
	})
}

func TestCancelledStopLeavesNoTrace(t *testing.T) {
	scenario(t, switchingOnShutdown(3, Managed), func(c *Cluster) {
		c.Node("db2").announceStop()
		c.AwaitSemiSync(time.Second, "db3", 1)
		c.AwaitSemiSync(90*time.Second, "db2 db3", 1)
		c.Node("db1").Switch("db2")
	})
}

// One server must end up writable with every acknowledged write, however the stops and starts overlap.
func TestShutdownOfAllNodes(t *testing.T) {
	inParallel(t)
	for i, spread := range []time.Duration{time.Millisecond, 200 * time.Millisecond, 2 * time.Second, 20 * time.Second} {
		setup := []Setup{switchingOnShutdown(3, Strict), switchingOnShutdown(2, Managed), switchingOnShutdown(3, Managed)}[i%3]
		t.Run(fmt.Sprint(spread), func(t *testing.T) {
			onBothEngines(t, setup, func(c *Cluster) {
				var stops sync.WaitGroup
				for _, n := range c.Members {
					stops.Go(func() {
						time.Sleep(c.between(0, spread))
						n.shutDownHost(time.Minute + c.between(0, spread))
					})
				}
				stops.Wait()
				c.AwaitHealthy()
			})
		})
	}
}

func TestStoppedServiceIsNotReportedAsACrash(t *testing.T) {
	inParallel(t)
	for name, commitsWait := range map[string]bool{"busy": false, "commits wait": true} {
		t.Run(name, func(t *testing.T) {
			setup := Setup{Servers: 3, SemiSync: Strict, Failover: true, Config: []string{"policy.switchover_on_shutdown: false"}}
			onBothEngines(t, setup, func(c *Cluster) {
				db1, db2, db3 := c.firstThree()
				if commitsWait {
					db2.CutReplication(db1, 5*time.Second)
					db3.CutReplication(db1, 5*time.Second)
					c.Sleep(2 * time.Second)
				}
				db1.StopService(time.Minute)
				next := c.AwaitNewPrimary(db1, 30*time.Second)
				c.Sleep(2 * time.Second)

				failover := next.LastFailover()
				c.ExpectText(failover.CauseMessage, "was shut down")
				c.Expect(failover.Lossless || !commitsWait, "the status says: %s", failover.DataLossMessage)
			})
		})
	}
}
