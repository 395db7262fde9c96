package role

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const after = 10 * time.Second

// inLeased runs a test in a world whose primary is failed over.
func inLeased(t *testing.T, is setting, test func(w *world)) {
	t.Helper()
	is.failsOver = after
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, is)
		w.with(func() {
			if w.record.Lease == nil {
				w.fail("no lease was taken")
			}
		})
		test(w)
	})
}

// opened waits for another server to be, and says how long that has taken; 0: none was.
func (w *world) opened(but *node, patience time.Duration) (name string, took time.Duration) {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(100 * time.Millisecond) {
		var open []string
		w.with(func() { open = w.which(func(n *node) bool { return n.open && n != but }) })
		if len(open) > 0 {
			return open[0], time.Since(began)
		}
	}
	return "", 0
}

// TestDeaths: each is failed over in time, named, and the old primary comes home.
func TestDeaths(t *testing.T) {
	const away = 40 * time.Second
	for name, c := range map[string]struct {
		dies  func(*node)
		cause state.ID
	}{
		"its server":                    {func(n *node) { n.killServer(away) }, state.ServerDown},
		"its machine":                   {func(n *node) { n.dies(away) }, state.SidecarUnreachable},
		"it is cut off":                 {func(n *node) { n.severed = lasting(away) }, state.SidecarUnreachable},
		"it sleeps":                     {func(n *node) { n.asleep = lasting(away) }, state.SidecarUnreachable},
		"its server hangs":              {func(n *node) { n.hung = lasting(away) }, state.ProbeTimedOut},
		"server and sidecar":            {func(n *node) { n.killServer(2 * time.Second); n.killSidecar(away) }, state.SidecarUnreachable},
		"cut off, without its sidecar":  {func(n *node) { n.severed = lasting(away); n.killSidecar(away) }, state.SidecarUnreachable},
		"cut off, its sidecar frozen":   {func(n *node) { n.severed, n.frozen[0] = lasting(away), lasting(away) }, state.SidecarUnreachable},
		"cut off, its standby frozen":   {func(n *node) { n.severed, n.frozen[1] = lasting(away), lasting(away) }, state.SidecarUnreachable},
		"cut off, and cannot be closed": {func(n *node) { n.severed, n.stuck = lasting(away), lasting(away) }, state.SidecarUnreachable},
	} {
		for _, is := range []setting{{}, {semiSync: true}, {semiSync: true, nodes: 5, wants: 2}} {
			inLeased(t, is, func(w *world) {
				db1 := w.nodes[0]
				w.with(func() { c.dies(db1) })
				next, took := w.opened(db1, away)
				time.Sleep(time.Second)
				w.with(func() {
					f := w.record.LastFailover()
					if took < after-1500*time.Millisecond || took > after+2*time.Second || f == nil || f.Cause != c.cause || f.Lossless != is.semiSync {
						w.fail("%s, %+v: %q is open after %s: %+v", name, is, next, took, f)
					}
				})
				if primary := w.settles(); primary != next {
					t.Errorf("%s: the primary is %s", name, primary)
				}
			})
		}
	}
}

