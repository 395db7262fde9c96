package role

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// awaitNewPrimaryCommit waits until a client's commit is acknowledged by another primary than db1.
func (w *world) awaitNewPrimaryCommit(within time.Duration) (primary string) {
	for began := time.Now(); time.Since(began) < within && primary == ""; time.Sleep(100 * time.Millisecond) {
		w.withLock(func() {
			if n := len(w.acknowledged); n > 0 && w.acknowledged[n-1].writer != "db1" {
				primary = w.acknowledged[n-1].writer
			}
		})
	}
	return primary
}

// failoverBlocker is what a node says of a failover that waits.
func (w *world) failoverBlocker(name string) state.Condition {
	return state.State{Conditions: w.reconcilerOf(name).Conditions()}.Get(state.FailoverBlocked)
}

func forBothEngines(t *testing.T, test func(w *world)) {
	t.Helper()
	for _, mariadb := range []bool{false, true} {
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			w.withLock(func() {
				for _, n := range w.nodes {
					n.mariadb = mariadb
				}
			})
			test(w)
		})
	}
}

// TestIneligibleReplicaAcknowledgesAfterFailover: db2 would be promoted if it were well. Its receiver is repointed, and
// what was wrong with its applier stays as it is.
func TestIneligibleReplicaAcknowledgesAfterFailover(t *testing.T) {
	for name, fault := range map[string]func(*node){
		"a stopped applier":  func(n *node) { n.applierStopped = true },
		"a global read lock": func(n *node) { n.lock = model.GlobalReadLock },
		"a backup lock":      func(n *node) { n.lock = model.BackupLock },
		"no progress":        func(n *node) { n.applierStalled = activeFor(time.Hour) },
		"errant data":        func(n *node) { n.rows = n.rows.with(rows{{"db2", 900000, 900001}}) },
	} {
		forBothEngines(t, func(w *world) {
			db2, stopped := w.nodes[1], false
			w.withLock(func() { fault(db2); stopped = db2.applierStopped })
			time.Sleep(3 * time.Second)
			w.withLock(func() { w.nodes[0].killHost(time.Hour) })

			primary := w.awaitNewPrimaryCommit(testFailoverAfter + 5*time.Second)
			w.withLock(func() {
				if primary != "db3" || db2.applierStopped != stopped || !w.record.LastFailover().Lossless {
					w.fail("%s: %q commits; the applier of db2 is stopped: %t", name, primary, db2.applierStopped)
				}
			})
		})
	}
}

// TestFailoverPreservesARelayLogWithTheOnlyCopy of acknowledged rows: the failover waits, names a command, and nothing that
// it has done meanwhile makes that command discard them. The world checks every open server for them.
func TestFailoverPreservesARelayLogWithTheOnlyCopy(t *testing.T) {
	for _, stopsAt := range []time.Duration{-5 * time.Second, testFailoverAfter - 2500*time.Millisecond} {
		forBothEngines(t, func(w *world) {
			db2, db3 := w.nodes[1], w.nodes[2]
			w.withLock(func() {
				db2.applierStalled, db2.applierStopped, db3.receiverStalledUntil = activeFor(20*time.Second), stopsAt < 0, time.Now().Add(testFailoverAfter)
			})
			time.Sleep(5 * time.Second)
			w.withLock(func() { w.nodes[0].killHost(time.Hour) })
			if stopsAt > 0 { // in the middle of the failover
				time.Sleep(stopsAt)
				w.withLock(func() { db2.applierStopped = true })
			}

			if primary := w.awaitNewPrimaryCommit(time.Minute); primary != "" {
				t.Fatalf("%s commits", primary)
			}
			var discards bool
			w.withLock(func() { discards = db2.mariadb && db2.receiverStopped })
			fix := w.failoverBlocker("db3").Hint()
			if strings.Contains(fix, "`START REPLICA SQL_THREAD` on db2") == discards || discards && stopsAt < 0 {
				t.Fatalf("a start would discard the relay log: %t; the fix is: %s", discards, fix)
			}
			if discards {
				return
			}
			w.withLock(func() { db2.beforeThreadStart(); db2.applierStopped = false })
			if w.awaitNewPrimaryCommit(testFailoverAfter) == "" {
				w.withLock(func() { w.fail("the command does not help") })
			}
		})
	}
}

