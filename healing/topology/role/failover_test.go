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

const testFailoverAfter = 10 * time.Second

// withFailover runs a test in a world whose primary is failed over.
func withFailover(t *testing.T, is worldOptions, test func(w *world)) {
	t.Helper()
	is.failoverAfter = testFailoverAfter
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, is)
		w.withLock(func() {
			if w.record.Lease == nil {
				w.fail("no lease was taken")
			}
		})
		test(w)
	})
}

// awaitWritable waits for another server to be, and says how long that has taken; 0: none was.
func (w *world) awaitWritable(but *node, patience time.Duration) (name string, took time.Duration) {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(100 * time.Millisecond) {
		var open []string
		w.withLock(func() { open = w.namesWhere(func(n *node) bool { return n.writable && n != but }) })
		if len(open) > 0 {
			return open[0], time.Since(began)
		}
	}
	return "", 0
}

// TestFailedPrimaryIsReplacedInTime: each is failed over in time, named, and the old primary comes home.
func TestFailedPrimaryIsReplacedInTime(t *testing.T) {
	const away = 40 * time.Second
	for name, c := range map[string]struct {
		dies  func(*node)
		cause state.ID
	}{
		"its server":                    {func(n *node) { n.killServer(away) }, state.ServerDown},
		"its machine":                   {func(n *node) { n.killHost(away) }, state.SidecarUnreachable},
		"it is cut off":                 {func(n *node) { n.partitioned = activeFor(away) }, state.SidecarUnreachable},
		"it sleeps":                     {func(n *node) { n.suspended = activeFor(away) }, state.SidecarUnreachable},
		"its server hangs":              {func(n *node) { n.hung = activeFor(away) }, state.ProbeTimedOut},
		"server and sidecar":            {func(n *node) { n.killServer(2 * time.Second); n.killSidecar(away) }, state.SidecarUnreachable},
		"cut off, without its sidecar":  {func(n *node) { n.partitioned = activeFor(away); n.killSidecar(away) }, state.SidecarUnreachable},
		"cut off, its sidecar frozen":   {func(n *node) { n.partitioned, n.frozen[0] = activeFor(away), activeFor(away) }, state.SidecarUnreachable},
		"cut off, its standby frozen":   {func(n *node) { n.partitioned, n.frozen[1] = activeFor(away), activeFor(away) }, state.SidecarUnreachable},
		"cut off, and cannot be closed": {func(n *node) { n.partitioned, n.readOnlyBlocked = activeFor(away), activeFor(away) }, state.SidecarUnreachable},
	} {
		for _, is := range []worldOptions{{}, {semiSync: true}, {semiSync: true, nodes: 5, requiredAcks: 2}} {
			withFailover(t, is, func(w *world) {
				db1 := w.nodes[0]
				w.withLock(func() { c.dies(db1) })
				next, took := w.awaitWritable(db1, away)
				time.Sleep(time.Second)
				w.withLock(func() {
					f := w.record.LastFailover()
					if took < testFailoverAfter-1500*time.Millisecond || took > testFailoverAfter+2*time.Second || f == nil || f.Cause != c.cause || f.Lossless != is.semiSync {
						w.fail("%s, %+v: %q is open after %s: %+v", name, is, next, took, f)
					}
				})
				if primary := w.awaitHealthy(); primary != next {
					t.Errorf("%s: the primary is %s", name, primary)
				}
			})
		}
	}
}

