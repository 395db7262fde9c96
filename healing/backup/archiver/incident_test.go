package archiver

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/mysql/rowlog"
)

func TestInvariant21IncidentIsAGap(t *testing.T) {
	pasts := map[string]func(c *testCluster, primary *testNode){
		"empty timeline":         func(*testCluster, *testNode) {},
		"unarchived transaction": func(c *testCluster, primary *testNode) { primary.commit(c.nodes[1:]...) },
		"unarchived transaction in an earlier log": func(c *testCluster, primary *testNode) {
			primary.commit(c.nodes[1:]...)
			primary.rotate()
		},
		"archived transaction": func(c *testCluster, primary *testNode) {
			primary.commit(c.nodes[1:]...)
			c.run(time.Minute)
		},
	}
	sequels := map[string]func(c *testCluster, primary *testNode){
		"idle":                 func(*testCluster, *testNode) {},
		"the replicas skip it": func(c *testCluster, primary *testNode) { primary.commit(c.nodes[1:]...) },
		"rotation": func(c *testCluster, primary *testNode) {
			primary.rotate()
			primary.commit(c.nodes[1:]...)
		},
		"rotation and restart": func(c *testCluster, primary *testNode) {
			primary.rotate()
			primary.restartSidecar()
			primary.commit(c.nodes[1:]...)
		},
	}

	for pastName, past := range pasts {
		for sequelName, sequel := range sequels {
			t.Run(pastName+", "+sequelName, func(t *testing.T) {
				onEngines(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
					past(c, db1)
					c.run(2 * time.Second)
					loggedAt := time.Now()
					db1.logEvent(rowlog.IncidentEvent, 0)
					sequel(c, db1)

					c.run(3 * time.Minute)
					c.requireGap("LOST_EVENTS")
					if end := c.timelines()[0].Last.Until; end.After(loggedAt) {
						t.Errorf("the old timeline ends at %s, after the incident at %s", end, loggedAt)
					}

					next := db1.commit(db2, db3)
					c.run(time.Minute)
					db1.restartSidecar()
					c.run(time.Minute)
					c.requireArchive(2, next)
				})
			})
		}
	}
}

func TestSecondIncidentStopsArchiveUntilNextTimeline(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		db1.logEvent(rowlog.IncidentEvent, 0)
		c.run(2 * time.Minute)
		db1.logEvent(rowlog.IncidentEvent, 0)
		db1.commit(db2, db3)

		c.run(5 * time.Minute)
		c.requireArchive(2)
		if problem := c.report().Problem; !strings.Contains(problem, "max_binlog_stmt_cache_size") {
			t.Errorf("the problem names no fix: %q", problem)
		}

		c.run(gapInterval)
		c.requireArchive(3)
	})
}

func TestIncidentBeforeArchivedTransactionsIsNoGap(t *testing.T) {
	onEngines(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		db2.logEvent(rowlog.IncidentEvent, 0)
		first := db1.commit(db2, db3)
		c.run(time.Minute)

		db2.rotate()
		c.promote(db2)
		second := db2.commit(db1, db3)
		c.run(2 * time.Minute)
		c.requireArchive(1, first, second)
	})
}
