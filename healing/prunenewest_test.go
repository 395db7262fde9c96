package healing

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fakeServer is the live server. A test can take it down, or make it lack transactions that the old datadir has.
type fakeServer struct {
	mysqld.Server
	dir               string
	down              atomic.Bool
	lacksTransactions atomic.Bool
}

func (s *fakeServer) Observe(context.Context) state.Observation {
	executed := "0-1-9"
	if s.lacksTransactions.Load() {
		executed = "0-1-6" // behind the old datadir
	}
	return state.Observation{Reachable: !s.down.Load(), Datadir: s.dir, Executed: executed}
}

// healedNode is a node that has just been rebuilt, with its old datadir in quarantine.
type healedNode struct {
	t          *testing.T
	healer     *Healer
	server     *fakeServer
	healthy    atomic.Bool
	oldDatadir datadir.Ref
	staging    datadir.StagingArea
	stop       context.CancelFunc
}

// newHealedNode completes a swap, quarantines the old datadir and starts a sidecar. uniqueData describes what only the
// old datadir has, or is empty.
func newHealedNode(t *testing.T, uniqueData string) *healedNode {
	interrupted := journaltest.New(t, state.StepSwap, true)
	staging := interrupted.StagingArea(t)
	interrupted.Must(t, staging.Prepare())
	interrupted.SwapUntil(t, "")
	interrupted.Must(t, journal.Remove(interrupted.StateDir))

	old, err := staging.Quarantine(datadir.QuarantineRequest{
		ID:          "r1",
		Old:         interrupted.Journal.Live.At(interrupted.Journal.Staged.Path),
		ServerState: &datadir.ServerState{Executed: "0-1-7", UniqueDataChecked: true, UniqueData: uniqueData},
	})
	interrupted.Must(t, err)

	node := &healedNode{t: t, server: &fakeServer{dir: staging.Live.Path}, staging: staging, oldDatadir: old}
	node.healthy.Store(true)
	node.startSidecar(interrupted.StateDir)
	return node
}

// startSidecar starts a healer that runs PruneNewest, after stopping the previous one.
func (node *healedNode) startSidecar(stateDir string) {
	if node.stop != nil {
		node.stop()
	}

	instance := mysqld.Instance{StateDir: stateDir, Server: node.server, Logger: slog.New(slog.DiscardHandler)}
	node.healer = &Healer{Current: &Current{}, jobEnded: make(chan struct{}, 1), opts: rebuild.Options{
		Options:   preflight.Options{Instance: instance},
		Retention: time.Hour,
		KeepFree:  func(int64) int64 { return 1 << 62 },
		Healthy:   node.healthy.Load,
	}}

	ctx, cancel := context.WithCancel(context.Background())
	node.stop = cancel
	go func() { _ = node.healer.PruneNewest(ctx) }()
}

// expectOldDataAfter waits for d, and checks whether the old datadir still exists.
func (node *healedNode) expectOldDataAfter(d time.Duration, wantExists bool) {
	node.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if _, err := os.Stat(filepath.Join(node.oldDatadir.Path, "ibdata1")); (err == nil) != wantExists {
		node.t.Errorf("after another %s: the old datadir exists: %t, want %t", d, err == nil, wantExists)
	}
}

