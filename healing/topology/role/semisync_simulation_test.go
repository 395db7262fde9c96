package role

import (
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// managedWorlds returns the options for both modes on three and five nodes of both engines, and for auto mode with an
// arbiter as one of the nodes.
func managedWorlds() (all []worldOptions) {
	for _, mariadb := range []bool{false, true} {
		for _, nodes := range []int{3, 5} {
			for _, mode := range []state.SemiSyncMode{state.SemiSyncAuto, state.SemiSyncStrict} {
				all = append(all, worldOptions{mode: mode, nodes: nodes, mariadb: mariadb})
			}
			all = append(all, worldOptions{mode: state.SemiSyncAuto, nodes: nodes, mariadb: mariadb, arbiter: true})
		}
	}
	return all
}

// randomFaults returns a world.faultAtStep that strikes before any statement, proposal or message of any sidecar.
func randomFaults(w *world, random *rand.Rand) func(*node) injectedFault {
	anyNode := func() *node { return w.allNodes()[random.IntN(len(w.allNodes()))] }
	anyDuration := func() time.Duration { return time.Duration(1+random.IntN(30)) * time.Second }

	var epoch uint64
	stepsSinceChange := 0
	return func(*node) injectedFault {
		stepsSinceChange++
		if w.record.Epoch != epoch {
			epoch = w.record.Epoch
			stepsSinceChange = 0
		}

		// Most steps are idle polling, so faults concentrate on the changes.
		odds := 3000
		if strings.Contains(w.currentStep, "proposes") || strings.Contains(w.currentStep, "sets its") {
			odds = 40
		} else if stepsSinceChange < 60 {
			odds = 600
		}

		switch dice := random.IntN(odds); {
		case dice < 4:
			return switchoverFaults()[dice]
		case dice == 4:
			return primaryFailure(w, random)
		case dice < 7:
			all := nodeFaults(w, anyNode(), anyDuration())
			return all[random.IntN(len(all))]
		case dice == 7 && w.arbiter != nil:
			a, b, duration := anyNode(), anyNode(), anyDuration()
			return injectedFault{name: "link " + a.name + "-" + b.name + " is cut", apply: func(*world, *node) { w.cutLink(a, b, duration) }}
		}
		return injectedFault{}
	}
}

// primaryFailure returns a random fault that makes the recorded primary unavailable for 25 s.
func primaryFailure(w *world, random *rand.Rand) injectedFault {
	return nodeFaults(w, w.nodeNamed(w.record.Node), 25*time.Second)[random.IntN(7)]
}

// simulateManaged runs one seed. Replicas fail or are repaired, so that the record keeps changing, and then the primary
// fails. Random faults strike throughout.
func simulateManaged(w *world, seed uint64) {
	// random is used under the world's lock, and pace by this goroutine.
	random := rand.New(rand.NewPCG(seed, 3))
	pace := rand.New(rand.NewPCG(seed, 4))
	anyDuration := func() time.Duration { return time.Duration(1+random.IntN(30)) * time.Second }
	chooseFault := randomFaults(w, random)

	for range 2 {
		w.withLock(func() { w.faultAtStep = chooseFault })

		for _, n := range w.nodes {
			w.withLock(func() {
				duration := anyDuration()
				all := nodeFaults(w, n, duration)
				switch dice := random.IntN(8); {
				case n.name == w.record.Node && dice < 2:
					w.goroutines.Go(func() { _, _ = w.switchover(model.SwitchoverRequest{}) })
				case n.name == w.record.Node:
				case dice < 3:
					w.applyFault(all[0]) // its mysqld dies
				case dice < 5:
					w.goroutines.Go(func() { _ = w.heal(n, duration) })
				case dice < 7:
					w.applyFault(all[random.IntN(len(all))])
				}
			})
			time.Sleep(time.Duration(pace.IntN(1500)) * time.Millisecond)
		}

		time.Sleep(time.Duration(pace.IntN(25000)) * time.Millisecond)
		w.withLock(func() { w.applyFault(primaryFailure(w, random)) })
		time.Sleep(2 * testFailoverAfter)
		w.awaitHealthy()
	}
}

// TestManagedSemiSyncSimulation checks that no acknowledged write is lost and that full protection returns.
// `make model` runs thousands of seeds.
func TestManagedSemiSyncSimulation(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	settings := managedWorlds()
	var failovers, degraded, removals int

	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		opts := settings[seed%len(settings)]
		opts.seed = uint64(seed)
		withFailover(t, opts, func(w *world) {
			simulateManaged(w, opts.seed)
			w.withLock(func() {
				failovers += w.failovers
				degraded += w.degraded
				removals += w.removals
			})
			if w.t.Failed() {
				w.t.Logf("RESILVER_SEED=%d: %+v", seed, opts)
			}
		})
	}

	t.Logf("%d seeds: %d failovers, %d suspensions, %d removals", *seeds, failovers, degraded, removals)
	if failovers < *seeds/10 || removals < *seeds/10 {
		t.Error("the simulation exercises too little")
	}
}

