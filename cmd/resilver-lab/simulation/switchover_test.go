//go:build simulation

package simulation

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

func TestSwitchoverIsCompleteWhenTheCommandEnds(t *testing.T) {
	inParallel(t)
	for _, semiSync := range []SemiSync{Asynchronous, OptionFiles} {
		t.Run(string(semiSync), func(t *testing.T) {
			onBothEngines(t, Setup{Servers: 3, SemiSync: semiSync}, func(c *Cluster) {
				db2 := c.Node("db2")
				result := c.Node("db3").Switch("db2")
				c.Expect(len(result.Pending) == 0, "left to do: %q", result.Pending)

				for _, n := range c.Nodes {
					st, _ := n.Server()
					c.Expect(st.Writable == (n == db2) && n.HasEnabledEvent() == (n == db2), "%s has %+v", n, st)
					c.Expect(st.SemiSyncSource == (n == db2 && semiSync == OptionFiles), "%s has %+v", n, st)
					c.Expect(n == db2 || n.Source() == db2 && n.Acknowledges(db2) == (semiSync == OptionFiles), "%s has %+v", n, st.Channel)
				}
				c.AwaitHealthy()
			})
		})
	}
}

// A switchover is rolled back until the new primary is recorded, and is completed from then on.
func TestSwitchoverSurvivesTheOldPrimarysSidecar(t *testing.T) {
	inParallel(t)
	for point, want := range map[string]string{
		"begun": "db1", "drained": "db1", "closed": "db1", "caught-up": "db1", "recorded": "db2", "follows": "db2",
	} {
		t.Run(point, func(t *testing.T) {
			scenario(t, Setup{Engine: mysqlsim.MariaDB, Servers: 3, SemiSync: OptionFiles}, func(c *Cluster) {
				db1 := c.Node("db1")
				killed := db1.AtStep("reaches switch-"+point, func(*Step) { db1.KillSidecar(3 * time.Second) })
				_, err := c.Node("db3").Resilver("switch", "db2")
				killed()

				primary := c.AwaitHealthy()
				c.Expect(primary.Name == want, "the primary is %s", primary)
				c.Expect(err != nil || primary != db1, "the command has reported a switchover that did not happen")
			})
		})
	}
}

// Until the old primary has proposed the candidate, it needs no other node to become writable again.
func TestAbortedSwitchoverRestoresWritesWithoutQuorum(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: OptionFiles, Config: []string{listenForHealthChecks}}, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.AtStep("reaches switch-closed", func(*Step) { db1.Partition(db1.Others(), Both, time.Minute, gossipPort, peerPort) })
		c.ExpectText(db1.MustRefuse("switch", "db2"), "db1 is writable again", "the abort is not recorded yet")
		c.Expect(db1.HasEnabledEvent(), "the event is still disabled")
		c.ExpectCommits(true)

		c.Sleep(10 * time.Second)
		check := db1.checkPrimaryHealth("", "")
		c.Expect(check.OK, "load balancers are told %+v", check)
		c.Expect(c.AwaitHealthy() == db1, "db1 is not the primary")
	})
}

// No server that the switchover has made writable may stay so.
func TestManualPromotionCancelsASwitchover(t *testing.T) {
	inParallel(t)
	for name, at := range map[string]struct{ node, step string }{
		"demoted":              {"db1", "reaches switch-closed"},
		"caught up":            {"db1", "reaches switch-caught-up"},
		"about to be writable": {"db2", "sends SET GLOBAL read_only"},
	} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, Setup{Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
				db1, db2, db3 := c.Node("db1"), c.Node("db2"), c.Node("db3")
				promoted := c.Node(at.node).AtStep(at.step, func(*Step) {
					c.IdleClients(25 * time.Second)
					c.ExcuseSplitBrain(10 * time.Second)
					time.Sleep(time.Second) // db3 catches up, and is repointed if db2 is recorded
					c.must(db3.SQL(c.Say("STOP REPLICA"), c.Say("RESET REPLICA ALL"), "SET GLOBAL read_only = OFF"))
					db3.MustRun("accept", "--role-only", "db3")
				})
				_, _ = db1.Resilver("switch", "db2")
				promoted()

				c.Sleep(8 * time.Second)
				c.ExpectNoWritable(10*time.Second, db1, db2)
				db3.madeWritableAt = machine.Now() // db2 may have been the last, for a moment
				db3.EnableEvent()
				c.Expect(c.AwaitHealthy() == db3, "db3 is not the primary")
			})
		})
	}
}

// It may lack rows, so it is left to the safety checks of automatic recovery, which a pause holds back.
func TestSwitchoverDoesNotRepointACrashedOldPrimary(t *testing.T) {
	setup := Setup{Servers: 3, SemiSync: Asynchronous, Options: []string{"sync_binlog=0", "innodb_flush_log_at_trx_commit=0"}}
	onBothEngines(t, setup, func(c *Cluster) {
		db1, db2 := c.Node("db1"), c.Node("db2")
		db1.AtStep("reaches switch-recorded", func(*Step) { db1.KillServer(5 * time.Second) })
		db1.notDurable = true
		db2.MustRun("pause", "--node", "db1", "--reason", "inspection")
		_, _ = db2.Resilver("switch", "db2")

		c.AwaitNewPrimary(db1, 10*time.Second)
		c.Sleep(time.Minute)
		_, up := db1.Server()
		c.Expect(up && db1.Source() == nil, "db1 is down, or was repointed")

		db2.MustRun("resume", "--node", "db1")
		c.Expect(c.AwaitHealthy() == db2, "db2 is not the primary")
	})
}

