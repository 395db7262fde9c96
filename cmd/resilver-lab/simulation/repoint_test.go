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

// refuseRepointing makes the statements that change or remove the server's source fail for d.
func (n *Node) refuseRepointing(d time.Duration) {
	n.c.note("%s cannot change its source for %s", n, d)
	end := machine.Now().Add(d)
	n.c.OnStep = func(s *Step) {
		changesSource := strings.HasPrefix(s.Name, "sends CHANGE") || strings.HasPrefix(s.Name, "sends RESET")
		if s.Node == n && changesSource && machine.Now().Before(end) {
			s.Err = &mysqlsim.Error{Number: 1021, Message: "Disk full"}
		}
	}
}

// suspendPrimary suspends db1 for d, when db3 is behind so that another replica is promoted.
func suspendPrimary(c *Cluster, d time.Duration) {
	db1 := c.Node("db1")
	c.Node("db3").CutReplication(db1, 5*time.Second)
	c.Sleep(2 * time.Second)
	c.note("db1 is suspended for %s", d)
	db1.Suspend(d)
}

// expectNoAcknowledgementsFor checks that the server still has a former primary as its source, and would not acknowledge
// its commits.
func (n *Node) expectNoAcknowledgementsFor(former *Node) {
	st, _ := n.Server()
	n.c.Expect(n.Source() == former, "%s was repointed", n)
	n.c.Expect(st.Channel == nil || !st.Channel.ReceiverRunning || !st.SemiSyncReplica, "%s would acknowledge the commits of %s", n, former)
}

// A suspended primary is writable for a moment when it resumes.
func TestReplicaThatCannotBeRepointedAcknowledgesNothing(t *testing.T) {
	inParallel(t)
	for name, obstruct := range map[string]func(db2, db3 *Node){
		"repointing fails": func(_, db3 *Node) { db3.refuseRepointing(45 * time.Second) },
		"and the sidecar restarts": func(_, db3 *Node) {
			db3.refuseRepointing(45 * time.Second)
			machine.After(30*time.Second, func() { db3.KillSidecar(time.Second) })
		},
		"a later record omits the failover": func(db2, db3 *Node) {
			db3.refuseRepointing(45 * time.Second)
			machine.After(30*time.Second, func() { db2.MustRun("accept", "--role-only", "db2") })
		},
		"the new primary fails too": func(db2, db3 *Node) {
			db3.refuseRepointing(25 * time.Second)
			machine.After(22*time.Second, func() { db2.KillServer(30 * time.Second) })
		},
	} {
		for semiSync, engine := range map[SemiSync]mysqlsim.Engine{OptionFiles: mysqlsim.MariaDB, Strict: mysqlsim.MySQL} {
			t.Run(name+", "+string(semiSync), func(t *testing.T) {
				scenario(t, Setup{Engine: engine, Servers: 3, SemiSync: semiSync, Failover: true}, func(c *Cluster) {
					db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
					suspendPrimary(c, 40*time.Second)
					obstruct(db2, db3)

					c.Sleep(39 * time.Second)
					c.Expect(c.Primary() == db2, "%s was promoted", c.Primary())
					db3.expectNoAcknowledgementsFor(db1)

					primary := c.AwaitHealthy()
					c.Sleep(5 * time.Second)
					c.Expect(db3 == primary || db3.Acknowledges(primary), "db3 has rejoined without semi-sync")
				})
			})
		}
	}
}

// The primary record names only the last role change, which need not be the one that this replica has missed.
func TestReplicaThatMissedTwoRoleChangesAcknowledgesNothing(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 5, SemiSync: Strict, Failover: true}, func(c *Cluster) {
		c.SkipDataCheck()
		db1, db3 := c.Node("db1"), c.Node("db3")
		suspendPrimary(c, time.Hour)
		db3.refuseRepointing(time.Hour)
		db3.AtStep("has run STOP REPLICA", func(*Step) { db3.Partition(db3.Others(), Both, time.Minute, gossipPort, peerPort) })()

		promoted := c.AwaitNewPrimary(db1, 30*time.Second)
		c.Sleep(10 * time.Second)
		promoted.Switch()
		c.Sleep(time.Minute)
		db3.expectNoAcknowledgementsFor(db1)
	})
}

func TestLateRepointDoesNotEnableSemiSyncAfterManagementEnds(t *testing.T) {
	setup := Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Managed, Failover: true, Replicas: map[string]ReplicaSettings{"db3": {Filter: true}}}
	scenario(t, setup, func(c *Cluster) {
		db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
		db3.refuseRepointing(30 * time.Second)
		db1.KillServer(2 * time.Minute)
		db2.AwaitWritable(20 * time.Second)
		c.AwaitHealthy()

		c.setSemiSyncMode("manual")
		c.Sleep(30 * time.Second)
		st, _ := db3.Server()
		c.Expect(db2.Status().SemiSync == nil && db3.Source() == db2, "semi-sync is still managed, or db3 was not repointed")
		c.Expect(!st.SemiSyncReplica, "resilver has turned semi-sync on for db3")
	})
}

// By the time its sidecar returns, the replica's source is a replica again, as in a deliberate chain.
func TestReplicaThatMissedTwoRoleChangesIsRepointed(t *testing.T) {
	onBothEngines(t, Setup{Servers: 4, SemiSync: Asynchronous}, func(c *Cluster) {
		db4 := c.Node("db4")
		db4.KillSidecar(40 * time.Second)
		c.Node("db1").Switch("db2")
		c.Sleep(10 * time.Second)
		c.Node("db2").Switch("db3")

		c.Sleep(40 * time.Second)
		c.Expect(db4.Source() == c.Node("db3"), "db4 replicates from %s", db4.Source())
	})
}

func TestReplicaThatCannotBeRepointedSaysSoAndTriesAgain(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db3.refuseRepointing(30 * time.Second)
		db1.Switch("db2")
		c.Sleep(25 * time.Second)
		c.Expect(db3.Source() == db1 && db3.shows(state.SourceDemoted), "db3 is not shown as left behind")

		c.Sleep(40 * time.Second)
		c.Expect(db3.Source() == db2, "db3 was not repointed")
	})
}

// Starting the thread would fetch the commits that the former primary left waiting.
func TestStoppedReplicaOfAFormerPrimaryIsToldToRejoin(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Managed, Failover: true, Config: []string{"policy.errant: refuse"}}, func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		hint := func() string { return db3.Condition(state.ReceiverStopped).HintOn("db3") }
		db3.StopThread(IOThread)
		c.ExpectText(hint(), "START REPLICA")

		db1.PowerCycle(40 * time.Second)
		db2.AwaitWritable(30 * time.Second)
		c.Sleep(5 * time.Second)
		c.ExpectText(hint(), "run `resilver rejoin` on db3", "do not start")

		db3.intent.forgetRuntimeSettings()
		db3.MustRun("rejoin")
		c.awaitReceiving(10*time.Second, db3)
		c.SkipDataCheck()
	})
}
