package watchdog

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// testingCluster runs the restore test schedulers of the primary db1 and two replicas in turn, on a common Raft state.
type testingCluster struct {
	t          *testing.T
	raft       model.ConsensusState
	schedulers []*TestScheduler
	slot       time.Time // the first
	cron       string

	failing    map[string][]model.Guard
	noIdentity map[string]bool
	outcome    func(*model.Record) // ends each test at once; by default it passes
}

func newTestingCluster(t *testing.T) *testingCluster {
	schedule := dailyAt(2 * time.Hour)
	c := &testingCluster{t: t, slot: schedule.Next(time.Now()), cron: "0 2 * * *", outcome: func(*model.Record) {}}
	c.raft = model.ConsensusState{Quorum: true, Members: []string{"db1", "db2", "db3"}, Primary: &state.PrimaryRecord{Node: "db1"}}
	c.raft.Backups.Newest = &model.StoredBackup{ID: "b1"}
	for _, node := range c.raft.Members {
		c.schedulers = append(c.schedulers, &TestScheduler{
			Node: node,
			Starter: Starter{
				Logger: slog.New(slog.DiscardHandler),
				Evaluate: func(_ context.Context, req policy.RebuildRequest) (model.Decision, RebuildPlan) {
					return model.Decision{WouldAct: c.failing[node] == nil, Guards: c.failing[node]}, RebuildPlan{RebuildRequest: req}
				},
				Begin: func(_ context.Context, plan RebuildPlan) (model.Record, error) { return c.run(node, plan), nil },
			},
			Schedule: func() (string, Schedule) { return c.cron, schedule },
			Request: func(context.Context) (policy.RebuildRequest, error) {
				if c.noIdentity[node] {
					return policy.RebuildRequest{}, &MissingKeysError{Reason: "no identity"}
				}
				return policy.RebuildRequest{Kind: state.KindRestoreTest, Restore: &model.BackupSummary{Encrypted: true}}, nil
			},
			State: func() model.ConsensusState { return c.raft },
			Update: func(_ context.Context, update model.BackupUpdate) error {
				c.raft.Backups = c.raft.Backups.WithUpdate(node, update, time.Now())
				return nil
			},
		})
	}
	return c
}

func (c *testingCluster) run(node string, plan RebuildPlan) model.Record {
	now := state.StampOf(time.Now())
	rec := model.Record{
		ID: fmt.Sprint("t", len(c.raft.History)+1), Node: node, Trigger: plan.Trigger(), By: plan.By,
		Test: &model.TestRun{}, Started: now, Ended: now, Outcome: model.Passed,
	}
	c.outcome(&rec)
	c.raft.History = slices.Insert(c.raft.History, 0, rec)
	c.raft.Backups = c.raft.Backups.WithOutcome(rec, now.Time)
	return rec
}

