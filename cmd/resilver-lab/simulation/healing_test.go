//go:build simulation

package simulation

import (
	"os"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

func healingSetup(semiSync SemiSync, config ...string) Setup {
	return Setup{Servers: 3, SemiSync: semiSync, Failover: true, Config: append(config, "policy.broken_for: 15s")}
}

func (c *Cluster) cloneMethod() string { return c.byEngine("clone", "mariabackup") }

// awaitHealed waits until an operation has healed the node with that method, and the cluster is healthy.
func (n *Node) awaitHealed(trigger, method string) model.Record {
	r := n.AwaitRecord(trigger, 3*time.Minute)
	n.c.Expect(r.Result() == model.Healed && r.Method == method, "%s has ended as %q by %q, not as healed by %q: %s", r.ID, r.Result(), r.Method, method, r.Error)
	n.c.AwaitHealthy()
	return r
}

// expectArchived fails unless the record's archive has a row.
func (c *Cluster) expectArchived(r model.Record, id int64) {
	c.Expect(r.Archive != nil && slices.Contains(c.rowsIn(r.Archive.Path), id), "row %d is not in the archive of %s", id, r.ID)
}

func TestRebuildReplacesTheDatadirAndKeepsTheOldOne(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2 := c.Node("db2")
		old := db2.datadirIdentity()
		c.must(db2.InsertRow(-1))
		db2.MustRun("rebuild")

		r := db2.awaitHealed(state.TriggerManual, c.cloneMethod())
		c.Expect(r.Donor == "db3", "the donor was %s", r.Donor)
		c.Expect(!os.SameFile(old, db2.datadirIdentity()), "db2 runs on its old datadir")
		c.Expect(slices.Contains(db2.KeptRows(), -1), "the old datadir is gone")
	})
}

func TestPrimaryIsNotRebuilt(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		c.ExpectText(c.Primary().MustRefuse("rebuild"), "primary")
	})
}

func TestRebuildLeavesEnoughNodesInService(t *testing.T) {
	onBothEngines(t, healingSetup(Managed, "policy.keep_serving: 2"), func(c *Cluster) {
		db2, db3 := c.Node("db2"), c.Node("db3")
		db3.PowerCycle(30 * time.Second)
		c.Sleep(20 * time.Second)
		c.ExpectText(db2.MustRefuse("rebuild"), "keep-serving")
		c.AwaitHealthy()
	})
}

func TestReplicaIsRebuiltAfterAPurge(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2 := c.Node("db2")
		db2.PowerCycle(20 * time.Second)
		c.Sleep(10 * time.Second)
		c.must(c.Primary().PurgeBinaryLogs())

		r := db2.awaitHealed(state.TriggerAuto, c.cloneMethod())
		c.Expect(r.Cause.Class == state.ClassPurged, "the cause was %+v", r.Cause)
	})
}

func TestMissingRowIsRepaired(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2, id := c.Node("db2"), c.clients.writes[0].id
		c.must(db2.DeleteRow(id))
		c.must(c.Primary().SQL("UPDATE shop.t SET v = v + 1"))

		r := db2.awaitHealed(state.TriggerAuto, model.MethodRepair)
		c.Expect(r.Repaired != nil && r.Repaired.Added == 1 && r.Repaired.Removed == 0, "the repair was: %v", r.Repaired)
	})
}

func TestDuplicateRowIsSavedAndRepaired(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2, id := c.Node("db2"), c.clients.lastID+10
		c.must(db2.InsertRow(id))

		r := db2.awaitHealed(state.TriggerAuto, model.MethodRepair)
		c.Expect(r.Repaired != nil && slices.Contains(c.rowsIn(r.Repaired.File), id), "row %d was not saved: %v", id, r.Repaired)
	})
}

func TestErrantTransactionOfAReplicaIsArchived(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2 := c.Node("db2")
		c.must(db2.CommitErrant(-1))

		// It stops MariaDB's SQL thread. MySQL keeps replicating, and is left to an operator.
		trigger := c.byEngine(state.TriggerManual, state.TriggerAuto)
		if trigger == state.TriggerManual {
			c.Sleep(40 * time.Second)
			c.ExpectText(db2.MustRun("plan"), "errant")
			c.Expect(len(db2.History()) == 0, "resilver has acted on a replica that replicates")
			db2.MustRun("rejoin")
		}
		c.expectArchived(db2.awaitHealed(trigger, c.cloneMethod()), -1)
	})
}

// strandWrites isolates the primary db1 until it is replaced. It returns a row that only db1 has.
func (c *Cluster) strandWrites() (id int64) {
	db1 := c.Node("db1")
	db1.Isolate(30 * time.Second)
	primary := c.AwaitNewPrimary(db1, 30*time.Second)
	id = slices.Max(db1.server.Rows())
	c.Expect(!primary.server.HasRow(id), "the failover has lost nothing")
	return id
}

func TestFormerPrimaryRejoinsByFlashback(t *testing.T) {
	onBothEngines(t, healingSetup(Asynchronous), func(c *Cluster) {
		db1 := c.Node("db1")
		data := db1.datadirIdentity()
		id := c.strandWrites()

		c.expectArchived(db1.awaitHealed(state.TriggerAuto, model.MethodFlashback), id)
		c.Expect(os.SameFile(data, db1.datadirIdentity()), "the datadir has been replaced")
	})
}

