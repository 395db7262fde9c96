//go:build simulation

package simulation

import (
	"fmt"
	"math"
	"os"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

func TestFailedPrimaryIsReplacedInTimeAndRejoins(t *testing.T) {
	const (
		outage      = 25 * time.Second
		unreachable = "became unreachable"
	)
	inParallel(t)
	for name, test := range map[string]struct {
		inject func(db1 *Node)
		cause  string
	}{
		"mysqld crashes":               {func(n *Node) { n.KillServer(outage) }, "crashed"},
		"mysqld hangs":                 {func(n *Node) { n.hangServer(outage) }, "hung"},
		"the host dies":                {func(n *Node) { n.PowerCycle(outage) }, unreachable},
		"the host is suspended":        {func(n *Node) { n.Suspend(outage) }, unreachable},
		"mysqld and the sidecar crash": {func(n *Node) { n.KillServer(2 * time.Second); n.KillSidecar(outage) }, unreachable},
		"isolated":                     {func(n *Node) { n.Isolate(outage) }, unreachable},
		"isolated with a dead sidecar": {func(n *Node) { n.Isolate(outage); n.KillSidecar(outage) }, unreachable},
		"isolated with a frozen sidecar": {
			func(n *Node) { n.Isolate(outage); n.Freeze("the sidecar", n.Sidecar, outage) }, unreachable,
		},
		"isolated with a frozen fence": {func(n *Node) { n.Isolate(outage); n.freezeFence(outage) }, unreachable},
		"isolated with a hung disk":    {func(n *Node) { n.Isolate(outage); n.DataDisk.Hang(outage) }, unreachable},
	} {
		setups := map[string]Setup{
			"mysql":        failoverSetup(mysqlsim.MySQL, OptionFiles),
			"mariadb":      failoverSetup(mysqlsim.MariaDB, Managed),
			"asynchronous": failoverSetup(mysqlsim.MySQL, Asynchronous),
		}
		if name == "the host dies" || name == "isolated" {
			setups["two acks"] = withTwoAcks()
		}
		for kind, setup := range setups {
			subScenario(t, name+", "+kind, setup, func(c *Cluster) {
				db1 := c.Node("db1")
				test.inject(db1)
				next := c.expectReplacement(db1, failoverAfter-1500*time.Millisecond, failoverAfter+2*time.Second)

				failover := next.LastFailover()
				c.ExpectText(failover.CauseMessage, test.cause)
				c.Expect(failover.Lossless == (c.SemiSync != Asynchronous), "the status says: %s", failover.DataLossMessage)
				c.expectPrimary(c.AwaitHealthy(), next)
			})
		}
	}
}

func TestSurvivableFaultsCauseNoFailover(t *testing.T) {
	const outage = 25 * time.Second
	inParallel(t)
	for name, test := range map[string]struct {
		inject      func(db1, db2, db3 *Node)
		stopsWrites bool
	}{
		"its sidecar is dead":           {func(db1, _, _ *Node) { db1.KillSidecar(outage) }, false},
		"its sidecar is frozen":         {func(db1, _, _ *Node) { db1.Freeze("the sidecar", db1.Sidecar, outage) }, false},
		"its fence is frozen":           {func(db1, _, _ *Node) { db1.freezeFence(outage) }, false},
		"neither sidecar nor fence run": {func(db1, _, _ *Node) { db1.KillSidecar(outage); db1.freezeFence(2 * outage) }, false},
		"its clock is set back":         {func(db1, _, _ *Node) { db1.SetClockOffset(-time.Hour) }, false},
		"a replica dies":                {func(_, db2, _ *Node) { db2.PowerCycle(outage) }, false},
		"both other sidecars stop":      {func(_, db2, db3 *Node) { db2.KillSidecar(outage); db3.KillSidecar(outage) }, false},
		"mysqld restarts in time":       {func(db1, _, _ *Node) { db1.KillServer(4 * time.Second) }, true},
		"mysqld restarts just in time":  {func(db1, _, _ *Node) { db1.KillServer(8 * time.Second) }, true},
		"both replicas die":             {func(_, db2, db3 *Node) { db2.PowerCycle(outage); db3.PowerCycle(outage) }, true},
	} {
		subScenario(t, name, failoverSetup(mysqlsim.MySQL, OptionFiles), func(c *Cluster) {
			db1, db2, db3 := c.firstThree()
			began := machine.Now()
			test.inject(db1, db2, db3)
			c.ExpectNoWritable(outage+10*time.Second, db2, db3)

			c.expectPrimary(c.AwaitHealthy(), db1)
			stopped := db1.madeWritableAt.After(began)
			c.Expect(stopped == test.stopsWrites, "db1 was read-only or restarted: %t", stopped)
		})
	}
}

func TestBlockedFailoverChangesNothingAndNamesTheFix(t *testing.T) {
	semiSync := func() Setup { return failoverSetup(mysqlsim.MySQL, OptionFiles) }
	filtered := semiSync()
	filtered.Replicas = map[string]ReplicaSettings{"db3": {Filter: true}}
	exclude := func(n *Node) {
		n.c.writeFile(n.configFile(), 0o644, append(n.config(), "node.candidate: never")...)
		n.StopSidecar(time.Second)
		n.c.Sleep(5 * time.Second)
	}

	inParallel(t)
	for name, test := range map[string]struct {
		setup   Setup
		before  func(db1, db2, db3 *Node)
		hint    string
		options []string // of the `resilver switch` that completes the failover; nil if none does
	}{
		"a pause":           {semiSync(), func(db1, _, _ *Node) { db1.c.pauseAutomation() }, "resilver resume", []string{}},
		"no candidate":      {semiSync(), func(_, db2, db3 *Node) { exclude(db2); exclude(db3) }, "promote a replica manually", nil},
		"a replica is down": {semiSync(), func(_, _, db3 *Node) { db3.KillServer(time.Hour) }, "--lose", []string{"--lose"}},
		"only a filtered replica is up to date": {
			filtered, func(db1, db2, _ *Node) { db2.CutReplication(db1, time.Hour) }, "--lose", []string{"--lose"},
		},
		"no process enforced the lease": {
			semiSync(), func(db1, _, _ *Node) { db1.KillSidecar(time.Hour); db1.freezeFence(time.Hour) },
			"--override fenced", []string{"--override", "fenced"},
		},
	} {
		subScenario(t, name, test.setup, func(c *Cluster) {
			db1, db2, db3 := c.firstThree()
			test.before(db1, db2, db3)
			c.Sleep(failoverAfter)
			db1.destroy()
			c.ExpectNoWritable(3*failoverAfter, db2, db3)

			c.ExpectText(db2.Condition(state.FailoverBlocked).Hint(), test.hint)
			st, _ := db2.Server()
			c.Expect(db2.Source() == db1 && st.Channel.ReceiverRunning, "the I/O thread of db2 was stopped or repointed")
			if test.options == nil {
				return
			}

			loses := slices.Contains(test.options, "--lose")
			if loses {
				c.excuseLoss("an operator accepts that")
			}
			failover := db2.Switch(test.options...).Failover
			c.Expect(failover != nil && failover.Lossless != loses, "the command reports %+v", failover)
		})
	}
}

func TestSecondFailoverNeedsAnOperatorUntilAllHaveRejoined(t *testing.T) {
	setup := failoverSetup(mysqlsim.MariaDB, Asynchronous)
	setup.Servers = 5
	scenario(t, setup, func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.destroy()
		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db2)
		c.Sleep(5 * time.Second)

		db2.destroy()
		c.ExpectNoWritable(3*failoverAfter, c.Nodes[2:]...)
		blocked := db3.Condition(state.FailoverBlocked)
		c.ExpectText(blocked.Message()+blocked.Hint(), "already a failover", "`resilver switch`")
		db3.Switch()
	})
}

