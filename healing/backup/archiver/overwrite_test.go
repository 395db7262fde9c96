package archiver

import (
	"context"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup"
	"resilver/healing/backup/store"
)

// withoutConditionalWrites restarts the sidecars, whose probes then say that the store overwrites objects.
func (c *testCluster) withoutConditionalWrites() {
	for _, n := range c.nodes {
		n.restartSidecar()
		n.probe = func(*backup.Repository, context.Context) (store.ProbeResult, error) {
			return store.ProbeResult{Written: true, Overwrites: true}, nil
		}
	}
}

func TestExistingArchiveGoesOnWithoutConditionalWrites(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		c.withoutConditionalWrites()
		gtid := db1.commit(db2, db3)
		c.run(2 * time.Minute)
		c.requireArchive(1, gtid)
		if report := c.report(); report.Problem != "" || !strings.Contains(report.Caveat, "no conditional writes") {
			t.Errorf("got %+v", report)
		}
	})
}

func TestNewArchiveIsRefusedWithoutConditionalWrites(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		c.cfg.Store = t.TempDir()
		c.withoutConditionalWrites()
		db1.commit(db2, db3)
		c.run(2 * time.Hour)
		if report := c.report(); len(c.timelines()) > 0 || !strings.Contains(report.Problem, "no conditional writes") {
			t.Errorf("got %+v", report)
		}
	})
}
