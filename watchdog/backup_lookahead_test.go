package watchdog

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

var noSpace = model.Guard{ID: "disk-space", Verdict: model.Fail, Reason: "old datadir r1 is in the way", Hint: "delete r1"}

// refuse makes the safety checks of one scheduler fail, or pass if there are none. It returns the count of evaluations.
func refuse(b *BackupScheduler, guards ...model.Guard) (evaluations *int) {
	evaluations = new(0)
	b.Evaluate = func(_ context.Context, req policy.RebuildRequest) (model.Decision, RebuildPlan) {
		*evaluations++
		return model.Decision{WouldAct: guards == nil, Guards: guards}, RebuildPlan{RebuildRequest: req}
	}
	return evaluations
}

// requireNotices runs for d, and checks the notices about backups, and whether the verdict mentions the next backup.
func (c *backupCluster) requireNotices(d time.Duration, blocked bool, want ...string) {
	c.t.Helper()
	c.runUntil(time.Now().Add(d))
	s := admin.NewBackupStatus(c.raft, c.view(), time.Minute, time.Now())
	var got []string
	for _, notice := range s.Notices {
		got = append(got, notice.Text)
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		c.t.Fatalf("notices %q, want %q", got, want)
	}
	verdict := admin.VerdictOf(admin.Status{Quorum: true, Writes: &state.Writes{Node: "db1"}, Backups: s})
	if strings.Contains(verdict.Summary, "no replica can take the next backup") != blocked || blocked && verdict.State == admin.ClusterHealthy {
		c.t.Fatalf("verdict: %+v", verdict)
	}
}

// endRebuild records that a node has just been rebuilt.
func (c *backupCluster) endRebuild(node string) {
	rebuilt := model.Record{ID: model.NewID(time.Now()), Node: node, Outcome: model.Healed, Ended: state.StampOf(time.Now())}
	c.raft.History = append([]model.Record{rebuilt}, c.raft.History...)
}

func TestObstaclesAreReportedBeforeTheSlot(t *testing.T) {
	const (
		soon    = 70 * time.Second
		noRoom  = ": safety check disk-space: old datadir r1 is in the way. Fix: delete r1"
		anyTime = 65 * time.Minute
	)
	for name, test := range map[string]func(t *testing.T, c *backupCluster, db2, db3 *BackupScheduler){
		"one replica gets a notice, all degrade the cluster, and a fix ends both": func(_ *testing.T, c *backupCluster, db2, db3 *BackupScheduler) {
			refuse(db2, noSpace)
			c.endRebuild("db2")
			c.requireNotices(soon, false, "db2"+noRoom)
			refuse(db3, noSpace)
			c.requireNotices(anyTime, true, "db2, db3"+noRoom)
			refuse(db2)
			c.requireNotices(soon, false, "db3"+noRoom)
		},
		"an obstacle outlasts the backup of another replica": func(_ *testing.T, c *backupCluster, db2, _ *BackupScheduler) {
			refuse(db2, noSpace)
			c.requireNotices(anyTime, false, "db2"+noRoom)
			for len(c.raft.History) == 0 || time.Since(c.slot) < time.Minute {
				c.requireNotices(backupTick, false, "db2"+noRoom)
			}
		},
		"an unusable store": func(_ *testing.T, c *backupCluster, _, _ *BackupScheduler) {
			c.storeErr = errors.New("cannot write to /mnt. Fix: mount it")
			c.config++
			c.requireNotices(soon, true, "db2, db3: cannot write to /mnt. Fix: mount it")
			c.storeErr = nil
			c.requireNotices(soon, false)
		},
		"a store that fails once is not reported": func(_ *testing.T, c *backupCluster, _, _ *BackupScheduler) {
			c.storeErr = errors.New("503")
			c.endRebuild("db2")
			c.requireNotices(2*backupTick, false)
			c.storeErr = nil
			for range 20 {
				c.requireNotices(backupTick, false)
			}
		},
		"what passes without an operator, or is already reported, adds nothing": func(_ *testing.T, c *backupCluster, db2, db3 *BackupScheduler) {
			for _, id := range []string{"lease", "donor", "donor-not-backuping", "paused", "drill", "server", "role-known", "primary-alive"} {
				guards := []model.Guard{{ID: id, Verdict: model.Fail}, {ID: "disk-space", Verdict: model.Unknown}}
				refuse(db2, guards...)
				refuse(db3, guards...)
				c.endRebuild("db2")
				c.endRebuild("db3")
				c.requireNotices(5*time.Minute, false)
			}
		},
		"an inconclusive check keeps the obstacle": func(_ *testing.T, c *backupCluster, db2, _ *BackupScheduler) {
			refuse(db2, noSpace)
			c.requireNotices(anyTime, false, "db2"+noRoom)
			refuse(db2, model.Guard{ID: "disk-space", Verdict: model.Unknown})
			c.requireNotices(5*time.Minute, false, "db2"+noRoom)
		},
		"the space of the node's own clone is no obstacle": func(_ *testing.T, c *backupCluster, db2, _ *BackupScheduler) {
			refuse(db2, noSpace)
			c.raft.Lease = &model.LeaseInfo{Holder: "db2"}
			c.requireNotices(anyTime, false)
		},
		"the primary gets a notice only": func(_ *testing.T, c *backupCluster, db2, _ *BackupScheduler) {
			refuse(db2, model.Guard{ID: "not-primary", Verdict: model.Fail}, model.Guard{ID: "single-source", Verdict: model.Fail}, noSpace)
			c.raft.Primary = &state.PrimaryRecord{Node: "db2"}
			c.requireNotices(soon, false, "db2 (the primary, which takes backups once it is a replica)"+noRoom)
		},
		"an idle node checks once an hour": func(t *testing.T, c *backupCluster, db2, _ *BackupScheduler) {
			evaluations := refuse(db2)
			c.requireNotices(110*time.Minute, false)
			if *evaluations != 1 {
				t.Errorf("%d evaluations", *evaluations)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newBackupCluster(t)
				test(t, c, c.schedulers[0], c.schedulers[1])
			})
		})
	}
}

func TestStatusSaysWhyABackupWasCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newBackupCluster(t)
		c.outcome = func(r *model.Record) { r.Outcome, r.Error = model.Cancelled, "the backup would lack a.ibd" }
		c.requireAttempts(time.Second, "db2", "db3")
		c.requireNotices(0, false, "backup b2 on db3: the backup would lack a.ibd. Fix: see `resilver history b2`; after a fix, run `resilver backup --follow` on a replica")
		c.outcome = func(*model.Record) {}
		c.requireNotices(time.Hour, false)
	})
}
