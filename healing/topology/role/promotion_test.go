package role

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// commitsResume waits until a client's commit is acknowledged by another primary than db1.
func (w *world) commitsResume(within time.Duration) (primary string) {
	for began := time.Now(); time.Since(began) < within && primary == ""; time.Sleep(100 * time.Millisecond) {
		w.with(func() {
			if n := len(w.acknowledged); n > 0 && w.acknowledged[n-1].writer != "db1" {
				primary = w.acknowledged[n-1].writer
			}
		})
	}
	return primary
}

// refusal is what a node says of a failover that waits.
func (w *world) refusal(name string) state.Condition {
	return state.State{Conditions: w.keeperOf(name).Conditions()}.Get(state.FailoverBlocked)
}

func forBothEngines(t *testing.T, test func(w *world)) {
	t.Helper()
	for _, mariadb := range []bool{false, true} {
		inLeased(t, setting{semiSync: true}, func(w *world) {
			w.with(func() {
				for _, n := range w.nodes {
					n.mariadb = mariadb
				}
			})
			test(w)
		})
	}
}

// TestUnwellReplicaAcknowledges: db2 would be promoted if it were well. Its receiver is repointed, and
// what was wrong with its applier stays as it is.
func TestUnwellReplicaAcknowledges(t *testing.T) {
	for name, fault := range map[string]func(*node){
		"a stopped applier":  func(n *node) { n.idle = true },
		"a global read lock": func(n *node) { n.lock = model.GlobalReadLock },
		"a backup lock":      func(n *node) { n.lock = model.BackupLock },
		"no progress":        func(n *node) { n.slow = lasting(time.Hour) },
		"errant data":        func(n *node) { n.rows = n.rows.with(rows{{"db2", 900000, 900001}}) },
	} {
		forBothEngines(t, func(w *world) {
			db2, stopped := w.nodes[1], false
			w.with(func() { fault(db2); stopped = db2.idle })
			time.Sleep(3 * time.Second)
			w.with(func() { w.nodes[0].dies(time.Hour) })

			primary := w.commitsResume(after + 5*time.Second)
			w.with(func() {
				if primary != "db3" || db2.idle != stopped || !w.record.LastFailover().Lossless {
					w.fail("%s: %q commits; the applier of db2 is stopped: %t", name, primary, db2.idle)
				}
			})
		})
	}
}

// TestRelayLogHasTheOnlyCopy of acknowledged rows: the failover waits, names a command, and nothing that
// it has done meanwhile makes that command discard them. The world checks every open server for them.
func TestRelayLogHasTheOnlyCopy(t *testing.T) {
	for _, stopsAt := range []time.Duration{-5 * time.Second, after - 2500*time.Millisecond} {
		forBothEngines(t, func(w *world) {
			db2, db3 := w.nodes[1], w.nodes[2]
			w.with(func() {
				db2.slow, db2.idle, db3.stalled = lasting(20*time.Second), stopsAt < 0, time.Now().Add(after)
			})
			time.Sleep(5 * time.Second)
			w.with(func() { w.nodes[0].dies(time.Hour) })
			if stopsAt > 0 { // in the middle of the failover
				time.Sleep(stopsAt)
				w.with(func() { db2.idle = true })
			}

			if primary := w.commitsResume(time.Minute); primary != "" {
				t.Fatalf("%s commits", primary)
			}
			var discards bool
			w.with(func() { discards = db2.mariadb && db2.deaf })
			fix := w.refusal("db3").Hint()
			if strings.Contains(fix, "`START REPLICA SQL_THREAD` on db2") == discards || discards && stopsAt < 0 {
				t.Fatalf("a start would discard the relay log: %t; the fix is: %s", discards, fix)
			}
			if discards {
				return
			}
			w.with(func() { db2.startsThread(); db2.idle = false })
			if w.commitsResume(after) == "" {
				w.with(func() { w.fail("the command does not help") })
			}
		})
	}
}