// TestNoDeaths: the primary stays, and is not closed for a moment where it is well.
func TestNoDeaths(t *testing.T) {
	const away = 40 * time.Second
	for name, c := range map[string]struct {
		happens func(w *world, db1 *node)
		closes  bool
	}{
		"its sidecar is dead":      {func(_ *world, n *node) { n.killSidecar(away) }, false},
		"its sidecar is frozen":    {func(_ *world, n *node) { n.frozen[0] = lasting(away) }, false},
		"its standby is dead":      {func(_ *world, n *node) { n.killStandby(away) }, false},
		"both are":                 {func(_ *world, n *node) { n.killSidecar(away); n.killStandby(away) }, false},
		"a replica dies":           {func(w *world, _ *node) { w.nodes[1].dies(away) }, false},
		"the group has no leader":  {func(_ *world, n *node) { n.election = lasting(away) }, false},
		"both other sidecars stop": {func(w *world, _ *node) { w.nodes[1].killSidecar(away); w.nodes[2].killSidecar(away) }, false},
		"it is restarted in time":  {func(_ *world, n *node) { n.killServer(4 * time.Second) }, true},
		"at the last moment":       {func(_ *world, n *node) { n.killServer(8 * time.Second) }, true},
		"both replicas die":        {func(w *world, _ *node) { w.nodes[1].dies(away); w.nodes[2].dies(away) }, true},
		"it hears no answers":      {func(_ *world, n *node) { n.mute = lasting(away) }, true},
	} {
		inLeased(t, setting{semiSync: true}, func(w *world) {
			db1, closed := w.nodes[0], false
			w.with(func() { c.happens(w, db1) })
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				w.with(func() { closed = closed || !db1.open })
			}
			primary := w.settles()
			w.with(func() {
				if primary != "db1" || closed != c.closes || db1.kills > 0 {
					w.fail("%s: the primary is %s; db1 was closed: %t, and killed %d times", name, primary, closed, db1.kills)
				}
			})
		})
	}
}

// TestFailoverWaits: nothing is changed, a replica says why, and an operator's word goes on where one can.
func TestFailoverWaits(t *testing.T) {
	is := func(id state.ID, nodes ...int) func(*world) {
		return func(w *world) {
			for _, i := range nodes {
				w.nodes[i].conditions = []state.Condition{{ID: id}}
			}
		}
	}
	for name, c := range map[string]struct {
		before func(*world)
		cure   string
		order  *model.SwitchoverRequest
	}{
		"a pause":           {func(w *world) { w.pauses = []model.Pause{{By: "ann"}} }, "resilver resume", &model.SwitchoverRequest{}},
		"no candidate":      {is(state.NotCandidate, 1, 2), "promote a replica manually", nil},
		"rows that differ":  {is(state.RowsDiffer, 1, 2), "promote a replica manually", nil},
		"a replica is down": {func(w *world) { w.nodes[2].killServer(time.Hour) }, "--lose", &model.SwitchoverRequest{AllowDataLoss: true}},
		"only filters have it": {func(w *world) {
			w.nodes[2].filters, w.nodes[1].stalled = "Replicate_Do_DB=shop", time.Now().Add(20*time.Second)
		}, "--lose", &model.SwitchoverRequest{AllowDataLoss: true}},
		"it was unguarded": {func(w *world) { w.nodes[0].killSidecar(time.Hour); w.nodes[0].killStandby(time.Hour) },
			"--override fenced", &model.SwitchoverRequest{Override: []string{"fenced"}}},
		"a second one": {func(w *world) {
			next := *w.record // the sidecars read the one that they have without a lock
			next.Epoch, next.Lease = next.Epoch+1, new(*next.Lease)
			next.Lease.DegradedSince, w.nodes[2].stalled = state.StampOf(time.Now()), time.Now().Add(20*time.Second)
			w.record = &next
			for _, n := range w.nodes {
				n.known = &next
			}
		}, "`resilver switch`", &model.SwitchoverRequest{}},
	} {
		inLeased(t, setting{semiSync: true}, func(w *world) {
			w.with(func() { c.before(w) })
			time.Sleep(after)
			w.with(func() { w.nodes[0].dies(time.Hour) })
			next, _ := w.opened(nil, time.Minute)
			says := state.State{Conditions: w.keeperOf("db2").Conditions()}.Get(state.FailoverBlocked)
			w.with(func() {
				if next != "" || w.record.ChangeInProgress() || w.nodes[1].deaf || !strings.Contains(says.Hint(), c.cure) {
					w.fail("%s: %q is open, the stage is %q, and db2 says: %s -> %s", name, next, w.record.Stage(), says.Message(), says.Hint())
				}
				w.overruled = c.order != nil && c.order.AllowDataLoss
			})
			if c.order == nil {
				return
			}
			c.order.By = "ann"
			if out, err := w.keeperOf("db2").FailOver(w.life, *c.order); err != nil || out.WriteDowntimeSeconds == nil || out.Failover.Lossless == c.order.AllowDataLoss {
				t.Errorf("%s, by an operator: %+v, %v", name, out, err)
			}
		})
	}
}

