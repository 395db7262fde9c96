package archiver

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// applyEverywhere logs transactions on all nodes.
func (c *testCluster) applyEverywhere(gtids ...string) {
	for _, n := range c.nodes {
		n.apply(gtids...)
	}
}

// deleteOtherDomains does what FLUSH BINARY LOGS DELETE_DOMAIN_ID does for all domains but 0.
func (n *testNode) deleteOtherDomains() {
	n.executed = n.executed.InDomainsOf(gtidset.FromMariaDB([]gtidset.MariaDBGTID{{ServerID: 1, Sequence: 1}}))
	n.rotate()
}

// restore plans a restore, and reads its segments. It returns the plan and how many transactions it replays.
func (c *testCluster) restore(target backup.Target) (plan *backup.Recovery, transactions int, err error) {
	repo, err := backup.Open(c.cfg)
	must(c.t, err)
	if plan, err = repo.PlanRecovery(c.t.Context(), backup.RecoveryRequest{Target: target}); err != nil {
		return nil, 0, err
	}
	for source := plan.Source(nil); ; {
		piece, err := source.Next(c.t.Context(), io.Discard)
		if errors.Is(err, io.EOF) {
			return plan, transactions, nil
		} else if err != nil {
			return nil, 0, err
		}
		transactions += piece.Transactions
	}
}

func (c *testCluster) requireRestore(target backup.Target, backupGTIDs string, transactions int) {
	c.t.Helper()
	plan, replayed, err := c.restore(target)
	must(c.t, err)
	if backupGTIDs != "" && plan.Backup.Executed != backupGTIDs || replayed != transactions {
		c.t.Fatalf("%d transactions onto %s, want %d onto %s", replayed, plan.Backup.Executed, transactions, backupGTIDs)
	}
}

func (c *testCluster) requireRefusal(target backup.Target, text string) {
	c.t.Helper()
	if _, _, err := c.restore(target); !errors.Is(err, backup.ErrUnreachable) || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("got %v, want a refusal with %q", err, text)
	}
}

func TestDeletedDomainIsNotReplayedTwice(t *testing.T) {
	onMariaDB(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		db3.takeBackup(c.cfg.Store)
		c.applyEverywhere("1-1-1", "1-1-2")
		c.run(2 * time.Minute)

		db3.deleteOtherDomains()
		db3.takeBackup(c.cfg.Store)
		c.run(2 * time.Minute)
		c.requireRestore(backup.Target{}, "0-1-1", 2)
		if plan, _, _ := c.restore(backup.Target{}); plan.Backup.ID == c.raft.Backups.Newest.ID {
			c.t.Fatal("the restore uses the backup that lacks the domain")
		}

		db1.deleteOtherDomains()
		c.run(2 * time.Minute)
		c.requireGap("lacks GTID domain")
		db3.takeBackup(c.cfg.Store)
		db1.commit(db2, db3)
		c.run(2 * time.Minute)
		c.requireRestore(backup.Target{}, "0-1-1", 1)
	})
}

func TestTimelineThatNoBackupFitsIsStuck(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, _, _, db3 *testNode) {
		c.run(time.Hour)
		db3.executed = gtidset.Set{}
		db3.takeBackup(c.cfg.Store)
		c.run(15 * time.Minute)
		if !c.raft.ArchiveStuck(time.Now()) || !strings.Contains(c.report().Problem, "does not continue from backup") {
			t.Errorf("%+v", c.report())
		}
	})
}

func TestInvariant21SequenceOutOfOrderIsAGap(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		t.Run(fmt.Sprint("restarted=", restarted), func(t *testing.T) {
			onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				c.applyEverywhere("0-1-2", "0-1-3")
				c.run(time.Minute)
				c.applyEverywhere("0-99-2")
				if restarted {
					db1.restartSidecar()
					db1.commit(db2, db3)
				}
				c.run(2 * time.Minute)
				c.requireGap("out of order")

				// The cause recurs, but must not cost one backup after another.
				next := db1.commit(db2, db3)
				c.run(time.Minute)
				c.applyEverywhere("0-99-3")
				c.run(30 * time.Minute)
				c.requireArchive(2, next)
				if !c.raft.ArchiveStuck(time.Now()) {
					t.Errorf("not stuck: %+v", c.report())
				}
				c.run(30 * time.Minute)
				c.requireArchive(3)
			})
		})
	}
}

