//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// semiSyncCluster returns a cluster of MySQL with automatic failover. Two servers get an arbiter.
func semiSyncCluster(servers int, semiSync SemiSync) Setup {
	return Setup{Engine: mysqlsim.MySQL, Servers: servers, Arbiter: servers == 2, SemiSync: semiSync, Failover: true}
}

// inBothModes runs a scenario with auto and with strict, each on both engines.
func inBothModes(t *testing.T, servers int, test func(c *Cluster)) {
	t.Helper()
	inParallel(t)
	for _, mode := range []SemiSync{Managed, Strict} {
		t.Run(string(mode), func(t *testing.T) { onBothEngines(t, semiSyncCluster(servers, mode), test) })
	}
}

// killPrimaryForGood kills db1's mysqld, and checks whether a replica is promoted in the usual time.
func (c *Cluster) killPrimaryForGood(wantFailover bool) {
	c.SkipDataCheck()
	db1 := c.Node("db1")
	db1.KillServer(time.Hour)
	if !wantFailover {
		c.ExpectNoWritable(40*time.Second, c.Nodes...)
		return
	}
	c.Await("a replica is promoted", 13*time.Second, func() string {
		if c.Primary() == db1 {
			return "none is"
		}
		return ""
	})
}

// setSemiSyncMode changes policy.semi_sync for the cluster. The checks then assume no semi-sync.
func (c *Cluster) setSemiSyncMode(mode string) {
	c.SemiSync = Asynchronous
	c.Primary().MustRun("config", "set", "policy.semi_sync="+mode)
}

// setModeInFile restarts the sidecar with another policy.semi_sync in its file, or none for "".
func (n *Node) setModeInFile(mode string) {
	lines := slices.DeleteFunc(n.config(), func(line string) bool { return strings.HasPrefix(line, "policy.semi_sync") })
	if mode != "" {
		lines = append(lines, "policy.semi_sync: "+mode)
	}
	n.c.writeFile(n.configFile(), 0o644, lines...)
	n.StopSidecar(0)
	n.c.Sleep(8 * time.Second)
}

func TestRemovedReplicaDoesNotBlockFailover(t *testing.T) {
	inBothModes(t, 3, func(c *Cluster) {
		c.Node("db2").KillServer(time.Hour)
		c.AwaitSemiSync(3*time.Second, "db3", 1)
		c.killPrimaryForGood(true)
		c.ExpectCommits(c.SemiSync == Managed)
	})
}

func TestUnconfirmedReplicaBlocksFailover(t *testing.T) {
	inParallel(t)
	for name, fault := range map[string]func(*Node){
		"dead host":     func(n *Node) { n.PowerCycle(time.Hour) },
		"frozen mysqld": func(n *Node) { n.Freeze("mysqld", n.Mysqld, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, semiSyncCluster(5, Managed), func(c *Cluster) {
				fault(c.Node("db5"))
				c.Sleep(30 * time.Second)
				c.killPrimaryForGood(c.Engine == mysqlsim.MySQL) // which has a second copy of each commit
			})
		})
	}
}

func TestOnlyAutoModeCommitsWithoutReplicas(t *testing.T) {
	test := func(c *Cluster) {
		db1 := c.Node("db1")
		for _, n := range c.Nodes[1:] {
			n.KillServer(25 * time.Second)
		}
		c.Sleep(5 * time.Second)
		c.ExpectCommits(false)
		c.Sleep(10 * time.Second)
		c.ExpectCommits(c.SemiSync == Managed)
		c.Expect(c.AwaitHealthy() == db1, "db1 is not the primary")
	}
	inParallel(t)
	t.Run("arbiter", func(t *testing.T) { onBothEngines(t, semiSyncCluster(2, Managed), test) })
	t.Run("three", func(t *testing.T) { inBothModes(t, 3, test) })
	t.Run("five", func(t *testing.T) { scenario(t, semiSyncCluster(5, Managed), test) })
}

func TestFailoverJustAfterProtectionHasReturnedIsLossless(t *testing.T) {
	scenario(t, semiSyncCluster(3, Managed), func(c *Cluster) {
		for _, n := range c.Nodes[1:] {
			n.KillServer(20 * time.Second)
		}
		c.Sleep(18 * time.Second)
		c.Expect(c.Primary().Status().SemiSync.Is(admin.SemiSyncUnprotected), "writes are not shown as unprotected")
		c.AwaitSemiSync(time.Minute, "db2 db3", 1)

		c.killPrimaryForGood(true)
		last := c.Primary().LastFailover()
		c.Expect(last.DataLoss == state.LossNone, "the failover is reported as %+v", last)
	})
}