// TestRestartedReplicaProvesNothing: what it has acknowledged may have gone with its relay logs.
func TestRestartedReplicaProvesNothing(t *testing.T) {
	inLeased(t, setting{semiSync: true}, func(w *world) {
		w.with(func() { w.nodes[2].stalled, w.nodes[1].slow = time.Now().Add(time.Minute), lasting(time.Minute) })
		time.Sleep(300 * time.Millisecond)
		w.with(func() { w.nodes[0].dies(time.Minute); w.nodes[1].killServer(time.Second) })
		if primary := w.settles(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestFitOneCatchesUp from the fullest, which is not to take over, and has much to apply.
func TestFitOneCatchesUp(t *testing.T) {
	inLeased(t, setting{semiSync: true}, func(w *world) {
		db2, db3 := w.nodes[1], w.nodes[2]
		w.with(func() {
			db2.conditions, db2.slow, db3.stalled = []state.Condition{{ID: state.NotCandidate}}, lasting(30*time.Second), time.Now().Add(after)
		})
		time.Sleep(5 * time.Second)
		w.with(func() { w.nodes[0].dies(time.Minute) })
		if primary := w.settles(); primary != "db3" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestClosedServerWithoutItsSidecar answers again while the replicas have much to apply: nobody would open it.
func TestClosedServerWithoutItsSidecar(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() { w.nodes[1].slow, w.nodes[2].slow = lasting(40*time.Second), lasting(40*time.Second) })
		time.Sleep(2 * time.Second)
		w.with(func() { w.nodes[0].killSidecar(time.Hour); w.nodes[0].killServer(2 * time.Second) })
		if next, _ := w.opened(w.nodes[0], time.Minute); next == "" {
			w.with(func() { w.fail("it is not failed over") })
		}
	})
}

// TestWritableReplicaReceivesAgain: it was opened by mistake, and is no rival.
func TestWritableReplicaReceivesAgain(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		db3 := w.nodes[2]
		w.with(func() { w.overruled, db3.open = true, true; w.nodes[0].dies(time.Hour) })
		time.Sleep(30 * time.Second)
		w.with(func() {
			if w.record.Node != "db2" || db3.deaf {
				w.fail("the primary is %s, and the receiver of db3 is stopped: %t", w.record.Node, db3.deaf)
			}
		})
	})
}

// TestFollowerWithAFullDisk: threads that it has stopped itself are not taken for an operator's.
func TestFollowerWithAFullDisk(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		db3 := w.nodes[2]
		w.with(func() { db3.full = lasting(20 * time.Second); w.nodes[0].dies(time.Hour) })
		time.Sleep(25 * time.Second)
		w.with(func() {
			if db3.halted || db3.deaf {
				w.fail("both threads of db3 are stopped: %t; its receiver: %t", db3.halted, db3.deaf)
			}
		})
	})
}

// TestCutOffWhileItTakesOver: it has stopped replicating by then, and goes on once it is failed over.
func TestCutOffWhileItTakesOver(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		db2 := w.nodes[1]
		w.with(func() {
			w.nodes[2].conditions = []state.Condition{{ID: state.NotCandidate}} // so that its source is the primary again
			w.trouble = func(n *node) injectedFault {
				if n != db2 || !n.halted || !n.severed.IsZero() {
					return injectedFault{}
				}
				return injectedFault{name: "is severed", to: func(*world, *node) { db2.severed = lasting(time.Minute) }, lost: true}
			}
		})
		w.running.Go(func() { _, _ = w.switches(model.SwitchoverRequest{To: "db2"}) })
		time.Sleep(3 * after)
		if primary := w.settles(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestLeasedPrimaryStartsClosed, whoever has ended that meanwhile.
func TestLeasedPrimaryStartsClosed(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() { w.nodes[0].startsClosed = false })
		time.Sleep(2 * time.Second)
		w.with(func() { w.nodes[0].killServer(time.Minute) })
		w.settles()
	})
}

