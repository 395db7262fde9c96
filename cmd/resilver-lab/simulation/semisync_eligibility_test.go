//go:build simulation

package simulation

import (
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/mysql/mysqlsim"
)

// applierGrace is how long docs/semi-sync.md lets a replica acknowledge while it cannot apply.
const applierGrace = 30 * time.Second

// applierFaults each keep a replica from applying for d.
var applierFaults = map[string]func(n *Node, d time.Duration){
	"blocked": (*Node).LockForDump,
	"stopped": func(n *Node, d time.Duration) {
		n.c.must(n.SQL(n.c.Say("STOP REPLICA SQL_THREAD")))
		machine.After(d, func() { _ = n.SQL(n.c.Say("START REPLICA SQL_THREAD")) })
	},
	"disk full": func(n *Node, d time.Duration) {
		n.c.note("the datadir of %s is full for %s", n, d)
		n.DataDisk.Fill(d)
	},
}

// withUnfitReplica runs a scenario on both engines, once db2 has left semi-sync because of a fault that lasts for d.
func withUnfitReplica(t *testing.T, fault string, mode SemiSync, d time.Duration, test func(c *Cluster)) {
	t.Helper()
	t.Run(fault, func(t *testing.T) {
		onBothEngines(t, semiSyncCluster(3, mode), func(c *Cluster) {
			applierFaults[fault](c.Node("db2"), d)
			c.AwaitSemiSync(applierGrace+12*time.Second, "db3", 1)
			test(c)
		})
	})
}

func TestUnfitReplicaDoesNotBlockFailover(t *testing.T) {
	inParallel(t)
	for fault := range applierFaults {
		withUnfitReplica(t, fault, Strict, time.Hour, func(c *Cluster) {
			c.Node("db3").CutReplication(c.Node("db1"), 3*time.Second) // so that db2 has received more
			c.Sleep(2 * time.Second)
			c.killPrimaryForGood(true)

			if fault != "disk full" {
				c.AwaitSemiSync(15*time.Second, "db2", 1)
				c.AwaitNewPrimary(c.Node("db1"), 5*time.Second)
			}
		})
	}
}

func TestUnfitReplicaReturnsAfterRecovery(t *testing.T) {
	inParallel(t)
	for fault := range applierFaults {
		withUnfitReplica(t, fault, Managed, time.Minute, func(c *Cluster) {
			c.Node("db2").KillSidecar(time.Second)
			c.Sleep(10 * time.Second)
			c.AwaitSemiSync(0, "db3", 1)
			c.AwaitSemiSync(time.Minute, "db2 db3", 1)
			c.AwaitHealthy()
		})
	}
}

func TestUnfitReplicaIsTheLastResort(t *testing.T) {
	inParallel(t)
	for _, fault := range []string{"blocked", "stopped"} {
		withUnfitReplica(t, fault, Managed, time.Hour, func(c *Cluster) {
			c.SkipDataCheck()
			db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
			protectedSince := db1.Status().SemiSync.Since
			applied := len(db2.server.Rows())

			db3.KillServer(10 * time.Second)
			c.AwaitSemiSync(4*time.Second, "db2", 1)
			c.ExpectCommits(true)
			c.AwaitSemiSync(25*time.Second, "db3", 1)

			db3.PowerCycle(20 * time.Second)
			c.AwaitSemiSync(8*time.Second, "db2 db3", 1)
			c.Sleep(4 * time.Second) // resilver has to release the commits that were already waiting
			c.ExpectCommits(true)
			c.AwaitSemiSync(time.Minute, "db3", 1)

			shown := db1.Status().SemiSync
			c.Expect(shown.Is(admin.SemiSyncProtected) && shown.Since.Equal(protectedSince.Time), "writes were unprotected: %+v", shown)
			c.Expect(len(db2.server.Rows()) == applied, "db2 applies again")
		})
	}
}

func TestShortLockWaitDoesNotMakeAReplicaLeave(t *testing.T) {
	onBothEngines(t, semiSyncCluster(3, Managed), func(c *Cluster) {
		c.Node("db2").LockForDump(applierGrace - time.Second)
		for second := range 45 {
			c.Sleep(time.Second)
			c.AwaitSemiSync(0, "db2 db3", 1)
			if second == 24 {
				c.ExpectText(c.Primary().Status().Verdict.Failover, "had reached only db2")
			}
		}
	})
}

// The only replica restarts with a stopped SQL thread, and has to discard its new relay log to acknowledge again.
func TestRefetchingReplicaBlocksFailover(t *testing.T) {
	setup := semiSyncCluster(2, Managed)
	setup.Engine = mysqlsim.MariaDB
	scenario(t, setup, func(c *Cluster) {
		db1, db2 := c.Node("db1"), c.Node("db2")
		db2.LockForDump(time.Hour)
		c.Sleep(5 * time.Second)
		db2.KillServer(2 * time.Second)
		db2.Partition([]*Node{db1}, Both, time.Minute, sqlPort)
		c.Sleep(6 * time.Second)
		db1.Isolate(time.Minute)

		c.ExpectNoWritable(50*time.Second, db2)
		c.AwaitHealthy()
	})
}

// db3 falls behind just as db2 is told to leave, so that only db2 has the last acknowledged commits.
func TestLeavingKeepsTheOnlyCopy(t *testing.T) {
	setup := semiSyncCluster(3, Strict)
	setup.Engine = mysqlsim.MariaDB
	scenario(t, setup, func(c *Cluster) {
		c.SkipDataCheck()
		db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
		applierFaults["stopped"](db2, time.Hour)
		db2.AtStep("sends STOP", func(*Step) {
			db3.CutReplication(db1, time.Minute)
			time.Sleep(clientPause)
		})()

		expectOnlyCopy := func() {
			st, _ := db2.Server()
			last := c.clients.writes[len(c.clients.writes)-1]
			c.Expect(!db3.server.HasRow(last.id), "db3 has the last commit too")
			c.Expect(!st.Channel.ReceiverRunning && len(db2.server.Rows())+st.Channel.Unapplied >= len(c.clients.writes),
				"db2 has not kept its relay log: %+v", st.Channel)
		}
		c.Sleep(2 * time.Second)
		expectOnlyCopy()
		db2.MustRefuse("restart")
		db2.KillSidecar(time.Second)
		c.Sleep(5 * time.Second)
		expectOnlyCopy()

		c.AwaitSemiSync(2*time.Minute, "db3", 1)
		c.Sleep(time.Minute) // after blocked commits, it is the last resort for a while
		c.AwaitSemiSync(time.Minute, "db3", 1)
		c.Sleep(5 * time.Second)
		st, _ := db2.Server()
		c.Expect(st.Channel.Connected && !st.Channel.Acknowledges && !st.Channel.ApplierRunning, "db2 is left with %+v", st.Channel)
	})
}