// TestSurvivableFaultsCauseNoFailover: the primary stays, and is not closed for a moment where it is well.
func TestSurvivableFaultsCauseNoFailover(t *testing.T) {
	const away = 40 * time.Second
	for name, c := range map[string]struct {
		happens func(w *world, db1 *node)
		closes  bool
	}{
		"its sidecar is dead":      {func(_ *world, n *node) { n.killSidecar(away) }, false},
		"its sidecar is frozen":    {func(_ *world, n *node) { n.frozen[0] = activeFor(away) }, false},
		"its standby is dead":      {func(_ *world, n *node) { n.killStandby(away) }, false},
		"both are":                 {func(_ *world, n *node) { n.killSidecar(away); n.killStandby(away) }, false},
		"a replica dies":           {func(w *world, _ *node) { w.nodes[1].killHost(away) }, false},
		"the group has no leader":  {func(_ *world, n *node) { n.leaderless = activeFor(away) }, false},
		"both other sidecars stop": {func(w *world, _ *node) { w.nodes[1].killSidecar(away); w.nodes[2].killSidecar(away) }, false},
		"it is restarted in time":  {func(_ *world, n *node) { n.killServer(4 * time.Second) }, true},
		"at the last moment":       {func(_ *world, n *node) { n.killServer(8 * time.Second) }, true},
		"both replicas die":        {func(w *world, _ *node) { w.nodes[1].killHost(away); w.nodes[2].killHost(away) }, true},
		"it hears no answers":      {func(_ *world, n *node) { n.repliesLost = activeFor(away) }, true},
	} {
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			db1, closed := w.nodes[0], false
			w.withLock(func() { c.happens(w, db1) })
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				w.withLock(func() { closed = closed || !db1.writable })
			}
			primary := w.awaitHealthy()
			w.withLock(func() {
				if primary != "db1" || closed != c.closes || db1.kills > 0 {
					w.fail("%s: the primary is %s; db1 was closed: %t, and killed %d times", name, primary, closed, db1.kills)
				}
			})
		})
	}
}

// TestBlockedFailoverChangesNothingAndNamesTheFix: nothing is changed, a replica says why, and an operator's word goes on where one can.
func TestBlockedFailoverChangesNothingAndNamesTheFix(t *testing.T) {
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
			w.nodes[2].filters, w.nodes[1].receiverStalledUntil = "Replicate_Do_DB=shop", time.Now().Add(20*time.Second)
		}, "--lose", &model.SwitchoverRequest{AllowDataLoss: true}},
		"it was unguarded": {func(w *world) { w.nodes[0].killSidecar(time.Hour); w.nodes[0].killStandby(time.Hour) },
			"--override fenced", &model.SwitchoverRequest{Override: []string{"fenced"}}},
		"a second one": {func(w *world) {
			next := *w.record // the sidecars read the one that they have without a lock
			next.Epoch, next.Lease = next.Epoch+1, new(*next.Lease)
			next.Lease.DegradedSince, w.nodes[2].receiverStalledUntil = state.StampOf(time.Now()), time.Now().Add(20*time.Second)
			w.record = &next
			for _, n := range w.nodes {
				n.knownRecord = &next
			}
		}, "`resilver switch`", &model.SwitchoverRequest{}},
	} {
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			w.withLock(func() { c.before(w) })
			time.Sleep(testFailoverAfter)
			w.withLock(func() { w.nodes[0].killHost(time.Hour) })
			next, _ := w.awaitWritable(nil, time.Minute)
			says := state.State{Conditions: w.reconcilerOf("db2").Conditions()}.Get(state.FailoverBlocked)
			w.withLock(func() {
				if next != "" || w.record.ChangeInProgress() || w.nodes[1].receiverStopped || !strings.Contains(says.Hint(), c.cure) {
					w.fail("%s: %q is open, the stage is %q, and db2 says: %s -> %s", name, next, w.record.Stage(), says.Message(), says.Hint())
				}
				w.skipInvariants = c.order != nil && c.order.AllowDataLoss
			})
			if c.order == nil {
				return
			}
			c.order.By = "ann"
			if out, err := w.reconcilerOf("db2").FailOver(w.ctx, *c.order); err != nil || out.WriteDowntimeSeconds == nil || out.Failover.Lossless == c.order.AllowDataLoss {
				t.Errorf("%s, by an operator: %+v, %v", name, out, err)
			}
		})
	}
}

