package role

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// prepareShutdown does what the service manager does before it stops a server.
func (w *world) prepareShutdown(n *node) (result model.ShutdownResult, took time.Duration) {
	ctx, cancel := context.WithTimeout(w.ctx, ShutdownTimeout)
	defer cancel()

	began := time.Now()
	if reconciler := w.reconcilerOf(n.name); reconciler != nil {
		result = reconciler.PrepareShutdown(ctx, true)
	}
	return result, time.Since(began)
}

// shutDown shuts a host down cleanly, and boots it after the downtime.
func (w *world) shutDown(n *node, downtime time.Duration) model.ShutdownResult {
	result, _ := w.prepareShutdown(n)
	w.withLock(func() { n.killHost(downtime) })
	return result
}

func TestShutdownKeepsWritesRunning(t *testing.T) {
	for _, opts := range managedWorlds() {
		for index := range 2 { // the primary, then a replica
			withFailover(t, opts, func(w *world) {
				var result model.ShutdownResult
				var stop sync.WaitGroup
				stop.Go(func() { result = w.shutDown(w.nodes[index], time.Minute) })
				downtime := w.longestWriteDowntime(2 * time.Minute)
				stop.Wait()
				w.awaitHealthy()

				switchedOver := result.Switchover != nil
				w.withLock(func() {
					if downtime > 2*time.Second || w.failovers > 0 || switchedOver != (index == 0) {
						w.fail("%+v, db%d: %+v, with a downtime of %s and %d failovers", opts, index+1, result, downtime, w.failovers)
					}
				})
			})
		}
	}
}

func TestShutdownOfAPausedReplicaKeepsWritesRunning(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncAuto, arbiter: true}, func(w *world) {
		w.withLock(func() { w.pauses = []model.Pause{{Node: "db2", By: "ann"}} })

		var stop sync.WaitGroup
		stop.Go(func() { w.shutDown(w.nodes[1], time.Minute) })
		downtime := w.longestWriteDowntime(2 * time.Minute)
		stop.Wait()
		if downtime > 2*time.Second {
			t.Errorf("the write downtime was %s", downtime)
		}
	})
}

func TestShutdownChoosesAnEligibleReplica(t *testing.T) {
	for name, unfit := range map[string]func(*world, *node){
		"paused":   func(w *world, n *node) { w.withLock(func() { w.pauses = []model.Pause{{Node: n.name, By: "ann"}} }) },
		"stopping": func(w *world, n *node) { w.prepareShutdown(n) },
		"dead":     func(w *world, n *node) { w.withLock(func() { n.killHost(time.Hour) }) },
		"frozen":   func(w *world, n *node) { w.withLock(func() { n.hung = activeFor(time.Hour) }) },
	} {
		withFailover(t, autoMode, func(w *world) {
			unfit(w, w.nodes[1])
			if result, _ := w.prepareShutdown(w.nodes[0]); result.Switchover == nil || result.Switchover.To != "db3" {
				t.Errorf("db2 is %s: %+v", name, result)
			}
		})
	}
}

func TestShutdownWithoutSwitchover(t *testing.T) {
	replicas := func(do func(*node)) func(*world) {
		return func(w *world) {
			for _, n := range w.nodes[1:] {
				do(n)
			}
		}
	}

	for reason, prevent := range map[string]func(*world){
		"paused by ann": func(w *world) { w.pauses = []model.Pause{{By: "ann"}} },
		"paused by bob": func(w *world) { w.pauses = []model.Pause{{Node: "db1", By: "bob"}} },
		"quorum":        replicas(func(n *node) { n.killSidecar(time.Minute) }),
		"db3":           replicas(func(n *node) { n.killServer(time.Minute) }),
		"rebuild lease": func(w *world) { w.rebuildLease = &model.LeaseInfo{Holder: "db3"} },
	} {
		withFailover(t, autoMode, func(w *world) {
			w.withLock(func() { prevent(w) })
			result, took := w.prepareShutdown(w.nodes[0])
			w.withLock(func() {
				if !strings.Contains(result.Reason, reason) || took > shutdownStatusTimeout || w.record.Node != "db1" {
					w.fail("%+v after %s, want the reason %q", result, took, reason)
				}
			})
		})
	}
}

func TestShutdownDuringABackup(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncAuto, arbiter: true}, func(w *world) {
		w.withLock(func() {
			w.rebuildLease = &model.LeaseInfo{Holder: "db2", Trigger: state.TriggerBackup}
			w.nodes[1].conditions = []state.Condition{{ID: state.Drilling}}
		})
		if result, _ := w.switchover(model.SwitchoverRequest{}); len(model.Failing(result.Guards)) == 0 {
			t.Errorf("an operator's switchover does not wait for the backup: %+v", result)
		}
		if result, _ := w.prepareShutdown(w.nodes[0]); result.Switchover == nil {
			t.Errorf("%+v", result)
		}
	})
}

func TestCancelledStopLeavesNoTrace(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		w.prepareShutdown(w.nodes[1])
		w.expectRecord(time.Second, "db3", 1, 1)
		w.expectRecord(3*ShutdownTimeout, "db2 db3", 2, 1)
		if result, err := w.switchover(model.SwitchoverRequest{To: "db2"}); result.WriteDowntimeSeconds == nil {
			t.Errorf("%+v, %v", result, err)
		}
	})
}

// TestShutdownOfAllNodes checks that one server ends up writable with every acknowledged row, however the stops and
// starts overlap.
func TestShutdownOfAllNodes(t *testing.T) {
	all := managedWorlds()
	for seed := range uint64(2 * *seeds) { //nolint:gosec // a small count
		opts := all[seed%uint64(len(all))]
		opts.seed = seed
		opts.autoSetWritable = true
		random := rand.New(rand.NewPCG(seed, 1))
		spread := []time.Duration{time.Millisecond, 200 * time.Millisecond, 2 * time.Second, 20 * time.Second}[random.IntN(4)]
		within := func(limit time.Duration) time.Duration { return time.Duration(random.Int64N(int64(limit))) }

		withFailover(t, opts, func(w *world) {
			var stops sync.WaitGroup
			for _, n := range w.allNodes() {
				delay, downtime := within(spread), time.Minute+within(spread)
				stops.Go(func() {
					time.Sleep(delay)
					w.shutDown(n, downtime)
				})
			}
			stops.Wait()
			time.Sleep(time.Minute)
			w.awaitHealthy()
			w.expectCommits(true)
		})
		if t.Failed() {
			t.Fatalf("seed %d, %+v", seed, opts)
		}
	}
}