// TestFailoverWaitsForAStalledReplicaWithTheOnlyCopy: the failover says whom it waits for, and --lose goes on without.
func TestFailoverWaitsForAStalledReplicaWithTheOnlyCopy(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].applierStalled, w.nodes[2].receiverStalledUntil = activeFor(time.Hour), time.Now().Add(testFailoverAfter)
		})
		time.Sleep(3 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2 * testFailoverAfter)
		if c := w.failoverBlocker("db3"); !strings.HasPrefix(c.Object, "db2") || !strings.Contains(c.CustomHint, "--lose") {
			t.Fatalf("db3 says %+v", c)
		}
		out, err := w.reconcilerOf("db3").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || out.To != "db3" || out.Failover.MissingGTIDs == "" {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

// TestLoseWaitsForTheOnlyCandidate: a long transaction on every replica is no reason to refuse them all.
func TestLoseWaitsForTheOnlyCandidate(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].applierStalled, w.nodes[2].applierStalled = activeFor(5*testFailoverAfter), activeFor(5*testFailoverAfter)
		})
		time.Sleep(3 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2 * testFailoverAfter)
		if c := w.failoverBlocker("db3"); c.ID == "" || strings.Contains(c.CustomHint, "--lose") {
			t.Errorf("db3 says %+v", c)
		}
		out, err := w.reconcilerOf("db3").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || out.WriteDowntimeSeconds == nil || out.Failover.MissingGTIDs != "" {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

// TestForeignGTIDFromThePrimaryIsNotErrant, as when a binary log is replayed on the primary. It is not errant on
// the one replica that has received it.
func TestForeignGTIDFromThePrimaryIsNotErrant(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() {
			db1, db2, db3 := w.nodes[0], w.nodes[1], w.nodes[2]
			replayed := rows{{"elsewhere", 800000, 800000}}
			db3.received = db3.received.with(db1.rows)
			db1.rows, w.acknowledged = db1.rows.with(replayed), w.acknowledged.with(replayed)
			db2.received = db2.received.with(db1.rows)
			db1.killHost(time.Hour)
		})
		if next, _ := w.awaitWritable(nil, 2*testFailoverAfter); next != "db2" {
			t.Errorf("%q is promoted", next)
		}
	})
}

func TestErrantDataOnAllReplicasNeedsAnOverride(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() {
			for i, n := range w.nodes[1:] {
				n.rows = n.rows.with(rows{{n.name, 900000 + 10*i, 900001 + 10*i}})
			}
			w.nodes[1].receiverStalledUntil = time.Now().Add(5 * time.Second) // so that it has to fetch from db3, which it must not
		})
		time.Sleep(2 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2 * testFailoverAfter)
		if fix := w.failoverBlocker("db2").Hint(); !strings.Contains(fix, "`resilver switch db3 --override own-transactions`") {
			t.Fatalf("the fix is: %s", fix)
		}

		order := model.SwitchoverRequest{By: "ann", To: "db2", Override: []string{"own-transactions"}}
		if out, err := w.reconcilerOf("db2").FailOver(w.ctx, order); err != nil || len(model.Failing(out.Guards)) == 0 {
			t.Fatalf("db2 is promoted without acknowledged rows: %+v, %v", out, err)
		}
		order.To = "db3"
		if out, err := w.reconcilerOf("db2").FailOver(w.ctx, order); err != nil || w.awaitNewPrimaryCommit(testFailoverAfter) != "db3" {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

func TestEventSchedulerStartsAfterAFailover(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].schedulerOn, w.nodes[2].schedulerOn = false, false
			w.nodes[0].killHost(time.Minute)
		})
		primary := w.awaitHealthy()
		w.withLock(func() {
			if running := w.namesWhere(func(n *node) bool { return n.schedulerOn && n.runsEvent }); !slices.Equal(running, []string{primary}) {
				w.fail("the primary is %s, and events run on %v", primary, running)
			}
		})
	})
}