// The commits that only db2 has acknowledged are lost with its relay log.
func TestRestartedReplicaBlocksLosslessFailover(t *testing.T) {
	setup := failoverSetup("", OptionFiles)
	setup.Options = append(setup.Options, "relay_log_recovery=ON")
	onBothEngines(t, setup, func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db3.CutReplication(db1, 30*time.Second)
		c.StallAppliers(time.Minute, db2)
		c.Sleep(time.Second)

		db1.PowerCycle(40 * time.Second)
		db2.KillServer(time.Second)
		c.ExpectNoWritable(40*time.Second, db2, db3)
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

func TestWrongClockDoesNotHideTheRestartOfAReplica(t *testing.T) {
	for _, semiSync := range []SemiSync{OptionFiles, Managed} {
		setup := failoverSetup("", semiSync)
		setup.Options = append(setup.Options, "relay_log_recovery=ON")
		t.Run(fmt.Sprint(semiSync), func(t *testing.T) {
			onBothEngines(t, setup, func(c *Cluster) {
				db1, db2, db3 := c.firstThree()
				killedAt := machine.Now()
				db2.KillServer(time.Second)
				c.Sleep(time.Minute)
				c.AwaitHealthy()

				db3.CutReplication(db1, 30*time.Second)
				c.StallAppliers(time.Minute, db2)
				c.Sleep(time.Second)

				db1.PowerCycle(40 * time.Second)
				db2.SetClockOffset(killedAt.Sub(machine.Now())) // mysqld gets its former start time
				db2.KillServer(time.Second)
				c.Sleep(5 * time.Second)
				db2.SetClockOffset(0)
				c.ExpectNoWritable(35*time.Second, db2, db3)
				c.expectPrimary(c.AwaitHealthy(), db1)
			})
		})
	}
}

// The commits that db1 left waiting are dated by its clock, and the failover by another.
func TestFormerPrimaryWithAWrongClockRejoinsWithoutAnOperator(t *testing.T) {
	setup := failoverSetup("", Managed)
	setup.Config = append(setup.Config, "policy.errant: refuse")
	for _, offset := range []time.Duration{-time.Hour, time.Hour} {
		t.Run(offset.String(), func(t *testing.T) {
			onBothEngines(t, setup, func(c *Cluster) {
				db1 := c.Node("db1")
				db1.SetClockOffset(offset)
				c.Sleep(10 * time.Second)

				db1.Isolate(25 * time.Second)
				next := c.AwaitNewPrimary(db1, failoverAfter+5*time.Second)
				c.expectPrimary(c.AwaitHealthy(), next)
			})
		})
	}
}

func TestEarlierRestartOfAReplicaDoesNotBlockFailover(t *testing.T) {
	onBothEngines(t, failoverSetup("", OptionFiles), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		db2.PowerCycle(time.Second)
		c.Sleep(10 * time.Second)

		db1.PowerCycle(20 * time.Second)
		c.AwaitNewPrimary(db1, failoverAfter+5*time.Second)
		c.AwaitHealthy()
	})
}

// db2 has the most transactions and a backlog to apply, but must not be promoted.
func TestCandidateCatchesUpFromAnIneligibleReplica(t *testing.T) {
	onBothEngines(t, neverPromoting(failoverSetup("", OptionFiles), "db2"), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		c.StallAppliers(30*time.Second, db2)
		db3.CutReplication(db1, 20*time.Second)
		c.Sleep(5 * time.Second)

		db1.PowerCycle(40 * time.Second)
		c.expectPrimary(c.AwaitNewPrimary(db1, 35*time.Second), db3)
		c.AwaitHealthy()
	})
}

