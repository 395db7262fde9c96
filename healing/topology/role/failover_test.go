package role

import (
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/healing/topology/fence"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestFailedPrimaryIsReplacedInTime also checks that the cause is recorded, and that the old primary rejoins as a
// replica.
func TestFailedPrimaryIsReplacedInTime(t *testing.T) {
	const outage = 40 * time.Second
	for name, c := range map[string]struct {
		inject func(*node)
		cause  state.ID
	}{
		"mysqld crashes":                         {func(n *node) { n.killServer(outage) }, state.ServerDown},
		"the host dies":                          {func(n *node) { n.killHost(outage) }, state.SidecarUnreachable},
		"the host is partitioned":                {func(n *node) { n.partitioned = activeFor(outage) }, state.SidecarUnreachable},
		"the host is suspended":                  {func(n *node) { n.suspended = activeFor(outage) }, state.SidecarUnreachable},
		"mysqld hangs":                           {func(n *node) { n.hung = activeFor(outage) }, state.ProbeTimedOut},
		"mysqld and the sidecar crash":           {func(n *node) { n.killServer(2 * time.Second); n.killSidecar(outage) }, state.SidecarUnreachable},
		"partitioned, and the sidecar is dead":   {func(n *node) { n.partitioned = activeFor(outage); n.killSidecar(outage) }, state.SidecarUnreachable},
		"partitioned, and the sidecar is frozen": {func(n *node) { n.partitioned, n.frozen[sidecarHolder] = activeFor(outage), activeFor(outage) }, state.SidecarUnreachable},
		"partitioned, and the standby is frozen": {func(n *node) { n.partitioned, n.frozen[standbyHolder] = activeFor(outage), activeFor(outage) }, state.SidecarUnreachable},
		"partitioned, and read_only is blocked":  {func(n *node) { n.partitioned, n.readOnlyBlocked = activeFor(outage), activeFor(outage) }, state.SidecarUnreachable},
	} {
		for _, opts := range []worldOptions{{}, {semiSync: true}, {semiSync: true, nodes: 5, requiredAcks: 2}} {
			withFailover(t, opts, func(w *world) {
				db1 := w.nodes[0]
				w.withLock(func() { c.inject(db1) })
				next, took := w.awaitWritable(db1, outage)
				time.Sleep(time.Second)
				w.withLock(func() {
					f := w.record.LastFailover()
					if took < testFailoverAfter-1500*time.Millisecond || took > testFailoverAfter+2*time.Second || f == nil || f.Cause != c.cause || f.Lossless != opts.semiSync {
						w.fail("%s, %+v: %q is writable after %s: %+v", name, opts, next, took, f)
					}
				})
				if primary := w.awaitHealthy(); primary != next {
					t.Errorf("%s: the primary is %s", name, primary)
				}
			})
		}
	}
}

// TestSurvivableFaultsCauseNoFailover also checks that the primary is never read-only while it is healthy and can renew
// its lease.
func TestSurvivableFaultsCauseNoFailover(t *testing.T) {
	const outage = 40 * time.Second
	for name, c := range map[string]struct {
		inject       func(w *world, db1 *node)
		wantReadOnly bool
	}{
		"its sidecar is dead":                {func(_ *world, n *node) { n.killSidecar(outage) }, false},
		"its sidecar is frozen":              {func(_ *world, n *node) { n.frozen[sidecarHolder] = activeFor(outage) }, false},
		"its standby is dead":                {func(_ *world, n *node) { n.killStandby(outage) }, false},
		"its sidecar and standby are dead":   {func(_ *world, n *node) { n.killSidecar(outage); n.killStandby(outage) }, false},
		"a replica dies":                     {func(w *world, _ *node) { w.nodes[1].killHost(outage) }, false},
		"Raft has no leader":                 {func(_ *world, n *node) { n.leaderless = activeFor(outage) }, false},
		"both other sidecars stop":           {func(w *world, _ *node) { w.nodes[1].killSidecar(outage); w.nodes[2].killSidecar(outage) }, false},
		"mysqld restarts in time":            {func(_ *world, n *node) { n.killServer(4 * time.Second) }, true},
		"mysqld restarts at the last moment": {func(_ *world, n *node) { n.killServer(8 * time.Second) }, true},
		"both replicas die":                  {func(w *world, _ *node) { w.nodes[1].killHost(outage); w.nodes[2].killHost(outage) }, true},
		"replies to its renewals are lost":   {func(_ *world, n *node) { n.repliesLost = activeFor(outage) }, true},
	} {
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			db1, wasReadOnly := w.nodes[0], false
			w.withLock(func() { c.inject(w, db1) })
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				w.withLock(func() { wasReadOnly = wasReadOnly || !db1.writable })
			}
			primary := w.awaitHealthy()
			w.withLock(func() {
				if primary != "db1" || wasReadOnly != c.wantReadOnly || db1.kills > 0 {
					w.fail("%s: the primary is %s; db1 was read-only: %t, and killed %d times", name, primary, wasReadOnly, db1.kills)
				}
			})
		})
	}
}

