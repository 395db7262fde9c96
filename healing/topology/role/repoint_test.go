package role

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// A suspended primary is writable for a moment when it resumes. A replica that still has it as its source must not
// acknowledge those commits.
func TestReplicaThatCannotBeRepointedAcknowledgesNothing(t *testing.T) {
	for mode, opts := range map[string]worldOptions{"manual": {semiSync: true}, "strict": {mode: state.SemiSyncStrict}} {
		for name, obstruct := range map[string]func(w *world){
			"repointing is given up": func(w *world) { w.nodes[2].repointDiskFull = activeFor(time.Minute) },
			"the sidecar restarts after giving up": func(w *world) {
				w.nodes[2].repointDiskFull = activeFor(time.Minute)
				w.schedule(30*time.Second, func() { w.nodes[2].killSidecar(time.Second) })
			},
			"a later record omits the failover": func(w *world) {
				w.nodes[2].repointDiskFull = activeFor(time.Minute)
				w.schedule(30*time.Second, func() {
					w.record = new(*w.record)
					w.record.Epoch++
					w.record.RoleChange = new(*w.record.RoleChange)
					w.record.RoleChange.Failover = nil
					w.nodes[0].runsEvent = false
				})
			},
			"the new primary fails before the receiver can be stopped": func(w *world) {
				applierFaults["disk full"](w.nodes[2], 25*time.Second)
				w.schedule(22*time.Second, func() { w.nodes[1].killServer(30 * time.Second) })
			},
		} {
			t.Run(mode+", "+name, func(t *testing.T) {
				withFailover(t, opts, func(w *world) {
					db1, db3 := w.nodes[0], w.nodes[2]
					w.withLock(func() { db3.receiverStalledUntil = time.Now().Add(2 * time.Second) }) // so that db2 is promoted
					time.Sleep(time.Second)
					w.withLock(func() {
						db1.suspended = activeFor(40 * time.Second)
						obstruct(w)
					})

					time.Sleep(39 * time.Second)
					w.withLock(func() {
						if w.record.Node != "db2" || db3.source != db1 {
							w.fail("db3 was repointed, or %s was promoted instead of db2", w.record.Node)
						}
						if !db3.receiverStopped && !db3.replicationStopped && db3.semiSyncReplica {
							w.fail("db3 would acknowledge the commits of db1")
						}
					})

					time.Sleep(time.Minute)
					w.awaitHealthy()
					time.Sleep(5 * time.Second)
					w.withLock(func() {
						if !db3.semiSyncReplica {
							w.fail("db3 has rejoined without semi-sync")
						}
					})
				})
			})
		}
	}
}

// The primary record names only the last role change, which need not be the one that this replica has missed.
func TestReplicaThatMissedTwoRoleChangesAcknowledgesNothing(t *testing.T) {
	withFailover(t, worldOptions{nodes: 5, mode: state.SemiSyncStrict}, func(w *world) {
		db1, db3 := w.nodes[0], w.nodes[2]
		w.withLock(func() { db3.receiverStalledUntil = time.Now().Add(2 * time.Second) }) // so that it is not promoted
		time.Sleep(time.Second)
		w.withLock(func() {
			db1.suspended = activeFor(200 * time.Second)
			db3.repointDiskFull = activeFor(300 * time.Second)
		})

		// db3's sidecar is partitioned once the failover has stopped its I/O thread.
		deadline := time.Now().Add(time.Minute)
		for stopped := false; !stopped && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			w.withLock(func() { stopped = db3.receiverStopped })
		}
		w.withLock(func() {
			if !db3.receiverStopped {
				w.fail("the failover has not stopped the I/O thread of db3")
			}
			db3.peersCutUntil = time.Now().Add(70 * time.Second)
		})

		time.Sleep(25 * time.Second)
		_, err := w.switchover(model.SwitchoverRequest{To: "db4"})
		time.Sleep(time.Minute)

		w.withLock(func() {
			if w.record.Node != "db4" || db3.source != db1 {
				w.fail("db3 was repointed, or the switchover to db4 has failed: %v", err)
			}
			if !db3.receiverStopped && !db3.replicationStopped && db3.semiSyncReplica {
				w.fail("db3 would acknowledge the commits of db1")
			}
		})
	})
}

func TestLateRepointDoesNotEnableSemiSyncAfterManagementEnds(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncAuto}, func(w *world) {
		db1, db3 := w.nodes[0], w.nodes[2]
		w.withLock(func() { db3.filters = "do-db=a" }) // so that it must not acknowledge
		time.Sleep(20 * time.Second)
		w.withLock(func() {
			db1.killServer(40 * time.Second)
			db3.repointDiskFull = activeFor(30 * time.Second)
		})
		time.Sleep(5 * time.Minute)

		w.withLock(func() { w.mode = state.SemiSyncManual })
		time.Sleep(time.Minute)
		w.withLock(func() {
			if w.record.SemiSync != nil || db3.source != w.nodes[1] {
				w.fail("semi-sync is still managed, or db3 was not repointed")
			}
			if db3.semiSyncReplica {
				w.fail("resilver has turned semi-sync on for db3")
			}
		})
	})
}

func TestUnidentifiedSourceIsRecognisedByItsAddress(t *testing.T) {
	record := &state.PrimaryRecord{Node: "db2", ServerUUID: "uuid-2"}
	var primary state.NodeView
	primary.SQLAddress = "db2:3306"
	view := state.View{Nodes: map[string]state.NodeView{"db2": primary}}

	for name, c := range map[string]struct {
		source state.SourceStatus
		want   bool
	}{
		"the primary, by another address":  {state.SourceStatus{UUID: "uuid-2", Host: "proxy", Port: 3306}, true},
		"another server":                   {state.SourceStatus{UUID: "uuid-1", Host: "db1", Port: 3306}, false},
		"unidentified, primary's address":  {state.SourceStatus{Host: "db2", Port: 3306}, true},
		"unidentified, at another address": {state.SourceStatus{Host: "db1", Port: 3306}, false},
	} {
		if got := isRecordedPrimary(&c.source, record, view); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
