package role

import (
	"errors"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

var (
	autoMode   = worldOptions{mode: state.SemiSyncAuto}
	strictMode = worldOptions{mode: state.SemiSyncStrict}
)

// expectRecord checks the active replicas, the number of all acknowledgers, and the guarantee after a delay.
func (w *world) expectRecord(delay time.Duration, active string, recorded, guaranteed int) {
	time.Sleep(delay)
	w.withLock(func() {
		m := w.record.SemiSync
		if m == nil || strings.Join(m.Active(), " ") != active || len(m.Acknowledgers) != recorded || m.Guaranteed != guaranteed {
			w.fail("the record is %+v, want [%s] of %d with %d guaranteed", m, active, recorded, guaranteed)
		}
	})
}

// expectCommits checks whether clients receive an OK within the next second.
func (w *world) expectCommits(want bool) {
	before := 0
	w.withLock(func() { before = w.acknowledged.count() })
	time.Sleep(time.Second)
	w.withLock(func() {
		if got := w.acknowledged.count() > before; got != want {
			w.fail("commits succeed: %t, want %t", got, want)
		}
	})
}

// expectFailover kills db1's mysqld, and checks whether a replica is promoted in time.
func (w *world) expectFailover(want bool) {
	w.withLock(func() { w.nodes[0].killServer(time.Hour) })
	if promoted, took := w.awaitWritable(w.nodes[0], time.Minute); (promoted != "") != want || took > testFailoverAfter+2*time.Second {
		w.withLock(func() { w.fail("%q was promoted after %s", promoted, took) })
	}
}

func TestRemovedReplicaDoesNotBlockFailover(t *testing.T) {
	for _, opts := range []worldOptions{autoMode, strictMode} {
		withFailover(t, opts, func(w *world) {
			w.withLock(func() { w.nodes[1].killServer(time.Hour) })
			w.expectRecord(3*time.Second, "db3", 1, 1)
			w.expectFailover(true)
			w.expectCommits(opts == autoMode)
		})
	}
}

func TestUnconfirmedReplicaBlocksFailover(t *testing.T) {
	for _, fault := range []func(*node){
		func(n *node) { n.killHost(time.Hour) },
		func(n *node) { n.hung = activeFor(time.Hour) },
	} {
		for _, mariadb := range []bool{false, true} {
			withFailover(t, worldOptions{mode: state.SemiSyncAuto, nodes: 5, mariadb: mariadb}, func(w *world) {
				w.withLock(func() { fault(w.nodes[4]) })
				time.Sleep(time.Minute)
				w.expectFailover(!mariadb) // MySQL has a second copy of each commit
			})
		}
	}
}

func TestOnlyAutoModeCommitsWithoutReplicas(t *testing.T) {
	for _, opts := range managedWorlds() {
		withFailover(t, opts, func(w *world) {
			w.withLock(func() {
				for _, n := range w.nodes[1:] {
					n.killServer(time.Minute)
				}
			})
			time.Sleep(testFailoverAfter / 2)
			w.expectCommits(false)
			time.Sleep(testFailoverAfter)
			w.expectCommits(opts.mode == state.SemiSyncAuto)

			if primary := w.awaitHealthy(); primary != "db1" {
				t.Errorf("%+v: the primary is %s", opts, primary)
			}
		})
	}
}

// Otherwise a failover just after protection has returned would be reported as a loss of data.
func TestRestoredProtectionClearsThePrimarysEvidence(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		holder := w.reconcilerOf("db1").opts.LeaseHolder
		w.withLock(func() {
			for _, n := range w.nodes[1:] {
				n.killServer(time.Minute)
			}
		})
		time.Sleep(2 * testFailoverAfter)
		if holder.UnprotectedAt().IsZero() {
			t.Error("the primary has not noticed that its commits are unprotected")
		}

		w.expectRecord(time.Minute, "db2 db3", 2, 1)
		if at := holder.UnprotectedAt(); !at.IsZero() {
			t.Errorf("the commits of %s still count as unprotected", at)
		}
	})
}

