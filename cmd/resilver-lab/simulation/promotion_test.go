//go:build simulation

package simulation

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// lockForBackup takes the lock with which a backup tool blocks commits (MariaDB) or DDL (MySQL).
func (n *Node) lockForBackup(d time.Duration) {
	if n.c.Engine == mysqlsim.MariaDB {
		n.KeepSession(d, "BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT")
	} else {
		n.KeepSession(d, "LOCK INSTANCE FOR BACKUP")
	}
}

func (n *Node) stopApplier() { n.c.must(n.SQL(n.c.Say("STOP REPLICA SQL_THREAD"))) }

// The I/O thread of db2 must be repointed, and its SQL thread left as it is.
func TestIneligibleReplicaAcknowledgesAfterFailover(t *testing.T) {
	inParallel(t)
	for name, inject := range map[string]func(db2 *Node){
		"a stopped SQL thread": (*Node).stopApplier,
		"a global read lock":   func(n *Node) { n.LockForDump(time.Hour) },
		"a backup lock":        func(n *Node) { n.lockForBackup(time.Hour) },
		"a row lock":           func(n *Node) { n.c.StallAppliers(time.Hour, n) },
		"errant data":          (*Node).WriteErrant,
	} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, failoverSetup("", OptionFiles), func(c *Cluster) {
				db1, db2, db3 := c.firstThree()
				inject(db2)
				before, _ := db2.Server()
				c.Sleep(3 * time.Second)

				db1.destroy()
				c.expectPrimary(c.AwaitNewPrimary(db1, failoverAfter+5*time.Second), db3)
				after, _ := db2.Server()
				c.Expect(after.Channel != nil && after.Channel.ApplierRunning == before.Channel.ApplierRunning, "db2 has %+v", after.Channel)
				c.Expect(db3.LastFailover().Lossless, "the failover does not count as lossless")
			})
		})
	}
}

// The failover must wait and name a command, and must have done nothing that makes this command discard the relay log.
func TestFailoverPreservesARelayLogWithTheOnlyCopy(t *testing.T) {
	inParallel(t)
	for name, stopsBefore := range map[string]bool{"stopped before": true, "stopped during the failover": false} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, failoverSetup("", OptionFiles), func(c *Cluster) {
				db1, db2, db3 := c.firstThree()
				if stopsBefore {
					db2.stopApplier()
				} else {
					c.StallAppliers(14*time.Second, db2)
				}
				db3.CutReplication(db1, time.Hour)
				c.Sleep(5 * time.Second)
				db1.destroy()
				if !stopsBefore {
					c.Sleep(failoverAfter - 1500*time.Millisecond)
					db2.stopApplier()
				}
				if st, _ := db2.Server(); c.Engine == mysqlsim.MariaDB && !stopsBefore && (st.Channel == nil || st.Channel.Unapplied == 0) {
					c.AwaitNewPrimary(db1, failoverAfter) // the stop has waited for the stalled SQL thread, which has then caught up
					return
				}
				c.ExpectNoWritable(3*failoverAfter, db2, db3)

				st, _ := db2.Server()
				discards := c.Engine == mysqlsim.MariaDB && !st.Channel.ReceiverRunning
				fix := db3.Condition(state.FailoverBlocked).Hint()
				advised := strings.Contains(fix, "`START REPLICA SQL_THREAD` on db2") || strings.Contains(fix, "`START SLAVE SQL_THREAD` on db2")
				c.Expect(advised != discards && !(discards && stopsBefore), "a start would discard the relay log: %t; the fix is: %s", discards, fix)
				if !discards {
					c.must(db2.SQL(c.Say("START REPLICA SQL_THREAD")))
					c.AwaitNewPrimary(db1, failoverAfter)
				}
			})
		})
	}
}

