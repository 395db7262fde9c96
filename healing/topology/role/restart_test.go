package role

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/topology/fence"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// crashLosingRows restarts a server without its last transactions, which the replicas have.
func (n *node) crashLosingRows(down time.Duration) {
	n.killServer(down)
	n.rows = n.rows.without(rows{{n.name, n.w.lastRow - 5, n.w.lastRow}})
}

// crashUnverified restarts a server that has every GTID and may lack rows.
func (n *node) crashUnverified(down time.Duration) {
	n.killServer(down)
	n.conditions = []state.Condition{{ID: state.CrashUnverified}}
}

// withoutFailover runs a test in a world with policy.failover: never.
func withoutFailover(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, worldOptions{autoSetWritable: true, semiSync: true})
		time.Sleep(5 * time.Second)
		test(w)
	})
}

// The world fails any test in which a server is writable without an acknowledged row.
func TestRestartedPrimaryThatIsBehindHandsOver(t *testing.T) {
	for down := time.Second; down <= 12*time.Second; down += 500 * time.Millisecond { // before, during and after a failover
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			w.withLock(func() { w.nodes[0].crashLosingRows(down) })
			if next, took := w.awaitWritable(w.nodes[0], time.Minute); next == "" || took > testFailoverAfter+5*time.Second {
				t.Errorf("down for %s: %q is writable after %s", down, next, took)
			}
			w.awaitHealthy()
		})
	}
}

// TestHandOverSurvivesLostMessages checks that a lost, unanswered or late proposal never leaves two servers writable.
func TestHandOverSurvivesLostMessages(t *testing.T) {
	for _, fault := range []injectedFault{{name: "lost", lost: true}, {name: "unanswered", unanswered: true}, {name: "late", late: true}} {
		for step := range 40 {
			withFailover(t, worldOptions{semiSync: true}, func(w *world) {
				db1, steps := w.nodes[0], 0
				w.withLock(func() {
					db1.crashUnverified(2 * time.Second)
					w.faultAtStep = func(n *node) injectedFault {
						if n != db1 || db1.down {
							return injectedFault{}
						}
						steps++
						if steps != step {
							return injectedFault{}
						}
						db1.conditions = nil // so that db1 would next make itself writable
						return fault
					}
				})
				time.Sleep(testFailoverAfter)
				w.awaitHealthy()
			})
		}
	}
}

func TestPrimaryThatIsBehindWaitsForAnOperator(t *testing.T) {
	withoutFailover(t, func(w *world) {
		w.withLock(func() { w.nodes[0].crashLosingRows(2 * time.Second) })
		if next, _ := w.awaitWritable(nil, 2*time.Minute); next != "" {
			t.Fatalf("%s is writable", next)
		}

		reconciler := w.reconcilerOf("db1")
		behind := state.State{Conditions: reconciler.Conditions()}.Get(state.PrimaryBehind)
		if !strings.Contains(behind.Hint(), "`resilver switch db2`") {
			t.Errorf("db1 says %v", reconciler.Conditions())
		}
		if reconciler.SetWritable(w.ctx, false) == nil {
			t.Error("resilver open discards transactions")
		}

		w.withLock(func() { w.nodes[0].runsEvent = false }) // MySQL runs none while it is read-only
		if result, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil || result.WriteDowntimeSeconds == nil {
			t.Errorf("switch: %+v, %v", result, err)
		}
		if next, _ := w.awaitWritable(nil, time.Second); next != "db2" {
			t.Errorf("%q is writable", next)
		}
	})
}

// With policy.open_primary: never nothing checks the primary before the operator asks.
func TestSwitchoverFromAPrimaryThatStaysReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, worldOptions{semiSync: true})
		time.Sleep(5 * time.Second)
		w.withLock(func() {
			w.nodes[0].readOnlyOption = true
			w.nodes[0].runsEvent = false
			w.nodes[0].crashLosingRows(2 * time.Second)
		})
		time.Sleep(10 * time.Second)
		if result, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil || result.WriteDowntimeSeconds == nil {
			t.Errorf("switch: %+v, %v", result, err)
		}
	})
}