// TestNewestOldDatadirIsRemovedOnlyAfterAHealthyDay tries, in each case, something that could cause an early removal.
func TestNewestOldDatadirIsRemovedOnlyAfterAHealthyDay(t *testing.T) {
	const hour = time.Hour
	endRebuild := func(node *healedNode, trigger string) {
		r, err := rebuild.New(&node.healer.opts, nil, watchdog.RebuildPlan{RebuildRequest: policy.RebuildRequest{Kind: state.KindOf(trigger, false)}})
		if err != nil {
			node.t.Fatal(err)
		}
		node.healer.unclaim(r)
	}
	for name, c := range map[string]struct {
		uniqueData string
		do         func(node *healedNode)
	}{
		"always healthy": {"", func(node *healedNode) {
			node.expectOldDataAfter(24*hour-time.Minute, true)
			node.expectOldDataAfter(2*time.Minute, false)
		}},
		"broken for a moment": {"", func(node *healedNode) {
			node.expectOldDataAfter(12*hour, true)
			node.healthy.Store(false)
			node.expectOldDataAfter(20*time.Second, true)
			node.healthy.Store(true)
			node.expectOldDataAfter(24*hour-time.Minute, true)
			node.expectOldDataAfter(2*time.Minute, false)
		}},
		"sidecar restarted": {"", func(node *healedNode) {
			node.expectOldDataAfter(23*hour, true)
			node.startSidecar(node.healer.opts.StateDir)
			node.expectOldDataAfter(23*hour, true)
		}},
		"clock set forward": {"", func(node *healedNode) { // the quarantine's label appears ten years old
			label := node.oldDatadir.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"since":"2000-`, `"since":"1990-`, 1)), 0o600)
			}
			if err != nil || !strings.Contains(string(text), `"since":"2000-`) {
				node.t.Fatal(string(text), err)
			}
			node.expectOldDataAfter(23*hour, true)
			node.expectOldDataAfter(2*hour, false)
		}},
		"clock set back": {"", func(node *healedNode) {
			label := node.oldDatadir.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"since":"2000-`, `"since":"2010-`, 1)), 0o600)
			}
			if err != nil {
				node.t.Fatal(err)
			}
			node.expectOldDataAfter(100*hour, true)
		}},
		"rebuild in progress": {"", func(node *healedNode) {
			node.expectOldDataAfter(23*hour, true)
			node.healer.mu.Lock()
			node.healer.running.Store(&rebuild.Rebuild{})
			node.healer.mu.Unlock()
			node.expectOldDataAfter(10*hour, true)
		}},
		"rollback ended": {"", func(node *healedNode) {
			node.expectOldDataAfter(23*hour, true)
			endRebuild(node, state.TriggerRollback)
			node.expectOldDataAfter(23*hour, true)
		}},
		"drill ended": {"", func(node *healedNode) {
			node.expectOldDataAfter(23*hour, true)
			endRebuild(node, state.TriggerDrill)
			node.expectOldDataAfter(2*hour, false)
		}},
		"interrupted rebuild not yet resumed": {"", func(node *healedNode) {
			j := journal.Journal{Step: state.StepSwap, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r2"}}}
			if err := j.Save(node.healer.opts.StateDir, time.Now()); err != nil {
				node.t.Fatal(err)
			}
			node.expectOldDataAfter(100*hour, true)
		}},
		"old datadir has unique data": {"objects that existed on no other node: a.b", func(node *healedNode) { node.expectOldDataAfter(1000*hour, true) }},
		"live server lacks transactions of the old datadir": {"", func(node *healedNode) {
			node.server.lacksTransactions.Store(true)
			node.expectOldDataAfter(100*hour, true)
		}},
		"kept by a restore": {"", func(node *healedNode) {
			label := node.oldDatadir.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"judged":`, `"keep_forever":true,"judged":`, 1)), 0o600)
			}
			if err != nil {
				node.t.Fatal(err)
			}
			node.expectOldDataAfter(100*hour, true)
		}},
		"mysqld down": {"", func(node *healedNode) { node.server.down.Store(true); node.expectOldDataAfter(100*hour, true) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := newHealedNode(t, c.uniqueData)
				c.do(node)
				node.stop()
				synctest.Wait()
			})
		})
	}
}

// TestNewestOldDatadirIsKeptByDefault checks that PruneNewest returns at once if no retention is configured.
func TestNewestOldDatadirIsKeptByDefault(t *testing.T) {
	if err := (&Healer{Current: &Current{}}).PruneNewest(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestUnobservedTimeDoesNotCountAsHealthy covers a suspended process, which cannot know whether the server was healthy
// in the meantime.
func TestUnobservedTimeDoesNotCountAsHealthy(t *testing.T) {
	var c healthyPeriod
	now := time.Now()
	c.observe(now, true)
	if d := c.observe(now.Add(20*time.Hour), true); d != 0 {
		t.Errorf("healthy for %s", d)
	}
	if d := c.observe(now.Add(20*time.Hour+healthCheckInterval), true); d != healthCheckInterval {
		t.Errorf("healthy for %s", d)
	}
}