func TestFailoverWaitsForAStalledReplicaWithTheOnlyCopy(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		c.StallAppliers(time.Hour, db2)
		db3.CutReplication(db1, time.Hour)
		c.Sleep(3 * time.Second)
		db1.destroy()
		c.ExpectNoWritable(2*failoverAfter, db2, db3)

		blocked := db3.Condition(state.FailoverBlocked)
		c.ExpectText(blocked.Message()+blocked.Hint(), "db2 has received", "--lose")
		result := db3.Switch("--lose")
		c.Expect(result.To == "db3" && result.Failover.MissingGTIDs != "", "the command reports %+v", result)
	})
}

// A stall on every replica must not make them all ineligible.
func TestLoseWaitsForTheOnlyCandidate(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		c.StallAppliers(5*failoverAfter, db2, db3)
		c.Sleep(3 * time.Second)
		db1.destroy()
		c.Sleep(2 * failoverAfter)

		blocked := db3.Condition(state.FailoverBlocked)
		c.Expect(blocked.ID != "" && !strings.Contains(blocked.Hint(), "--lose"), "db3 says %+v", blocked)
		failover := db3.Switch("--lose").Failover
		c.Expect(failover != nil && failover.MissingGTIDs == "", "the command reports %+v", failover)
	})
}

// The primary replays a transaction of another server, as from a binary log. Only db3 receives it.
func TestForeignGTIDFromThePrimaryIsNotErrant(t *testing.T) {
	scenario(t, neverPromoting(failoverSetup(mysqlsim.MySQL, OptionFiles), "db2"), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.CutReplication(db1, time.Hour)
		c.must(db1.SQL("SET gtid_next = '11111111-1111-1111-1111-111111111111:1'", c.newInsert()))
		row := c.clients.lastID
		db1.destroy()

		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db3)
		c.Expect(db3.server.HasRow(row), "db3 lacks the replayed row")
	})
}

func TestErrantDataOnAllReplicasNeedsAnOverride(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.WriteErrant()
		db3.WriteErrant()
		db2.CutReplication(db1, time.Hour) // it would have to fetch from db3, which is not allowed
		c.Sleep(3 * time.Second)
		db1.destroy()
		c.ExpectNoWritable(2*failoverAfter, db2, db3)
		c.ExpectText(db2.Condition(state.FailoverBlocked).Hint(), "`resilver switch db3 --override own-transactions`")

		db2.MustRefuse("switch", "db2", "--override", "own-transactions")
		db2.Switch("db3", "--override", "own-transactions")
		c.expectPrimary(c.AwaitNewPrimary(db1, failoverAfter), db3)
	})
}

func TestEventSchedulerStartsAfterAFailover(t *testing.T) {
	onBothEngines(t, failoverSetup("", Asynchronous), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		c.must(db2.SQL("SET GLOBAL event_scheduler = OFF"))
		started := db2.AtStep("has run SET GLOBAL event_scheduler", func(*Step) {})

		db1.PowerCycle(20 * time.Second)
		started()
		c.expectPrimary(c.AwaitHealthy(), db2)
	})
}

func TestStoppedEventsAreReported(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MariaDB, Asynchronous), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		c.must(db2.SQL("SET GLOBAL event_scheduler = OFF"))
		db2.FailStatements("SET GLOBAL event_scheduler", time.Hour)
		db1.PowerCycle(20 * time.Second)
		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db2)
		c.Sleep(15 * time.Second)
		c.Expect(db2.Condition(state.EventsStopped).ID != "", "nothing is reported")

		c.must(db2.SQL("SET GLOBAL event_scheduler = ON"))
		c.Sleep(15 * time.Second)
		c.Expect(db2.Condition(state.EventsStopped).ID == "", "it is still reported after the fix")
		c.AwaitHealthy()
	})
}

// The backup starts on the candidate when db1 is already read-only.
func TestBackupLockAbortsASwitchover(t *testing.T) {
	scenario(t, withoutAutomaticFailover(mysqlsim.MySQL), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		c.OnStep = func(step *Step) {
			if st, _ := db1.Server(); step.Node == db1 && !st.Writable {
				c.OnStep = nil
				db2.lockForBackup(20 * time.Second)
			}
		}

		c.ExpectText(db1.MustRefuse("switch", "db2"), "lock")
		c.Expect(c.OnStep == nil, "db1 was never read-only")
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}