// TestBlockedFailoverChangesNothingAndNamesTheFix also checks that an operator's request completes the failover, in the
// cases that allow one.
func TestBlockedFailoverChangesNothingAndNamesTheFix(t *testing.T) {
	withCondition := func(id state.ID, nodes ...int) func(*world) {
		return func(w *world) {
			for _, i := range nodes {
				w.nodes[i].conditions = []state.Condition{{ID: id}}
			}
		}
	}
	for name, c := range map[string]struct {
		before   func(*world)
		wantHint string
		request  *model.SwitchoverRequest
	}{
		"a pause":           {func(w *world) { w.pauses = []model.Pause{{By: "ann"}} }, "resilver resume", &model.SwitchoverRequest{}},
		"no candidate":      {withCondition(state.NotCandidate, 1, 2), "promote a replica manually", nil},
		"rows that differ":  {withCondition(state.RowsDiffer, 1, 2), "promote a replica manually", nil},
		"a replica is down": {func(w *world) { w.nodes[2].killServer(time.Hour) }, "--lose", &model.SwitchoverRequest{AllowDataLoss: true}},
		"only a filtered replica is up to date": {func(w *world) {
			w.nodes[2].filters = "Replicate_Do_DB=shop"
			w.nodes[1].receiverStalledUntil = time.Now().Add(20 * time.Second)
		}, "--lose", &model.SwitchoverRequest{AllowDataLoss: true}},
		"no process enforced the lease": {func(w *world) { w.nodes[0].killSidecar(time.Hour); w.nodes[0].killStandby(time.Hour) },
			"--override fenced", &model.SwitchoverRequest{Override: []string{"fenced"}}},
		"a second failover during the cooldown": {func(w *world) {
			next := *w.record // Copy the record, because the sidecars read theirs without a lock.
			next.Epoch = next.Epoch + 1
			next.Lease = new(*next.Lease)
			next.Lease.DegradedSince = state.StampOf(time.Now())
			w.nodes[2].receiverStalledUntil = time.Now().Add(20 * time.Second)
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
			blocker := w.failoverBlocker("db2")
			w.withLock(func() {
				if next != "" || w.record.ChangeInProgress() || w.nodes[1].receiverStopped || !strings.Contains(blocker.Hint(), c.wantHint) {
					w.fail("%s: %q is writable, the stage is %q, and db2 says: %s -> %s", name, next, w.record.Stage(), blocker.Message(), blocker.Hint())
				}
				w.skipInvariants = c.request != nil && c.request.AllowDataLoss
			})
			if c.request == nil {
				return
			}
			c.request.By = "ann"
			if result, err := w.reconcilerOf("db2").FailOver(w.ctx, *c.request); err != nil || result.WriteDowntimeSeconds == nil || result.Failover.Lossless == c.request.AllowDataLoss {
				t.Errorf("%s, by an operator: %+v, %v", name, result, err)
			}
		})
	}
}

