//go:build simulation

package simulation

import (
	"testing"
	"time"

	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

func TestFailingFailoverIsReportedAndRetried(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.destroy()
		c.OnStep = func(step *Step) {
			if step.Name == "logs starting a failover" {
				c.OnStep = nil
				db2.StateDisk.Hang(30 * time.Second) // Raft cannot record the failover
				db3.StateDisk.Hang(30 * time.Second)
			}
		}
		c.ExpectNoWritable(25*time.Second, db2, db3)
		blocked := db2.Condition(state.FailoverBlocked)
		c.Expect(blocked.Detail() != "" && blocked.Hint() != "", "the status shows no cause and fix: %+v", blocked)

		c.AwaitNewPrimary(db1, time.Minute)
	})
}

func TestRepointIsRetriedAfterSemiSyncStatementFails(t *testing.T) {
	failSemiSync := func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.destroy()
		for _, n := range []*Node{db2, db3} {
			n.FailStatements(c.Say("SET GLOBAL rpl_semi_sync_replica_enabled"), 2*failoverAfter)
		}
		c.Sleep(2 * failoverAfter)
		c.Expect(db2.failedStatements+db3.failedStatements > 0, "no statement has failed")

		c.AwaitNewPrimary(db1, 15*time.Second)
		c.awaitReceiving(5*time.Second, db2, db3)
	}

	inParallel(t)
	for _, engine := range []mysqlsim.Engine{mysqlsim.MySQL, mysqlsim.MariaDB} {
		subScenario(t, "healthy replicas, "+string(engine), failoverSetup(engine, Managed), failSemiSync)
		subScenario(t, "a stopped SQL thread, "+string(engine), failoverSetup(engine, Managed), func(c *Cluster) {
			c.Node("db2").StopThread(SQLThread)
			c.Sleep(40 * time.Second) // until it no longer counts as a semi-sync replica
			failSemiSync(c)
		})
	}
}

func TestUnreadableSettingsAreNotAMissingPlugin(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.FailStatements("VARIABLES LIKE 'rpl", 20*time.Second)
		db3.FailStatements("VARIABLES LIKE 'rpl", 20*time.Second)
		c.Sleep(15 * time.Second)

		c.ExpectText(db1.forecast().Reason, "cannot read")
		c.AwaitHealthy()
	})
}

func TestUnrecordedAbortIsReported(t *testing.T) {
	scenario(t, withoutAutomaticFailover(mysqlsim.MySQL), func(c *Cluster) {
		db1 := c.Node("db1")
		db1.AtStep("has run SET GLOBAL super_read_only", func(*Step) { db1.blockPeerPort(time.Minute) })

		c.ExpectText(db1.MustRefuse("switch", "db2"), "not recorded")
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}