func TestUnprotectedPrimaryNeedsLose(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		w.withLock(func() {
			w.nodes[1].receiverStopped = true
			w.nodes[2].receiverStopped = true
		})
		w.expectRecord(testFailoverAfter+3*time.Second, "db2 db3", 2, 0)
		w.expectFailover(false)

		w.withLock(func() { w.skipInvariants = true })
		result, err := w.reconcilerOf("db2").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || result.WriteDowntimeSeconds == nil || result.Failover.Lossless {
			t.Errorf("with --lose: %+v, %v", result, err)
		}
	})
}

func TestNothingIsLoweredWithoutQuorum(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		w.withLock(func() {
			w.nodes[0].leaderless = activeFor(time.Hour)
			w.nodes[1].receiverStopped = true
			w.nodes[2].receiverStopped = true
		})
		time.Sleep(time.Minute)
		w.expectCommits(false)
	})
}

func TestLastAcknowledgerIsHealedOnlyInAutoMode(t *testing.T) {
	for _, opts := range []worldOptions{autoMode, strictMode} {
		withFailover(t, opts, func(w *world) {
			w.withLock(func() { w.nodes[2].killServer(time.Hour) })
			w.expectRecord(3*time.Second, "db2", 1, 1)

			healed := make(chan error, 1)
			w.goroutines.Go(func() { healed <- w.heal(w.nodes[1], 5*time.Second) })
			for range 12 {
				w.expectCommits(true)
			}

			if err := <-healed; (err == nil) != (opts == autoMode) || err != nil && !errors.Is(err, model.ErrLastAcknowledger) {
				t.Errorf("%s: %v", opts.mode, err)
			}
			w.expectRecord(3*time.Second, "db2", 1, 1)
		})
	}
}

func TestInterruptedReconnectIsFinished(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		db2 := w.nodes[1]
		killed := false
		w.withLock(func() {
			db2.killServer(5 * time.Second)
			w.faultAtStep = func(*node) injectedFault {
				if db2.receiverStopped && !killed {
					killed = true
					db2.killSidecar(time.Second)
				}
				return injectedFault{}
			}
		})
		time.Sleep(testFailoverAfter)
		w.awaitHealthy()

		w.withLock(func() {
			if !killed {
				w.fail("the receiver was never stopped")
			}
		})
	})
}

func TestForeignClientSuspendsFailover(t *testing.T) {
	withFailover(t, strictMode, func(w *world) {
		w.withLock(func() { w.nodes[0].foreignClients = 1 })
		w.expectRecord(testFailoverAfter, "db2 db3", 2, 0)
		w.expectCommits(true)

		w.withLock(func() { w.nodes[0].foreignClients = 0 })
		w.expectRecord(3*time.Second, "db2 db3", 2, 1)
	})
}

func TestOtherZonesAcknowledge(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncAuto, nodes: 5, mariadb: true}, func(w *world) {
		w.withLock(func() {
			for i, zone := range []string{"a", "a", "b", "b", "c"} {
				w.nodes[i].zone = zone
			}
		})
		w.expectRecord(testFailoverAfter, "db3 db4 db5", 3, 1)

		w.withLock(func() { w.nodes[1].killHost(time.Hour) })
		w.expectFailover(true)
	})
}

