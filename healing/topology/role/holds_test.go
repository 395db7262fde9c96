package role

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// This file gives each simulated sidecar the real owner of the replication threads, and runs its other holders against
// failovers. The holders make the same calls to the owner as the real ones, but change no rows.

// heldThreads is the part of a node that concerns holds.
type heldThreads struct {
	holdRecords  threads.Records // in state_dir
	stateDirFull bool
	stopAt       rows     // the applier's UNTIL condition; nil if it has none
	repairedBy   *sidecar // the process that has begun a row repair, and not ended it
}

func (n *node) isRepairing() bool { return n.repairedBy != nil && n.repairedBy == n.sidecar }

// newThreadOwner returns the real owner of the replication threads. The caller holds the world's lock.
func (s *sidecar) newThreadOwner() *threads.Owner {
	return threads.New(threads.Options{
		Server:  s,
		Files:   &statedir.Dir{Logger: slog.New(slog.DiscardHandler), Disk: holdsDisk{s}},
		Primary: fakeConsensus{s}.Primary,
		CheckRefetch: func(context.Context) error {
			return s.sqlStep("asks its source", func() error {
				if s.source == nil || !s.source.isResponsive() || !s.source.sidecarReachable() || !s.source.rows.contains(s.received) {
					return errLost
				}
				return nil
			})
		},
		CheckReleased: func(ctx context.Context) error { return s.reconciler.CheckRelayLogReleased(ctx) },
		Logger:        slog.New(slog.DiscardHandler),
	})
}

// holdsDisk is a state_dir that has only threads.json, decoded in holdRecords.
type holdsDisk struct{ *sidecar }

func (s holdsDisk) Read(path string) ([]byte, error) {
	if path != statedir.ThreadsFile.In("") || len(s.holdRecords) == 0 {
		return nil, fs.ErrNotExist
	}
	data, err := json.MarshalIndent(s.holdRecords, "", "  ")
	return append(data, '\n'), err
}

func (s holdsDisk) Write(_ string, data []byte) (err error) {
	s.w.withLock(func() {
		if s.stateDirFull || s.wasKilled() {
			err = errLost
			return
		}
		s.holdRecords = nil
		if data != nil {
			err = json.Unmarshal(data, &s.holdRecords)
		}
	})
	return err
}

// apply applies the relay log, up to the UNTIL condition. MariaDB then stops its receiver too.
func (n *node) apply() {
	if n.stopAt == nil {
		n.rows = n.rows.with(n.received)
		return
	}

	n.rows = n.rows.with(n.received.without(n.received.without(n.stopAt)))
	if n.rows.contains(n.stopAt) {
		n.stopAt = nil
		n.applierStopped = true
		n.receiverStopped = n.receiverStopped || n.mariadb
	}
}

// rowsFromSource returns the rows that the source sends. A MariaDB source stops at the replica's UNTIL condition.
func (n *node) rowsFromSource() rows {
	if n.mariadb && n.stopAt != nil {
		return n.source.rows.without(n.source.rows.without(n.stopAt))
	}
	return n.source.rows
}

// startReceiver starts the receiver for any statement other than a source change. It fails the test if a failover needs
// the receiver to stay stopped.
func (n *node) startReceiver() {
	_, stoppedForFailover := n.holdRecords[threads.RoleChange]
	failingOver := n.knownRecord.Stage() == state.StageLeaseExpiring
	if stoppedForFailover && failingOver && n.source != nil && n.source.name == n.knownRecord.Node {
		n.w.fail("%s starts the receiver that the failover has stopped", n.name)
	}
	n.receiverStopped = false
	n.negotiated = n.semiSyncReplica
}

func (s *sidecar) StopApplier(context.Context) error {
	return s.simpleSQLStep("stops its applier", func() { s.stopAt, s.applierStopped = nil, true })
}

func (s *sidecar) ApplyUntil(ctx context.Context, _, position string, stall time.Duration) error {
	err := s.simpleSQLStep("stops its applier", func() {
		s.stopAt = nil
		s.applierStopped = true
		s.receiverStopped = s.receiverStopped || s.mariadb
	})
	if err == nil && ctx.Err() == nil {
		err = s.simpleSQLStep("replicates until a position", func() {
			if s.receiverStopped {
				s.beforeThreadStart()
				s.startReceiver()
			}
			s.stopAt = parseRows(position)
			s.applierStopped = false
		})
	}
	if err != nil {
		return err
	}

	return retry.Until(ctx, stall, time.Second, func() (stopped bool, err error) {
		if err := s.simpleSQLStep("waits for that position", func() { stopped = s.applierStopped }); stopped || err != nil {
			return true, err
		}
		return false, errors.New("no progress")
	})
}