// failedChecks runs `resilver switch`, and returns the safety checks that have failed.
func (n *Node) failedChecks(args ...string) []model.Guard {
	output, _ := n.Resilver(append([]string{"switch", "-o", "json"}, args...)...)
	var result model.SwitchoverResult
	n.c.must(json.NewDecoder(strings.NewReader(output[max(0, strings.Index(output, "{")):])).Decode(&result))
	return model.Failing(result.Guards)
}

func TestRefusedSwitchoverNamesAFixAndChangesNothing(t *testing.T) {
	inParallel(t)
	overridable := []string{"own-transactions", "series", "followers", "fenced"}
	for name, test := range map[string]struct {
		check   string
		prepare func(c *Cluster, db2 *Node)
	}{
		"a rebuild":           {"lease", func(c *Cluster, _ *Node) { c.Node("db3").beginSlowRebuild() }},
		"a read-only primary": {"primary", func(c *Cluster, _ *Node) { c.must(c.Primary().SQL("SET GLOBAL super_read_only = ON")) }},
		"a dead server":       {"candidate", func(_ *Cluster, db2 *Node) { db2.KillServer(time.Hour) }},
		"stopped replication": {"candidate", func(c *Cluster, db2 *Node) { c.must(db2.SQL("STOP REPLICA")) }},
		"a full disk":         {"candidate", func(_ *Cluster, db2 *Node) { db2.DataDisk.Fill(time.Hour) }},
		"a backup lock":       {"candidate", func(_ *Cluster, db2 *Node) { db2.KeepSession(time.Hour, "LOCK INSTANCE FOR BACKUP") }},
		"errant transactions": {"own-transactions", func(_ *Cluster, db2 *Node) { db2.WriteErrant() }},
		"a refused login": {"followers", func(c *Cluster, db2 *Node) {
			c.must(db2.changeLocally("ALTER USER 'repl'@'%' ACCOUNT LOCK"))
		}},
		"no scheduler": {"events", func(c *Cluster, db2 *Node) { c.must(db2.SQL("SET GLOBAL event_scheduler = OFF")) }},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
				c.SkipDataCheck()
				db1 := c.Node("db1")
				test.prepare(c, c.Node("db2"))
				c.Sleep(5 * time.Second)
				c.OnStep = func(s *Step) {
					c.Expect(s.Node != db1 || !s.CanFail && !strings.HasPrefix(s.Name, "reaches switch-"), "db1 %s", s.Name)
				}

				failed := db1.failedChecks("db2")
				c.Expect(len(failed) == 1 && failed[0].ID == test.check && failed[0].Hint != "", "these checks have failed: %+v", failed)
				failed = db1.failedChecks("db2", "--plan", "--override", strings.Join(overridable, ","))
				c.Expect(len(failed) == 0 == slices.Contains(overridable, test.check), "with --override, these have failed: %+v", failed)
			})
		})
	}
}

// An unavailable node is repointed when it returns. A replication chain that is set up afterwards is left alone.
func TestSwitchoverChoosesAnEligibleReplica(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
		db1, db2 := c.Node("db1"), c.Node("db2")
		db2.KillSidecar(20 * time.Second)
		result := db1.Switch()
		c.Expect(result.To == "db3" && len(result.Ineligible) == 1, "the result is %+v", result)
		c.Expect(len(result.Pending) == 1 && strings.HasPrefix(result.Pending[0], "db2"), "left to do: %q", result.Pending)
		c.Sleep(25 * time.Second)
		c.Expect(db2.Source() == c.AwaitHealthy(), "db2 was not repointed")

		c.must(db2.ReplicateFrom(db1))
		db2.KillSidecar(time.Second)
		c.Sleep(time.Minute)
		c.Expect(db2.Source() == db1, "db2 no longer replicates from db1")
	})
}

