package consensus

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const day = 24 * time.Hour

// skewedCluster is a group whose wall clocks can be set.
type skewedCluster struct {
	*testCluster
	offsets map[string]*atomic.Int64
}

// withSkewedCluster runs a test with a group whose members know the rules of that edition.
func withSkewedCluster(t *testing.T, rules int, do func(t *testing.T, g skewedCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := skewedCluster{newTestCluster(t, 1, threeNodes()...), map[string]*atomic.Int64{}}
		defer g.stopAll()
		for _, name := range threeNodes() {
			g.offsets[name] = new(atomic.Int64)
			g.hosts[name].tune = func(o *Options) {
				o.protocolVersion, o.TTL, o.wallClock = rules, 2*time.Minute, func() time.Time { return g.now(name) }
			}
		}
		g.startAll()
		g.waitUntil("the rules are amended", func() bool { return !g.stateMachineOf(g.leader()).lacksOperation(opSetPrimary) })
		time.Sleep(5 * time.Second)
		do(t, g)
	})
}

func (g skewedCluster) now(name string) time.Time {
	return time.Now().Add(time.Duration(g.offsets[name].Load()))
}

func (g skewedCluster) setOffset(off time.Duration, names ...string) {
	for _, name := range names {
		g.offsets[name].Store(int64(off))
	}
}

// heal is a whole rebuild; it returns the guard that refuses it.
func (g skewedCluster) heal(node string, b model.Budget) (guard string) {
	g.t.Helper()
	r := leaseRequest(randomHex(4))
	r.Donor, r.Budget = g.otherNode(node), b
	l, err := g.node(node).Acquire(g.t.Context(), *r)
	if no, ok := errors.AsType[*model.Refusal](err); ok {
		return no.Guard
	}
	if err == nil {
		err = l.Release(g.t.Context(), model.Record{Outcome: model.Healed})
	}
	if err != nil {
		g.t.Fatal(err)
	}
	return ""
}

func (g skewedCluster) wantHeal(node string, b model.Budget, guard string) {
	g.t.Helper()
	if got := g.heal(node, b); got != guard {
		g.t.Fatalf("%s is refused by %q, want %q", node, got, guard)
	}
}

// pause is asked for at one node, as root, for a time by that node's clock; 0 for none.
func (g skewedCluster) pause(at, node, reason string, d time.Duration) {
	g.t.Helper()
	p := model.Pause{By: "root", Reason: reason, Node: node}
	if d != 0 {
		p.Until = state.StampOf(g.now(at).Add(d))
	}
	if err := g.node(at).Pause(g.t.Context(), p); err != nil {
		g.t.Fatal(err)
	}
}

// wantPauses holds what every node shows against reasons, each with the minutes that are
// left by that node's own clock.
func (g skewedCluster) wantPauses(want ...string) {
	g.t.Helper()
	time.Sleep(3 * time.Second)
	for _, name := range threeNodes() {
		var got []string
		for _, p := range g.node(name).State().Pauses {
			if !p.Until.IsZero() {
				p.Reason += fmt.Sprintf(" %.0f", p.Until.Sub(g.now(name)).Minutes())
			}
			got = append(got, p.Reason)
		}
		if !slices.Equal(got, want) {
			g.t.Fatalf("%s shows the pauses %q, want %q", name, got, want)
		}
	}
}

// forEachClockFault runs a test for each way in which clocks are wrong: during calls what is done meanwhile.
func forEachClockFault(t *testing.T, do func(t *testing.T, g skewedCluster, during func(func()))) {
	t.Helper()
	for _, off := range []time.Duration{day, -day} {
		for _, who := range []string{"leader", "follower", "all"} {
			for _, stays := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s %s stays=%t", who, off, stays), func(t *testing.T) {
					withSkewedCluster(t, protocolDocument, func(t *testing.T, g skewedCluster) {
						names := map[string][]string{"leader": {g.leader()}, "follower": {g.otherNode(g.leader())}, "all": threeNodes()}[who]
						do(t, g, func(meanwhile func()) {
							g.setOffset(off, names...)
							meanwhile()
							if !stays {
								g.setOffset(0, names...)
							}
						})
					})
				})
			}
		}
	}
}

var generousBudget = model.Budget{NodePerDay: 100, ClusterPerHour: 100}