// db1 returns as a former primary, without a source. It fetches from db3 for a failover that the return of db2 aborts.
func TestFormerPrimaryRejoinsAfterItsPromotionIsAborted(t *testing.T) {
	onBothEngines(t, neverPromoting(failoverSetup("", Managed), "db3"), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		c.IdleClients(failoverAfter) // so that db1 has no commit that the others lack
		c.Sleep(time.Second)
		db1.PowerCycle(2 * failoverAfter)
		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db2)
		insert := c.newInsert()
		c.must(db2.SQL(insert))
		c.Sleep(3 * time.Second)

		db2.PowerCycle(4 * failoverAfter)
		c.Sleep(3 * failoverAfter)
		db1.withoutSuperReadOnly(func() { db1.KeepSession(2*failoverAfter, "BEGIN", insert) }) // its applier will wait
		machine.After(8*time.Second, func() { c.Expect(db1.Source() == db3, "db1 does not fetch from db3") })
		db1.MustRefuse("switch", "db1")
		c.expectPrimary(c.AwaitHealthy(), db2)
	})
}

// mysqld answers again while the replicas apply a backlog, but no sidecar would make it writable.
func TestReadOnlyPrimaryWithoutSidecarIsFailedOver(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		c.StallAppliers(30*time.Second, db2, db3)
		c.Sleep(2 * time.Second)

		db1.KillSidecar(45 * time.Second)
		db1.KillServer(2 * time.Second)
		c.AwaitNewPrimary(db1, 40*time.Second)
		c.AwaitHealthy()
	})
}

