package rebuild

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// TestDrillNeverGoesLive: a drill has no way past rehearse.
func TestDrillNeverGoesLive(t *testing.T) {
	for _, trigger := range []string{state.TriggerDrill, state.TriggerBackup} {
		r := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}}, ctx: context.Background(), log: slog.New(slog.DiscardHandler)}
		r.j.Record.Trigger = trigger
		if err := r.commit(); !errors.Is(err, errNeverLive) || r.past {
			t.Errorf("%s: committed: %v, past %t", trigger, err, r.past)
		}
		first, then := r.jobs()
		if then != nil {
			t.Errorf("%s: its copy may go live", trigger)
		}
		if kept := first.index(state.StepKeep) >= 0; kept != (trigger == state.TriggerBackup) {
			t.Errorf("%s: the copy is kept: %t", trigger, kept)
		}
		r.conclude(nil)
		if r.j.Record.Outcome != watchdog.Passed {
			t.Errorf("%s: outcome %s", trigger, r.j.Record.Outcome)
		}
	}
}

// seen is a cluster whose view changes.
type seen struct {
	watchdog.Cluster
	view func() state.View
}

func (s seen) View() state.View { return s.view() }

// TestDrillGivesWay: a replica that needs the lease ends a drill; a look that
// went wrong for a moment does not.
func TestDrillGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var class atomic.Value
		class.Store(state.ClassHealthy)
		view := func() state.View {
			return state.View{Self: "db2", Nodes: map[string]state.NodeView{
				"db2": {Report: state.Report{Node: "db2", Class: state.ClassHealthy, Reachable: true}, Alive: true},
				"db3": {Report: state.Report{Node: "db3", Class: class.Load().(state.Class)}, Alive: true},
			}}
		}
		r := &Rebuild{o: &Options{Options: survey.Options{Policy: anyPolicy}, Cluster: seen{view: view}}, log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancelCause(t.Context())
		go r.giveWay(ctx, cancel)
		wait := func(d time.Duration) { time.Sleep(d); synctest.Wait() }
		wait(time.Hour)
		class.Store(state.ClassDivergent)
		wait(wayPatience - time.Second)
		class.Store(state.ClassHealthy)
		wait(time.Hour)
		if ctx.Err() != nil {
			t.Fatalf("it gave way: %v", context.Cause(ctx))
		}
		class.Store(state.ClassPurged)
		wait(wayPatience + 3*time.Second)
		if err := context.Cause(ctx); !errors.Is(err, errCancelled) || !strings.Contains(err.Error(), "db3 is purged") {
			t.Errorf("it goes on beside a replica that needs the lease: %v", err)
		}
	})
}
