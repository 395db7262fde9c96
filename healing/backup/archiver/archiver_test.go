package archiver

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestArchivesEachTransactionOnceWithItsTime(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, _ *testNode) {
		var want []string
		var times []time.Time
		for i := range 12 {
			want, times = append(want, db1.commit(db2)), append(times, time.Now())
			if i%3 == 0 {
				db1.rotate()
			}
			if i == 7 {
				db1.restartSidecar()
			}
			c.run(25 * time.Second)
		}
		c.run(time.Minute)

		for i, committed := range c.requireArchive(1, want...) {
			if !committed.Equal(times[i]) {
				t.Errorf("%s was committed at %s, not %s", want[i], times[i], committed)
			}
		}
		if report := c.report(); time.Since(report.Until.Time) > time.Minute || report.Problem != "" || report.Gap != nil {
			t.Errorf("an idle cluster reports %+v", report)
		}
	})
}

func TestInvariant21NeverArchivesWhatLosslessFailoverDiscards(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		acknowledged := db1.commit(db2)
		c.run(time.Second)
		db1.commit()
		c.run(15 * time.Minute)
		c.requireArchive(1, acknowledged)
		if !c.raft.ArchiveStuck(time.Now()) || !strings.Contains(c.report().Problem, "db2, db3") {
			t.Errorf("not reported as stuck: %+v", c.report())
		}

		db1.down = true
		db3.apply(acknowledged)
		c.promote(db2)
		next := db2.commit(db3)
		c.run(time.Minute)
		c.requireArchive(1, acknowledged, next)
		if c.raft.ArchiveStuck(time.Now()) {
			t.Errorf("still stuck: %+v", c.report())
		}
	})
}

// A host that was suspended during a failover resumes as a writable primary, and finds its successor's segments.
func TestInvariant21ResumedFormerPrimaryStartsNoTimeline(t *testing.T) {
	for name, isolated := range map[string]bool{"connected": false, "isolated": true} {
		t.Run(name, func(t *testing.T) {
			onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				acknowledged := db1.commit(db2, db3)
				c.run(time.Minute)
				db1.commit()

				db1.down, db1.staleRecord, db1.isolated = true, c.raft.Primary, isolated
				c.promote(db2)
				next := db2.commit(db3)
				c.run(time.Minute)

				db1.down = false
				c.run(10 * time.Minute)
				c.requireArchive(1, acknowledged, next)
			})
		})
	}
}

func TestWaitsForAsManyReplicasAsCommitsDo(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		c.raft.Primary.SemiSync.WaitFor = 2
		gtid := db1.commit(db2)
		c.run(2 * time.Minute)
		c.requireArchive(1)
		db3.apply(gtid)
		c.run(time.Minute)
		c.requireArchive(1, gtid)
	})
}

func TestAcknowledgersOfOwnSemiSync(t *testing.T) {
	acknowledging := state.Observation{Reachable: true, SemiSync: state.SemiSync{Replica: true}}
	asynchronous, unreachable := state.Observation{Reachable: true}, state.Observation{}
	for name, c := range map[string]struct {
		replicas []state.Observation
		required int
	}{
		"one acknowledges":                   {[]state.Observation{acknowledging, asynchronous}, 1},
		"an unreachable one may acknowledge": {[]state.Observation{unreachable, asynchronous}, 1},
		"only servers without a sidecar do":  {[]state.Observation{asynchronous, asynchronous}, 0},
	} {
		acks := acknowledgersOf(nil, state.Observation{SemiSync: state.SemiSync{On: true}}, []string{"db2", "db3"}, c.replicas)
		if acks.required != c.required || len(acks.nodes) != c.required {
			t.Errorf("%s: %+v", name, acks)
		}
	}
}

func TestLossyFailoverStartsTimeline(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		c.raft.Primary.SemiSync = nil
		lost := db1.commit()
		c.run(time.Minute)
		c.requireArchive(1, lost)

		db1.down = true
		c.promote(db2)
		db2.commit(db3)
		db2.commit(db3)
		c.run(time.Minute)
		c.requireArchive(2)
		c.requireGap("lacks archived transactions")
	})
}