// TestRestartedReplicaBlocksLosslessFailover: what it has acknowledged may have gone with its relay logs.
func TestRestartedReplicaBlocksLosslessFailover(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() {
			w.nodes[2].receiverStalledUntil, w.nodes[1].applierStalled = time.Now().Add(time.Minute), activeFor(time.Minute)
		})
		time.Sleep(300 * time.Millisecond)
		w.withLock(func() { w.nodes[0].killHost(time.Minute); w.nodes[1].killServer(time.Second) })
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestCandidateCatchesUpFromAnIneligibleReplica from the fullest, which is not to take over, and has much to apply.
func TestCandidateCatchesUpFromAnIneligibleReplica(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db2, db3 := w.nodes[1], w.nodes[2]
		w.withLock(func() {
			db2.conditions, db2.applierStalled, db3.receiverStalledUntil = []state.Condition{{ID: state.NotCandidate}}, activeFor(30*time.Second), time.Now().Add(testFailoverAfter)
		})
		time.Sleep(5 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Minute) })
		if primary := w.awaitHealthy(); primary != "db3" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestReadOnlyPrimaryWithoutSidecarIsFailedOver answers again while the replicas have much to apply: nobody would open it.
func TestReadOnlyPrimaryWithoutSidecarIsFailedOver(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].applierStalled, w.nodes[2].applierStalled = activeFor(40*time.Second), activeFor(40*time.Second)
		})
		time.Sleep(2 * time.Second)
		w.withLock(func() { w.nodes[0].killSidecar(time.Hour); w.nodes[0].killServer(2 * time.Second) })
		if next, _ := w.awaitWritable(w.nodes[0], time.Minute); next == "" {
			w.withLock(func() { w.fail("it is not failed over") })
		}
	})
}

// TestWritableReplicaResumesReceivingAfterFailover: it was opened by mistake, and is no rival.
func TestWritableReplicaResumesReceivingAfterFailover(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db3 := w.nodes[2]
		w.withLock(func() { w.skipInvariants, db3.writable = true, true; w.nodes[0].killHost(time.Hour) })
		time.Sleep(30 * time.Second)
		w.withLock(func() {
			if w.record.Node != "db2" || db3.receiverStopped {
				w.fail("the primary is %s, and the receiver of db3 is stopped: %t", w.record.Node, db3.receiverStopped)
			}
		})
	})
}

// TestReplicaWithAFullDiskRestartsItsThreads: threads that it has stopped itself are not taken for an operator's.
func TestReplicaWithAFullDiskRestartsItsThreads(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db3 := w.nodes[2]
		w.withLock(func() { db3.repointDiskFull = activeFor(20 * time.Second); w.nodes[0].killHost(time.Hour) })
		time.Sleep(25 * time.Second)
		w.withLock(func() {
			if db3.replicationStopped || db3.receiverStopped {
				w.fail("both threads of db3 are stopped: %t; its receiver: %t", db3.replicationStopped, db3.receiverStopped)
			}
		})
	})
}

// TestCandidatePartitionedDuringPromotionRejoins: it has stopped replicating by then, and goes on once it is failed over.
func TestCandidatePartitionedDuringPromotionRejoins(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db2 := w.nodes[1]
		w.withLock(func() {
			w.nodes[2].conditions = []state.Condition{{ID: state.NotCandidate}} // so that its source is the primary again
			w.faultAtStep = func(n *node) injectedFault {
				if n != db2 || !n.replicationStopped || !n.partitioned.IsZero() {
					return injectedFault{}
				}
				return injectedFault{name: "is severed", apply: func(*world, *node) { db2.partitioned = activeFor(time.Minute) }, lost: true}
			}
		})
		w.goroutines.Go(func() { _, _ = w.switchover(model.SwitchoverRequest{To: "db2"}) })
		time.Sleep(3 * testFailoverAfter)
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestPrimaryWithALeaseRestoresItsReadOnlyStart, whoever has ended that meanwhile.
func TestPrimaryWithALeaseRestoresItsReadOnlyStart(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() { w.nodes[0].startsReadOnly = false })
		time.Sleep(2 * time.Second)
		w.withLock(func() { w.nodes[0].killServer(time.Minute) })
		w.awaitHealthy()
	})
}