func TestCrashedPrimaryHandsOverToAReplicaThatHasNotCrashed(t *testing.T) {
	for name, c := range map[string]struct {
		inject  func(w *world)
		primary string
		within  time.Duration
	}{
		"no replica has crashed":      {func(*world) {}, "db2", 5 * time.Second},
		"one replica has crashed too": {func(w *world) { w.nodes[1].crashUnverified(time.Second) }, "db3", 5 * time.Second},
		"all crashed": {func(w *world) {
			w.nodes[1].crashUnverified(time.Second)
			w.nodes[2].crashUnverified(time.Second)
		}, "db1", 5 * time.Second},
		"the intact replica starts late": {func(w *world) {
			w.nodes[1].crashUnverified(time.Second)
			w.nodes[2].killServer(15 * time.Second)
		}, "db3", 20 * time.Second},
		"one replica stays down": {func(w *world) {
			w.nodes[1].crashUnverified(time.Second)
			w.nodes[2].killServer(time.Hour)
		}, "db1", restartWait + 5*time.Second},
		"no quorum of servers": {func(w *world) {
			w.nodes[1].killServer(time.Hour)
			w.nodes[2].killServer(time.Hour)
		}, "", 3 * restartWait},
		"a pause": {func(w *world) { w.pauses = []model.Pause{{By: "ann"}} }, "db1", 5 * time.Second},
	} {
		withFailover(t, worldOptions{}, func(w *world) {
			w.withLock(func() {
				w.nodes[0].crashUnverified(2 * time.Second)
				c.inject(w)
			})
			if next, _ := w.awaitWritable(nil, c.within); next != c.primary {
				t.Errorf("%s: %q is writable", name, next)
			}
		})
	}
}

func TestCrashedPrimaryKeepsItsRoleWithoutFailover(t *testing.T) {
	withoutFailover(t, func(w *world) {
		w.withLock(func() { w.nodes[0].crashUnverified(2 * time.Second) })
		if next, _ := w.awaitWritable(nil, 5*time.Second); next != "db1" {
			t.Errorf("%q is writable", next)
		}
	})
}

func TestErrantReplicaDoesNotDelayARestartedPrimary(t *testing.T) {
	withoutFailover(t, func(w *world) {
		w.withLock(func() {
			w.nodes[2].rows = w.nodes[2].rows.with(rows{{"db3", 1 << 20, 1 << 20}})
			w.nodes[0].killServer(2 * time.Second)
		})
		if next, _ := w.awaitWritable(nil, 5*time.Second); next != "db1" {
			t.Errorf("%q is writable", next)
		}
	})
}

func TestFailoverPrefersAReplicaThatHasNotCrashed(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].conditions = []state.Condition{{ID: state.CrashUnverified}}
			w.nodes[0].killHost(time.Hour)
		})
		if next, _ := w.awaitWritable(nil, time.Minute); next != "db3" {
			t.Errorf("%q is writable", next)
		}
	})
}

func TestStaleReplicasNeedAnOperator(t *testing.T) {
	for stale, waits := range map[time.Duration]bool{3 * time.Second: false, 20 * time.Second: true} {
		withFailover(t, worldOptions{}, func(w *world) {
			time.Sleep(staleAfter)
			w.withLock(func() {
				w.nodes[1].receiverStopped = true
				w.nodes[2].receiverStopped = true
			})
			time.Sleep(stale)
			w.withLock(func() { w.nodes[0].killHost(time.Hour) })

			if next, _ := w.awaitWritable(nil, time.Minute); (next == "") != waits {
				t.Fatalf("stale for %s: %q is writable", stale, next)
			}
			if !waits {
				return
			}
			result, err := w.reconcilerOf("db2").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
			if err != nil || result.WriteDowntimeSeconds == nil || result.Failover.MissingGTIDs == "" {
				t.Errorf("switch --lose: %+v, %v", result, err)
			}
		})
	}
}

// The installation leaves MySQL read-only by a statement, which otherwise means that an operator wants it so.
func TestFirstPrimaryBecomesWritableAfterItsInstallation(t *testing.T) {
	for _, firstPrimary := range []bool{true, false} {
		installed := &Reconciler{
			saved: PersistentState{WasWritable: true},
			opts: Options{
				Consensus:    noRecord{},
				LeaseHolder:  fence.NewLeaseHolder(fence.Options{Store: fence.FileStore{Dir: t.TempDir()}, Clock: retry.SinceBoot, Logger: slog.New(slog.DiscardHandler)}),
				FirstPrimary: func() bool { return firstPrimary }, AutoSetWritable: func() bool { return true }, OutOfService: func() bool { return false },
			},
		}
		next := installed.nextTask(nil, &state.Observation{Reachable: true, ReadOnly: true, MadeReadOnly: true})
		if (next == taskRestoreWritable) != firstPrimary {
			t.Errorf("first primary: %t; the task is %d", firstPrimary, next)
		}
	}
}

// noRecord is a cluster without a recorded primary.
type noRecord struct{ Consensus }

func (noRecord) Primary() *state.PrimaryRecord { return nil }