// TestRestartedReplicaBlocksLosslessFailover restarts the only acknowledging replica. The commits that it acknowledged
// may have been lost with its relay logs.
func TestRestartedReplicaBlocksLosslessFailover(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() {
			w.nodes[2].receiverStalledUntil = time.Now().Add(time.Minute)
			w.nodes[1].applierStalled = activeFor(time.Minute)
		})
		time.Sleep(300 * time.Millisecond)
		w.withLock(func() {
			w.nodes[0].killHost(time.Minute)
			w.nodes[1].killServer(time.Second)
		})
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// A renewal can leave a suspended host long after it was built. Its GTIDs then seem newer than the replica's restart.
func TestDelayedRenewalDoesNotHideALostRelayLog(t *testing.T) {
	for name, opts := range map[string]worldOptions{"manual": {semiSync: true}, "auto": autoMode} {
		t.Run(name, func(t *testing.T) {
			withFailover(t, opts, func(w *world) {
				var voter *fence.LeaseVoter
				w.withLock(func() { voter = w.nodes[2].sidecar.leaseVoter })
				before, epoch := voter.Liveness()
				before.Last.GTIDsOlderBy = 0 // as if no commit had been waiting

				w.withLock(func() {
					w.nodes[2].receiverStalledUntil = time.Now().Add(time.Minute)
					w.nodes[1].applierStalled = activeFor(2 * time.Second)
				})
				time.Sleep(time.Second)
				w.withLock(func() {
					w.nodes[0].killHost(time.Minute)
					w.nodes[1].killServer(3 * time.Second)
				})

				time.Sleep(8 * time.Second)
				if err := voter.Renew("db1", model.LeaseRenewal{Epoch: epoch, Last: before.Last}); err != nil {
					t.Error(err)
				}
				if primary := w.awaitHealthy(); primary != "db1" {
					t.Errorf("the primary is %s", primary)
				}
			})
		})
	}
}

func TestEarlierRestartOfAReplicaDoesNotBlockFailover(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() { w.nodes[1].killHost(time.Second) })
		time.Sleep(6 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Minute) })
		if w.awaitHealthy() == "db1" {
			t.Error("the primary was not replaced")
		}
	})
}

// TestCandidateCatchesUpFromAnIneligibleReplica gives the most transactions to db2, which must not be promoted and has
// a large backlog to apply.
func TestCandidateCatchesUpFromAnIneligibleReplica(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db2, db3 := w.nodes[1], w.nodes[2]
		w.withLock(func() {
			db2.conditions = []state.Condition{{ID: state.NotCandidate}}
			db2.applierStalled = activeFor(30 * time.Second)
			db3.receiverStalledUntil = time.Now().Add(testFailoverAfter)
		})
		time.Sleep(5 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Minute) })
		if primary := w.awaitHealthy(); primary != "db3" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestReadOnlyPrimaryWithoutSidecarIsFailedOver restarts the primary's mysqld while the replicas apply a large backlog.
// It responds again, but no sidecar would make it writable.
func TestReadOnlyPrimaryWithoutSidecarIsFailedOver(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].applierStalled = activeFor(40 * time.Second)
			w.nodes[2].applierStalled = activeFor(40 * time.Second)
		})
		time.Sleep(2 * time.Second)
		w.withLock(func() {
			w.nodes[0].killSidecar(time.Hour)
			w.nodes[0].killServer(2 * time.Second)
		})
		if next, _ := w.awaitWritable(w.nodes[0], time.Minute); next == "" {
			w.withLock(func() { w.fail("the primary was not failed over") })
		}
	})
}

// TestWritableReplicaResumesReceivingAfterFailover has a replica that was made writable by mistake. It must not be
// taken for a second primary.
func TestWritableReplicaResumesReceivingAfterFailover(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db3 := w.nodes[2]
		w.withLock(func() {
			w.skipInvariants = true
			db3.writable = true
			w.nodes[0].killHost(time.Hour)
		})
		time.Sleep(30 * time.Second)
		w.withLock(func() {
			if w.record.Node != "db2" || db3.receiverStopped {
				w.fail("the primary is %s, and the receiver of db3 is stopped: %t", w.record.Node, db3.receiverStopped)
			}
		})
	})
}