// TestLeaseIsGivenUp with the policy: a lack of majority closes nothing then.
func TestLeaseIsGivenUp(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() { w.failsOver = 0 })
		time.Sleep(3 * time.Second)
		w.with(func() { w.nodes[0].severed = lasting(time.Hour) })
		time.Sleep(time.Minute)
		w.with(func() {
			if db1 := w.nodes[0]; !db1.open || db1.startsClosed || w.record.Lease != nil {
				w.fail("open %t, starts closed %t, lease %v", db1.open, db1.startsClosed, w.record.Lease)
			}
		})
	})
}

// TestOpenWithoutAMajority: an operator's word holds against the lease, until a majority is back.
func TestOpenWithoutAMajority(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		db1 := w.nodes[0]
		w.with(func() { w.nodes[1].dies(time.Minute); w.nodes[2].dies(time.Minute) })
		time.Sleep(after)
		if k := w.keeperOf("db1"); !(state.State{Conditions: k.Conditions()}).Has(state.Fenced) || k.SetWritable(w.life, false) == nil || k.SetWritable(w.life, true) != nil {
			t.Fatalf("it says %v", k.Conditions())
		}
		for range 70 {
			time.Sleep(time.Second)
			w.with(func() {
				if !db1.open {
					w.fail("it is closed")
				}
			})
		}
		w.with(func() { db1.severed = lasting(time.Minute) })
		if next, _ := w.opened(db1, time.Minute); next == "" {
			t.Error("it is not failed over")
		}
	})
}

// TestMostAreLostForGood: once an operator has removed them, one that is left takes over, though
// no majority of the lease's members will ever answer; and not before.
func TestMostAreLostForGood(t *testing.T) {
	for _, nodes := range []int{3, 5, 7} {
		inLeased(t, setting{nodes: nodes}, func(w *world) {
			lost, left := w.nodes[:nodes/2+1], w.nodes[nodes-1].name
			w.with(func() {
				for _, n := range lost {
					n.dies(time.Hour)
				}
			})
			order := model.SwitchoverRequest{By: "ann"}
			if next, _ := w.opened(nil, time.Minute); next != "" {
				t.Fatalf("of %d, %s is opened without a majority", nodes, next)
			}
			if _, err := w.keeperOf(left).FailOver(w.life, order); err == nil {
				t.Fatalf("of %d, a minority is let take over", nodes)
			}
			w.with(func() {
				for _, n := range lost {
					n.removed = true
				}
			})
			if _, err := w.keeperOf(left).FailOver(w.life, order); err != nil {
				t.Errorf("of %d: %v", nodes, err)
			}
			time.Sleep(time.Minute)
			if next, _ := w.opened(nil, time.Second); next == "" {
				t.Errorf("of %d, none stays open", nodes)
			}
			w.with(func() {
				if leased := w.record.Lease != nil; leased != (len(w.members()) >= minLeaseMembers) {
					w.fail("%v are left, and the lease is %+v", w.members(), w.record.Lease)
				}
			})
		})
	}
}

// blows are what befalls a node for a while.
func blows(w *world, n *node, d time.Duration) []injectedFault {
	of := func(what string, do func()) injectedFault {
		return injectedFault{name: fmt.Sprint(n.name, " ", what, " for ", d), to: func(*world, *node) { do() }}
	}
	// A node whose two holders are both out is not fenced: the others see that only after a while.
	spare := func(i int, do func()) func() {
		return func() {
			if n.sidecar != nil && (process{node: n}).StandbyRunning() && !n.frozen[i].lasts() {
				do()
			}
		}
	}
	return []injectedFault{
		of("loses its server", func() { n.killServer(d) }), of("dies", func() { n.dies(d) }),
		of("is severed", func() { n.severed = lasting(d) }), of("is mute", func() { n.mute = lasting(d) }),
		of("loses its peers", func() { n.cut = time.Now().Add(d) }), of("sleeps", func() { n.asleep = lasting(d) }),
		of("hangs", func() { n.hung = lasting(d) }), of("cannot be closed", func() { n.stuck = lasting(d) }),
		of("applies nothing", func() { n.slow = lasting(d) }), of("receives nothing", func() { n.stalled = time.Now().Add(d) }),
		of("loses its sidecar", spare(1, func() { n.killSidecar(d) })), of("has its sidecar frozen", spare(1, func() { n.frozen[0] = lasting(d) })),
		of("loses its standby", spare(0, func() { n.killStandby(d) })), of("has its standby frozen", spare(0, func() { n.frozen[1] = lasting(d) })),
		of("sees an election", func() { w.nodes[0].election = lasting(d) }),
	}
}