func stopReceivers(c *Cluster) {
	for _, n := range c.Nodes[1:] {
		c.must(n.SQL(c.Say("STOP REPLICA IO_THREAD")))
	}
}

func TestUnprotectedPrimaryNeedsLose(t *testing.T) {
	scenario(t, semiSyncCluster(3, Managed), func(c *Cluster) {
		stopReceivers(c)
		c.Sleep(13 * time.Second)
		c.Expect(c.Primary().Status().SemiSync.Is(admin.SemiSyncUnprotected), "writes are not shown as unprotected")
		c.ExpectCommits(true)
		c.killPrimaryForGood(false)

		c.excuseLoss("an operator passes --lose")
		result := c.Node("db2").Switch("--lose")
		c.Expect(result.Failover != nil && !result.Failover.Lossless, "the failover is reported as %+v", result.Failover)
	})
}

// The voters still renew the primary lease, but no Raft entry can be stored.
func TestNothingIsLoweredWithoutRaft(t *testing.T) {
	scenario(t, semiSyncCluster(3, Managed), func(c *Cluster) {
		c.SkipDataCheck()
		for _, n := range c.Nodes[1:] {
			n.StateDisk.Hang(time.Hour)
		}
		stopReceivers(c)
		c.Sleep(time.Second)
		before := len(c.clients.writes)
		c.Sleep(time.Minute)
		c.Expect(len(c.clients.writes) == before, "clients have committed without a replica")
	})
}

func TestLastAcknowledgerIsRebuiltOnlyInAutoMode(t *testing.T) {
	inBothModes(t, 3, func(c *Cluster) {
		c.SkipDataCheck()
		c.Node("db3").KillServer(time.Hour)
		c.AwaitSemiSync(3*time.Second, "db2", 1)

		began := machine.Now()
		output, err := c.Node("db2").Resilver("rebuild", "--from", "db1", "--follow")
		c.Expect((err == nil) == (c.SemiSync == Managed), "the rebuild has ended with %v: %s", err, output)
		if err != nil {
			c.ExpectText(output, "strict")
		}
		c.AwaitSemiSync(10*time.Second, "db2", 1)
		c.ExpectDowntime(began, 2*time.Second)
	})
}

func TestInterruptedReconnectIsFinished(t *testing.T) {
	onBothEngines(t, semiSyncCluster(3, Managed), func(c *Cluster) {
		db2 := c.Node("db2")
		db2.KillServer(5 * time.Second)
		db2.AtStep("has run STOP", func(*Step) { db2.KillSidecar(time.Second) })()
		c.Await("db2 replicates again", 20*time.Second, c.whyNotHealthy)
		c.AwaitSemiSync(5*time.Second, "db2 db3", 1)
		c.Expect(db2.Acknowledges(c.Primary()), "db2 does not acknowledge")
	})
}

func TestForeignClientSuspendsFailover(t *testing.T) {
	scenario(t, semiSyncCluster(3, Strict), func(c *Cluster) {
		// This server has no sidecar, and is no member.
		foreign := &Node{Host: c.m.AddHost("foreign"), c: c}
		foreign.writeFiles()
		foreign.initializeServer()
		foreign.Spawn([]string{"mysqld"}, func(ctx context.Context) int {
			server, err := mysqlsim.Start(c.Engine, []string{
				"--defaults-file=" + foreign.optionFile(), "--server-id=99",
				"--plugin-load-add=semisync_replica.so", "--rpl-semi-sync-replica-enabled=ON",
			}, mysqlsim.Hooks{})
			if c.must(err); err != nil {
				return 1
			}
			return serve(ctx, server)
		})
		c.Sleep(time.Second)

		c.must(foreign.ReplicateFrom(c.Primary()))
		c.AwaitSemiSync(10*time.Second, "db2 db3", 0)
		c.ExpectCommits(true)

		c.must(foreign.SQL("STOP REPLICA"))
		c.AwaitSemiSync(5*time.Second, "db2 db3", 1)
	})
}

func TestOtherZonesAcknowledge(t *testing.T) {
	setup := semiSyncCluster(5, Managed)
	setup.Engine = mysqlsim.MariaDB
	setup.NodeConfig = map[string][]string{}
	for i, zone := range []string{"a", "a", "b", "b", "c"} {
		setup.NodeConfig[fmt.Sprint("db", i+1)] = []string{"node.zone: " + zone}
	}
	scenario(t, setup, func(c *Cluster) {
		c.AwaitSemiSync(10*time.Second, "db3 db4 db5", 1)
		c.Node("db2").PowerCycle(time.Hour)
		c.Sleep(15 * time.Second) // it may have been the Raft leader
		c.killPrimaryForGood(true)
	})
}