// A replica that was made writable by mistake must not be taken for a second primary.
func TestWritableReplicaResumesReceivingAfterFailover(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.destroy()
		db3.MakeWritableByMistake()

		c.expectPrimary(c.AwaitNewPrimary(db1, 2*failoverAfter), db2)
		c.awaitReceiving(20*time.Second, db3)
	})
}

// The threads that a failed repoint has stopped must not be mistaken for threads that an operator has stopped.
func TestReplicaRestartsItsThreadsAfterAFailedRepoint(t *testing.T) {
	onBothEngines(t, failoverSetup("", Asynchronous), func(c *Cluster) {
		db1, _, db3 := c.firstThree()
		db1.PowerCycle(30 * time.Second)
		db3.FailStatements(c.Say("CHANGE REPLICATION SOURCE"), 20*time.Second)
		c.Sleep(20 * time.Second)

		c.awaitReceiving(5*time.Second, db3)
		c.AwaitHealthy()
	})
}

// The new primary has already stopped replication when it is isolated. It must replicate again after the failover.
func TestCandidatePartitionedDuringPromotionRejoins(t *testing.T) {
	scenario(t, neverPromoting(failoverSetup(mysqlsim.MySQL, Asynchronous), "db3"), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		isolated := db2.AtStep("has run STOP REPLICA", func(step *Step) {
			db2.Isolate(40 * time.Second)
			step.Err = mysqlsim.ErrDisconnect
		})
		db1.MustRefuse("switch", "db2")

		isolated()
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

func (n *Node) readOnlyStartFile() string { return n.path("state/starts-closed.env") }

func TestPrimaryWithALeaseRestoresItsReadOnlyStart(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1 := c.Node("db1")
		c.writeFile(db1.optionFile(), 0o644, append(db1.options(), "read_only=OFF")...)
		c.must(os.Remove(db1.readOnlyStartFile()))
		c.Sleep(2 * time.Second)

		db1.KillServer(20 * time.Second)
		c.ExpectNoWritable(30*time.Second, db1)
		c.AwaitHealthy()
	})
}

func TestLeaseIsReleasedWhenFailoverIsDisabled(t *testing.T) {
	setup := failoverSetup(mysqlsim.MySQL, Asynchronous)
	setup.Failover = false // resilver.yaml would take precedence
	scenario(t, setup, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.MustRun("config", "set", "policy.failover=auto")
		c.awaitLease(true)
		db1.MustRun("config", "set", "policy.failover=never")
		c.awaitLease(false)
		c.Sleep(3 * time.Second)

		_, err := os.Stat(db1.readOnlyStartFile())
		c.Expect(os.IsNotExist(err), "db1 would still be started read-only: %v", err)
		began := machine.Now()
		db1.Isolate(30 * time.Second)
		c.Sleep(30 * time.Second)
		c.expectPrimary(c.AwaitHealthy(), db1)
		c.Expect(db1.madeWritableAt.Before(began), "db1 was fenced")
	})
}