// TestLeaseIsReleasedWhenFailoverIsDisabled with the policy: a lack of majority closes nothing then.
func TestLeaseIsReleasedWhenFailoverIsDisabled(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() { w.failoverAfter = 0 })
		time.Sleep(3 * time.Second)
		w.withLock(func() { w.nodes[0].partitioned = activeFor(time.Hour) })
		time.Sleep(time.Minute)
		w.withLock(func() {
			if db1 := w.nodes[0]; !db1.writable || db1.startsReadOnly || w.record.Lease != nil {
				w.fail("open %t, starts closed %t, lease %v", db1.writable, db1.startsReadOnly, w.record.Lease)
			}
		})
	})
}

// TestOperatorMakesPrimaryWritableWithoutQuorum: an operator's word holds against the lease, until a majority is back.
func TestOperatorMakesPrimaryWritableWithoutQuorum(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() { w.nodes[1].killHost(time.Minute); w.nodes[2].killHost(time.Minute) })
		time.Sleep(testFailoverAfter)
		if k := w.reconcilerOf("db1"); !(state.State{Conditions: k.Conditions()}).Has(state.Fenced) || k.SetWritable(w.ctx, false) == nil || k.SetWritable(w.ctx, true) != nil {
			t.Fatalf("it says %v", k.Conditions())
		}
		for range 70 {
			time.Sleep(time.Second)
			w.withLock(func() {
				if !db1.writable {
					w.fail("it is closed")
				}
			})
		}
		w.withLock(func() { db1.partitioned = activeFor(time.Minute) })
		if next, _ := w.awaitWritable(db1, time.Minute); next == "" {
			t.Error("it is not failed over")
		}
	})
}

// TestFailoverAfterRemovingALostMajority: once an operator has removed them, one that is left takes over, though
// no majority of the lease's members will ever answer; and not before.
func TestFailoverAfterRemovingALostMajority(t *testing.T) {
	for _, nodes := range []int{3, 5, 7} {
		withFailover(t, worldOptions{nodes: nodes}, func(w *world) {
			lost, left := w.nodes[:nodes/2+1], w.nodes[nodes-1].name
			w.withLock(func() {
				for _, n := range lost {
					n.killHost(time.Hour)
				}
			})
			order := model.SwitchoverRequest{By: "ann"}
			if next, _ := w.awaitWritable(nil, time.Minute); next != "" {
				t.Fatalf("of %d, %s is opened without a majority", nodes, next)
			}
			if _, err := w.reconcilerOf(left).FailOver(w.ctx, order); err == nil {
				t.Fatalf("of %d, a minority is let take over", nodes)
			}
			w.withLock(func() {
				for _, n := range lost {
					n.removed = true
				}
			})
			if _, err := w.reconcilerOf(left).FailOver(w.ctx, order); err != nil {
				t.Errorf("of %d: %v", nodes, err)
			}
			time.Sleep(time.Minute)
			if next, _ := w.awaitWritable(nil, time.Second); next == "" {
				t.Errorf("of %d, none stays open", nodes)
			}
			w.withLock(func() {
				if leased := w.record.Lease != nil; leased != (len(w.members()) >= minLeaseMembers) {
					w.fail("%v are left, and the lease is %+v", w.members(), w.record.Lease)
				}
			})
		})
	}
}

// nodeFaults are what befalls a node for a while.
func nodeFaults(w *world, n *node, d time.Duration) []injectedFault {
	of := func(what string, do func()) injectedFault {
		return injectedFault{name: fmt.Sprint(n.name, " ", what, " for ", d), apply: func(*world, *node) { do() }}
	}
	// A node whose two holders are both out is not fenced: the others see that only after a while.
	spare := func(i int, do func()) func() {
		return func() {
			if n.sidecar != nil && (holderProcess{node: n}).StandbyRunning() && !n.frozen[i].active() {
				do()
			}
		}
	}
	return []injectedFault{
		of("loses its server", func() { n.killServer(d) }), of("dies", func() { n.killHost(d) }),
		of("is severed", func() { n.partitioned = activeFor(d) }), of("is mute", func() { n.repliesLost = activeFor(d) }),
		of("loses its peers", func() { n.peersCutUntil = time.Now().Add(d) }), of("sleeps", func() { n.suspended = activeFor(d) }),
		of("hangs", func() { n.hung = activeFor(d) }), of("cannot be closed", func() { n.readOnlyBlocked = activeFor(d) }),
		of("applies nothing", func() { n.applierStalled = activeFor(d) }), of("receives nothing", func() { n.receiverStalledUntil = time.Now().Add(d) }),
		of("loses its sidecar", spare(1, func() { n.killSidecar(d) })), of("has its sidecar frozen", spare(1, func() { n.frozen[0] = activeFor(d) })),
		of("loses its standby", spare(0, func() { n.killStandby(d) })), of("has its standby frozen", spare(0, func() { n.frozen[1] = activeFor(d) })),
		of("sees an election", func() { w.nodes[0].leaderless = activeFor(d) }),
	}
}

