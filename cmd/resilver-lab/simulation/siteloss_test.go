//go:build simulation

package simulation

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/mysql/mysqlsim"
)

// An operator who knows no runbook runs what `status` advises, until the last node commits again.
func TestStatusLeadsThroughTheLossOfTheMainSite(t *testing.T) {
	const remove = "node remove db1 db2 --majority-lost"
	inParallel(t)
	for _, tc := range []struct {
		name            string
		setup           Setup
		restartsSidecar bool
		steps           []string
	}{
		{name: "managed", setup: failoverSetup(mysqlsim.MariaDB, Managed), steps: []string{remove, "switch db3 --lose"}},
		{name: "asynchronous", setup: failoverSetup(mysqlsim.MySQL, Asynchronous), steps: []string{remove, "switch db3"}},
		{
			name: "strict", setup: failoverSetup(mysqlsim.MySQL, Strict),
			steps: []string{remove, "switch db3 --lose", "config set policy.semi_sync=auto"},
		},
		{
			name: "restarted sidecar", setup: failoverSetup(mysqlsim.MariaDB, Managed), restartsSidecar: true,
			steps: []string{remove, "switch db3 --lose --override fenced"},
		},
	} {
		subScenario(t, tc.name, neverPromoting(tc.setup, "db3"), func(c *Cluster) {
			db1, db2, db3 := c.firstThree()
			db1.destroy()
			db2.destroy()
			if tc.restartsSidecar {
				db3.KillSidecar(2 * time.Second)
			}
			c.Sleep(4 * failoverAfter)
			c.followStatus(db3, tc.steps...)
		})
	}

	subScenario(t, "arbiter", arbiterSetup(mysqlsim.MySQL, Managed), func(c *Cluster) {
		db1, db2, arbiter := c.twoAndArbiter()
		db1.destroy()
		arbiter.destroy()
		c.Sleep(4 * failoverAfter)
		c.followStatus(db2, "node remove arbiter db1 --majority-lost", "switch db2") // db2 has acknowledged every commit
	})
}

// The failover is blocked although there is a quorum, and the operator gives the primary up.
func TestRefusalDoesNotAdviseStartingARemovedPrimary(t *testing.T) {
	scenario(t, neverPromoting(failoverSetup(mysqlsim.MySQL, Managed), "db3"), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.KillServer(time.Hour)
		c.Sleep(failoverAfter)
		db1.destroy()
		c.Sleep(4 * failoverAfter)
		c.ExpectText(db3.MustRefuse("switch", "db3", "--lose"), "node.candidate", "start db1")

		db3.MustRun("node", "remove", "db1")
		c.ExpectNoWritable(2*failoverAfter, db3)
		c.expectNoAdviceAboutRemovedNodes(db3.MustRefuse("switch"))
		c.followStatus(db3, "switch db3")
	})
}

// followStatus waits for `status` to advise each command, and runs it. The node must then commit.
func (c *Cluster) followStatus(n *Node, commands ...string) {
	for _, command := range commands {
		c.Await("status to advise "+command, 2*failoverAfter, func() string {
			status, _ := n.Resilver("status")
			if !strings.HasPrefix(command, "node remove") {
				c.expectNoAdviceAboutRemovedNodes(status)
			}
			if strings.Contains(status, "`resilver "+command+"`") {
				return ""
			}
			return status
		})
		if command == "config set policy.semi_sync=auto" {
			c.SemiSync = Managed // the invariant of strict mode ends
		}
		n.MustRun(strings.Fields(command)...)
	}

	c.Sleep(2 * failoverAfter)
	n.AwaitWritable(0)
	c.ExpectCommits(true)
	status, _ := n.Resilver("status")
	c.expectNoAdviceAboutRemovedNodes(status)
	c.ExpectText(status, "resilver setup --cluster NAME --add")
}

var adviceAboutLostNode = regexp.MustCompile(`(start|bring|waits? for)( \w+ on)? (db1|arbiter)\b|waits for db2|unreachable sidecars|--majority-lost`)

func (c *Cluster) expectNoAdviceAboutRemovedNodes(text string) {
	c.Expect(!adviceAboutLostNode.MatchString(text), "advice about a removed node (%s): %s", adviceAboutLostNode.FindString(text), text)
}