func TestSemiSyncFollowsAChangeOfMode(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncManual}, func(w *world) {
		expectOff := func() {
			time.Sleep(testFailoverAfter)
			w.withLock(func() {
				on := w.namesWhere(func(n *node) bool { return n.semiSyncSource || n.negotiated })
				if w.record.SemiSync != nil || w.record.Lease.SemiSync != nil || len(on) > 0 {
					w.fail("semi-sync is on for %v, and the record is %+v", on, w.record)
				}
			})
		}

		w.withLock(func() {
			w.mode = state.SemiSyncStrict
			w.nodes[2].obstacles = []model.SemiSyncObstacle{{Reason: "sync_binlog is 0 on db3"}}
		})
		expectOff()
		if obstacle := w.reconcilerOf("db1").SemiSyncObstacle(); obstacle == nil || !strings.Contains(obstacle.Reason, "db3") {
			t.Errorf("the obstacle is %+v", obstacle)
		}

		w.withLock(func() { w.nodes[2].obstacles = nil })
		for range 8 {
			w.expectCommits(true)
		}
		w.expectRecord(0, "db2 db3", 2, 1)

		w.withLock(func() { w.mode = state.SemiSyncManual })
		expectOff()
	})
}

// TestProtectionOutlastsTheLease restarts a primary whose option file would start it writable, without semi-sync.
func TestProtectionOutlastsTheLease(t *testing.T) {
	withFailover(t, strictMode, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() { db1.killStandby(time.Hour) })
		time.Sleep(testFailoverAfter)
		w.withLock(func() { db1.killServer(time.Second) })
		w.expectRecord(testFailoverAfter, "db2 db3", 2, 1)
		w.expectCommits(true)

		w.withLock(func() { w.mode = state.SemiSyncManual })
		time.Sleep(testFailoverAfter)
		w.withLock(func() { db1.killServer(time.Second) })
		time.Sleep(testFailoverAfter)
		w.expectCommits(true)
	})
}

func TestNodeWithoutASemiSyncSettingKeepsTheMode(t *testing.T) {
	withFailover(t, strictMode, func(w *world) {
		w.withLock(func() { w.nodes[1].ownMode = new(state.SemiSyncMode) })
		if _, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil {
			t.Fatal(err)
		}
		w.expectRecord(testFailoverAfter, "db1 db3", 2, 1)
	})
}

func TestOneConfigFileDoesNotChangeTheMode(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		setFiles := func(modes ...state.SemiSyncMode) {
			w.withLock(func() {
				for i, mode := range modes {
					w.nodes[i].ownMode = &mode
				}
			})
		}

		setFiles(state.SemiSyncAuto, state.SemiSyncManual, state.SemiSyncAuto)
		if _, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil {
			t.Fatal(err)
		}
		w.expectRecord(testFailoverAfter, "db1 db3", 2, 1)

		setFiles(state.SemiSyncManual)
		w.withLock(func() { w.nodes[2].killSidecar(2 * testFailoverAfter) })
		w.expectRecord(testFailoverAfter, "db1 db3", 2, 1)
		w.expectRecord(2*testFailoverAfter, "db1 db3", 2, 1)

		setFiles(state.SemiSyncManual, state.SemiSyncManual, state.SemiSyncManual)
		time.Sleep(testFailoverAfter)
		w.withLock(func() {
			if w.record.SemiSync != nil {
				w.fail("all files say manual, and the record is %+v", w.record.SemiSync)
			}
		})
	})
}

func TestDifferentModesAreAnObstacle(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncManual}, func(w *world) {
		w.withLock(func() { w.nodes[0].ownMode = new(state.SemiSyncStrict) })
		time.Sleep(testFailoverAfter)

		if obstacle := w.reconcilerOf("db1").SemiSyncObstacle(); obstacle == nil || !strings.Contains(obstacle.Reason, "is manual on db2") {
			t.Errorf("the obstacle is %+v", obstacle)
		}
	})
}

// TestReleasedCommitsDoNotCountAsAcknowledged has replicas that receive every commit, and never acknowledge one.
func TestReleasedCommitsDoNotCountAsAcknowledged(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncAuto, mariadb: true}, func(w *world) {
		w.withLock(func() {
			w.nodes[1].acksLost = true
			w.nodes[2].acksLost = true
		})
		w.expectRecord(2*testFailoverAfter, "db2 db3", 2, 0)
		w.expectRecord(2*testFailoverAfter, "db2 db3", 2, 0)
	})
}