// TestInvariant10RateLimitsSurviveAWrongClock: a cooldown lasts as long as it is configured, and budgets stay
// charged, whether they began before a clock went wrong or meanwhile. Every node says so by
// its own clock.
func TestInvariant10RateLimitsSurviveAWrongClock(t *testing.T) {
	forEachClockFault(t, func(t *testing.T, g skewedCluster, during func(func())) {
		cools := model.Budget{NodePerDay: 100, ClusterPerHour: 100, Cooldown: 3 * time.Minute}
		g.wantHeal("db1", cools, "")
		during(func() {
			g.wantHeal("db1", cools, "cooldown")
			g.wantHeal("db2", cools, "")
		})
		time.Sleep(2 * time.Minute)
		for _, node := range []string{"db1", "db2"} {
			g.wantHeal(node, cools, "cooldown")
			g.wantHeal(node, model.Budget{NodePerDay: 1, ClusterPerHour: 100}, "budget-node")
			g.wantHeal(node, model.Budget{NodePerDay: 100, ClusterPerHour: 2}, "budget-cluster")
			for _, at := range threeNodes() {
				s, now := g.node(at).State(), g.now(at)
				var left []float64
				for _, b := range s.Attempts.RateLimits(model.AttemptClone, model.Budget{NodePerDay: 1, ClusterPerHour: 2, Cooldown: cools.Cooldown}, node, now) {
					left = append(left, b.Until.Sub(now).Round(time.Minute).Minutes())
				}
				if !slices.Equal(left, []float64{24*60 - 2, 58, 1}) || s.Clock.After(now) || s.History[0].Ended.After(now) {
					t.Errorf("%s at %s: %s waits %v minutes; the group is at %s, the last rebuild ended at %s", at, now, node, left, s.Clock, s.History[0].Ended)
				}
			}
		}
		time.Sleep(time.Minute + time.Second)
		g.wantHeal("db1", cools, "")
		g.wantHeal("db2", cools, "")
	})
}

// TestPausesKeepTheirDurationWithAWrongClock: each lasts as long as it was asked for.
func TestPausesKeepTheirDurationWithAWrongClock(t *testing.T) {
	forEachClockFault(t, func(_ *testing.T, g skewedCluster, during func(func())) {
		lead := g.leader()
		g.pause(lead, "db1", "before", 3*time.Minute)
		during(func() {
			g.pause(lead, "db2", "at the leader", 2*time.Minute)
			g.pause(g.otherNode(lead), "db3", "at another", 2*time.Minute)
		})
		g.pause(lead, "", "after", time.Minute)
		g.wantPauses("before 3", "at the leader 2", "at another 2", "after 1")
		time.Sleep(110 * time.Second)
		for _, node := range threeNodes() {
			g.wantHeal(node, generousBudget, "paused")
		}
		time.Sleep(10 * time.Second)
		g.wantPauses("before 1")
		g.wantHeal("db1", generousBudget, "paused")
		g.wantHeal("db2", generousBudget, "")
		g.wantHeal("db3", generousBudget, "")
	})
}

// TestPauseSurvivesWrongClocksAcrossLeadersAndRestarts: what has passed is not forgotten, and no clock
// with which a machine comes up ends a pause.
func TestPauseSurvivesWrongClocksAcrossLeadersAndRestarts(t *testing.T) {
	withSkewedCluster(t, protocolDocument, func(t *testing.T, g skewedCluster) {
		g.setOffset(day, "db1")
		g.setOffset(-day, "db2")
		g.pause("db3", "", "racks", 10*time.Minute)
		for left := 9; left > 5; left-- {
			time.Sleep(55 * time.Second)
			if err := g.node(g.leader()).YieldLeadership(t.Context()); err != nil {
				t.Fatal(err)
			}
			g.wantPauses(fmt.Sprint("racks ", left))
		}
		time.Sleep(3 * time.Minute)
		g.stopAll()
		g.setOffset(7*day, "db1", "db2")
		g.start("db3") // whose clock is right, and without which there is no majority at first
		g.start("db1")
		g.waitUntil("a leader", func() bool { return g.node("db1").State().Quorum })
		time.Sleep(2 * time.Minute)
		g.wantHeal("db1", generousBudget, "paused")
		time.Sleep(2 * time.Minute)
		g.wantHeal("db1", generousBudget, "")
	})
}

