//go:build simulation

package simulation

import (
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/mysqlsim"
)

// beginSlowRebuild rebuilds a replica whose mysqld then needs long to start. It returns when the swap has begun.
func (n *Node) beginSlowRebuild() {
	n.serverDownUntil = machine.Now().Add(time.Hour)
	n.MustRun("rebuild")
	n.c.Await("the swap has begun", time.Minute, func() string {
		if lease := n.c.Primary().Status().Lease; lease == nil || lease.Phase != model.PhaseCritical {
			return "it has not"
		}
		return ""
	})
}

// The only replica is promoted in the usual time, although a restart holds its threads.
func TestFailoverPreemptsARestart(t *testing.T) {
	onBothEngines(t, Setup{Servers: 2, Arbiter: true, SemiSync: Asynchronous, Failover: true}, func(c *Cluster) {
		db1, db2 := c.Node("db1"), c.Node("db2")
		failed := db2.AtStep("logs restart started", func(*Step) { db1.PowerCycle(30 * time.Second) })
		go func() { _, _ = db2.Resilver("restart") }()
		failed()

		db2.AwaitWritable(12 * time.Second)
		c.AwaitHealthy()
	})
}

// A failover takes the usual time, although a row repair has stopped an SQL thread and waits for the dead primary.
func TestFailoverPreemptsARowRepair(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Asynchronous, Failover: true}, func(c *Cluster) {
		db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
		c.must(db2.changeLocally("UPDATE shop.t SET v = 0 WHERE id = 1"))
		failed := db2.AtStep("sends STOP", func(*Step) {
			c.Sleep(time.Second) // db2 passes the position at which the primary's row was read, so it has to read it again
			db1.PowerCycle(30 * time.Second)
		})
		preempted := db2.AtStep("logs pre-empting", func(*Step) {})
		go func() { _, _ = db2.Resilver("scan") }()
		failed()

		db3.AwaitWritable(12 * time.Second)
		preempted()
		c.AwaitHealthy()
	})
}

// An earlier release recorded in role.json that it had stopped the threads.
func TestThreadsStoppedByAnEarlierReleaseAreRestarted(t *testing.T) {
	inParallel(t)
	for name, test := range map[string]struct{ stop, saved string }{
		"for a role change": {"STOP REPLICA", `{"stopped": true, "applied": true}`},
		"to reconnect":      {"STOP REPLICA IO_THREAD", `{"reconnecting": true}`},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Asynchronous, Failover: true}, func(c *Cluster) {
				db2 := c.Node("db2")
				db2.KillSidecar(time.Second)
				c.must(db2.SQL(test.stop))
				c.writeFile(db2.path("state/role.json"), 0o600, test.saved)
				c.Await("db2 replicates again", 15*time.Second, c.whyNotHealthy)
			})
		})
	}
}

func TestThreadStoppedByAnOperatorStaysStopped(t *testing.T) {
	onBothEngines(t, Setup{Servers: 4, SemiSync: Managed, Failover: true}, func(c *Cluster) {
		db3, db4 := c.Node("db3"), c.Node("db4")
		db3.StopThread(IOThread)
		db4.StopThread(SQLThread)
		c.Expect(db3.intent.mustStayStopped && db4.intent.mustStayStopped, "a thread was started at once, or is shown as held")

		db3.KillSidecar(time.Second)
		db4.KillSidecar(10 * time.Second)
		c.Sleep(2 * time.Minute)
		db3.StartThread()
		db4.StartThread()
		c.AwaitHealthy()
	})
}