func TestDomainsInAnotherOrderOnNewPrimary(t *testing.T) {
	onMariaDB(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		c.raft.Primary.SemiSync = nil
		db1.apply("1-1-1")
		c.run(time.Minute)
		db2.apply("0-1-2", "1-1-1")

		db1.down, db3.down = true, true
		c.promote(db2)
		c.raft.Primary.SemiSync = nil
		c.run(time.Minute)
		next := db2.commit()
		c.run(5 * time.Minute)
		c.requireArchive(1, "1-1-1", "0-1-2", next)
	})
}

func TestBackupWithDiscardedTransactionsIsNotUsed(t *testing.T) {
	for _, withinSegment := range []bool{false, true} {
		t.Run(fmt.Sprint("withinSegment=", withinSegment), func(t *testing.T) {
			onMariaDB(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				db3.takeBackup(c.cfg.Store)
				c.run(time.Minute)
				db1.commit()
				db1.takeBackup(c.cfg.Store)

				db1.down = true
				c.promote(db2)
				db2.commit(db3)
				if !withinSegment {
					c.run(2 * time.Minute)
				}
				db2.apply("0-1-3") // db1 has been the primary again
				db3.apply("0-1-3")
				c.run(2 * time.Minute)

				if withinSegment {
					c.requireRefusal(backup.Target{}, "a failover has discarded")
				} else {
					c.requireRestore(backup.Target{}, "0-1-1", 2)
				}
			})
		})
	}
}

func TestClockThatWasAheadEndsTimeline(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		db3.takeBackup(c.cfg.Store)
		c.run(2 * time.Minute)
		wrong := time.Now().Add(8 * time.Hour)
		db1.samples.add(db1.executed, wrong)
		db1.tick(t.Context(), wrong)

		db1.commit(db2, db3)
		c.run(5 * time.Minute)
		c.requireGap("clock")
		c.requireRefusal(backup.Target{Time: time.Now().Add(-2 * time.Minute)}, "it can restore from")
		c.requireRefusal(backup.Target{}, "timeline 1, which begins with backup")
	})
}

func TestFutureTimestampDoesNotMoveLaterTransactions(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		db3.takeBackup(c.cfg.Store)
		c.run(2 * time.Minute)
		db1.commit(db2, db3)
		log, err := os.ReadFile(db1.currentLog())
		must(t, err)
		lastEvent := log[len(log)-rowlog.HeaderSize-14-len("DROP TABLE t"):]
		binary.LittleEndian.PutUint32(lastEvent, uint32(time.Now().Add(24*time.Hour).Unix()))
		must(t, os.WriteFile(db1.currentLog(), log, 0o600))

		for range 3 { // while the sidecar is down
			time.Sleep(10 * time.Minute)
			db1.commit(db2, db3)
		}
		target := time.Now().Add(-5 * time.Minute)
		db1.restartSidecar()
		c.run(2 * time.Minute)
		c.requireRestore(backup.Target{Time: target}, "", 3)
	})
}

func TestRestoreToEndWarnsOfDeletedDescription(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, _, _, db3 *testNode) {
		db3.takeBackup(c.cfg.Store)
		c.run(3 * time.Minute)
		descriptions, err := filepath.Glob(c.cfg.Store + "/binlogs-*/0*.json")
		must(t, err)
		must(t, os.Remove(descriptions[len(descriptions)-1]))
		if plan, _, err := c.restore(backup.Target{}); err != nil || !strings.Contains(fmt.Sprint(plan.Warnings), "has no description") {
			t.Errorf("%+v, %v", plan, err)
		}
	})
}

