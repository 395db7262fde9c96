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

// skewedCluster is a test cluster in which each node's wall clock can be set.
type skewedCluster struct {
	*testCluster
	offsets map[string]*atomic.Int64
}

// withSkewedCluster runs a test with a skewedCluster of three nodes.
func withSkewedCluster(t *testing.T, do func(t *testing.T, tc skewedCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := skewedCluster{newTestCluster(t, 1, threeNodes()...), map[string]*atomic.Int64{}}
		defer tc.stopAll()
		for _, name := range threeNodes() {
			tc.offsets[name] = new(atomic.Int64)
			tc.hosts[name].tune = func(o *Options) {
				o.TTL, o.wallClock = 2*time.Minute, func() time.Time { return tc.now(name) }
			}
		}
		tc.startAll()
		tc.leader()
		time.Sleep(5 * time.Second)
		do(t, tc)
	})
}

// now returns the time on the named node's wall clock.
func (tc skewedCluster) now(name string) time.Time {
	return time.Now().Add(time.Duration(tc.offsets[name].Load()))
}

// setOffset sets how far the wall clocks of the named nodes are ahead.
func (tc skewedCluster) setOffset(off time.Duration, names ...string) {
	for _, name := range names {
		tc.offsets[name].Store(int64(off))
	}
}

// heal runs a whole rebuild of the node. It returns the guard that refuses it, or "".
func (tc skewedCluster) heal(node string, b model.Budget) (guard string) {
	tc.t.Helper()
	r := leaseRequest(randomHex(4))
	r.Donor, r.Budget = tc.otherNode(node), b
	l, err := tc.node(node).Acquire(tc.t.Context(), *r)
	if no, ok := errors.AsType[*model.Refusal](err); ok {
		return no.Guard
	}
	if err == nil {
		err = l.Release(tc.t.Context(), model.Record{Outcome: model.Healed})
	}
	if err != nil {
		tc.t.Fatal(err)
	}
	return ""
}

// wantHeal fails the test unless that guard refuses a rebuild of the node. An empty guard means that the rebuild must
// succeed.
func (tc skewedCluster) wantHeal(node string, b model.Budget, guard string) {
	tc.t.Helper()
	if got := tc.heal(node, b); got != guard {
		tc.t.Fatalf("%s is refused by %q, want %q", node, got, guard)
	}
}

// pause asks the node named by at to pause healing of node, for a duration on its own clock. A duration of 0 means
// indefinitely.
func (tc skewedCluster) pause(at, node, reason string, d time.Duration) {
	tc.t.Helper()
	p := model.Pause{By: "root", Reason: reason, Node: node}
	if d != 0 {
		p.Until = state.StampOf(tc.now(at).Add(d))
	}
	if err := tc.node(at).Pause(tc.t.Context(), p); err != nil {
		tc.t.Fatal(err)
	}
}

// wantPauses checks the pauses that every node reports. Each is given as its reason, followed by the minutes that
// remain on that node's clock.
func (tc skewedCluster) wantPauses(want ...string) {
	tc.t.Helper()
	time.Sleep(3 * time.Second)
	for _, name := range threeNodes() {
		var got []string
		for _, p := range tc.node(name).State().Pauses {
			if !p.Until.IsZero() {
				p.Reason += fmt.Sprintf(" %.0f", p.Until.Sub(tc.now(name)).Minutes())
			}
			got = append(got, p.Reason)
		}
		if !slices.Equal(got, want) {
			tc.t.Fatalf("%s shows the pauses %q, want %q", name, got, want)
		}
	}
}