func TestStoppedEventsAreReported(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			for _, n := range w.nodes[1:] {
				n.schedulerOn, n.lacksSuper = false, true
			}
			w.nodes[0].killHost(time.Minute)
		})
		primary := w.awaitHealthy()
		reported := func() bool {
			return state.State{Conditions: w.reconcilerOf(primary).Conditions()}.Has(state.EventsStopped)
		}
		if !reported() {
			t.Fatal("nothing is reported")
		}
		w.withLock(func() { w.nodeNamed(primary).schedulerOn = true })
		time.Sleep(2 * settingsInterval)
		if reported() {
			t.Error("it is still reported after the fix")
		}
	})
}

// TestBackupLockAbortsASwitchover: at whichever step before the record a backup begins, db1 stays the primary.
func TestBackupLockAbortsASwitchover(t *testing.T) {
	withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
		db1, db2 := w.nodes[0], w.nodes[1]
		w.withLock(func() {
			w.faultAtStep = func(*node) injectedFault {
				if !db1.writable {
					db2.lock = model.BackupLock
				}
				return injectedFault{}
			}
		})
		_, err := w.switchover(model.SwitchoverRequest{To: "db2"})
		if primary := w.awaitHealthy(); err == nil || primary != "db1" {
			t.Errorf("the primary is %s: %v", primary, err)
		}
	})
}

// TestReadinessPredictsTheFailover: commits resume automatically if and only if it said so, and on a
// node that it named.
func TestReadinessPredictsTheFailover(t *testing.T) {
	for name, c := range map[string]struct {
		before     func(w *world, db2, db3 *node)
		candidates []string
		says       string
	}{
		"healthy":           {func(*world, *node, *node) {}, []string{"db2", "db3"}, ""},
		"a priority":        {func(_ *world, _, db3 *node) { db3.priority = 1; db3.killSidecar(time.Second) }, []string{"db3"}, ""},
		"a stopped applier": {func(_ *world, db2, _ *node) { db2.applierStopped = true }, []string{"db3"}, "SQL thread on db2"},
		"a lock":            {func(_ *world, db2, _ *node) { db2.lock = model.BackupLock }, []string{"db3"}, ""},
		"two locks":         {func(_ *world, db2, db3 *node) { db2.lock, db3.lock = model.BackupLock, model.BackupLock }, nil, "holds a lock"},
		"errant data on both": {func(_ *world, db2, db3 *node) {
			db2.rows, db3.rows = db2.rows.with(rows{{"db2", 900000, 900000}}), db3.rows.with(rows{{"db3", 900009, 900009}})
		}, nil, "errant"},
		"a pause":                             {func(w *world, _, _ *node) { w.pauses = []model.Pause{{By: "ann"}} }, nil, "paused"},
		"a dead sidecar":                      {func(_ *world, db2, _ *node) { db2.killSidecar(time.Hour) }, nil, "quorum"},
		"a dead server":                       {func(_ *world, db2, _ *node) { db2.killServer(time.Hour) }, nil, "--lose"},
		"a stopped receiver":                  {func(_ *world, db2, _ *node) { db2.receiverStopped = true; db2.applierStopped = true }, nil, "acknowledge its commits"},
		"only a stopped applier acknowledges": {func(_ *world, db2, db3 *node) { db2.applierStopped, db3.receiverStopped = true, true }, nil, "no lossless failover"},
	} {
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			w.withLock(func() { c.before(w, w.nodes[1], w.nodes[2]) })
			time.Sleep(5 * time.Second)
			r, err := w.reconcilerOf("db1").Readiness(w.ctx)
			if err != nil || r.Ready != (c.candidates != nil) || r.Lossless != r.Ready || !slices.Equal(r.Candidates, c.candidates) || !strings.Contains(r.Reason, c.says) || strings.Contains(r.Fix, "resilver switch") {
				t.Fatalf("%s: %+v, %v", name, r, err)
			}

			w.withLock(func() { w.nodes[0].killHost(time.Hour) })
			if primary := w.awaitNewPrimaryCommit(2 * testFailoverAfter); (primary != "") != r.Ready || r.Ready && !slices.Contains(r.Candidates, primary) {
				t.Errorf("%s: %q commits after %+v", name, primary, r)
			}
		})
	}
}