func TestWindowOfIdleClusterAfterExpiry(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		c.cfg.Keep = 5 * time.Minute
		db3.takeBackup(c.cfg.Store)
		c.run(20 * time.Minute)
		db1.commit(db2, db3)
		db3.takeBackup(c.cfg.Store)
		repo, err := backup.Open(c.cfg)
		must(t, err)
		must(t, repo.ExpireTimelines(t.Context(), "c1", c.cfg.Keep, time.Now()))
		c.run(7 * time.Minute)

		c.requireRestore(backup.Target{Time: c.report().From.Time}, "", 0)
		if c.report().Gap != nil {
			t.Errorf("expiry counts as a gap: %+v", c.report().Gap)
		}
	})
}

func TestLossOfOldestSegmentIsAGap(t *testing.T) {
	for reason, lose := range map[string]func(string) error{
		"were deleted": os.Remove,
		"is damaged":   func(path string) error { return os.WriteFile(path, nil, 0o600) },
	} {
		t.Run(reason, func(t *testing.T) {
			onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				c.cfg.Keep = time.Hour
				db3.takeBackup(c.cfg.Store)
				db1.commit(db2, db3)
				c.run(3 * time.Minute)
				db3.takeBackup(c.cfg.Store)
				c.run(2 * time.Minute)

				objects, err := filepath.Glob(c.cfg.Store + "/binlogs-*/000000001*")
				must(t, err)
				for _, path := range objects {
					must(t, lose(path))
				}
				c.run(8 * time.Minute)
				report := c.report()
				if report.Gap == nil || !strings.Contains(report.Gap.Reason, reason) || report.From != c.raft.Backups.Newest.Taken || report.Problem != "" {
					t.Errorf("%+v, %+v", report, report.Gap)
				}
			})
		})
	}
}

func TestUnmountedStoreIsAnOutage(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, _ *testNode) {
		c.run(2 * time.Minute)
		must(t, errors.Join(os.Rename(c.cfg.Store, c.cfg.Store+".away"), os.Mkdir(c.cfg.Store, 0o700)))
		gtid := db1.commit(db2)
		c.run(15 * time.Minute)
		must(t, errors.Join(os.Remove(c.cfg.Store), os.Rename(c.cfg.Store+".away", c.cfg.Store)))
		c.run(time.Minute)
		c.requireArchive(1, gtid)

		c.cfg.Store = t.TempDir()
		c.run(2 * time.Minute)
		c.requireGap("is not in backup.store")

		must(t, errors.Join(os.RemoveAll(c.cfg.Store), os.Mkdir(c.cfg.Store, 0o700)))
		c.run(mountTimeout + 10*time.Minute)
		if report := c.report(); report.Timeline != 3 {
			t.Errorf("with an emptied store: %+v", report)
		}
	})
}

func TestEmptiedStoreGetsANewTimelineOnceItHasABackup(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, _, _, db3 *testNode) {
		db3.takeBackup(c.cfg.Store)
		c.run(2 * time.Minute)
		must(t, errors.Join(os.RemoveAll(c.cfg.Store), os.Mkdir(c.cfg.Store, 0o700)))
		c.run(2 * time.Minute)
		if report := c.report(); !report.From.IsZero() || report.Timeline != 1 {
			t.Errorf("with an empty store: %+v", report)
		}

		db3.takeBackup(c.cfg.Store)
		c.run(time.Minute)
		c.requireGap("is not in backup.store")
	})
}

func TestOutageOfStoreLeavesReplicasTimeToSupply(t *testing.T) {
	onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		erased := db1.commit(db2, db3)
		db2.resetLogs(db2.executed)
		db1.down, db3.down = true, true
		c.promote(db2)
		c.raft.Primary.SemiSync = nil
		next := db2.commit(db3)
		c.run(5 * time.Second)

		must(t, os.Rename(c.cfg.Store, c.cfg.Store+".away"))
		db3.down = false
		c.run(3 * time.Minute)
		must(t, os.Rename(c.cfg.Store+".away", c.cfg.Store))
		c.run(2 * time.Minute)
		c.requireArchive(1, erased, next)
	})
}
