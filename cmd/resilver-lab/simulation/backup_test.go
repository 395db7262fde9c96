//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/model"
)

// check_archive.go compares the archive with the primary's rows at the end of each of these scenarios.

var backupSetup = Setup{Servers: 3, SemiSync: Managed, Failover: true, Backups: true}

// expectTimelines fails unless the archive has so many timelines, and a backup from which the newest one continues.
func (c *Cluster) expectTimelines(count int) {
	c.readStore(func(_ context.Context, timelines []*backup.Timeline) {
		c.Expect(len(timelines) == count, "the archive has %d timelines instead of %d", len(timelines), count)
		c.Expect(c.Ended() || timelines[count-1].HasBackup(), "the newest timeline has no backup")
	})
}

// awaitBackups waits until so many backups have passed, and returns the history.
func (c *Cluster) awaitBackups(count int) (history []model.Record) {
	c.Await("the backups have passed", 3*time.Minute, func() string {
		history = c.Primary().History()
		passed := slices.DeleteFunc(slices.Clone(history), func(r model.Record) bool { return !r.IsScheduledBackup() || r.Outcome != model.Passed })
		if len(passed) < count {
			return fmt.Sprint("only ", len(passed), " have")
		}
		return ""
	})
	return history
}

func TestOneReplicaTakesEachScheduledBackup(t *testing.T) {
	setup := backupSetup
	setup.Config = []string{`backup.schedule: "2 * * * *"`}
	onBothEngines(t, setup, func(c *Cluster) {
		c.awaitBackups(2) // the first timeline has caused the first one
		c.Sleep(30 * time.Second)

		history := c.Primary().History()
		c.Expect(len(history) == 2, "the history has %d records", len(history))
		list := c.Primary().MustRun("backup", "list", "--from", c.storeDir())
		for _, r := range history {
			c.Expect(r.Node != "db1", "the primary has taken a backup")
			c.ExpectText(list, r.ID)
		}
		c.expectTimelines(1)
	})
}

func TestArchiveContinuesAfterAFailover(t *testing.T) {
	onBothEngines(t, backupSetup, func(c *Cluster) {
		db1 := c.Node("db1")
		c.awaitBackups(1)
		db1.Isolate(25 * time.Second)
		c.AwaitNewPrimary(db1, 30*time.Second)
		c.AwaitHealthy()
		c.expectTimelines(1)
	})
}

// purgeUnarchived purges binary logs with transactions that the archive lacks, after the first backup.
func (c *Cluster) purgeUnarchived(nodes ...*Node) {
	c.awaitBackups(1)
	c.Primary().KillSidecar(15 * time.Second)
	c.Sleep(5 * time.Second)
	for _, n := range nodes {
		c.must(n.PurgeBinaryLogs())
	}
}

var purgeSetup = Setup{Servers: 3, SemiSync: Asynchronous, Backups: true, Config: []string{`backup.schedule: "30 * * * *"`}}

func TestReplicaSuppliesWhatThePrimaryHasPurged(t *testing.T) {
	onBothEngines(t, purgeSetup, func(c *Cluster) {
		c.purgeUnarchived(c.Primary())
		c.AwaitHealthy()
		c.expectTimelines(1)
	})
}

func TestArchiveStartsANewTimelineAfterAGap(t *testing.T) {
	onBothEngines(t, purgeSetup, func(c *Cluster) {
		c.purgeUnarchived(c.Nodes...)
		c.awaitBackups(2)
		c.expectTimelines(2)
		c.ExpectText(c.Primary().Status().Verdict.Summary, "gap")
	})
}