func TestReadOnlyPrimaryThatLostCommitsDoesNotEndTimeline(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		before := db1.executed
		first := db1.commit(db2, db3)
		c.run(time.Minute)

		db1.resetLogs(before)
		db1.readOnly = true
		c.run(5 * time.Minute)
		c.promote(db2)
		second := db2.commit(db3)
		c.run(time.Minute)
		c.requireArchive(1, first, second)
	})
}

func TestReusedGTIDsStartTimeline(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, _, _ *testNode) {
		c.raft.Primary.SemiSync = nil
		before := db1.executed
		log, err := os.ReadFile(db1.currentLog())
		must(t, err)
		db1.commit()
		c.run(time.Minute)

		// A power failure loses the end of the log.
		must(t, os.WriteFile(db1.currentLog(), log, 0o600))
		db1.executed = before
		db1.restartSidecar()
		db1.commit()
		db1.commit()
		c.run(time.Minute)
		c.requireArchive(2)
		c.requireGap("reset or truncated")
	})
}

func TestReplicaSuppliesWhatRebuiltPrimaryLacks(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		erased := db1.commit(db2, db3)
		db2.resetLogs(db2.executed)
		db1.down = true
		c.promote(db2)
		next := db2.commit(db3)
		c.run(time.Minute)
		last := db2.commit(db3)
		c.run(time.Minute)
		c.requireArchive(1, erased, next, last)
	})
}

func TestInvariant21ServersThatDoNotLogWhatTheyReplicate(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		db1.skipsReplicated, db2.skipsReplicated, db3.skipsReplicated = true, true, true
		first := db1.commit(db2, db3)
		c.promote(db2)
		second := db2.commit(db1, db3)
		c.run(2 * time.Minute)
		c.requireArchive(1, first, second)

		// No single log has these in order.
		db2.commit(db1, db3)
		c.promote(db1)
		db1.commit(db2, db3)
		c.promote(db2)
		db2.commit(db1, db3)
		c.run(4 * time.Minute)
		c.requireArchive(2)
	})
}

func TestInvariant21TransactionsInNoLogAreAGap(t *testing.T) {
	for name, lose := range map[string]func(*testCluster){
		"purged everywhere": func(c *testCluster) {
			c.nodes[0].commit(c.nodes[1:]...)
			for _, n := range c.nodes {
				n.purge()
			}
		},
		"a file in the middle was deleted": func(c *testCluster) {
			c.nodes[0].rotate()
			c.nodes[0].commit(c.nodes[1:]...)
			must(c.t, os.Remove(c.nodes[0].currentLog()))
			c.nodes[0].rotate()
			c.nodes[1].purge()
			c.nodes[2].purge()
		},
		"added without being logged": func(c *testCluster) {
			imported, err := gtidset.Parse(map[bool]string{true: "0-1-50", false: c.uuid(9) + ":1-50"}[c.mariaDB])
			must(c.t, err)
			for _, n := range c.nodes {
				n.executed = n.executed.Union(imported)
				n.rotate()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				lose(c)
				db1.commit(db2, db3)
				c.run(2 * time.Minute)
				c.requireArchive(1)

				c.run(2 * time.Minute)
				c.requireGap("no node could supply")
				next := db1.commit(db2, db3)
				c.run(5 * time.Minute)
				c.requireArchive(2, next)
			})
		})
	}
}

// A MariaDB that was set up from a dump does not list what precedes its first log.
func TestPrimaryFromDumpDoesNotHideMissingTransactions(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		inDump := db1.commit(db2, db3)
		executed := db2.executed
		db2.resetLogs(gtidset.Set{})
		db2.executed = executed
		if !c.mariaDB {
			db2.rotate() // SET gtid_purged does that
		}

		db1.down = true
		c.promote(db2)
		next := db2.commit(db3)
		c.run(2 * time.Minute)
		c.requireArchive(1, inDump, next)
	})
}