// replaceRows is what a scan and a row repair do under their hold.
func (s *sidecar) replaceRows(ctx context.Context, hold *threads.Hold) error {
	for range 2 {
		var position string
		err := s.sqlStep("fetches rows", func() error {
			if s.source == nil || !s.source.acceptsWrites() {
				return errLost
			}
			position = s.source.rows.String()
			return nil
		})
		if err == nil {
			err = hold.ApplyUntil(ctx, "", position, 30*time.Second)
		}
		if err == nil {
			err = retry.Wait(ctx, 12*time.Second) // longer than a failover takes to begin
		}
		if err := errors.Join(err, hold.Resume(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// holderActions are what each holder does between taking its hold and releasing it.
var holderActions = map[threads.Holder]func(*sidecar, context.Context, *threads.Hold) error{
	threads.Scan: (*sidecar).replaceRows,

	threads.Repair: func(s *sidecar, ctx context.Context, hold *threads.Hold) error {
		s.w.withLock(func() { s.repairedBy = s })
		defer s.w.withLock(func() { s.repairedBy = nil })

		err := s.replaceRows(ctx, hold)
		if hold.Err() != nil {
			s.w.withLock(func() { s.w.fail("the repair on %s has lost its hold", s.name) })
		}

		// The repair ends by starting both threads and verifying replication.
		return errors.Join(err, hold.WillStop(threads.Both), hold.Resume(ctx), retry.Wait(ctx, 5*time.Second))
	},

	threads.Restart: func(s *sidecar, ctx context.Context, hold *threads.Hold) error {
		if err := errors.Join(hold.WillStop(threads.Both), hold.StopReceiver(ctx), retry.Wait(ctx, 8*time.Second)); err != nil {
			return err
		}
		return s.simpleSQLStep("restarts mysqld", func() {
			if s.rows.contains(s.received) && s.w.record.Node != s.name && !s.w.record.ChangeInProgress() {
				s.killServer(3 * time.Second)
			}
		})
	},

	threads.Donor: func(s *sidecar, ctx context.Context, hold *threads.Hold) error {
		if err := hold.WillStop(threads.Set{Applier: true}); err != nil {
			return err
		}
		stopApplier := func() { s.applierStopped = s.applierStopped || hold.Err() == nil } // a pre-empted tool is killed
		return errors.Join(s.simpleSQLStep("runs a backup tool", stopApplier), retry.Wait(ctx, time.Minute))
	},
}

// runHolder runs one holder on a replica, and reports whether its hold was pre-empted.
func (w *world) runHolder(n *node, holder threads.Holder) (preempted bool) {
	var s *sidecar
	w.withLock(func() { s = n.sidecar })
	if s == nil {
		return false
	}

	if holder == threads.Restart || n.mariadb && holder != threads.Donor {
		rejoin, err := s.reconciler.LeaveSemiSync(w.ctx)
		if err != nil {
			return false
		}
		defer rejoin()
	}

	if record := s.reconciler.record(); record.Node == n.name {
		return false
	}
	hold, err := s.threads.Take(holder)
	if err != nil {
		return false
	}
	defer hold.Close(w.ctx)

	ctx, cancel := hold.Bind(w.ctx)
	defer cancel(nil)
	_ = holderActions[holder](s, ctx, hold)
	return hold.Err() != nil
}

// awaitHealthyWithoutHolds is awaitHealthy, and also requires that every replication thread runs and that no hold is
// left.
func (w *world) awaitHealthyWithoutHolds() {
	w.awaitHealthy()
	time.Sleep(testFailoverAfter)
	w.withLock(func() {
		for _, n := range w.nodes {
			if len(n.holdRecords) > 0 || n.source != nil && (!n.isApplying() || !n.isReceiving() || n.stopAt != nil) {
				w.fail("%s is left with %+v and %+v", n.name, n.holdRecords, n.observation().Sources)
			}
		}
	})
}

// simulateHolder runs one seed. The primary fails while a holder works on db2. Before one of the next steps of db2's
// sidecar, that sidecar or its server crashes, or the step fails.
func simulateHolder(w *world, holder threads.Holder, seed uint64) (preempted bool) {
	random := rand.New(rand.NewPCG(seed, 6))
	db1, db2 := w.nodes[0], w.nodes[1]
	seconds := func(most int) time.Duration { return time.Duration(1+random.IntN(most)) * time.Second }
	faults := []injectedFault{
		{name: "db2 loses its sidecar", apply: func(*world, *node) { db2.killSidecar(seconds(12)) }},
		{name: "db2 loses its sidecar", apply: func(*world, *node) { db2.killSidecar(time.Second) }},
		{name: "is lost", lost: true},
		{name: "is not answered", unanswered: true},
	}
	if random.IntN(4) == 0 { // a lost relay log blocks most failovers
		faults = append(faults, injectedFault{name: "db2 loses its server", apply: func(*world, *node) { db2.killServer(seconds(5)) }})
	}

	w.withLock(func() {
		primaryFailsAt, steps := random.IntN(30), 0
		faultsAt := []int{random.IntN(60), random.IntN(120)}
		w.faultAtStep = func(n *node) injectedFault {
			if n != db2 || strings.HasPrefix(w.currentStep, "asks") || strings.HasPrefix(w.currentStep, "receives the reply") {
				return injectedFault{}
			}

			steps++
			switch steps - 1 {
			case primaryFailsAt:
				return nodeFaults(w, db1, 5*time.Second+seconds(60))[random.IntN(3)]
			case faultsAt[0], faultsAt[1]:
				return faults[random.IntN(len(faults))]
			}
			return injectedFault{}
		}
		db2.applierStalled = activeFor(seconds(3)) // so that its relay log matters
	})

	time.Sleep(time.Second / 2)
	preempted = w.runHolder(db2, holder)
	time.Sleep(3 * testFailoverAfter)
	w.awaitHealthyWithoutHolds()
	return preempted
}

// TestHoldsSimulation checks that no acknowledged write is lost, that no node is promoted or repointed during a repair,
// and that no hold outlives its purpose. `make model` runs thousands of seeds.
func TestHoldsSimulation(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	holders := []threads.Holder{threads.Repair, threads.Scan, threads.Restart, threads.Donor}
	settings := []worldOptions{{semiSync: true}, {mode: state.SemiSyncAuto}, {mode: state.SemiSyncAuto, arbiter: true}}
	var failovers, preemptions int

	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		holder := holders[seed%len(holders)]
		opts := settings[seed%len(settings)]
		opts.mariadb = seed/len(holders)%2 == 1
		opts.seed = uint64(seed)

		withFailover(t, opts, func(w *world) {
			if simulateHolder(w, holder, opts.seed) {
				preemptions++
			}
			w.withLock(func() { failovers += w.failovers })
			if w.t.Failed() {
				w.t.Logf("RESILVER_SEED=%d: %s, %+v", seed, holder, opts)
			}
		})
	}

	t.Logf("%d seeds: %d failovers, %d pre-emptions", *seeds, failovers, preemptions)
	if failovers < *seeds/10 || preemptions < *seeds/20 {
		t.Error("the simulation exercises too little")
	}
}

// The only replica is promoted in the usual time, although a holder has stopped a thread and state_dir is full.
func TestFailoverPreemptsHolds(t *testing.T) {
	for _, holder := range []threads.Holder{threads.Scan, threads.Donor, threads.Restart} {
		for _, mariadb := range []bool{false, true} {
			t.Run(fmt.Sprint(holder, " ", mariadb), func(t *testing.T) {
				withFailover(t, worldOptions{arbiter: true, mariadb: mariadb}, func(w *world) {
					db1, db2 := w.nodes[0], w.nodes[1]
					preempted := make(chan bool, 1)
					w.goroutines.Go(func() { preempted <- w.runHolder(db2, holder) })
					time.Sleep(time.Second)
					w.withLock(func() {
						db2.stateDirFull = true
						db1.killHost(time.Minute)
					})

					next, took := w.awaitWritable(db1, time.Minute)
					if !<-preempted || next != "db2" || took > testFailoverAfter+time.Second {
						w.withLock(func() { w.fail("%q is writable after %s", next, took) })
					}

					w.withLock(func() { db2.stateDirFull = false })
					w.awaitHealthyWithoutHolds()
				})
			})
		}
	}
}

// An earlier release recorded in role.json that it had stopped the threads.
func TestThreadsStoppedByAnEarlierReleaseAreRestarted(t *testing.T) {
	for text, bothStopped := range map[string]bool{`{"stopped": true, "applied": true}`: true, `{"reconnecting": true}`: false} {
		withFailover(t, worldOptions{}, func(w *world) {
			db2 := w.nodes[1]
			w.withLock(func() {
				db2.killSidecar(time.Second)
				db2.receiverStopped = true
				db2.replicationStopped = bothStopped
				if err := json.Unmarshal([]byte(text), &db2.savedState); err != nil {
					w.fail("%v", err)
				}
			})
			w.awaitHealthyWithoutHolds()
		})
	}
}

// Repoint takes the hold that package replication takes.
func (s *sidecar) Repoint(ctx context.Context, primary string, opts model.RepointOptions) error {
	err := s.threads.RunWithSeizedHold(ctx, threads.Repoint, func(context.Context) error { return s.changeSource(primary, opts) })
	if errors.Is(err, threads.ErrHeld) {
		return errors.Join(model.ErrCausePersists, err)
	}
	return err
}