// The operator's command overrides the lease only until a quorum returns.
func TestOperatorMakesPrimaryWritableWithoutQuorum(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MariaDB, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db2.PowerCycle(40 * time.Second)
		db3.PowerCycle(40 * time.Second)
		c.Sleep(failoverAfter)
		c.Expect(db1.Condition(state.Fenced).ID != "", "db1 does not report that it is fenced")

		db1.MustRefuse("open")
		db1.MustRun("open", "--no-majority")
		openedAt := db1.madeWritableAt
		c.AwaitHealthy()
		c.Expect(db1.madeWritableAt.Equal(openedAt), "db1 was fenced again")

		db1.Isolate(20 * time.Second)
		c.AwaitNewPrimary(db1, 2*failoverAfter)
		c.AwaitHealthy()
	})
}

func TestFailoverAfterRemovingALostMajority(t *testing.T) {
	inParallel(t)
	for _, servers := range []int{3, 5, 7} {
		setup := failoverSetup(mysqlsim.MySQL, Asynchronous)
		setup.Servers = servers
		subScenario(t, fmt.Sprint(servers, " servers"), setup, func(c *Cluster) {
			lost, survivors := c.Nodes[:servers/2+1], c.Nodes[servers/2+1:]
			remove := []string{"node", "remove", "--majority-lost"}
			for _, n := range lost {
				n.destroy()
				remove = append(remove, n.Name)
			}
			c.ExpectNoWritable(4*failoverAfter, survivors...)
			survivors[0].MustRefuse("switch")

			survivors[0].MustRun(remove...)
			c.Sleep(30 * time.Second)
			survivors[0].Switch()
			c.Sleep(3 * failoverAfter)
			c.Primary().AwaitWritable(0)
			c.awaitLease(len(survivors) >= 3)
		})
	}
}

// The primary is fenced while it has armed a lease that Raft does not, or no longer should, record. That must not be
// mistaken for an operator's read_only=ON.
func TestFencedWhileTheLeaseChanges(t *testing.T) {
	const outage = 25 * time.Second
	setup := failoverSetup(mysqlsim.MySQL, OptionFiles)
	setup.Failover = false // resilver.yaml would take precedence
	expectRecovery := func(c *Cluster) {
		db1 := c.Node("db1")
		c.Sleep(failoverAfter)
		c.ExpectNoWritable(5*time.Second, db1)
		c.expectPrimary(c.AwaitHealthy(), db1)
	}

	inParallel(t)
	subScenario(t, "acquired", setup, func(c *Cluster) {
		db1 := c.Node("db1")
		isolated := db1.AtStep("replaces fence.json", func(*Step) { db1.Isolate(outage) })
		db1.MustRun("config", "set", "policy.failover=auto")
		isolated()
		expectRecovery(c)
	})
	subScenario(t, "acquired by a sidecar that dies", setup, func(c *Cluster) {
		db1 := c.Node("db1")
		killed := func() {}
		armed := db1.AtStep("replaces fence.json", func(*Step) {
			killed = db1.AtStep("", func(*Step) { db1.KillSidecar(outage); db1.Isolate(outage) })
		})
		_, _ = db1.Resilver("config", "set", "policy.failover=auto") // the sidecar dies before it answers
		armed()
		killed()
		expectRecovery(c)
	})
	subScenario(t, "released", setup, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.MustRun("config", "set", "policy.failover=auto")
		c.awaitLease(true)
		db1.MustRun("config", "set", "policy.failover=never")
		db1.Isolate(outage)
		expectRecovery(c)
	})
}