// forEachClockFault runs a test with the clock of the leader, of a follower or of all nodes a day ahead or behind. The
// test passes to during what should happen while the clocks are wrong. Afterwards they either stay wrong or are
// corrected.
func forEachClockFault(t *testing.T, do func(t *testing.T, tc skewedCluster, during func(func()))) {
	t.Helper()
	for _, off := range []time.Duration{day, -day} {
		for _, who := range []string{"leader", "follower", "all"} {
			for _, stays := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s %s stays=%t", who, off, stays), func(t *testing.T) {
					withSkewedCluster(t, func(t *testing.T, tc skewedCluster) {
						names := map[string][]string{"leader": {tc.leader()}, "follower": {tc.otherNode(tc.leader())}, "all": threeNodes()}[who]
						do(t, tc, func(meanwhile func()) {
							tc.setOffset(off, names...)
							meanwhile()
							if !stays {
								tc.setOffset(0, names...)
							}
						})
					})
				})
			}
		}
	}
}

var generousBudget = model.Budget{NodePerDay: 100, ClusterPerHour: 100}

// A cooldown lasts as long as configured and budgets stay charged, whether they began before or while a clock was
// wrong. Every node reports the remaining time correctly for its own clock.
func TestInvariant10RateLimitsSurviveAWrongClock(t *testing.T) {
	forEachClockFault(t, func(t *testing.T, tc skewedCluster, during func(func())) {
		cools := model.Budget{NodePerDay: 100, ClusterPerHour: 100, Cooldown: 3 * time.Minute}
		tc.wantHeal("db1", cools, "")
		during(func() {
			tc.wantHeal("db1", cools, "cooldown")
			tc.wantHeal("db2", cools, "")
		})
		time.Sleep(2 * time.Minute)
		for _, node := range []string{"db1", "db2"} {
			tc.wantHeal(node, cools, "cooldown")
			tc.wantHeal(node, model.Budget{NodePerDay: 1, ClusterPerHour: 100}, "budget-node")
			tc.wantHeal(node, model.Budget{NodePerDay: 100, ClusterPerHour: 2}, "budget-cluster")
			for _, at := range threeNodes() {
				s, now := tc.node(at).State(), tc.now(at)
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
		tc.wantHeal("db1", cools, "")
		tc.wantHeal("db2", cools, "")
	})
}

func TestPausesKeepTheirDurationWithAWrongClock(t *testing.T) {
	forEachClockFault(t, func(_ *testing.T, tc skewedCluster, during func(func())) {
		lead := tc.leader()
		tc.pause(lead, "db1", "before", 3*time.Minute)
		during(func() {
			tc.pause(lead, "db2", "at the leader", 2*time.Minute)
			tc.pause(tc.otherNode(lead), "db3", "at another", 2*time.Minute)
		})
		tc.pause(lead, "", "after", time.Minute)
		tc.wantPauses("before 3", "at the leader 2", "at another 2", "after 1")
		time.Sleep(110 * time.Second)
		for _, node := range threeNodes() {
			tc.wantHeal(node, generousBudget, "paused")
		}
		time.Sleep(10 * time.Second)
		tc.wantPauses("before 1")
		tc.wantHeal("db1", generousBudget, "paused")
		tc.wantHeal("db2", generousBudget, "")
		tc.wantHeal("db3", generousBudget, "")
	})
}

// The time that a pause has already lasted is not forgotten, and a machine that boots with a wrong clock does not end
// the pause.
func TestPauseSurvivesWrongClocksAcrossLeadersAndRestarts(t *testing.T) {
	withSkewedCluster(t, func(t *testing.T, tc skewedCluster) {
		tc.setOffset(day, "db1")
		tc.setOffset(-day, "db2")
		tc.pause("db3", "", "racks", 10*time.Minute)
		for left := 9; left > 5; left-- {
			time.Sleep(55 * time.Second)
			if err := tc.node(tc.leader()).YieldLeadership(t.Context()); err != nil {
				t.Fatal(err)
			}
			tc.wantPauses(fmt.Sprint("racks ", left))
		}
		time.Sleep(3 * time.Minute)
		tc.stopAll()
		tc.setOffset(7*day, "db1", "db2")
		tc.start("db3") // its clock is right, and the first quorum must include it
		tc.start("db1")
		tc.waitUntil("a leader", func() bool { return tc.node("db1").State().Quorum })
		time.Sleep(2 * time.Minute)
		tc.wantHeal("db1", generousBudget, "paused")
		time.Sleep(2 * time.Minute)
		tc.wantHeal("db1", generousBudget, "")
	})
}

// The time during which a majority or all nodes were down counts towards pauses and cooldowns, whichever node leads
// afterwards.
func TestOutageCountsAsElapsedTime(t *testing.T) {
	for name, all := range map[string]bool{"all": true, "a majority": false} {
		t.Run(name, func(t *testing.T) {
			withSkewedCluster(t, func(t *testing.T, tc skewedCluster) {
				cools := model.Budget{NodePerDay: 100, ClusterPerHour: 100, Cooldown: 5 * time.Minute}
				tc.wantHeal("db1", cools, "")
				tc.pause("db1", "", "short", 5*time.Minute)
				tc.pause("db1", "db3", "long", 17*time.Minute)
				tc.stop("db2")
				time.Sleep(time.Minute) // db2 misses what the others write meanwhile
				if tc.stop("db3"); all {
					tc.stop("db1")
				}
				time.Sleep(6 * time.Minute)
				if all {
					tc.start("db1")
				} else { // so that one of the others leads
					tc.net.cut("db1", "db2")
					tc.net.cut("db1", "db3")
				}
				tc.start("db2")
				tc.start("db3")
				tc.leader()
				tc.net.healPartitions()
				time.Sleep(15 * time.Second)
				tc.wantPauses("long 10")
				tc.wantHeal("db1", cools, "")
			})
		})
	}
}

// The time measured by a member that kept running takes precedence over the wall clocks of restarted members.
func TestMeasuredClusterTimeOverridesWallClocks(t *testing.T) {
	m, now := newStateMachine(nil), time.Now()
	m.state.Clock, m.doc.Index, m.clockSetAt = now.Add(-time.Hour).UnixMilli(), 1, now
	wrong := now.Add(day)
	m.syncClock([]*clockReading{m.readClock(wrong), {Wall: wrong.UnixMilli(), ClusterTime: new(now.UnixMilli())}})
	if step := time.Duration(m.clockStep(wrong)) * time.Millisecond; m.clockStep(now) != 0 || step.Round(time.Hour) != day {
		t.Errorf("a clock that is a day ahead has stepped by %s", step)
	}
}

// Both operators are root, and neither ends or shortens the other's pause. Resume ends all pauses of the cluster, or
// all pauses of one node.
func TestPausesOfTwoOperatorsAreIndependent(t *testing.T) {
	withSkewedCluster(t, func(t *testing.T, tc skewedCluster) {
		tc.pause("db1", "", "racks", time.Hour)
		tc.pause("db2", "", "backup", time.Minute)
		tc.pause("db1", "db3", "disk", 0)
		tc.pause("db2", "db3", "cable", 50*time.Second)
		tc.wantPauses("disk", "racks 60", "backup 1", "cable 1")
		time.Sleep(time.Minute)
		tc.wantPauses("disk", "racks 59")
		tc.wantHeal("db1", generousBudget, "paused")
		// A pause with the same reason is the same pause, and can only be extended.
		tc.pause("db2", "", "racks", time.Minute)
		tc.pause("db2", "db3", "disk", time.Minute)
		tc.wantPauses("disk", "racks 59")
		tc.pause("db2", "", "racks", 2*time.Hour)
		tc.pause("db2", "", "backup", 0)
		tc.wantPauses("disk", "backup", "racks 120")
		if err := tc.node("db1").Resume(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		tc.wantPauses("disk")
		tc.wantHeal("db1", generousBudget, "")
		tc.wantHeal("db3", generousBudget, "paused")
	})
}