// TestStalledReplicaHasTheOnlyCopy: the failover says whom it waits for, and --lose goes on without.
func TestStalledReplicaHasTheOnlyCopy(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() { w.nodes[1].slow, w.nodes[2].stalled = lasting(time.Hour), time.Now().Add(after) })
		time.Sleep(3 * time.Second)
		w.with(func() { w.nodes[0].dies(time.Hour) })
		time.Sleep(2 * after)
		if c := w.refusal("db3"); !strings.HasPrefix(c.Object, "db2") || !strings.Contains(c.CustomHint, "--lose") {
			t.Fatalf("db3 says %+v", c)
		}
		out, err := w.keeperOf("db3").FailOver(w.life, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || out.To != "db3" || out.Failover.MissingGTIDs == "" {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

// TestLoseWaitsForTheOnlyCandidate: a long transaction on every replica is no reason to refuse them all.
func TestLoseWaitsForTheOnlyCandidate(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() { w.nodes[1].slow, w.nodes[2].slow = lasting(5*after), lasting(5*after) })
		time.Sleep(3 * time.Second)
		w.with(func() { w.nodes[0].dies(time.Hour) })
		time.Sleep(2 * after)
		if c := w.refusal("db3"); c.ID == "" || strings.Contains(c.CustomHint, "--lose") {
			t.Errorf("db3 says %+v", c)
		}
		out, err := w.keeperOf("db3").FailOver(w.life, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
		if err != nil || out.WriteDowntimeSeconds == nil || out.Failover.MissingGTIDs != "" {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

// TestLastCommitHasAForeignGTID, as when a binary log is replayed on the primary. It is not errant on
// the one replica that has received it.
func TestLastCommitHasAForeignGTID(t *testing.T) {
	inLeased(t, setting{semiSync: true}, func(w *world) {
		w.with(func() {
			db1, db2, db3 := w.nodes[0], w.nodes[1], w.nodes[2]
			replayed := rows{{"elsewhere", 800000, 800000}}
			db3.received = db3.received.with(db1.rows)
			db1.rows, w.acknowledged = db1.rows.with(replayed), w.acknowledged.with(replayed)
			db2.received = db2.received.with(db1.rows)
			db1.dies(time.Hour)
		})
		if next, _ := w.opened(nil, 2*after); next != "db2" {
			t.Errorf("%q is promoted", next)
		}
	})
}

func TestErrantDataOnAllReplicasNeedsAnOverride(t *testing.T) {
	inLeased(t, setting{semiSync: true}, func(w *world) {
		w.with(func() {
			for i, n := range w.nodes[1:] {
				n.rows = n.rows.with(rows{{n.name, 900000 + 10*i, 900001 + 10*i}})
			}
			w.nodes[1].stalled = time.Now().Add(5 * time.Second) // so that it has to fetch from db3, which it must not
		})
		time.Sleep(2 * time.Second)
		w.with(func() { w.nodes[0].dies(time.Hour) })
		time.Sleep(2 * after)
		if fix := w.refusal("db2").Hint(); !strings.Contains(fix, "`resilver switch db3 --override own-transactions`") {
			t.Fatalf("the fix is: %s", fix)
		}

		order := model.SwitchoverRequest{By: "ann", To: "db2", Override: []string{"own-transactions"}}
		if out, err := w.keeperOf("db2").FailOver(w.life, order); err != nil || len(model.Failing(out.Guards)) == 0 {
			t.Fatalf("db2 is promoted without acknowledged rows: %+v, %v", out, err)
		}
		order.To = "db3"
		if out, err := w.keeperOf("db2").FailOver(w.life, order); err != nil || w.commitsResume(after) != "db3" {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

func TestEventSchedulerStartsAfterAFailover(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() { w.nodes[1].scheduler, w.nodes[2].scheduler = false, false; w.nodes[0].dies(time.Minute) })
		primary := w.settles()
		w.with(func() {
			if running := w.which(func(n *node) bool { return n.scheduler && n.runsEvent }); !slices.Equal(running, []string{primary}) {
				w.fail("the primary is %s, and events run on %v", primary, running)
			}
		})
	})
}

func TestStoppedEventsAreReported(t *testing.T) {
	inLeased(t, setting{}, func(w *world) {
		w.with(func() {
			for _, n := range w.nodes[1:] {
				n.scheduler, n.noSuper = false, true
			}
			w.nodes[0].dies(time.Minute)
		})
		primary := w.settles()
		reported := func() bool { return state.State{Conditions: w.keeperOf(primary).Conditions()}.Has(state.EventsStopped) }
		if !reported() {
			t.Fatal("nothing is reported")
		}
		w.with(func() { w.named(primary).scheduler = true })
		time.Sleep(2 * settingsInterval)
		if reported() {
			t.Error("it is still reported after the fix")
		}
	})
}

// TestLockDuringASwitchover: at whichever step before the record a backup begins, db1 stays the primary.
func TestLockDuringASwitchover(t *testing.T) {
	inWorld(t, true, true, func(t *testing.T, w *world) {
		db1, db2 := w.nodes[0], w.nodes[1]
		w.with(func() {
			w.trouble = func(*node) injectedFault {
				if !db1.open {
					db2.lock = model.BackupLock
				}
				return injectedFault{}
			}
		})
		_, err := w.switches(model.SwitchoverRequest{To: "db2"})
		if primary := w.settles(); err == nil || primary != "db1" {
			t.Errorf("the primary is %s: %v", primary, err)
		}
	})
}

// TestReadinessForetellsTheFailover: commits resume automatically if and only if it said so, and on a
// node that it named.
func TestReadinessForetellsTheFailover(t *testing.T) {
	for name, c := range map[string]struct {
		before     func(w *world, db2, db3 *node)
		candidates []string
		says       string
	}{
		"healthy":           {func(*world, *node, *node) {}, []string{"db2", "db3"}, ""},
		"a priority":        {func(_ *world, _, db3 *node) { db3.priority = 1; db3.killSidecar(time.Second) }, []string{"db3"}, ""},
		"a stopped applier": {func(_ *world, db2, _ *node) { db2.idle = true }, []string{"db3"}, "SQL thread on db2"},
		"a lock":            {func(_ *world, db2, _ *node) { db2.lock = model.BackupLock }, []string{"db3"}, ""},
		"two locks":         {func(_ *world, db2, db3 *node) { db2.lock, db3.lock = model.BackupLock, model.BackupLock }, nil, "holds a lock"},
		"errant data on both": {func(_ *world, db2, db3 *node) {
			db2.rows, db3.rows = db2.rows.with(rows{{"db2", 900000, 900000}}), db3.rows.with(rows{{"db3", 900009, 900009}})
		}, nil, "errant"},
		"a pause":                             {func(w *world, _, _ *node) { w.pauses = []model.Pause{{By: "ann"}} }, nil, "paused"},
		"a dead sidecar":                      {func(_ *world, db2, _ *node) { db2.killSidecar(time.Hour) }, nil, "quorum"},
		"a dead server":                       {func(_ *world, db2, _ *node) { db2.killServer(time.Hour) }, nil, "--lose"},
		"a stopped receiver":                  {func(_ *world, db2, _ *node) { db2.deaf = true; db2.idle = true }, nil, "acknowledge its commits"},
		"only a stopped applier acknowledges": {func(_ *world, db2, db3 *node) { db2.idle, db3.deaf = true, true }, nil, "no lossless failover"},
	} {
		inLeased(t, setting{semiSync: true}, func(w *world) {
			w.with(func() { c.before(w, w.nodes[1], w.nodes[2]) })
			time.Sleep(5 * time.Second)
			r, err := w.keeperOf("db1").Readiness(w.life)
			if err != nil || r.Ready != (c.candidates != nil) || r.Lossless != r.Ready || !slices.Equal(r.Candidates, c.candidates) || !strings.Contains(r.Reason, c.says) || strings.Contains(r.Fix, "resilver switch") {
				t.Fatalf("%s: %+v, %v", name, r, err)
			}

			w.with(func() { w.nodes[0].dies(time.Hour) })
			if primary := w.commitsResume(2 * after); (primary != "") != r.Ready || r.Ready && !slices.Contains(r.Candidates, primary) {
				t.Errorf("%s: %q commits after %+v", name, primary, r)
			}
		})
	}
}
