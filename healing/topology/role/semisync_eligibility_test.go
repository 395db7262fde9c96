package role

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/state"
)

// unfitReplica holds the faults that keep a replica from applying.
type unfitReplica struct {
	lockWait faultPeriod
	// relayDiskFull blocks the receiver, which keeps its connection and cannot be stopped. MariaDB's probes hang.
	relayDiskFull    bool
	dumpThreadKilled bool // while the disk was full
}

func (n *node) hasDumpThread() bool {
	return n.isReceiving() || n.relayDiskFull && !n.dumpThreadKilled && !n.down && !n.receiverStopped
}

// checkMayDiscard fails if a change of semi-sync discards acknowledged commits that no other replica has received.
func (n *node) checkMayDiscard() {
	record := n.w.record
	_, changesSemiSync := n.holdRecords[threads.SemiSync]
	if !changesSemiSync || !record.SemiSync.Protected() {
		return
	}
	if n.acknowledgedAt.Before(n.startedAt) && !record.SemiSync.ReliesOnRelayLog(n.name) {
		// A restart has already lost what it acknowledged, and the record says so. It must reconnect to acknowledge again.
		return
	}

	unapplied := parseRows(state.WrittenOn(n.received.without(n.rows).String(), record.ServerUUID))
	last := min(unapplied.last(), n.w.nodeNamed(record.Node).lastCommit)
	others := n.w.namesWhere(func(other *node) bool { return other != n && other.lastReceived[record.Node] >= last })
	if len(unapplied) > 0 && last >= unapplied[0].from && len(others) == 0 {
		n.w.fail("%s discards the only other copy of row %d", n.name, last)
	}
}

func (s *sidecar) ApplierWaitsForLock(context.Context) (waits bool, err error) {
	s.w.withLock(func() { waits = s.lockWait.active() })
	return waits, nil
}

func (s *sidecar) DisableSemiSyncReplica(ctx context.Context) error {
	return s.SetSemiSyncReplica(ctx, false)
}

func (s *sidecar) DisconnectReplica(_ context.Context, address string) error {
	return s.simpleSQLStep("disconnects "+address, func() {
		replica := s.w.nodeNamed(address)
		replica.dumpThreadKilled = replica.relayDiskFull
		if !replica.relayDiskFull {
			replica.negotiated = replica.semiSyncReplica
		}
	})
}

// applierFaults each keep a replica from applying for a while.
var applierFaults = map[string]func(*node, time.Duration){
	"blocked": func(n *node, d time.Duration) { n.lockWait = activeFor(d) },
	"stopped": func(n *node, d time.Duration) {
		n.applierStopped = true
		n.w.schedule(d, func() { n.applierStopped = false })
	},
	"disk full": func(n *node, d time.Duration) {
		n.relayDiskFull = true
		n.w.schedule(d, func() {
			if n.dumpThreadKilled {
				n.negotiated = n.semiSyncReplica
			}
			n.relayDiskFull = false
			n.dumpThreadKilled = false
		})
	},
}

// withUnfitReplica runs a test on both engines and in both modes, once db2 has left because of a fault.
func withUnfitReplica(t *testing.T, fault string, test func(w *world)) {
	for _, opts := range managedWorlds() {
		if opts.nodes != 3 || opts.arbiter {
			continue
		}
		t.Run(fmt.Sprint(fault, " ", opts.mode, " ", opts.mariadb), func(t *testing.T) {
			withFailover(t, opts, func(w *world) {
				w.withLock(func() { applierFaults[fault](w.nodes[1], 3*time.Minute) })
				w.expectRecord(applierGrace+12*time.Second, "db3", 1, 1)
				test(w)
			})
		})
	}
}

func TestUnfitReplicaDoesNotBlockFailover(t *testing.T) {
	for fault := range applierFaults {
		withUnfitReplica(t, fault, func(w *world) {
			w.withLock(func() { w.cutLink(w.nodes[0], w.nodes[2], 3*time.Second) })
			time.Sleep(2 * time.Second)
			w.expectFailover(true)

			if fault != "disk full" {
				w.expectRecord(testFailoverAfter, "db2", 1, 1)
				w.expectCommits(true)
			}
		})
	}
}

func TestUnfitReplicaReturnsAfterRecovery(t *testing.T) {
	for fault := range applierFaults {
		withUnfitReplica(t, fault, func(w *world) {
			w.withLock(func() { w.nodes[1].killSidecar(time.Second) })
			w.expectRecord(testFailoverAfter, "db3", 1, 1)
			w.expectRecord(3*time.Minute, "db2 db3", 2, 1)
			w.awaitHealthyWithoutHolds()
		})
	}
}

func TestUnfitReplicaIsTheLastResort(t *testing.T) {
	for _, fault := range []string{"blocked", "stopped"} {
		withUnfitReplica(t, fault, func(w *world) {
			db3 := w.nodes[2]
			w.withLock(func() { db3.killServer(testFailoverAfter) })
			w.expectRecord(4*time.Second, "db2", 1, 1)
			w.expectCommits(true)
			w.expectRecord(2*testFailoverAfter, "db3", 1, 1)

			w.withLock(func() { db3.killHost(2 * testFailoverAfter) })
			w.expectRecord(testFailoverAfter-2*time.Second, "db2 db3", 2, 1)
			w.expectCommits(true)
			w.expectRecord(time.Minute, "db3", 1, 1)

			w.withLock(func() {
				if w.degraded > 0 || w.nodes[1].isApplying() {
					w.fail("writes were unprotected %d times, or db2 applies again", w.degraded)
				}
			})
		})
	}
}