func TestRestoreAndAcceptStartTimelinesWithoutGap(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, _, _, _ *testNode) {
		c.raft.Accepted = &model.Acceptance{Node: "db1", At: state.StampOf(time.Now())}
		c.run(2 * time.Minute)
		c.requireArchive(2)

		c.raft.Accepted, c.raft.Restore = nil, &state.Restore{ID: "r1"}
		c.run(2 * time.Minute)
		c.requireArchive(3)
		if report := c.report(); report.Gap != nil || report.BackupWanted.Before(c.timelines()[2].Started.Time) {
			t.Errorf("%+v", report)
		}
	})
}

func TestOutageOfStoreLosesNothing(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, _ *testNode) {
		must(t, os.Rename(c.cfg.Store, c.cfg.Store+".away"))
		gtid := db1.commit(db2)
		c.run(12 * time.Minute)
		if !c.raft.ArchiveStuck(time.Now()) || !strings.Contains(c.report().Problem, c.cfg.Store) {
			t.Errorf("%+v", c.report())
		}

		must(t, os.Rename(c.cfg.Store+".away", c.cfg.Store))
		c.run(time.Minute)
		c.requireArchive(1, gtid)
	})
}

func TestEncryptedClusterNeedsAge(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, _ *testNode) {
		db1.keyStore, db1.startedAt = "file_key_management", time.Now()
		db1.commit(db2)
		c.run(2 * time.Minute)
		c.requireArchive(1)
		if !strings.Contains(c.report().Problem, "backup.age.recipients") {
			t.Errorf("%+v", c.report())
		}
	})
}

func TestWindowNeedsBackupOfTimeline(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		// A donor that lags gives a backup from before the timeline.
		asked := c.report().BackupWanted
		executed := db3.executed
		db3.executed = gtidset.Set{}
		db3.takeBackup(c.cfg.Store)
		db3.executed = executed
		c.run(6 * time.Minute)
		if report := c.report(); !report.From.IsZero() || !report.BackupWanted.After(asked.Time) {
			t.Fatalf("%+v", report)
		}

		db3.takeBackup(t.TempDir())
		asked = c.report().BackupWanted
		c.run(12 * time.Minute)
		if report := c.report(); !strings.Contains(report.Problem, "all nodes share") || report.BackupWanted != asked || !c.raft.ArchiveStuck(time.Now()) {
			t.Fatalf("with a backup in another store: %+v", report)
		}

		db3.takeBackup(c.cfg.Store)
		db1.commit(db2, db3)
		c.run(3 * time.Minute)
		if report := c.report(); report.From != c.raft.Backups.Newest.Taken || report.Problem != "" {
			t.Fatalf("%+v", report)
		}

		segments, err := filepath.Glob(c.cfg.Store + "/binlogs-*/*.zst")
		must(t, err)
		must(t, os.Remove(segments[len(segments)-2]))
		c.run(8 * time.Minute)
		c.requireGap("is missing")
		if report := c.report(); !report.From.IsZero() {
			t.Errorf("after a segment was deleted: %+v", report)
		}
	})
}

func TestCommitTimeIsConfinedToSamples(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	var log sampleLog
	for second, executed := range []string{"0-1-1", "0-1-1", "0-1-1", "0-1-3", "0-1-3", "0-1-4"} {
		set, err := gtidset.Parse(executed)
		must(t, err)
		log.add(set, at(int64(100+second)))
	}

	clock := commitClock{samples: log.list()}
	for _, c := range []struct {
		gtid         string
		logged, want int64
	}{
		{"0-1-2", 10, 102},  // a long statement
		{"0-1-3", 199, 103}, // SET timestamp
		{"0-1-4", 104, 104},
	} {
		gtid, err := gtidset.ParseGTID(c.gtid)
		must(t, err)
		if got := clock.timeOf(gtid, at(c.logged)).Unix(); got != c.want {
			t.Errorf("%s: %d, want %d", c.gtid, got, c.want)
		}
	}
}