func TestFormerPrimaryRejoinsByCloneAfterAPurge(t *testing.T) {
	onBothEngines(t, healingSetup(Asynchronous), func(c *Cluster) {
		id := c.strandWrites()
		c.must(c.Primary().PurgeBinaryLogs())
		c.expectArchived(c.Node("db1").awaitHealed(state.TriggerAuto, c.cloneMethod()), id)
	})
}

func TestScanRepairsAMissingRowAndKeepsAnExtraOne(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2, id := c.Node("db2"), c.clients.writes[0].id
		c.must(db2.DeleteRow(id))
		c.must(db2.InsertRow(-1))
		_, _ = db2.Resilver("scan") // its exit status reports the difference

		db2.AwaitRecord(state.TriggerScan, time.Minute)
		c.Sleep(10 * time.Second)
		c.Expect(db2.server.HasRow(id), "the missing row was not repaired")
		c.Expect(db2.server.HasRow(-1), "the extra row was deleted without a command")

		db2.MustRun("scan", "--remove-surplus", "shop.t")
		c.AwaitHealthy()
		c.Expect(slices.Contains(db2.KeptRows(), -1), "the extra row was not saved")
	})
}

func TestDrillLeavesTheServerAlone(t *testing.T) {
	onBothEngines(t, healingSetup(Managed), func(c *Cluster) {
		db2 := c.Node("db2")
		mysqld := db2.Mysqld
		db2.MustRun("drill")

		r := db2.AwaitRecord(state.TriggerDrill, time.Minute)
		c.Expect(r.Outcome == model.Passed, "the drill has ended as %s: %s", r.Outcome, r.Error)
		c.Expect(mysqld.Alive(), "mysqld was restarted")
		c.Expect(len(db2.KeptRows()) == 0, "the clone is still there")
		c.AwaitHealthy()
	})
}

func TestDelaySurvivesAFlashbackThatTheServerRefuses(t *testing.T) {
	setup := Setup{Servers: 5, SemiSync: Asynchronous, Failover: true, Replicas: map[string]ReplicaSettings{"db5": {Delay: 5 * time.Second}}}
	onBothEngines(t, setup, func(c *Cluster) {
		db1, db5 := c.Node("db1"), c.Node("db5")
		for _, n := range []*Node{db1, db5} { // db5 gets transactions that the failover loses
			n.Partition(c.Nodes[1:4], Both, 30*time.Second)
		}
		c.Sleep(70 * time.Second)

		await := db5.AtStep("sends BINLOG", func(s *Step) { s.Err = &mysqlsim.Error{Number: 1227, Message: "Access denied"} })
		_, _ = db5.Resilver("rejoin", "--override", "not-delayed")
		await()

		c.Sleep(3 * time.Minute) // db1 rejoins meanwhile
		c.Expect(db5.blockingGuard() == "not-delayed", "the clone of a delayed replica does not wait for an operator")
		db5.MustRun("rejoin", "--override", "not-delayed")
		c.AwaitHealthy()
	})
}

func TestRebuildAdmitsClientsAfterAKilledStatement(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
		db3 := c.Node("db3")
		await := db3.AtStep("sends RESET PERSIST IF EXISTS", func(s *Step) {
			s.Err = &mysqlsim.Error{Number: 1317, Message: "Query execution was interrupted"}
		})
		db3.MustRun("rebuild")
		await()
		c.AwaitHealthy()
	})
}

func TestDelaySurvivesARebuildAfterAnInterruptedSourceChange(t *testing.T) {
	setup := Setup{Engine: mysqlsim.MariaDB, Servers: 3, SemiSync: Asynchronous, Replicas: map[string]ReplicaSettings{"db3": {Delay: 20 * time.Second}}}
	scenario(t, setup, func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db3.AtStep("has run RESET SLAVE", func(*Step) { db3.KillSidecar(20 * time.Second) })
		_, _ = db1.Resilver("switch", "db2")
		c.must(db2.PurgeBinaryLogs())
		c.Sleep(30 * time.Second)
		c.Expect(db3.Source() == db2 && db3.shows(state.Purged), "the change of the source was not finished")
		db3.MustRefuse("rebuild")
		db3.MustRun("rebuild", "--override", "not-delayed")
		c.AwaitHealthy()
	})
}

func TestReplicaRejoinsAfterStoppingAtALostTransaction(t *testing.T) {
	setup := healingSetup(Asynchronous)
	setup.Servers = 5
	onBothEngines(t, setup, func(c *Cluster) {
		db1, db5, id := c.Node("db1"), c.Node("db5"), int64(-1)
		db1.Partition(c.Nodes[1:4], Both, 30*time.Second)
		c.must(db5.InsertRow(id))
		c.must(db1.SQL(insertStatement(id, 0))) // only db5 receives it
		c.Sleep(time.Second)
		db1.Isolate(30 * time.Second)
		c.AwaitNewPrimary(db1, 30*time.Second)
		c.AwaitHealthy()
	})
}