// While state_dir hangs, the fence process fences on its own, and cannot tell the sidecar.
func TestFenceDuringAHungDiskIsNotTakenForAnOperators(t *testing.T) {
	inParallel(t)
	for _, hungBefore := range []time.Duration{700 * time.Millisecond, 1400 * time.Millisecond, 2100 * time.Millisecond} {
		subScenario(t, hungBefore.String(), failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
			db1 := c.Node("db1")
			db1.MustRun("pause", "--reason", "no failover", "--for", "1m")
			db1.StateDisk.Hang(12 * time.Second)
			c.Sleep(hungBefore)
			db1.Isolate(15 * time.Second)
			c.Sleep(20 * time.Second)
			c.Expect(c.AwaitHealthy() == db1, "there was a failover")
		})
	}
}

func TestDowntimeIncludesTheTimeBeforeASidecarRestart(t *testing.T) {
	inParallel(t)
	for _, restarted := range []string{"db1", "db3"} {
		subScenario(t, restarted, failoverSetup(mysqlsim.MySQL, Managed), func(c *Cluster) {
			db1, db2, _ := c.firstThree()
			c.pauseAutomation()
			failedAt := machine.Now()
			db1.KillServer(2 * time.Minute)
			c.Sleep(30 * time.Second)
			c.Node(restarted).KillSidecar(time.Second)
			c.Sleep(15 * time.Second)
			db2.MustRun("resume")

			next := c.AwaitNewPrimary(db1, 30*time.Second)
			c.Sleep(5 * time.Second)
			took := next.madeWritableAt.Sub(failedAt).Seconds()
			recorded := next.LastFailover().WriteDowntimeSeconds
			c.Expect(math.Abs(recorded-took) < 3, "a downtime of %.0f s is recorded as %.0f s", took, recorded)
		})
	}
}

func TestStatusCountsTheLongerLeaseAfterTheDelayIsLowered(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Managed), func(c *Cluster) {
		db1, db2, _ := c.firstThree()
		db1.MustRun("config", "set", "policy.failover_after=1m")
		c.Sleep(30 * time.Second)
		db1.MustRun("config", "set", "policy.failover_after=10s")
		c.Sleep(8 * time.Second)

		promised := time.Duration(min(*db1.Status().FailoverSeconds, *db2.Status().FailoverSeconds)) * time.Second
		db1.PowerCycle(90 * time.Second)
		next := c.expectReplacement(db1, promised-3*time.Second, promised+3*time.Second)
		c.Sleep(time.Minute)
		c.Expect(*next.Status().FailoverSeconds == 10, "the lower delay has not taken effect")
	})
}

// The margin at which a primary is fenced grows with the delay, and can exceed all that is left of the shorter lease.
func TestRaisedDelayDoesNotFenceThePrimary(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Managed), func(c *Cluster) {
		db1, began := c.Node("db1"), machine.Now()
		for _, delay := range []string{"1m", "5m", "30m"} {
			db1.MustRun("config", "set", "policy.failover_after="+delay)
			c.Sleep(15 * time.Second)
			c.Expect(db1.madeWritableAt.Before(began), "db1 was fenced when the delay was raised to %s", delay)
		}
		c.expectPrimary(c.AwaitHealthy(), db1)
	})
}

// A restarted voter assumes a promise of the recorded length, so the record must cover the lease that the primary has.
func TestLoweredDelayDoesNotShortenALeaseThatStillRuns(t *testing.T) {
	scenario(t, failoverSetup(mysqlsim.MySQL, Asynchronous), func(c *Cluster) {
		db1, db2, db3 := c.firstThree()
		db1.MustRun("config", "set", "policy.failover_after=2m")
		c.Sleep(30 * time.Second)
		db1.MustRun("config", "set", "policy.failover_after=10s")
		c.Sleep(5 * time.Second)

		db2.KillSidecar(time.Second)
		db3.KillSidecar(time.Second)
		c.Sleep(10 * time.Second)

		db1.Isolate(3 * time.Minute)
		c.AwaitNewPrimary(db1, 150*time.Second)
		c.AwaitHealthy()
	})
}