// TestReplicaWithAFullDiskRestartsItsThreads checks that threads which a failed repoint has stopped are not mistaken
// for threads that an operator has stopped.
func TestReplicaWithAFullDiskRestartsItsThreads(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db3 := w.nodes[2]
		w.withLock(func() {
			db3.repointDiskFull = activeFor(20 * time.Second)
			w.nodes[0].killHost(time.Hour)
		})
		time.Sleep(25 * time.Second)
		w.withLock(func() {
			if db3.replicationStopped || db3.receiverStopped {
				w.fail("both threads of db3 are stopped: %t; its receiver: %t", db3.replicationStopped, db3.receiverStopped)
			}
		})
	})
}

// TestCandidatePartitionedDuringPromotionRejoins partitions the new primary after it has stopped replication. It must
// replicate again once it has been failed over.
func TestCandidatePartitionedDuringPromotionRejoins(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db2 := w.nodes[1]
		w.withLock(func() {
			w.nodes[2].conditions = []state.Condition{{ID: state.NotCandidate}} // so that db1 is promoted again
			w.faultAtStep = func(n *node) injectedFault {
				if n != db2 || !n.replicationStopped || !n.partitioned.IsZero() {
					return injectedFault{}
				}
				return injectedFault{name: "is partitioned", apply: func(*world, *node) { db2.partitioned = activeFor(time.Minute) }, lost: true}
			}
		})
		w.goroutines.Go(func() { _, _ = w.switchover(model.SwitchoverRequest{To: "db2"}) })
		time.Sleep(3 * testFailoverAfter)
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestPrimaryWithALeaseRestoresItsReadOnlyStart removes the read-only start behind the sidecar's back.
func TestPrimaryWithALeaseRestoresItsReadOnlyStart(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() { w.nodes[0].startsReadOnly = false })
		time.Sleep(2 * time.Second)
		w.withLock(func() { w.nodes[0].killServer(time.Minute) })
		w.awaitHealthy()
	})
}

// TestLeaseIsReleasedWhenFailoverIsDisabled checks that the primary then stays writable without a quorum.
func TestLeaseIsReleasedWhenFailoverIsDisabled(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() { w.failoverAfter = 0 })
		time.Sleep(3 * time.Second)
		w.withLock(func() { w.nodes[0].partitioned = activeFor(time.Hour) })
		time.Sleep(time.Minute)
		w.withLock(func() {
			if db1 := w.nodes[0]; !db1.writable || db1.startsReadOnly || w.record.Lease != nil {
				w.fail("writable %t, starts read-only %t, lease %v", db1.writable, db1.startsReadOnly, w.record.Lease)
			}
		})
	})
}

// TestOperatorMakesPrimaryWritableWithoutQuorum checks that the operator's command overrides the lease until a quorum
// returns.
func TestOperatorMakesPrimaryWritableWithoutQuorum(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			w.nodes[1].killHost(time.Minute)
			w.nodes[2].killHost(time.Minute)
		})
		time.Sleep(testFailoverAfter)
		if reconciler := w.reconcilerOf("db1"); !(state.State{Conditions: reconciler.Conditions()}).Has(state.Fenced) || reconciler.SetWritable(w.ctx, false) == nil || reconciler.SetWritable(w.ctx, true) != nil {
			t.Fatalf("db1 reports %v", reconciler.Conditions())
		}
		for range 70 {
			time.Sleep(time.Second)
			w.withLock(func() {
				if !db1.writable {
					w.fail("db1 is read-only")
				}
			})
		}
		w.withLock(func() { db1.partitioned = activeFor(time.Minute) })
		if next, _ := w.awaitWritable(db1, time.Minute); next == "" {
			t.Error("the primary was not failed over")
		}
	})
}