// TestFailoversSurviveRandomFaults: whatever comes at whichever step, and with switches in between, never are two
// servers open, or with semi-sync one that lacks an acknowledged row; and the cluster is whole afterwards.
func TestFailoversSurviveRandomFaults(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	failovers := 0
	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		// One is for the steps of the sidecars, which have the world's lock, and one for the test's own.
		random, pace := rand.New(rand.NewPCG(uint64(seed), 1)), rand.New(rand.NewPCG(uint64(seed), 2))
		is := []worldOptions{{}, {semiSync: true}, {nodes: 5}, {semiSync: true, nodes: 5, requiredAcks: 2}}[seed%4]
		withFailover(t, is, func(w *world) {
			blow := func(n *node) injectedFault {
				all := nodeFaults(w, n, time.Duration(1+random.IntN(30))*time.Second)
				return all[random.IntN(len(all))]
			}
			strike := func(m injectedFault) { w.trace = append(w.trace, strings.ToUpper(m.name)); m.apply(w, nil) }
			for range 4 {
				w.withLock(func() {
					w.faultAtStep = func(*node) injectedFault {
						switch dice := random.IntN(300); {
						case !w.record.ChangeInProgress() || dice > 5:
							return injectedFault{}
						case dice < 4:
							return switchoverFaults()[dice]
						}
						return blow(w.nodes[random.IntN(len(w.nodes))])
					}
				})
				if pace.IntN(4) == 0 {
					w.goroutines.Go(func() { _, _ = w.switchover(model.SwitchoverRequest{}) })
					time.Sleep(time.Duration(pace.IntN(1200)) * time.Millisecond)
				}
				for i := range 3 {
					w.withLock(func() {
						n := w.nodeNamed(w.record.Node)
						if i == 0 {
							strike(nodeFaults(w, n, 25*time.Second)[random.IntN(7)])
						} else if n = []*node{n, w.nodes[random.IntN(len(w.nodes))]}[random.IntN(2)]; random.IntN(2) == 0 {
							strike(blow(n))
						}
					})
					time.Sleep(time.Duration(pace.IntN(9000)) * time.Millisecond)
				}
				time.Sleep(testFailoverAfter)
				w.awaitHealthy()
			}
			if w.withLock(func() { failovers += w.failovers }); t.Failed() {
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
	withFailover(t, worldOptions{}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			db1.repliesLost = activeFor(25 * time.Second)
			db1.killStandby(8 * time.Second)
			w.faultAtStep = func(*node) injectedFault {
				if strings.HasPrefix(w.currentStep, "proposes") {
					return injectedFault{name: "pauses", pause: 20 * time.Second}
				}
				return injectedFault{}
			}
		})
		time.Sleep(testFailoverAfter)
		w.awaitHealthy()
	})
}

// TestFencedWhileAcquiringTheLease partitions the primary after it has armed the lease, and before that is recorded.
func TestFencedWhileAcquiringTheLease(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			db1.killStandby(5 * time.Second)
			w.beforeProposal = func(current, _ *state.PrimaryRecord) {
				if current.Lease == nil && db1.partitioned.IsZero() {
					db1.partitioned = activeFor(25 * time.Second)
				}
			}
		})
		time.Sleep(testFailoverAfter)
		w.awaitHealthy()
	})
}
