package watchdog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// backupCluster runs the backup schedulers of the replicas db2 and db3 in turn, on a common Raft state.
type backupCluster struct {
	t          *testing.T
	raft       model.ConsensusState
	schedulers []*BackupScheduler
	slot       time.Time // the first

	failing  []model.Guard
	storeErr error
	config   int
	outcome  func(*model.Record) // ends each backup at once; by default it passes
}

func newBackupCluster(t *testing.T) *backupCluster {
	schedule := dailyAt(2 * time.Hour)
	c := &backupCluster{t: t, slot: schedule.Next(time.Now()), outcome: func(*model.Record) {}}
	c.raft = model.ConsensusState{Quorum: true, Members: []string{"db1", "db2", "db3"}}
	for _, node := range c.raft.Members[1:] {
		c.schedulers = append(c.schedulers, &BackupScheduler{
			Node: node,
			Starter: Starter{
				Logger: slog.New(slog.DiscardHandler),
				Evaluate: func(_ context.Context, req policy.RebuildRequest) (model.Decision, RebuildPlan) {
					return model.Decision{WouldAct: c.failing == nil, Guards: c.failing}, RebuildPlan{RebuildRequest: req}
				},
				Begin: func(_ context.Context, plan RebuildPlan) (model.Record, error) { return c.take(node, plan), nil },
			},
			Schedule:     func() (string, Schedule) { return "0 2 * * *", schedule },
			Config:       func() any { return c.config },
			CheckStore:   func(context.Context) error { return c.storeErr },
			View:         c.view,
			State:        func() model.ConsensusState { return c.raft },
			MaxReportAge: func() time.Duration { return time.Minute },
			Update: func(_ context.Context, update model.BackupUpdate) error {
				c.raft.Backups = c.raft.Backups.WithUpdate(node, update, time.Now())
				return nil
			},
		})
	}
	c.runUntil(time.Now().Add(time.Minute))
	return c
}

func (c *backupCluster) view() state.View {
	alive := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Time: state.StampOf(time.Now())}}
	return state.View{Nodes: map[string]state.NodeView{"db2": alive, "db3": alive}}
}

func (c *backupCluster) take(node string, plan RebuildPlan) model.Record {
	now := state.StampOf(time.Now())
	rec := model.Record{
		ID: fmt.Sprint("b", len(c.raft.History)+1), Node: node, Trigger: plan.Trigger(), By: plan.By,
		Store: plan.Store, Started: now, Ended: now, Outcome: model.Passed,
	}
	rec.Store.Taken = now
	c.outcome(&rec)
	c.raft.History = slices.Insert(c.raft.History, 0, rec)
	c.raft.Backups = c.raft.Backups.WithOutcome(rec, now.Time)
	return rec
}