// require runs until the given time after the first slot. It checks which nodes have started tests, oldest first, and how the
// blockers begin.
func (c *testingCluster) require(after time.Duration, wantNodes, wantBlockers string) {
	c.t.Helper()
	for ; time.Now().Before(c.slot.Add(after)); time.Sleep(backupTick) {
		for _, s := range c.schedulers {
			if err := s.tick(c.t.Context(), time.Now()); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	var nodes []string
	for _, r := range slices.Backward(c.raft.History) {
		nodes = append(nodes, r.Node)
	}
	got, blockers := strings.Join(nodes, " "), c.raft.RestoreTestBlockers()
	if got != wantNodes || !strings.HasPrefix(blockers, wantBlockers) || wantBlockers == "" && blockers != "" {
		c.t.Fatalf("%s after the slot: tests on %q, blocked by %q; want %q and %q", after, got, blockers, wantNodes, wantBlockers)
	}
}

func TestRestoreTestScheduler(t *testing.T) {
	const day = 24 * time.Hour
	lacksKey := []model.Guard{{ID: "encryption", Verdict: model.Fail, Reason: "the keyring lacks the key"}}
	for name, test := range map[string]func(*testing.T, *testingCluster){
		"each slot gets one test, on a replica": func(_ *testing.T, c *testingCluster) {
			c.require(-backupTick, "", "")
			c.require(time.Hour, "db2", "")
			c.require(day+time.Hour, "db2 db2", "")
		},
		"a replica without the keys leaves the test to another": func(_ *testing.T, c *testingCluster) {
			c.failing = map[string][]model.Guard{"db2": lacksKey}
			c.require(-time.Hour, "", "")
			c.require(time.Hour, "db3", "")
		},
		"missing keys show before the slot, are no failure, and are made up for": func(t *testing.T, c *testingCluster) {
			c.failing, c.noIdentity = map[string][]model.Guard{"db2": lacksKey}, map[string]bool{"db3": true}
			c.require(-time.Hour, "", "db2: the keyring lacks the key; db3: no identity")
			c.require(2*day+time.Hour, "", "db2: the keyring lacks the key; db3: no identity")
			if c.raft.Backups.Test != nil || !c.raft.RestoreTestOverdue(time.Now()).IsZero() {
				t.Errorf("result: %+v", c.raft.Backups.Test)
			}
			c.noIdentity = nil
			c.require(2*day+2*time.Hour+keyCheckInterval, "db3", "")
		},
		"a failure is retried, and stays until a test passes": func(t *testing.T, c *testingCluster) {
			c.outcome = func(r *model.Record) { r.Outcome, r.Error = model.Failed, "segment 7 is damaged" }
			c.require(time.Hour, "db2 db3 db2", "db2, db3: 3 attempts did not succeed")
			c.outcome = func(r *model.Record) { r.Outcome, r.Test.CancelledBy = model.Cancelled, "ann" }
			c.require(day+time.Hour, "db2 db3 db2 db2", "db2, db3: ann cancelled restore-test t4")
			if result := c.raft.Backups.Test; result.ID != "t3" || result.Outcome != model.Failed || result.Reason != "segment 7 is damaged" {
				t.Errorf("result: %+v", result)
			}
			c.outcome = func(*model.Record) {}
			c.require(2*day+time.Hour, "db2 db3 db2 db2 db2", "")
			if result := c.raft.Backups.Test; result.Outcome != model.Passed || result.Reason != "" {
				t.Errorf("result: %+v", result)
			}
		},
		"a failed manual test is followed by one of what is left": func(_ *testing.T, c *testingCluster) {
			c.require(-time.Hour, "", "")
			c.raft.Backups.Test = &model.RestoreTest{Outcome: model.Failed, Time: state.StampOf(time.Now())}
			c.require(-time.Minute, "db2", "")
			c.require(time.Hour, "db2 db2", "")
		},
		"tests that are skipped or cancelled become overdue": func(t *testing.T, c *testingCluster) {
			paused := []model.Guard{{ID: "paused", Verdict: model.Fail, Reason: "by ann"}}
			c.failing = map[string][]model.Guard{"db2": paused}
			c.outcome = func(r *model.Record) { r.Outcome, r.Test.CancelledBy = model.Cancelled, "ann" }
			c.require(day-time.Hour, "db3", "db2, db3: ann cancelled")
			if due := c.raft.RestoreTestOverdue(time.Now()); !due.IsZero() {
				t.Errorf("overdue within a day: %s", due)
			}
			c.require(day+time.Hour, "db3 db3", "db2, db3: ann cancelled")
			if due := c.raft.RestoreTestOverdue(time.Now()); !due.Equal(c.slot) {
				t.Errorf("overdue since %s", due)
			}

			c.schedulers = c.schedulers[2:] // a node that is down keeps its entry
			c.outcome = func(*model.Record) {}
			c.require(2*day+time.Hour, "db3 db3 db3", "")
			if due := c.raft.RestoreTestOverdue(time.Now()); !due.IsZero() {
				t.Errorf("overdue after a test has passed: %s", due)
			}
		},
		"a test that yields is repeated": func(_ *testing.T, c *testingCluster) {
			c.outcome = func(r *model.Record) {
				if r.ID == "t1" {
					r.Outcome = model.Cancelled
				}
			}
			c.require(time.Hour, "db2 db3", "")
		},
		"a running test is waited for": func(_ *testing.T, c *testingCluster) {
			c.outcome = func(r *model.Record) { r.Outcome = "" }
			c.require(day+time.Hour, "db2", "")
		},
		"an empty schedule removes the entries": func(t *testing.T, c *testingCluster) {
			c.require(-time.Hour, "", "")
			c.cron = ""
			c.require(day, "", "")
			if len(c.raft.Backups.TestSchedules) > 0 {
				t.Errorf("schedules: %v", c.raft.Backups.TestSchedules)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newTestingCluster(t)) })
		})
	}
}