// TestOutageCountsAsElapsedTime: the time for which a majority or all were away has passed, whoever leads
// after it.
func TestOutageCountsAsElapsedTime(t *testing.T) {
	for name, all := range map[string]bool{"all": true, "a majority": false} {
		t.Run(name, func(t *testing.T) {
			withSkewedCluster(t, protocolDocument, func(t *testing.T, g skewedCluster) {
				cools := model.Budget{NodePerDay: 100, ClusterPerHour: 100, Cooldown: 5 * time.Minute}
				g.wantHeal("db1", cools, "")
				g.pause("db1", "", "short", 5*time.Minute)
				g.pause("db1", "db3", "long", 17*time.Minute)
				g.stop("db2")
				time.Sleep(time.Minute) // it misses what the others still write
				if g.stop("db3"); all {
					g.stop("db1")
				}
				time.Sleep(6 * time.Minute)
				if all {
					g.start("db1")
				} else { // so that one of the others leads
					g.net.cut("db1", "db2")
					g.net.cut("db1", "db3")
				}
				g.start("db2")
				g.start("db3")
				g.leader()
				g.net.healPartitions()
				time.Sleep(15 * time.Second)
				g.wantPauses("long 10")
				g.wantHeal("db1", cools, "")
			})
		})
	}
}

// TestMeasuredClusterTimeOverridesWallClocks: better than the wall clocks of those who come back.
func TestMeasuredClusterTimeOverridesWallClocks(t *testing.T) {
	m, now := newStateMachine(nil), time.Now()
	m.state.Clock, m.doc.Index, m.clockSetAt = now.Add(-time.Hour).UnixMilli(), 1, now
	wrong := now.Add(day)
	m.syncClock([]*clockReading{m.readClock(wrong), {Wall: wrong.UnixMilli(), Group: new(now.UnixMilli())}})
	if step := time.Duration(m.clockStep(wrong)) * time.Millisecond; m.clockStep(now) != 0 || step.Round(time.Hour) != day {
		t.Errorf("a clock that is a day ahead has stepped by %s", step)
	}
}

// TestPausesOfTwoOperatorsAreIndependent: both are root, and neither ends or shortens what the other has
// asked for. Resume ends all of the cluster, or of one node.
func TestPausesOfTwoOperatorsAreIndependent(t *testing.T) {
	withSkewedCluster(t, protocolDocument, func(t *testing.T, g skewedCluster) {
		g.pause("db1", "", "racks", time.Hour)
		g.pause("db2", "", "backup", time.Minute)
		g.pause("db1", "db3", "disk", 0)
		g.pause("db2", "db3", "cable", 50*time.Second)
		g.wantPauses("disk", "racks 60", "backup 1", "cable 1")
		time.Sleep(time.Minute)
		g.wantPauses("disk", "racks 59")
		g.wantHeal("db1", generousBudget, "paused")
		// In the same words it is the same pause, which only grows.
		g.pause("db2", "", "racks", time.Minute)
		g.pause("db2", "db3", "disk", time.Minute)
		g.wantPauses("disk", "racks 59")
		g.pause("db2", "", "racks", 2*time.Hour)
		g.pause("db2", "", "backup", 0)
		g.wantPauses("disk", "backup", "racks 120")
		if err := g.node("db1").Resume(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		g.wantPauses("disk")
		g.wantHeal("db1", generousBudget, "")
		g.wantHeal("db3", generousBudget, "paused")
	})
}

// TestLegacyPausesOfTwoOperatorsAreMerged: where the log has room for one, that stands for both.
func TestLegacyPausesOfTwoOperatorsAreMerged(t *testing.T) {
	withSkewedCluster(t, protocolLastLegacy, func(_ *testing.T, g skewedCluster) {
		g.pause("db1", "", "racks", time.Hour)
		g.wantPauses("racks 60")
		for range 2 {
			g.pause("db2", "", "backup", time.Minute)
			g.wantPauses("backup; and by root: racks 60")
		}
	})
}

// TestMigrationResetsAClockThatWasAhead: a log of then is judged as then, and nobody waits for its
// clock after the change-over.
func TestMigrationResetsAClockThatWasAhead(t *testing.T) {
	withSkewedCluster(t, protocolLastLegacy, func(_ *testing.T, g skewedCluster) {
		cools := model.Budget{NodePerDay: 100, ClusterPerHour: 100, Cooldown: 2 * time.Minute}
		g.setOffset(day, g.leader())
		g.wantHeal("db1", cools, "")
		g.setOffset(0, threeNodes()...)
		g.pause("db1", "db2", "disk", time.Hour)
		time.Sleep(3 * time.Minute)
		g.wantHeal("db1", cools, "cooldown")
		g.stopAll()
		for _, s := range g.hosts {
			old := s.tune
			s.tune = func(o *Options) { old(o); o.protocolVersion = protocolDocument }
		}
		g.startAll()
		g.waitForMigration()
		g.wantHeal("db1", cools, "cooldown")
		time.Sleep(2*time.Minute + 5*time.Second)
		g.wantHeal("db1", cools, "")
		g.wantHeal("db1", model.Budget{NodePerDay: 2, ClusterPerHour: 100}, "budget-node")
		g.wantHeal("db2", generousBudget, "paused")
	})
}
