//go:build simulation

package simulation

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// forecast returns the `failover:` line of the node's status.
func (n *Node) forecast() state.Readiness {
	forecast := n.Status().Failover
	if forecast == nil {
		n.c.Failf("the status on %s has no forecast of a failover", n)
		return state.Readiness{}
	}
	return *forecast
}

// expectForecast fails unless the forecast names these candidates, or is "not ready" if there are none.
func (c *Cluster) expectForecast(candidates []string, reason string) {
	got := c.Primary().forecast()
	c.Expect(got.Ready == (candidates != nil) && got.Lossless == got.Ready && slices.Equal(got.Candidates, candidates) &&
		strings.Contains(got.Reason, reason) && !strings.Contains(got.Fix, "resilver switch"), "the forecast is %+v", got)
}

// equalReplicas returns a cluster with semi-sync in which no replica is preferred.
func equalReplicas() Setup {
	setup := failoverSetup(mysqlsim.MySQL, OptionFiles)
	setup.Config, setup.NodeConfig = []string{"policy.broken_for: 5m"}, nil
	return setup
}

// Commits must resume automatically if and only if the forecast was "ready", and on a node that it named.
func TestReadinessPredictsTheFailover(t *testing.T) {
	both, onlyDB3 := []string{"db2", "db3"}, []string{"db3"}
	stop := func(n *Node, thread string) { n.c.must(n.SQL("STOP REPLICA " + thread)) }

	inParallel(t)
	for name, test := range map[string]struct {
		before     func(db2, db3 *Node)
		candidates []string
		reason     string
	}{
		"healthy":              {func(_, _ *Node) {}, both, ""},
		"a priority":           {func(_, _ *Node) {}, onlyDB3, ""},
		"a stopped SQL thread": {func(db2, _ *Node) { stop(db2, SQLThread) }, onlyDB3, "SQL thread on db2"},
		"a lock":               {func(db2, _ *Node) { db2.lockForBackup(time.Hour) }, onlyDB3, ""},
		"two locks":            {func(db2, db3 *Node) { db2.lockForBackup(time.Hour); db3.lockForBackup(time.Hour) }, nil, "holds a lock"},
		"errant data on both":  {func(db2, db3 *Node) { db2.WriteErrant(); db3.WriteErrant() }, nil, "errant"},
		"a pause":              {func(db2, _ *Node) { db2.c.pauseAutomation() }, nil, "paused"},
		"a dead sidecar":       {func(db2, _ *Node) { db2.KillSidecar(time.Hour) }, nil, "quorum"},
		"a dead server":        {func(db2, _ *Node) { db2.KillServer(time.Hour) }, nil, "--lose"},
		"stopped replication":  {func(db2, _ *Node) { stop(db2, "") }, nil, "acknowledge its commits"},
		"only a replica that does not apply acknowledges": {
			func(db2, db3 *Node) { stop(db2, SQLThread); stop(db3, IOThread) }, nil, "no lossless failover",
		},
	} {
		setup := equalReplicas()
		if name == "a priority" {
			setup.NodeConfig = map[string][]string{"db3": {"node.priority: 1"}}
		}
		subScenario(t, name, setup, func(c *Cluster) {
			db1, db2, db3 := c.firstThree()
			test.before(db2, db3)
			c.Sleep(15 * time.Second)
			c.expectForecast(test.candidates, test.reason)

			db1.destroy()
			c.Sleep(2 * failoverAfter)
			primary := c.Primary()
			commits := primary != db1 && !primary.lastCommitAt.IsZero()
			c.Expect(commits == (test.candidates != nil), "clients commit on a new primary: %t", commits)
			c.Expect(!commits || slices.Contains(test.candidates, primary.Name), "%s is promoted", primary)
		})
	}
}

// alterReplicationAccount locks or unlocks the account on this server only.
func (n *Node) alterReplicationAccount(change string) {
	n.c.must(n.changeLocally("ALTER USER '" + replicationAccount + "'@'%' ACCOUNT " + change))
}

// loginInterval is longer than it takes the sidecars to repeat their logins, and the forecast to show the result.
const loginInterval = 50 * time.Second

// The logins would work again when the primary dies, but no sidecar has tried that yet.
func TestFailedLoginsRankCandidatesButNeverBlock(t *testing.T) {
	inParallel(t)
	for name, test := range map[string]struct {
		locked     []string
		candidates []string
	}{
		"one refuses": {[]string{"db2"}, []string{"db3"}},
		"both refuse": {[]string{"db2", "db3"}, nil},
	} {
		subScenario(t, name, equalReplicas(), func(c *Cluster) {
			for _, name := range test.locked {
				c.Node(name).alterReplicationAccount("LOCK")
			}
			c.Sleep(loginInterval)
			c.expectForecast(test.candidates, "refused the replication login")

			db1 := c.Node("db1")
			db1.destroy()
			if test.candidates == nil {
				for _, name := range test.locked {
					c.Node(name).alterReplicationAccount("UNLOCK") // or no replica could acknowledge
				}
			}
			primary := c.AwaitNewPrimary(db1, 2*failoverAfter)
			c.Expect(test.candidates == nil || slices.Contains(test.candidates, primary.Name), "%s is promoted", primary)
		})
	}

	subScenario(t, "no connection", equalReplicas(), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.CutReplication(db3, loginInterval+time.Second)
		c.Sleep(loginInterval)
		c.expectForecast(nil, "cannot connect to")

		db1.destroy()
		c.AwaitNewPrimary(db1, 2*failoverAfter)
	})
}

func TestUnreachableReplicaWithTheLastCommitsIsPromoted(t *testing.T) {
	scenario(t, equalReplicas(), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.alterReplicationAccount("LOCK")
		c.Sleep(loginInterval)
		db3.CutReplication(db1, time.Hour)
		c.Sleep(2 * time.Second)

		db1.destroy()
		db2.AwaitWritable(2 * failoverAfter)
	})
}
