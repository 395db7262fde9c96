package schemadiff

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// changingCluster is db2's view of a cluster whose primary changes.
type changingCluster struct {
	model.Cluster
	mu      sync.Mutex // over all that a test changes while it is looked at
	primary string
}

func (f *changingCluster) View() state.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	v := state.View{Self: "db2", Nodes: map[string]state.NodeView{}}
	for _, name := range []string{"db1", "db2", "db3"} {
		n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, ServerUUID: name, Reachable: true, Writable: name == f.primary}}
		if !n.Writable {
			n.Channels, n.SourceUUID = 1, f.primary
		}
		v.Nodes[name] = n
	}
	return v
}

// TestErrantCheckFrequency expects a check after a change of source, then at the configured interval, and more often
// while there are errant transactions.
func TestErrantCheckFrequency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, looks := &changingCluster{primary: "db1"}, 0
		var has model.ErrantTransactions
		var fails error
		running := state.ThreadStatus{Running: state.ThreadRunning}
		s := NewErrantDetector(ErrantDetectorOptions{Interval: func() time.Duration { return time.Hour }, DataID: func() string { return "d" }, Files: testFiles(t.TempDir()), Logger: slog.New(slog.DiscardHandler)})
		poll := s.Poller(func(context.Context, state.View, model.ErrantTransactions) (model.ErrantTransactions, error) {
			cluster.mu.Lock()
			defer cluster.mu.Unlock()
			looks++
			return has, fails
		})
		go func() {
			for retry.Wait(t.Context(), time.Second) == nil {
				view := cluster.View()
				poll(t.Context(), resultOf(view, state.Observation{Sources: []state.SourceStatus{{UUID: view.Nodes["db2"].SourceUUID, Receiver: running, Applier: running}}}))
			}
		}()
		for _, c := range []struct {
			name    string
			happens func()
			after   time.Duration
			looks   int
			doubted bool
		}{
			{"the first check", func() {}, 50 * time.Minute, 1, false},
			{"another source, by which it has some", func() {
				cluster.primary, has = "db3", model.ErrantTransactions{GTIDs: "u2:1", Changes: []string{"a.b (1 row)"}}
			}, 10 * time.Second, 1, true},
			{"no node responds", func() { fails = errors.New("no answer") }, 10 * time.Minute, 9, true},
			{"they were replayed", func() { fails, has = nil, model.ErrantTransactions{} }, 10 * time.Minute, 1, false},
			{"without data", func() { has = model.ErrantTransactions{GTIDs: "u2:1", Changes: []string{"FLUSH"}, Harmless: true} }, time.Hour, 7, false},
			{"it is the primary itself", func() { cluster.primary = "db2" }, time.Hour, 0, false},
		} {
			cluster.mu.Lock()
			looks = 0
			c.happens()
			cluster.mu.Unlock()
			time.Sleep(c.after)
			synctest.Wait()
			cluster.mu.Lock()
			if d := s.DataCondition(); (d != nil) != c.doubted || looks < c.looks || looks > 2*c.looks {
				t.Errorf("%s: %d looks, doubt %+v", c.name, looks, d)
			}
			cluster.mu.Unlock()
		}
	})
}

func TestLocalWriteIsCheckedAtOnce(t *testing.T) {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	obs := state.Observation{ServerUUID: modeltest.UUID("db2"), Sources: []state.SourceStatus{{Receiver: running, Applier: running}}}
	checks := 0
	detector := NewErrantDetector(ErrantDetectorOptions{
		Interval: func() time.Duration { return time.Hour },
		DataID:   func() string { return "data" },
		Files:    testFiles(t.TempDir()),
	})
	find := func(context.Context, state.View, model.ErrantTransactions) (model.ErrantTransactions, error) {
		checks++
		return model.ErrantTransactions{}, nil
	}

	for _, step := range []struct {
		executed string
		checks   int
	}{{"db1:1-5", 1}, {"db1:1-9", 1}, {"db1:1-9,db2:1", 2}, {"db1:1-12,db2:1", 2}} {
		obs.Executed = modeltest.GTIDs(step.executed)
		if err := detector.check(t.Context(), resultOf((&changingCluster{primary: "db1"}).View(), obs), find); err != nil || checks != step.checks {
			t.Errorf("at %s: %d checks, want %d: %v", step.executed, checks, step.checks, err)
		}
	}
}

func resultOf(view state.View, local state.Observation) *pass.Result {
	return &pass.Result{Snapshot: pass.Snapshot{View: view, Local: local, Policy: policy.Policy{MaxReportAge: time.Minute}}}
}

func TestErrantFindingOutlastsTheSidecarButNotTheData(t *testing.T) {
	dir := t.TempDir()
	start := func(dataID string) *ErrantDetector {
		return NewErrantDetector(ErrantDetectorOptions{DataID: func() string { return dataID }, Files: testFiles(dir), Logger: slog.New(slog.DiscardHandler)})
	}
	start("old").record(topologyKey{data: "old", primary: "db1"}, model.ErrantTransactions{GTIDs: "u2:1", Changes: []string{"a.b (1 row)"}})

	if start("old").DataCondition() == nil {
		t.Error("a restart of the sidecar has withdrawn the finding")
	}
	if c := start("new").DataCondition(); c != nil {
		t.Errorf("the finding applies to a clone: %+v", c)
	}
}
