package role

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// forBothEngines runs a test on MySQL and on MariaDB, with semi-sync and automatic failover.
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

// TestIneligibleReplicaAcknowledgesAfterFailover has a fault that keeps db2 from being promoted. Its receiver must be
// repointed, and its applier left as it is.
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
			w.withLock(func() {
				fault(db2)
				stopped = db2.applierStopped
			})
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

// TestFailoverPreservesARelayLogWithTheOnlyCopy checks that the failover waits and names a command, and that it has
// done nothing that makes this command discard acknowledged rows. The simulation checks every writable server for those
// rows.
func TestFailoverPreservesARelayLogWithTheOnlyCopy(t *testing.T) {
	for _, stopsAt := range []time.Duration{-5 * time.Second, testFailoverAfter - 2500*time.Millisecond} {
		forBothEngines(t, func(w *world) {
			db2, db3 := w.nodes[1], w.nodes[2]
			w.withLock(func() {
				db2.applierStalled = activeFor(20 * time.Second)
				db2.applierStopped = stopsAt < 0
				db3.receiverStalledUntil = time.Now().Add(testFailoverAfter)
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
			w.withLock(func() {
				db2.beforeThreadStart()
				db2.applierStopped = false
			})
			if w.awaitNewPrimaryCommit(testFailoverAfter) == "" {
				w.withLock(func() { w.fail("the command does not help") })
			}
		})
	}
}

// TestFailoverWaitsForAStalledReplicaWithTheOnlyCopy checks that the failover names that replica, and that --lose
// continues without it.
func TestFailoverWaitsForAStalledReplicaWithTheOnlyCopy(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].applierStalled = activeFor(time.Hour)
			w.nodes[2].receiverStalledUntil = time.Now().Add(testFailoverAfter)
		})
		time.Sleep(3 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2 * testFailoverAfter)
		if c := w.failoverBlocker("db3"); !strings.HasPrefix(c.Object, "db2") || !strings.Contains(c.CustomHint, "--lose") {
			t.Fatalf("db3 says %+v", c)
		}
		result, err := w.reconcilerOf("db3").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || result.To != "db3" || result.Failover.MissingGTIDs == "" {
			t.Errorf("%+v, %v", result, err)
		}
	})
}

// TestLoseWaitsForTheOnlyCandidate checks that a long transaction on every replica does not make them all ineligible.
func TestLoseWaitsForTheOnlyCandidate(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].applierStalled = activeFor(5 * testFailoverAfter)
			w.nodes[2].applierStalled = activeFor(5 * testFailoverAfter)
		})
		time.Sleep(3 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2 * testFailoverAfter)
		if c := w.failoverBlocker("db3"); c.ID == "" || strings.Contains(c.CustomHint, "--lose") {
			t.Errorf("db3 says %+v", c)
		}
		result, err := w.reconcilerOf("db3").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || result.WriteDowntimeSeconds == nil || result.Failover.MissingGTIDs != "" {
			t.Errorf("%+v, %v", result, err)
		}
	})
}

// TestForeignGTIDFromThePrimaryIsNotErrant replays a foreign GTID on the primary, as from a binary log. Only one
// replica receives it before the primary dies.
func TestForeignGTIDFromThePrimaryIsNotErrant(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() {
			db1, db2, db3 := w.nodes[0], w.nodes[1], w.nodes[2]
			replayed := rows{{"elsewhere", 800000, 800000}}
			db3.received = db3.received.with(db1.rows)
			db1.rows = db1.rows.with(replayed)
			w.acknowledged = w.acknowledged.with(replayed)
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
			w.nodes[1].receiverStalledUntil = time.Now().Add(5 * time.Second) // db2 would have to fetch from db3, which is not allowed
		})
		time.Sleep(2 * time.Second)
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2 * testFailoverAfter)
		if fix := w.failoverBlocker("db2").Hint(); !strings.Contains(fix, "`resilver switch db3 --override own-transactions`") {
			t.Fatalf("the fix is: %s", fix)
		}

		request := model.SwitchoverRequest{By: "ann", To: "db2", Override: []string{"own-transactions"}}
		if result, err := w.reconcilerOf("db2").FailOver(w.ctx, request); err != nil || len(model.Failing(result.Guards)) == 0 {
			t.Fatalf("db2 is promoted without acknowledged rows: %+v, %v", result, err)
		}
		request.To = "db3"
		if result, err := w.reconcilerOf("db2").FailOver(w.ctx, request); err != nil || w.awaitNewPrimaryCommit(testFailoverAfter) != "db3" {
			t.Errorf("%+v, %v", result, err)
		}
	})
}

func TestEventSchedulerStartsAfterAFailover(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].schedulerOn = false
			w.nodes[2].schedulerOn = false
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
				n.schedulerOn = false
				n.lacksSuper = true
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

// TestBackupLockAbortsASwitchover starts a backup on the candidate after db1 was set read-only. db1 must stay the
// primary.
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

// TestReadinessPredictsTheFailover checks that commits resume automatically if and only if the forecast was "ready",
// and on a node that it named.
func TestReadinessPredictsTheFailover(t *testing.T) {
	for name, c := range map[string]struct {
		before     func(w *world, db2, db3 *node)
		candidates []string
		wantReason string
	}{
		"healthy":           {func(*world, *node, *node) {}, []string{"db2", "db3"}, ""},
		"a priority":        {func(_ *world, _, db3 *node) { db3.priority = 1; db3.killSidecar(time.Second) }, []string{"db3"}, ""},
		"a stopped applier": {func(_ *world, db2, _ *node) { db2.applierStopped = true }, []string{"db3"}, "SQL thread on db2"},
		"a lock":            {func(_ *world, db2, _ *node) { db2.lock = model.BackupLock }, []string{"db3"}, ""},
		"two locks":         {func(_ *world, db2, db3 *node) { db2.lock, db3.lock = model.BackupLock, model.BackupLock }, nil, "holds a lock"},
		"errant data on both": {func(_ *world, db2, db3 *node) {
			db2.rows = db2.rows.with(rows{{"db2", 900000, 900000}})
			db3.rows = db3.rows.with(rows{{"db3", 900009, 900009}})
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
			if err != nil || r.Ready != (c.candidates != nil) || r.Lossless != r.Ready || !slices.Equal(r.Candidates, c.candidates) || !strings.Contains(r.Reason, c.wantReason) || strings.Contains(r.Fix, "resilver switch") {
				t.Fatalf("%s: %+v, %v", name, r, err)
			}

			w.withLock(func() { w.nodes[0].killHost(time.Hour) })
			if primary := w.awaitNewPrimaryCommit(2 * testFailoverAfter); (primary != "") != r.Ready || r.Ready && !slices.Contains(r.Candidates, primary) {
				t.Errorf("%s: %q commits after %+v", name, primary, r)
			}
		})
	}
}