func (c *backupCluster) runUntil(end time.Time) {
	for ; time.Now().Before(end); time.Sleep(backupTick) {
		for _, b := range c.schedulers {
			if err := b.tick(c.t.Context(), time.Now()); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

// loseBackups reports that the store has no backup.
func (c *backupCluster) loseBackups() {
	c.raft.Backups = c.raft.Backups.WithUpdate("db2", model.BackupUpdate{Found: &model.FoundBackup{Replaces: c.raft.Backups.NewestID()}}, time.Now())
}

// requireAttempts runs until the given time after the first slot, and checks which nodes have started backups, oldest
// first.
func (c *backupCluster) requireAttempts(after time.Duration, want ...string) *admin.BackupStatus {
	c.t.Helper()
	c.runUntil(c.slot.Add(after))
	var got []string
	for _, r := range slices.Backward(c.raft.History) {
		got = append(got, r.Node)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("%s after the slot, backups were started by %v, want %v", after, got, want)
	}
	return admin.NewBackupStatus(c.raft, c.view(), time.Minute, time.Now())
}

func TestBackupScheduler(t *testing.T) {
	const day = 24 * time.Hour
	for name, test := range map[string]func(*testing.T, *backupCluster){
		"each slot gets one backup, from the same node": func(t *testing.T, c *backupCluster) {
			c.requireAttempts(-backupTick)
			c.requireAttempts(time.Minute, "db2")
			slices.Reverse(c.schedulers)
			s := c.requireAttempts(day+2*time.Hour, "db2", "db2")
			if s.Newest.ID != "b2" || s.Overdue || !s.Due.Equal(c.slot.Add(2*day)) {
				t.Errorf("status: %+v", s)
			}
		},
		"a new timeline gets one backup at once, and the schedule goes on": func(_ *testing.T, c *backupCluster) {
			c.raft.Backups.Archivers = map[string]state.Stamp{"db1": state.StampOf(time.Now())}
			c.raft.Backups.Archive = &model.BinlogArchive{BackupWanted: state.StampOf(time.Now())}
			c.requireAttempts(-time.Hour, "db2")
			c.requireAttempts(time.Hour, "db2", "db2")
		},
		"the loss of the last good backup makes one due at once": func(t *testing.T, c *backupCluster) {
			c.requireAttempts(time.Minute, "db2")
			c.loseBackups()
			if s := c.requireAttempts(0, "db2"); !s.NoneGood {
				t.Errorf("status: %+v", s)
			}
			if s := c.requireAttempts(2*time.Minute, "db2", "db2"); s.NoneGood || !s.Due.Equal(c.slot.Add(day)) {
				t.Errorf("status: %+v", s)
			}
		},
		"a fault that goes away needs no backup": func(t *testing.T, c *backupCluster) {
			newest := c.requireAttempts(time.Minute, "db2").Newest
			c.failing = []model.Guard{{ID: "paused", Verdict: model.Fail}}
			c.loseBackups()
			c.requireAttempts(2*time.Minute, "db2")
			c.raft.Backups = c.raft.Backups.WithUpdate("db2", model.BackupUpdate{Found: &model.FoundBackup{Newest: newest}}, time.Now())
			c.failing = nil
			if s := c.requireAttempts(time.Hour, "db2"); !s.Due.Equal(c.slot.Add(day)) {
				t.Errorf("status: %+v", s)
			}
		},
		"a fault that recurs costs few backups": func(t *testing.T, c *backupCluster) {
			c.requireAttempts(time.Minute, "db2")
			for time.Now().Before(c.slot.Add(day - time.Minute)) {
				c.loseBackups()
				c.runUntil(time.Now().Add(30 * time.Second))
			}
			if cures := len(c.raft.History) - 1; cures != 9 {
				t.Errorf("%d backups outside the schedule in a day", cures)
			}
		},
		"a cure that fails is tried again before the next slot": func(_ *testing.T, c *backupCluster) {
			c.requireAttempts(time.Minute, "db2")
			c.outcome = func(r *model.Record) { r.Outcome = model.Failed }
			c.loseBackups()
			c.requireAttempts(6*time.Hour, "db2", "db2", "db3", "db2")
			c.outcome = func(*model.Record) {}
			c.requireAttempts(7*time.Hour, "db2", "db2", "db3", "db2", "db2")
		},
		"the next slot is known as soon as a backup has passed": func(t *testing.T, c *backupCluster) {
			c.schedulers = c.schedulers[:1]
			if s := c.requireAttempts(time.Second, "db2"); !s.Due.Equal(c.slot.Add(day)) {
				t.Errorf("status: %+v", s)
			}
		},
		"slots missed in a pause are visible, and get one backup": func(t *testing.T, c *backupCluster) {
			c.failing = []model.Guard{{ID: "paused", Verdict: model.Fail, Reason: "paused by ann"}}
			if s := c.requireAttempts(time.Minute); s.Overdue || s.Waiting != "db2, db3: safety check paused: paused by ann" {
				t.Errorf("status: %+v", s)
			}
			if s := c.requireAttempts(day + time.Minute); !s.Overdue || s.Fix == "" {
				t.Errorf("status: %+v", s)
			}
			c.failing = nil
			if s := c.requireAttempts(day+3*time.Minute, c.firstToTry()); s.Overdue || s.Waiting != "" {
				t.Errorf("status: %+v", s)
			}
		},
		"a slot missed while the sidecars were down is made up for": func(_ *testing.T, c *backupCluster) {
			time.Sleep(time.Until(c.slot.Add(5 * time.Hour)))
			c.requireAttempts(6*time.Hour, "db2")
		},
		"another node takes over, and failures end the slot": func(t *testing.T, c *backupCluster) {
			c.outcome = func(r *model.Record) { r.Outcome, r.Error = model.Failed, "disk full" }
			c.requireAttempts(time.Minute, "db2", "db3")
			s := c.requireAttempts(day-time.Minute, "db2", "db3", "db2")
			if s.Failure.Reason != "disk full" || !s.Overdue || !strings.Contains(s.Waiting, "3 attempts") {
				t.Errorf("status: %+v", s)
			}
			c.outcome = func(*model.Record) {}
			if s := c.requireAttempts(day+time.Hour, "db2", "db3", "db2", "db2"); s.Failure != nil || s.Overdue {
				t.Errorf("status: %+v", s)
			}
		},
		"an upload that its node has forgotten is taken over": func(_ *testing.T, c *backupCluster) {
			c.outcome = func(r *model.Record) {
				if r.Node == "db2" {
					r.Outcome, r.Store.Uploading = model.Cancelled, true
				}
			}
			c.requireAttempts(30*time.Second, "db2")
			slices.Reverse(c.schedulers)
			c.requireAttempts(time.Hour, "db2", "db3")
		},
		"a long backup that started in time is not overdue": func(t *testing.T, c *backupCluster) {
			c.outcome = func(r *model.Record) { r.Outcome = "" }
			if s := c.requireAttempts(5*time.Hour, "db2"); s.Overdue || s.Running != "b1" {
				t.Errorf("status: %+v", s)
			}
		},
		"an operator's cancellation ends the slot": func(_ *testing.T, c *backupCluster) {
			c.outcome = func(r *model.Record) { r.Outcome, r.Store.CancelledBy = model.Cancelled, "ann" }
			c.requireAttempts(day-time.Minute, "db2")
		},
		"an unwritable store is a failure without a clone": func(t *testing.T, c *backupCluster) {
			c.storeErr = errors.New("read-only file system")
			if s := c.requireAttempts(time.Minute); s.Failure == nil || s.Failure.Reason != c.storeErr.Error() {
				t.Errorf("status: %+v", s)
			}
		},
		"a removed schedule is not overdue": func(t *testing.T, c *backupCluster) {
			for _, b := range c.schedulers {
				b.Schedule = func() (string, Schedule) { return "", nil }
			}
			if s := c.requireAttempts(day); s != nil {
				t.Errorf("status: %+v", s)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newBackupCluster(t)) })
		})
	}
}

// firstToTry runs the cluster until a backup has started, and returns its node, which depends on the retries' jitter.
func (c *backupCluster) firstToTry() string {
	c.runUntil(time.Now().Add(2 * backupRetryInterval))
	if len(c.raft.History) == 0 {
		c.t.Fatal("no backup has started")
	}
	return c.raft.History[0].Node
}