func TestOnlyALastingLockWaitMakesAReplicaLeave(t *testing.T) {
	withFailover(t, autoMode, func(w *world) {
		w.withLock(func() { w.nodes[1].applierStalled = activeFor(2 * time.Minute) }) // like a long DDL statement
		w.expectRecord(2*time.Minute-time.Second, "db2 db3", 2, 1)

		w.withLock(func() { w.nodes[1].lockWait = activeFor(applierGrace - time.Second) })
		time.Sleep(applierGrace / 2)
		readiness, err := w.reconcilerOf("db1").Readiness(w.ctx)
		if err != nil || !strings.Contains(readiness.Reason, "had reached only db2") {
			t.Errorf("the forecast is %+v, %v", readiness, err)
		}

		time.Sleep(time.Minute)
		w.withLock(func() {
			if w.removals > 0 {
				w.fail("a replica was removed")
			}
		})
	})
}

// The only replica restarts with a stopped applier, and has to discard its new relay log to acknowledge again.
func TestRefetchingReplicaBlocksFailover(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncAuto, mariadb: true, arbiter: true}, func(w *world) {
		db1, db2 := w.nodes[0], w.nodes[1]
		w.withLock(func() { applierFaults["stopped"](db2, 20*time.Second) })
		time.Sleep(5 * time.Second)
		w.withLock(func() {
			db2.killServer(2 * time.Second)
			w.beforeProposal = func(current, _ *state.PrimaryRecord) {
				if !current.SemiSync.ReliesOnRelayLog("db2") {
					w.beforeProposal = nil
					db1.partitioned = activeFor(2 * time.Minute)
				}
			}
		})

		time.Sleep(time.Minute)
		w.withLock(func() {
			if !db1.partitioned.active() || w.failovers > 0 {
				w.fail("%d failovers with the record %+v", w.failovers, w.record.SemiSync)
			}
		})
		w.awaitHealthy()
	})
}

// db3 falls behind just as db2 is told to leave, so that only db2 has the last acknowledged commits.
func TestLeavingKeepsTheOnlyCopy(t *testing.T) {
	withFailover(t, worldOptions{mode: state.SemiSyncStrict, mariadb: true}, func(w *world) {
		db2, db3 := w.nodes[1], w.nodes[2]
		w.withLock(func() {
			db2.applierStopped = true
			w.beforeProposal = func(_, _ *state.PrimaryRecord) {
				db3.receiverStalledUntil = time.Now().Add(time.Minute)
				w.beforeProposal = nil
			}
		})

		w.expectRecord(time.Minute, "db3", 2, 1)
		if err := w.heal(db2, time.Second); !errors.Is(err, threads.ErrRelayLog) {
			t.Errorf("healing: %v", err)
		}
		var owner *threads.Owner
		w.withLock(func() { owner = db2.sidecar.threads })
		if err := owner.Adopt(threads.Repair, threads.Set{Receiver: true}).Release(w.ctx); !errors.Is(err, threads.ErrRelayLog) {
			t.Errorf("another holder starts a thread: %v", err)
		}

		w.withLock(func() {
			if !db2.receiverStopped || !db2.received.contains(w.acknowledged) || db3.received.contains(w.acknowledged) {
				w.fail("db2 should have stopped its receiver, and hold the only other copy")
			}
			db2.killSidecar(time.Second)
		})

		w.expectRecord(2*time.Minute, "db3", 1, 1)
		w.withLock(func() {
			if !db2.isReceiving() || db2.negotiated || !db2.applierStopped {
				w.fail("db2 is left with %+v", db2.observation())
			}
		})
	})
}

// simulateUnfitReplica runs one seed. A replica cannot apply, and while it leaves, the others and the primary fail.
func simulateUnfitReplica(w *world, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 7))
	pace := rand.New(rand.NewPCG(seed, 8))
	upTo := func(seconds int) time.Duration { return time.Duration(1+pace.IntN(1000*seconds)) * time.Millisecond }
	fault := slices.Sorted(maps.Keys(applierFaults))[pace.IntN(len(applierFaults))]

	w.withLock(func() { applierFaults[fault](w.nodes[1], applierGrace+upTo(70)) })
	if fault != "disk full" {
		time.Sleep(applierGrace)
	}
	w.withLock(func() { w.faultAtStep = randomFaults(w, random) })
	time.Sleep(upTo(15))

	w.withLock(func() {
		for _, n := range w.nodes[2:] {
			all := nodeFaults(w, n, upTo(20))
			all[pace.IntN(len(all))].apply(w, nil)
		}
	})
	time.Sleep(upTo(20))

	w.withLock(func() { primaryFailure(w, random).apply(w, nil) })
	time.Sleep(2 * testFailoverAfter)
	w.awaitHealthyWithoutHolds()
}

// TestUnfitReplicaSimulation checks that no acknowledged write is lost, that no relay log with the only other copy is
// discarded, and that full protection returns. `make model` runs thousands of seeds.
func TestUnfitReplicaSimulation(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	settings := managedWorlds()
	var failovers, removals int

	for seed := first; seed < first+*seeds/2 && !t.Failed(); seed++ {
		opts := settings[seed%len(settings)]
		opts.seed = uint64(seed)
		withFailover(t, opts, func(w *world) {
			simulateUnfitReplica(w, opts.seed)
			w.withLock(func() {
				failovers += w.failovers
				removals += w.removals
			})
			if w.t.Failed() {
				w.t.Logf("RESILVER_SEED=%d: %+v", seed, opts)
			}
		})
	}

	t.Logf("%d seeds: %d failovers, %d removals", *seeds/2, failovers, removals)
	if failovers < *seeds/20 || removals < *seeds/20 {
		t.Error("the simulation exercises too little")
	}
}
