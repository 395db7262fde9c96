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

// live is a server that answers, and may lack what the old one had.
type live struct {
	mysqld.Server
	dir       string
	down, odd atomic.Bool
}

func (l *live) Observe(context.Context) state.Observation {
	executed := "0-1-9"
	if l.odd.Load() {
		executed = "0-1-6" // less than the old datadir has
	}
	return state.Observation{Reachable: !l.down.Load(), Datadir: l.dir, Executed: executed}
}

// aftermath is a node that was healed just now, with the old data beside it.
type aftermath struct {
	t      *testing.T
	h      *Healer
	server *live
	well   atomic.Bool
	old    datadir.Ref
	place  datadir.StagingArea
	stop   context.CancelFunc
}

func healed(t *testing.T, only string) *aftermath {
	half := journaltest.New(t, state.StepSwap, true)
	place := half.StagingArea(t)
	err := place.Prepare()
	half.Must(t, err)
	half.SwapUntil(t, "")
	half.Must(t, journal.Remove(half.StateDir))
	a := &aftermath{t: t, server: &live{dir: place.Live.Path}, place: place}
	a.well.Store(true)
	a.old, err = place.Quarantine(datadir.QuarantineRequest{ID: "r1", Old: half.Journal.Live.At(half.Journal.Staged.Path), ServerState: &datadir.ServerState{Executed: "0-1-7", UniqueDataChecked: true, UniqueData: only}})
	half.Must(t, err)
	a.start(half.StateDir)
	return a
}

// start is that of a sidecar, again where one runs.
func (a *aftermath) start(state string) {
	if a.stop != nil {
		a.stop()
	}
	a.h = &Healer{jobEnded: make(chan struct{}, 1), opts: rebuild.Options{
		Options:   preflight.Options{Instance: mysqld.Instance{StateDir: state, Server: a.server, Logger: slog.New(slog.DiscardHandler)}},
		Retention: time.Hour, KeepFree: func(int64) int64 { return 1 << 62 }, Healthy: func() bool { return a.well.Load() },
	}}
	ctx, cancel := context.WithCancel(context.Background())
	a.stop = cancel
	go func() { _ = a.h.PruneNewest(ctx) }()
}

func (a *aftermath) after(d time.Duration, there bool) {
	a.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if _, err := os.Stat(filepath.Join(a.old.Path, "ibdata1")); (err == nil) != there {
		a.t.Errorf("after another %s: the old data are there: %t, want %t", d, err == nil, there)
	}
}

// TestLastOldDatadirGoesAfterAHealthyDay, and in no case sooner. What each case
// does is what could have it removed too early.
func TestLastOldDatadirGoesAfterAHealthyDay(t *testing.T) {
	const hour = time.Hour
	ended := func(a *aftermath, trigger string) {
		r, err := rebuild.New(&a.h.opts, nil, watchdog.RebuildPlan{Trigger: trigger})
		if err != nil {
			a.t.Fatal(err)
		}
		a.h.unclaim(r)
	}
	for name, c := range map[string]struct {
		only string
		do   func(a *aftermath)
	}{
		"healthy all along": {"", func(a *aftermath) { a.after(24*hour-time.Minute, true); a.after(2*time.Minute, false) }},
		"broken for a moment": {"", func(a *aftermath) {
			a.after(12*hour, true)
			a.well.Store(false)
			a.after(20*time.Second, true)
			a.well.Store(true)
			a.after(24*hour-time.Minute, true)
			a.after(2*time.Minute, false)
		}},
		"sidecar restarted": {"", func(a *aftermath) {
			a.after(23*hour, true)
			a.start(a.h.opts.StateDir)
			a.after(23*hour, true)
		}},
		"clock put forward": {"", func(a *aftermath) { // the label seems to be old
			label := a.old.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"since":"2000-`, `"since":"1990-`, 1)), 0o600)
			}
			if err != nil || !strings.Contains(string(text), `"since":"2000-`) {
				a.t.Fatal(string(text), err)
			}
			a.after(23*hour, true)
			a.after(2*hour, false)
		}},
		"clock put back": {"", func(a *aftermath) {
			label := a.old.Path + ".json"
			text, err := os.ReadFile(label)
			if err == nil {
				err = os.WriteFile(label, []byte(strings.Replace(string(text), `"since":"2000-`, `"since":"2010-`, 1)), 0o600)
			}
			if err != nil {
				a.t.Fatal(err)
			}
			a.after(100*hour, true)
		}},
		"rebuild under way": {"", func(a *aftermath) {
			a.after(23*hour, true)
			a.h.mu.Lock()
			a.h.running = &rebuild.Rebuild{}
			a.h.mu.Unlock()
			a.after(10*hour, true)
		}},
		"rollback ended": {"", func(a *aftermath) {
			a.after(23*hour, true)
			ended(a, state.TriggerRollback)
			a.after(23*hour, true)
		}},
		"drill ended": {"", func(a *aftermath) { a.after(23*hour, true); ended(a, state.TriggerDrill); a.after(2*hour, false) }},
		"rebuild left to be finished": {"", func(a *aftermath) {
			j := journal.Journal{Step: state.StepSwap, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r2"}}}
			if err := j.Save(a.h.opts.StateDir, time.Now()); err != nil {
				a.t.Fatal(err)
			}
			a.after(100*hour, true)
		}},
		"the only place of some data":    {"objects that existed on no other node: a.b", func(a *aftermath) { a.after(1000*hour, true) }},
		"transactions that are not here": {"", func(a *aftermath) { a.server.odd.Store(true); a.after(100*hour, true) }},
		"mysqld down":                    {"", func(a *aftermath) { a.server.down.Store(true); a.after(100*hour, true) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := healed(t, c.only)
				c.do(a)
				a.stop()
				synctest.Wait()
			})
		})
	}
}

// TestLastOldDatadirStaysByDefault: nobody looks at all.
func TestLastOldDatadirStaysByDefault(t *testing.T) {
	if err := (&Healer{}).PruneNewest(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestBlindTimeDoesNotCount: a process that stood still knows nothing of it.
func TestBlindTimeDoesNotCount(t *testing.T) {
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