func expectSemiSyncOff(c *Cluster) {
	for _, n := range c.Nodes {
		st, _ := n.Server()
		c.Expect(!st.SemiSyncSource && !n.Acknowledges(c.Primary()), "semi-sync is on for %s", n)
	}
}

func TestSemiSyncFollowsAChangeOfMode(t *testing.T) {
	onBothEngines(t, semiSyncCluster(3, Asynchronous), func(c *Cluster) {
		began, db1, db3 := machine.Now(), c.Node("db1"), c.Node("db3")
		c.must(db3.SQL("SET GLOBAL sync_binlog = 0"))
		c.setSemiSyncMode("strict")
		c.Sleep(10 * time.Second)
		expectSemiSyncOff(c)
		c.Expect(db1.Status().SemiSync.Is(admin.SemiSyncInactive), "semi-sync is not shown as inactive")
		findings, _ := db1.Resilver("doctor")
		c.ExpectText(findings, "sync_binlog is 0 on db3")

		c.must(db3.SQL("SET GLOBAL sync_binlog = 1"))
		c.AwaitSemiSync(10*time.Second, "db2 db3", 1)

		c.setSemiSyncMode("manual")
		c.Sleep(10 * time.Second)
		expectSemiSyncOff(c)
		c.Expect(db1.Status().SemiSync == nil, "semi-sync is still managed")
		c.ExpectDowntime(began, 2*time.Second)
	})
}

// The primary's option file would start it writable, and without semi-sync.
func TestProtectionOutlastsTheLease(t *testing.T) {
	onBothEngines(t, semiSyncCluster(3, Strict), func(c *Cluster) {
		db1 := c.Node("db1")
		c.writeFile(db1.optionFile(), 0o644, append(db1.options(), "read_only=OFF")...)
		db1.MustRun("config", "set", "policy.failover=never")
		c.Sleep(10 * time.Second)
		c.Expect(db1.Status().FailoverSeconds == nil, "automatic failover is still active")
		db1.KillServer(time.Second)
		c.Sleep(5 * time.Second)
		c.AwaitSemiSync(10*time.Second, "db2 db3", 1)
		c.Await("clients commit", time.Minute, c.whyNotHealthy)

		c.setSemiSyncMode("manual")
		c.Sleep(10 * time.Second)
		db1.KillServer(time.Second)
		c.Sleep(10 * time.Second)
		c.ExpectCommits(true)
	})
}

func TestNodeWithoutASemiSyncSettingKeepsTheMode(t *testing.T) {
	scenario(t, semiSyncCluster(3, Strict), func(c *Cluster) {
		db2 := c.Node("db2")
		db2.setModeInFile("")
		db2.Switch("db2")
		c.Sleep(10 * time.Second)
		c.AwaitSemiSync(0, "db1 db3", 1)
	})
}

func TestOneConfigFileDoesNotChangeTheMode(t *testing.T) {
	scenario(t, semiSyncCluster(3, Managed), func(c *Cluster) {
		db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
		db2.setModeInFile("manual")
		db2.Switch("db2")
		c.Sleep(10 * time.Second)
		c.AwaitSemiSync(0, "db1 db3", 1)

		db1.setModeInFile("manual")
		db3.KillSidecar(20 * time.Second)
		for range 2 { // while db3's sidecar is down, and when it is back
			c.Sleep(15 * time.Second)
			c.AwaitSemiSync(0, "db1 db3", 1)
		}

		db3.setModeInFile("manual")
		c.Sleep(10 * time.Second)
		expectSemiSyncOff(c)
		c.Expect(db2.Status().SemiSync == nil, "all files say manual, but semi-sync is still managed")
	})
}

func TestDifferentModesAreAnObstacle(t *testing.T) {
	scenario(t, semiSyncCluster(3, Asynchronous), func(c *Cluster) {
		c.Node("db2").setModeInFile("manual")
		c.Node("db1").setModeInFile("strict")
		c.Sleep(10 * time.Second)
		expectSemiSyncOff(c)
		findings, _ := c.Node("db1").Resilver("doctor")
		c.ExpectText(findings, "is manual on db2")
	})
}

// The replicas receive every commit, but their acknowledgements are lost. resilver releases such commits itself.
func TestReleasedCommitsDoNotCountAsAcknowledged(t *testing.T) {
	setup := semiSyncCluster(3, Managed)
	setup.Engine = mysqlsim.MariaDB
	scenario(t, setup, func(c *Cluster) {
		for _, n := range c.Nodes[1:] {
			n.LoseAcknowledgements(45 * time.Second)
		}
		c.Sleep(20 * time.Second)
		for range 20 {
			c.AwaitSemiSync(0, "db2 db3", 0)
			c.Sleep(time.Second)
		}
		c.AwaitHealthy()
	})
}