// TestFailoverAfterRemovingALostMajority checks that a surviving node is promoted only after an operator has removed
// the lost nodes, although a majority of the lease's members will never respond.
func TestFailoverAfterRemovingALostMajority(t *testing.T) {
	for _, nodes := range []int{3, 5, 7} {
		withFailover(t, worldOptions{nodes: nodes}, func(w *world) {
			lost, survivor := w.nodes[:nodes/2+1], w.nodes[nodes-1].name
			w.withLock(func() {
				for _, n := range lost {
					n.killHost(time.Hour)
				}
			})
			request := model.SwitchoverRequest{By: "ann"}
			if next, _ := w.awaitWritable(nil, time.Minute); next != "" {
				t.Fatalf("%d nodes: %s is writable without a quorum", nodes, next)
			}
			if _, err := w.reconcilerOf(survivor).FailOver(w.ctx, request); err == nil {
				t.Fatalf("%d nodes: a minority has failed over", nodes)
			}
			w.withLock(func() {
				for _, n := range lost {
					n.removed = true
				}
			})
			if _, err := w.reconcilerOf(survivor).FailOver(w.ctx, request); err != nil {
				t.Errorf("%d nodes: %v", nodes, err)
			}
			time.Sleep(time.Minute)
			if next, _ := w.awaitWritable(nil, time.Second); next == "" {
				t.Errorf("%d nodes: no server stays writable", nodes)
			}
			w.withLock(func() {
				if leased := w.record.Lease != nil; leased != (len(w.members()) >= MinLeaseMembers) {
					w.fail("%v are left, and the lease is %+v", w.members(), w.record.Lease)
				}
			})
		})
	}
}

// TestFailoversSurviveRandomFaults injects random faults during failovers and switchovers. Two servers must never be
// writable at once, with semi-sync no writable server may lack an acknowledged row, and the cluster must recover.
func TestFailoversSurviveRandomFaults(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	worlds := []worldOptions{{}, {semiSync: true}, {nodes: 5}, {semiSync: true, nodes: 5, requiredAcks: 2}}
	failovers := 0

	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		random := rand.New(rand.NewPCG(uint64(seed), 1))
		pace := rand.New(rand.NewPCG(uint64(seed), 2))
		withFailover(t, worlds[seed%4], func(w *world) {
			for range 4 {
				simulateFailoverRound(w, random, pace)
			}
			w.withLock(func() { failovers += w.failovers })
			if t.Failed() {
				t.Logf("RESILVER_SEED=%d", seed)
			}
		})
	}

	t.Logf("%d failovers in %d rounds", failovers, 4**seeds)
	if failovers < *seeds/2 {
		t.Error("too few failovers")
	}
}

// simulateFailoverRound makes the primary fail, sometimes during a switchover, adds random faults, and waits for the
// cluster to recover. It uses random under the world's lock, and pace only in the calling goroutine.
func simulateFailoverRound(w *world, random, pace *rand.Rand) {
	anyNode := func() *node { return w.nodes[random.IntN(len(w.nodes))] }
	anyFault := func(n *node) injectedFault {
		all := nodeFaults(w, n, time.Duration(1+random.IntN(30))*time.Second)
		return all[random.IntN(len(all))]
	}

	w.withLock(func() {
		w.faultAtStep = func(*node) injectedFault {
			switch dice := random.IntN(300); {
			case !w.record.ChangeInProgress() || dice > 5:
				return injectedFault{}
			case dice < 4:
				return switchoverFaults()[dice]
			}
			return anyFault(anyNode())
		}
	})
	if pace.IntN(4) == 0 {
		w.goroutines.Go(func() { _, _ = w.switchover(model.SwitchoverRequest{}) })
		time.Sleep(time.Duration(pace.IntN(1200)) * time.Millisecond)
	}

	w.withLock(func() { w.applyFault(primaryFailure(w, random)) })
	time.Sleep(time.Duration(pace.IntN(9000)) * time.Millisecond)

	for range 2 {
		w.withLock(func() {
			targets := []*node{w.nodeNamed(w.record.Node), anyNode()}
			target := targets[random.IntN(2)]
			if random.IntN(2) == 0 {
				w.applyFault(anyFault(target))
			}
		})
		time.Sleep(time.Duration(pace.IntN(9000)) * time.Millisecond)
	}

	time.Sleep(testFailoverAfter)
	w.awaitHealthy()
}

// TestFencedWhileReleasingTheLease checks that the fencing is not mistaken for an operator's read_only=ON.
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