// TestFailoversAmidMishaps: whatever comes at whichever step, and with switches in between, never are two
// servers open, or with semi-sync one that lacks an acknowledged row; and the cluster is whole afterwards.
func TestFailoversAmidMishaps(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	failovers := 0
	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		// One is for the steps of the sidecars, which have the world's lock, and one for the test's own.
		random, pace := rand.New(rand.NewPCG(uint64(seed), 1)), rand.New(rand.NewPCG(uint64(seed), 2))
		is := []setting{{}, {semiSync: true}, {nodes: 5}, {semiSync: true, nodes: 5, wants: 2}}[seed%4]
		inLeased(t, is, func(w *world) {
			blow := func(n *node) injectedFault {
				all := blows(w, n, time.Duration(1+random.IntN(30))*time.Second)
				return all[random.IntN(len(all))]
			}
			strike := func(m injectedFault) { w.story = append(w.story, strings.ToUpper(m.name)); m.to(w, nil) }
			for range 4 {
				w.with(func() {
					w.trouble = func(*node) injectedFault {
						switch dice := random.IntN(300); {
						case !w.record.ChangeInProgress() || dice > 5:
							return injectedFault{}
						case dice < 4:
							return mishaps()[dice]
						}
						return blow(w.nodes[random.IntN(len(w.nodes))])
					}
				})
				if pace.IntN(4) == 0 {
					w.running.Go(func() { _, _ = w.switches(model.SwitchoverRequest{}) })
					time.Sleep(time.Duration(pace.IntN(1200)) * time.Millisecond)
				}
				for i := range 3 {
					w.with(func() {
						n := w.named(w.record.Node)
						if i == 0 {
							strike(blows(w, n, 25*time.Second)[random.IntN(7)])
						} else if n = []*node{n, w.nodes[random.IntN(len(w.nodes))]}[random.IntN(2)]; random.IntN(2) == 0 {
							strike(blow(n))
						}
					})
					time.Sleep(time.Duration(pace.IntN(9000)) * time.Millisecond)
				}
				time.Sleep(after)
				w.settles()
			}
			if w.with(func() { failovers += w.failovers }); t.Failed() {
				t.Logf("RESILVER_SEED=%d", seed)
			}
		})
	}
	if t.Logf("%d failovers in %d rounds", failovers, 4**seeds); failovers < *seeds/2 {
		t.Error("too few")
	}
}

// TestFencedWhileReleasingTheLease must not pass for an operator's read_only=ON.
func TestFencedWhileReleasingTheLease(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		db1 := w.nodes[0]
		w.with(func() {
			db1.mute = lasting(25 * time.Second)
			db1.killStandby(8 * time.Second)
			w.trouble = func(*node) injectedFault {
				if strings.HasPrefix(w.currentStep, "proposes") {
					return injectedFault{name: "pauses", pause: 20 * time.Second}
				}
				return injectedFault{}
			}
		})
		time.Sleep(after)
		w.settles()
	})
}

// TestFencedWhileAcquiringTheLease partitions the primary after it has armed the lease, and before that is recorded.
func TestFencedWhileAcquiringTheLease(t *testing.T) {
	inLeased(t, setting{semiSync: true}, func(w *world) {
		db1 := w.nodes[0]
		w.with(func() {
			db1.killStandby(5 * time.Second)
			w.beforeProposal = func(current, _ *state.PrimaryRecord) {
				if current.Lease == nil && db1.severed.IsZero() {
					db1.severed = lasting(25 * time.Second)
				}
			}
		})
		time.Sleep(after)
		w.settles()
	})
}
