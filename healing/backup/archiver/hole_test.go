package archiver

import (
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

func onMySQL(t *testing.T, test func(t *testing.T, c *testCluster, db1, db2, db3 *testNode)) {
	onEach(t, []string{"mysql"}, test)
}

// withoutLogging runs commit, and removes what it has written from the logs of these nodes.
func withoutLogging(commit func(), nodes ...*testNode) {
	sizes := map[*testNode]int64{}
	for _, n := range nodes {
		info, err := os.Stat(n.currentLog())
		must(n.t, err)
		sizes[n] = info.Size()
	}
	commit()
	for n, size := range sizes {
		must(n.t, os.Truncate(n.currentLog(), size))
	}
}

// runBusy is like run, with a commit every ten seconds.
func (c *testCluster) runBusy(duration time.Duration) (gtids []string) {
	for range duration / (10 * time.Second) {
		gtids = append(gtids, c.nodes[0].commit(c.nodes[1:]...))
		c.run(10 * time.Second)
	}
	return gtids
}

func TestInvariant21NothingIsArchivedPastAHole(t *testing.T) {
	for name, lose := range map[string]func(c *testCluster){
		"of the primary":    func(c *testCluster) { c.nodes[0].commit(c.nodes[1:]...) },
		"of another source": func(c *testCluster) { c.nodes[1].commit(c.nodes[0], c.nodes[2]) },
	} {
		t.Run(name, func(t *testing.T) {
			onMySQL(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				before := db1.commit(db2, db3)
				c.run(2 * time.Second)
				withoutLogging(func() { lose(c) }, c.nodes...)
				c.runBusy(2 * time.Minute)
				c.requireArchive(1, before)

				c.runBusy(80 * time.Second)
				c.requireGap("no node could supply")
			})
		})
	}
}

// A restarted sidecar has one sample for its whole backlog, which fills several segments.
func TestInvariant21FullSegmentDoesNotPassAHole(t *testing.T) {
	onMySQL(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		var want []string
		for range 5 {
			want = append(want, db1.commit(db2, db3))
		}
		for _, n := range c.nodes {
			n.rotate()
		}
		withoutLogging(func() { db2.commit(db1, db3) }, c.nodes...)
		for range 5 {
			db1.commit(db2, db3)
		}
		db1.restartSidecar()
		for _, n := range c.nodes {
			n.segmentBytes = 200 // two transactions
		}

		c.run(time.Minute)
		c.requireArchive(1, want...)
		if last := c.timelines()[0].Last; last.Number != 3 {
			t.Errorf("%d segments, want 3", last.Number)
		}
	})
}

func TestReplicaFillsAHoleInOrder(t *testing.T) {
	onMySQL(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		var missing string
		withoutLogging(func() { missing = db1.commit(db2, db3) }, db1)
		later := c.runBusy(3 * time.Minute)
		c.run(time.Minute)
		c.requireArchive(1, append([]string{missing}, later...)...)
	})
}

func TestInvariant21UnfinishedTransactionIsAGap(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		before := db1.commit(db2, db3)
		db1.commit(db2, db3)
		for _, n := range c.nodes {
			info, err := os.Stat(n.currentLog())
			must(t, err)
			must(t, os.Truncate(n.currentLog(), info.Size()-int64(rowlog.HeaderSize+14+len("DROP TABLE t"))))
		}
		c.runBusy(2 * time.Minute)
		c.requireArchive(1, before)
		c.runBusy(80 * time.Second)
		c.requireGap("has no end")
	})
}

func TestCommitsInAnotherOrderAreNoHole(t *testing.T) {
	onMySQL(t, func(t *testing.T, c *testCluster, db1, db2, _ *testNode) {
		gtid := func(number string) string { return c.uuid(1) + ":" + number }
		// The log has 2, 3 and 4, but 2 commits a round later. 6 is logged before 5, and 7 is never used.
		db1.apply(gtid("2"), gtid("3"), gtid("4"))
		late, err := gtidset.Parse(gtid("2"))
		must(t, err)
		db1.executed = db1.executed.Subtract(late)
		db2.executed = db1.executed
		c.run(time.Minute)

		db1.restartSidecar()
		db1.executed = db1.executed.Union(late)
		db1.apply(gtid("6"), gtid("5"), gtid("8"))
		db2.executed = db1.executed
		c.run(10 * time.Minute)
		c.requireArchive(1, gtid("3"), gtid("4"), gtid("2"), gtid("6"), gtid("5"), gtid("8"))
	})
}

// appendAsOldRelease stores a segment as 0.6 did when it had not found all of the primary's transactions.
func (n *testNode) appendAsOldRelease(timeline *backup.Timeline, gtids ...string) {
	now := time.Now().Truncate(time.Second)
	var selection binlog.Selection
	var selected gtidset.Builder
	logs, _ := n.opts.Logs()
	must(n.t, logs.Scan(n.t.Context(), rowlog.Position{File: n.currentLog()}, binlog.Visitor{
		File: func(gtidset.Set) error { return nil },
		Transaction: func(t binlog.Scanned) error {
			if slices.Contains(gtids, t.GTID.String()) {
				selection.Add(t)
				selected.Add(t.GTID)
			}
			return nil
		},
	}))

	segment := backup.Segment{After: timeline.Last.After.Union(selected.Set()), Until: state.StampOf(now),
		Transactions: len(gtids), Commits: []backup.Commits{{Second: now.Unix(), Count: len(gtids)}}}
	must(n.t, timeline.Append(n.t.Context(), segment, func(w io.Writer) error { return selection.Write(w) }))
}

func TestInvariant21HoleOfAnOldReleaseEndsItsTimeline(t *testing.T) {
	for name, writer := range map[string]int{"a skipped number": 0, "the last of its source": 1} {
		t.Run(name, func(t *testing.T) {
			onMySQL(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
				db1.commit(db2, db3)
				c.run(time.Minute)
				timeline := c.timelines()[0]
				intact := timeline.Last

				c.nodes[writer].commit(slices.Delete(slices.Clone(c.nodes), writer, writer+1)...)
				for range 2 {
					db1.appendAsOldRelease(timeline, db1.commit(db2, db3))
					time.Sleep(time.Minute)
				}
				db1.restartSidecar()
				c.run(10 * time.Second)

				c.requireArchive(2)
				c.requireGap("lacks")
				old := c.timelines()[0]
				if old.Last.Number != intact.Number || old.Damage == nil || !strings.Contains(old.Damage.Error(), "lacks") {
					t.Errorf("the old timeline ends with segment %d instead of %d: %v", old.Last.Number, intact.Number, old.Damage)
				}
				if _, err := old.Segment(t.Context(), intact.Number+3); err == nil {
					t.Error("the missing transaction was appended late")
				}
				if from := c.report().Gap.From; !from.Equal(intact.Until.Time) {
					t.Errorf("the gap begins at %s instead of %s", from, intact.Until)
				}
			})
		})
	}
}

func TestTimelineOfAnOldReleaseContinuesIfNothingFollowsTheMissingTransaction(t *testing.T) {
	onMySQL(t, func(_ *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		first, missing := db1.commit(db2, db3), db1.commit(db2, db3)
		db1.appendAsOldRelease(c.timelines()[0], first)
		db1.restartSidecar()
		c.run(2 * time.Minute)
		c.requireArchive(1, first, missing)
	})
}