func TestPrimaryThatStartsReadOnlyBecomesWritableOnlyIfSafe(t *testing.T) {
	inParallel(t)
	setup := Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Asynchronous}
	// run restarts db1's mysqld and sidecar. meanwhile is called while both are down.
	run := func(name string, before, meanwhile, after func(c *Cluster, db1 *Node)) {
		t.Run(name, func(t *testing.T) {
			scenario(t, setup, func(c *Cluster) {
				db1 := c.Node("db1")
				before(c, db1)
				c.Sleep(3 * time.Second)
				db1.KillSidecar(5 * time.Second)
				db1.KillServer(5 * time.Second)
				c.Sleep(time.Second)
				meanwhile(c, db1)
				after(c, db1)
			})
		})
	}
	nothing := func(*Cluster, *Node) {}
	promote := func(c *Cluster, _ *Node) {
		c.must(c.Node("db2").SQL("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF"))
	}
	staysReadOnly := func(c *Cluster, db1 *Node) {
		c.ExpectNoWritable(30*time.Second, db1)
		db1.MustRefuse("open", "--no-majority")
		c.ExpectNoWritable(time.Second, db1)
		c.SkipDataCheck()
	}

	run("confirmed", nothing, nothing, func(_ *Cluster, db1 *Node) {
		db1.AwaitWritable(20 * time.Second)
		db1.MustRun("open", "--no-majority")
	})

	isolate := func(_ *Cluster, db1 *Node) { db1.Partition(db1.Others(), Both, time.Hour, gossipPort, peerPort) }
	run("no quorum", isolate, nothing, func(c *Cluster, db1 *Node) {
		c.ExpectNoWritable(30*time.Second, db1)
		c.Expect(db1.Condition(state.AwaitingQuorum).ID != "", "the status does not say that db1 waits for a quorum")
		db1.MustRefuse("open")
		db1.MustRun("open", "--no-majority")
		c.ExpectCommits(true)
	})

	setReadOnly := func(c *Cluster, db1 *Node) { c.must(db1.SQL("SET GLOBAL super_read_only = ON")) }
	run("set read-only manually", setReadOnly, nothing, func(c *Cluster, db1 *Node) {
		c.ExpectNoWritable(30*time.Second, db1)
		db1.MustRun("open", "--no-majority")
		c.ExpectCommits(true)
	})

	replaceUUID := func(c *Cluster, db1 *Node) {
		c.writeFile(db1.datadir()+"/auto.cnf", 0o640, "[auto]", "server-uuid=11111111-2222-3333-4444-555555555555")
	}
	run("another server UUID is recorded", nothing, replaceUUID, func(c *Cluster, db1 *Node) {
		c.ExpectNoWritable(30*time.Second, db1)
		db1.MustRun("open", "--no-majority")
		c.ExpectCommits(true)
	})

	run("another node is recorded", nothing, func(c *Cluster, db1 *Node) {
		promote(c, db1)
		c.Node("db2").MustRun("accept", "--role-only", "db2")
	}, staysReadOnly)

	run("another node was promoted manually", nothing, promote, func(c *Cluster, db1 *Node) {
		staysReadOnly(c, db1)
		c.Expect(db1.Condition(state.KeptReadOnly).ID != "", "the status does not say why db1 is read-only")
	})
}

// The primary record names only the last role change.
func TestFormerPrimaryThatMissedASwitchoverRunsNoEvents(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Managed, Failover: true}, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.PowerCycle(30 * time.Second)
		promoted := c.AwaitNewPrimary(db1, 15*time.Second)
		c.Sleep(5 * time.Second)
		promoted.Switch()
		c.AwaitHealthy()
		c.Expect(!db1.HasEnabledEvent(), "db1 still runs the event")
	})
}

func TestFencedPrimaryRunsNoEventsAfterARestart(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: Managed, Failover: true}, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.Isolate(20 * time.Second)
		c.AwaitNewPrimary(db1, 15*time.Second)
		c.AwaitHealthy()

		db1.KillServer(time.Second) // it starts with read_only, which does not stop events
		c.Sleep(5 * time.Second)
		c.AwaitHealthy()
		c.Expect(!db1.HasEnabledEvent(), "db1 runs the event again")
	})
}

// Its sidecar has had no chance to save that the server was the primary.
func TestPrimaryThatFailsRightAfterItsPromotionRunsNoEvents(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MariaDB, Servers: 3, SemiSync: Managed, Failover: true}, func(c *Cluster) {
		db2 := c.Node("db2")
		await := db2.AtStep("logs promoted", func(*Step) { db2.KillSidecar(30 * time.Second) })
		_, _ = c.Node("db1").Resilver("switch", "db2")
		await()
		db2.KillServer(25 * time.Second)
		c.AwaitNewPrimary(db2, 20*time.Second)
		c.AwaitHealthy()
	})
}

// The ALTER EVENT that began the switchover cannot be killed, and takes effect after the rollback.
func TestAbortedSwitchoverKeepsTheEventsDespiteAHungDisk(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.AtStep("sends ALTER DEFINER", func(*Step) { db1.DataDisk.Hang(20 * time.Second) })
		_, err := db1.Resilver("switch", "db2")
		c.Expect(err != nil, "the switchover has succeeded")
		c.Sleep(20 * time.Second)
		c.AwaitHealthy()
	})
}

// The ALTER EVENT outlasts the sidecar that sent it, and takes effect after the next one's rollback.
func TestInterruptedSwitchoverKeepsTheEventsDespiteAHungDisk(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Asynchronous}, func(c *Cluster) {
		db1 := c.Node("db1")
		sent := db1.AtStep("sends ALTER DEFINER", func(*Step) { db1.DataDisk.Hang(40 * time.Second) })
		go func() { _, _ = db1.Resilver("switch", "db2") }()
		sent()
		c.Sleep(100 * time.Millisecond)
		db1.KillSidecar(time.Second)
		c.Sleep(45 * time.Second)
		c.AwaitHealthy()
	})
}