// swappedOrders each reverse one rule of the protocol, by acting just before the proposal that should come first or by
// recording a result before the servers have changed.
var swappedOrders = map[string]func(w *world, current, next *state.ManagedSemiSync){
	"the server lowers its count before the record": func(w *world, current, next *state.ManagedSemiSync) {
		if next.WaitFor < current.WaitFor {
			w.nodeNamed(w.record.Node).setWaitCount(next.WaitFor)
		}
	},
	"the record raises the guarantee before the server": func(_ *world, current, next *state.ManagedSemiSync) {
		if next.WaitFor > current.WaitFor {
			next.Guaranteed = next.WaitFor
		}
	},
	"a replica acknowledges before it is recorded": func(w *world, current, next *state.ManagedSemiSync) {
		for _, name := range next.Active() {
			if current.Find(name) == nil {
				w.nodeNamed(name).semiSyncReplica = true
				w.nodeNamed(name).negotiated = true
			}
		}
	},
	"a replica is removed before it is off": func(_ *world, _, next *state.ManagedSemiSync) {
		next.Acknowledgers = slices.DeleteFunc(next.Acknowledgers, func(a state.Acknowledger) bool { return a.Leaving })
	},
}

// TestSimulationDetectsSwappedOrder shows that the simulation is able to fail.
func TestSimulationDetectsSwappedOrder(t *testing.T) {
	for name, swap := range swappedOrders {
		violation := ""
		for seed := uint64(0); seed < 50 && violation == ""; seed++ {
			withFailover(t, worldOptions{mode: state.SemiSyncAuto, seed: seed}, func(w *world) {
				w.withLock(func() {
					w.violation = &violation
					w.beforeProposal = func(current, next *state.PrimaryRecord) {
						if !current.ChangeInProgress() && !next.ChangeInProgress() && next.SemiSync != current.SemiSync {
							swap(w, current.SemiSync, next.SemiSync)
						}
					}
				})
				simulateManaged(w, seed)
			})
		}

		t.Logf("%s: %s", name, violation)
		if violation == "" {
			t.Errorf("no seed fails if %s", name)
		}
	}
}

// TestSwappedOrderLosesWrites kills the primary between the two steps of lowering the count. In the right order the
// failover is lossless. In the wrong order it promotes a replica without the acknowledged rows.
func TestSwappedOrderLosesWrites(t *testing.T) {
	for _, swapped := range []bool{false, true} {
		withFailover(t, worldOptions{mode: state.SemiSyncAuto}, func(w *world) {
			violation := ""
			db1 := w.nodes[0]
			w.withLock(func() {
				w.violation = &violation
				w.onlyClientView = true
				for _, n := range w.nodes[1:] {
					n.receiverStalledUntil = time.Now().Add(15 * time.Second)
				}
				w.beforeProposal = func(current, next *state.PrimaryRecord) {
					if current.ChangeInProgress() || next.SemiSync.WaitFor > 0 {
						return
					}
					if swapped {
						db1.setWaitCount(0)
					}
					db1.killHost(time.Hour)
				}
			})

			promoted, _ := w.awaitWritable(db1, time.Minute)
			w.withLock(func() {
				if promoted == "" || strings.Contains(violation, "lacks acknowledged rows") != swapped {
					t.Errorf("swapped %t: %q was promoted, and the violation is %q", swapped, promoted, violation)
				}
			})
		})
	}
}
