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
	"resilver/watchdog/state"
)

// fakeServer is the live server. A test can take it down, or make it lack transactions that the old datadir has.
type fakeServer struct {
	mysqld.Server
	dir                     string
	down, lacksTransactions atomic.Bool
}

func (l *fakeServer) Observe(context.Context) state.Observation {
	executed := "0-1-9"
	if l.lacksTransactions.Load() {
		executed = "0-1-6" // less than the old datadir has
	}
	return state.Observation{Reachable: !l.down.Load(), Datadir: l.dir, Executed: executed}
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

func newHealedNode(t *testing.T, only string) *healedNode {
	half := journaltest.New(t, state.StepSwap, true)
	place := half.StagingArea(t)
	err := place.Prepare()
	half.Must(t, err)
	half.SwapUntil(t, "")
	half.Must(t, journal.Remove(half.StateDir))
	a := &healedNode{t: t, server: &fakeServer{dir: place.Live.Path}, staging: place}
	a.healthy.Store(true)
	a.oldDatadir, err = place.Quarantine(datadir.QuarantineRequest{ID: "r1", Old: half.Journal.Live.At(half.Journal.Staged.Path), ServerState: &datadir.ServerState{Executed: "0-1-7", UniqueDataChecked: true, UniqueData: only}})
	half.Must(t, err)
	a.startSidecar(half.StateDir)
	return a
}

// startSidecar starts a healer that runs PruneNewest, after stopping the previous one.
func (a *healedNode) startSidecar(state string) {
	if a.stop != nil {
		a.stop()
	}
	a.healer = &Healer{jobEnded: make(chan struct{}, 1), opts: rebuild.Options{
		Options:   preflight.Options{Instance: mysqld.Instance{StateDir: state, Server: a.server, Logger: slog.New(slog.DiscardHandler)}},
		Retention: time.Hour, KeepFree: func(int64) int64 { return 1 << 62 }, Healthy: func() bool { return a.healthy.Load() },
	}}
	ctx, cancel := context.WithCancel(context.Background())
	a.stop = cancel
	go func() { _ = a.healer.PruneNewest(ctx) }()
}

// expectOldDataAfter waits for d, and checks whether the old datadir still exists.
func (a *healedNode) expectOldDataAfter(d time.Duration, there bool) {
	a.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if _, err := os.Stat(filepath.Join(a.oldDatadir.Path, "ibdata1")); (err == nil) != there {
		a.t.Errorf("after another %s: the old data are there: %t, want %t", d, err == nil, there)
	}
}

// TestNewestOldDatadirIsRemovedOnlyAfterAHealthyDay tries, in each case, something that could cause an early removal.
func TestNewestOldDatadirIsRemovedOnlyAfterAHealthyDay(t *testing.T) {
	const hour = time.Hour
	ended := func(a *healedNode, trigger string) {
		r, err := rebuild.New(&a.healer.opts, nil, watchdog.RebuildPlan{Trigger: trigger})
		if err != nil {
			a.t.Fatal(err)
		}
		a.healer.unclaim(r)
	}
	for name, c := range map[string]struct {
		only string
		do   func(a *healedNode)
	}{
		"healthy all along": {"", func(a *healedNode) {
			a.expectOldDataAfter(24*hour-time.Minute, true)
			a.expectOldDataAfter(2*time.Minute, false)
		}},
		"broken for a moment": {"", func(a *healedNode) {
			a.expectOldDataAfter(12*hour, true)
			a.healthy.Store(false)
			a.expectOldDataAfter(20*time.Second, true)
			a.healthy.Store(true)
			a.expectOldDataAfter(24*hour-time.Minute, true)
			a.expectOldDataAfter(2*time.Minute, false)
		}},
		"sidecar restarted": {"", func(a *healedNode) {
			a.expectOldDataAfter(23*hour, true)
			a.startSidecar(a.healer.opts.StateDir)
			a.expectOldDataAfter(23*hour, true)
		}},
		"clock put forward": {"", func(a *healedNode) { // the label seems to be old
			label := a.oldDatadir.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"since":"2000-`, `"since":"1990-`, 1)), 0o600)
			}
			if err != nil || !strings.Contains(string(text), `"since":"2000-`) {
				a.t.Fatal(string(text), err)
			}
			a.expectOldDataAfter(23*hour, true)
			a.expectOldDataAfter(2*hour, false)
		}},
		"clock put back": {"", func(a *healedNode) {
			label := a.oldDatadir.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"since":"2000-`, `"since":"2010-`, 1)), 0o600)
			}
			if err != nil {
				a.t.Fatal(err)
			}
			a.expectOldDataAfter(100*hour, true)
		}},
		"rebuild under way": {"", func(a *healedNode) {
			a.expectOldDataAfter(23*hour, true)
			a.healer.mu.Lock()
			a.healer.running = &rebuild.Rebuild{}
			a.healer.mu.Unlock()
			a.expectOldDataAfter(10*hour, true)
		}},
		"rollback ended": {"", func(a *healedNode) {
			a.expectOldDataAfter(23*hour, true)
			ended(a, state.TriggerRollback)
			a.expectOldDataAfter(23*hour, true)
		}},
		"drill ended": {"", func(a *healedNode) {
			a.expectOldDataAfter(23*hour, true)
			ended(a, state.TriggerDrill)
			a.expectOldDataAfter(2*hour, false)
		}},
		"rebuild left to be finished": {"", func(a *healedNode) {
			j := journal.Journal{Step: state.StepSwap, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r2"}}}
			if err := j.Save(a.healer.opts.StateDir, time.Now()); err != nil {
				a.t.Fatal(err)
			}
			a.expectOldDataAfter(100*hour, true)
		}},
		"the only place of some data":    {"objects that existed on no other node: a.b", func(a *healedNode) { a.expectOldDataAfter(1000*hour, true) }},
		"transactions that are not here": {"", func(a *healedNode) { a.server.lacksTransactions.Store(true); a.expectOldDataAfter(100*hour, true) }},
		"mysqld down":                    {"", func(a *healedNode) { a.server.down.Store(true); a.expectOldDataAfter(100*hour, true) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newHealedNode(t, c.only)
				c.do(a)
				a.stop()
				synctest.Wait()
			})
		})
	}
}

// TestNewestOldDatadirIsKeptByDefault checks that PruneNewest returns at once if no retention is configured.
func TestNewestOldDatadirIsKeptByDefault(t *testing.T) {
	if err := (&Healer{}).PruneNewest(t.Context()); err != nil {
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
