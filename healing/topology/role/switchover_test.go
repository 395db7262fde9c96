package role

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestSwitchoverSurvivesAFaultAtEachStep checks that two servers are never writable at once, that no writable server
// lacks an acknowledged row, and that the cluster recovers. The command may report a switchover only if one took place.
func TestSwitchoverSurvivesAFaultAtEachStep(t *testing.T) {
	testtier.Integration(t)
	for _, semiSync := range []bool{false, true} { // With semi-sync, every server also starts read-only.
		steps, runs, switched := 0, 0, 0
		withSwitchoverWorld(t, semiSync, semiSync, func(t *testing.T, w *world) {
			w.withLock(func() { w.faultAtStep = func(*node) injectedFault { steps++; return injectedFault{} } })
			if result, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil || result.WriteDowntimeSeconds == nil || len(result.Pending) > 0 {
				t.Fatalf("without a fault: %+v, %v", result, err)
			}
			w.withLock(func() {
				if problem := w.findProblem(); problem != "" {
					w.fail("when the command ends: %s", problem)
				}
			})
			w.awaitHealthy()
		})
		for at := range steps {
			for _, fault := range switchoverFaults() {
				withSwitchoverWorld(t, semiSync, semiSync, func(t *testing.T, w *world) {
					step := 0
					w.withLock(func() {
						w.faultAtStep = func(*node) injectedFault {
							step++
							if step-1 == at {
								return fault
							}
							return injectedFault{}
						}
					})
					result, err := w.switchover(model.SwitchoverRequest{To: "db2"})
					primary := w.awaitHealthy()
					runs++
					if primary == "db2" {
						switched++
					} else if result.WriteDowntimeSeconds != nil {
						w.withLock(func() { w.fail("the command reported a switchover that did not happen (%v)", err) })
					}
				})
				if t.Failed() {
					return
				}
			}
		}
		t.Logf("%d steps, %d runs, %d ended with the new primary", steps, runs, switched)
	}
}

// TestSwitchoversSurviveRandomFaults checks the simulation's invariants over many switchovers, with faults at random
// steps.
func TestSwitchoversSurviveRandomFaults(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	all, switched := switchoverFaults(), 0
	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		withSwitchoverWorld(t, seed%2 == 0, seed%4 < 2, func(t *testing.T, w *world) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			for range 10 {
				var to string
				w.withLock(func() {
					to = fmt.Sprint("db", 1+(slices.Index(w.nodes, w.nodeNamed(w.record.Node))+1+random.IntN(2))%3)
					w.faultAtStep = func(*node) injectedFault {
						if random.IntN(40) > 0 {
							return injectedFault{}
						}
						return all[random.IntN(len(all))]
					}
				})
				_, _ = w.switchover(model.SwitchoverRequest{To: to})
				time.Sleep(30 * time.Second)
				if w.awaitHealthy() == to {
					switched++
				}
			}
			if t.Failed() {
				t.Logf("RESILVER_SEED=%d", seed)
			}
		})
	}
	t.Logf("%d of %d switchovers succeeded", switched, 10**seeds)
	if switched < *seeds {
		t.Error("too few switchovers succeeded")
	}
}

// TestAbortedSwitchoverRestoresWritesWithoutQuorum isolates the old primary before it has proposed the candidate. Until
// that proposal it needs no other node to become writable again.
func TestAbortedSwitchoverRestoresWritesWithoutQuorum(t *testing.T) {
	withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			w.faultAtStep = func(*node) injectedFault {
				if !db1.writable {
					db1.peersCutUntil = time.Now().Add(time.Minute)
				}
				return injectedFault{}
			}
		})
		_, err := w.switchover(model.SwitchoverRequest{To: "db2"})
		w.withLock(func() {
			if err == nil || !db1.writable || !db1.runsEvent || w.record.Stage() != state.StageDemoting {
				w.fail("%v; writable %t, runs the event %t", err, db1.writable, db1.runsEvent)
			}
		})
		time.Sleep(10 * time.Second)
		if reason := (state.State{Conditions: w.reconcilerOf("db1").Conditions()}).WhyNot(state.Write); reason != "" {
			t.Errorf("load balancers are told: %s", reason)
		}
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestManualPromotionCancelsASwitchover has an operator promote and record db3 at each step of a switchover. No server
// that the switchover has made writable may stay writable.
func TestManualPromotionCancelsASwitchover(t *testing.T) {
	for at := range 60 {
		withSwitchoverWorld(t, false, true, func(t *testing.T, w *world) {
			step, db3 := 0, w.nodes[2]
			w.withLock(func() {
				w.faultAtStep = func(*node) injectedFault {
					step++
					if step > at && w.record.ChangeInProgress() && len(w.namesWhere(func(n *node) bool { return n.writable })) == 0 {
						w.skipInvariants = true
						db3.writable = true
						db3.source = nil
						w.record = &state.PrimaryRecord{Node: "db3", ServerUUID: modeltest.UUID("db3"), Epoch: w.record.Epoch + 1}
					}
					return injectedFault{}
				}
			})
			_, _ = w.switchover(model.SwitchoverRequest{To: "db2"})
			time.Sleep(10 * time.Second)
			w.withLock(func() {
				if writable := w.namesWhere(func(n *node) bool { return n.writable }); !slices.Equal(writable, []string{w.record.Node}) {
					w.fail("%v are writable", writable)
				}
			})
		})
	}
}

// TestCrashedOldPrimaryIsNotRepointed crashes the old primary during the switchover. It may lack rows, so it is left to
// the guards of the watchdog loop.
func TestCrashedOldPrimaryIsNotRepointed(t *testing.T) {
	withSwitchoverWorld(t, false, true, func(t *testing.T, w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			w.faultAtStep = func(*node) injectedFault {
				if w.record.Node == "db2" && !db1.mayHaveLostRows {
					db1.mayHaveLostRows = true
					db1.killServer(time.Second)
				}
				return injectedFault{}
			}
		})
		_, _ = w.switchover(model.SwitchoverRequest{To: "db2"})
		time.Sleep(time.Minute)
		w.withLock(func() {
			if db1.source != nil || !w.nodes[1].writable {
				w.fail("db1 was repointed, or db2 is not writable")
			}
		})
	})
}

// TestSwitchoverGuardsRefuseWithAFix also checks that a refused switchover changes nothing.
func TestSwitchoverGuardsRefuseWithAFix(t *testing.T) {
	withCondition := func(id state.ID) func(*world) {
		return func(w *world) { w.nodes[1].conditions = []state.Condition{{ID: id}} }
	}
	withSettings := func(change func(*model.PrimarySettings)) func(*world) {
		return func(w *world) { w.nodes[1].editSettings = change }
	}
	for name, c := range map[string]struct {
		prepare func(*world)
		guard   string
	}{
		"a rebuild":              {func(w *world) { w.rebuildLease = &model.LeaseInfo{Holder: "db3"} }, "lease"},
		"a read-only primary":    {func(w *world) { w.nodes[0].writable, w.nodes[0].readOnlyChanged = false, true }, "primary"},
		"a dead server":          {func(w *world) { w.nodes[1].killServer(time.Hour) }, "candidate"},
		"stopped replication":    {func(w *world) { w.nodes[1].replicationStopped = true }, "candidate"},
		"rows that differ":       {withCondition(state.RowsDiffer), "candidate"},
		"extra rows":             {withCondition(state.RowsExtra), "candidate"},
		"a table is missing":     {withCondition(state.ObjectsMissing), "candidate"},
		"a full disk":            {withCondition(state.DiskFull), "candidate"},
		"a backup lock":          {func(w *world) { w.nodes[1].lock = model.BackupLock }, "candidate"},
		"errant transactions":    {func(w *world) { w.nodes[1].rows = w.nodes[1].rows.with(rows{{"db2", 9000, 9001}}) }, "own-transactions"},
		"a newer release series": {func(w *world) { w.nodes[1].version = 100000 }, "series"},
		"a refused login":        {func(w *world) { w.nodes[2].prepareRepointErr = errors.New("refused") }, "followers"},
		"no semi-sync":           {withSettings(func(d *model.PrimarySettings) { d.HasSemiSyncSource = false }), "semi-sync"},
		"no scheduler":           {withSettings(func(d *model.PrimarySettings) { d.Scheduler = false }), "events"},
		"a missing privilege":    {withSettings(func(d *model.PrimarySettings) { d.MissingGrant = "GRANT EVENT" }), "events"},
	} {
		t.Run(name, func(t *testing.T) {
			withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
				w.withLock(func() { c.prepare(w) })
				result, err := w.switchover(model.SwitchoverRequest{To: "db2"})
				failing := model.Failing(result.Guards)
				if err != nil || len(failing) != 1 || failing[0].ID != c.guard || failing[0].Hint == "" {
					t.Fatalf("%+v, %v", failing, err)
				}
				result, _ = w.switchover(model.SwitchoverRequest{To: "db2", DryRun: true, Override: OverridableGuards()})
				if passes := len(model.Failing(result.Guards)) == 0; passes != slices.Contains(OverridableGuards(), c.guard) {
					t.Errorf("overridden: %+v", result.Guards)
				}
				w.withLock(func() {
					if w.record.Epoch != 1 || slices.Contains(w.trace, "db1 sets read_only") {
						w.fail("the refused switchover has changed something")
					}
				})
			})
		})
	}
}

// TestSwitchoverChoosesAnEligibleReplica also checks that an unavailable node is repointed when it returns, and that a
// replication chain which is set up afterwards is left alone.
func TestSwitchoverChoosesAnEligibleReplica(t *testing.T) {
	withSwitchoverWorld(t, false, false, func(t *testing.T, w *world) {
		db1, db2 := w.nodes[0], w.nodes[1]
		w.withLock(func() { db2.killSidecar(time.Minute) })
		result, err := w.switchover(model.SwitchoverRequest{})
		if err != nil || result.To != "db3" || len(result.Ineligible) != 1 || !strings.HasPrefix(strings.Join(result.Pending, ""), "db2") {
			t.Fatalf("%+v, %v", result, err)
		}
		w.awaitHealthy()
		w.withLock(func() {
			db2.source = db1
			db2.killSidecar(time.Second)
		})
		time.Sleep(time.Minute)
		w.withLock(func() {
			if db2.source != db1 {
				w.fail("db2 no longer replicates from db1")
			}
		})
	})
}

func TestPrimaryStartedReadOnlyBecomesWritableOnlyIfSafe(t *testing.T) {
	isolate := func(w *world) { w.nodes[0].peersCutUntil = time.Now().Add(time.Hour) }
	for name, c := range map[string]struct {
		prepare       func(*world)
		waits         state.ID
		automatically bool // the sidecar makes the server writable
		byOperator    bool // `resilver open --no-majority` makes it writable
	}{
		"confirmed": {func(*world) {}, "", true, true},
		"no quorum": {isolate, state.AwaitingQuorum, false, true},
		"no record yet": {func(w *world) {
			isolate(w)
			w.record = nil
			w.nodes[0].knownRecord = nil
			w.nodes[1].knownRecord = nil
			w.nodes[2].knownRecord = nil
		}, "", true, true},
		"another node is recorded": {func(w *world) {
			w.record = &state.PrimaryRecord{Node: "db2", ServerUUID: modeltest.UUID("db2"), Epoch: 2}
		}, "", false, false},
		"another server UUID is recorded": {func(w *world) { w.record = &state.PrimaryRecord{Node: "db1", ServerUUID: "old", Epoch: 2} }, "", false, true},
		"set read-only manually":          {func(w *world) { w.nodes[0].writable, w.nodes[0].readOnlyChanged = false, true }, "", false, true},
		"another node was promoted manually": {func(w *world) {
			w.schedule(4*time.Second, func() {
				n := w.nodes[1]
				n.rows = w.nodes[0].rows
				n.source = nil
				n.writable = true
				n.readOnlyChanged = true
			})
		}, state.KeptReadOnly, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			withSwitchoverWorld(t, false, true, func(t *testing.T, w *world) {
				db1 := w.nodes[0]
				w.withLock(func() { c.prepare(w) })
				time.Sleep(3 * time.Second)
				w.withLock(func() {
					db1.killSidecar(time.Second)
					db1.killServer(5 * time.Second)
				})
				time.Sleep(time.Minute)
				writable, reconciler := false, w.reconcilerOf("db1")
				w.withLock(func() { writable = db1.writable })
				if waits := (state.State{Conditions: reconciler.Conditions()}); writable != c.automatically || waits.Has(c.waits) != (c.waits != "") {
					t.Errorf("writable %t, waits for %+v", writable, waits.Conditions)
				}
				if c.waits == state.AwaitingQuorum && reconciler.SetWritable(t.Context(), false) == nil {
					t.Error("db1 was made writable without a quorum and without --no-majority")
				}
				err := reconciler.SetWritable(t.Context(), true)
				w.withLock(func() { writable = db1.writable })
				if writable != c.byOperator || (err == nil) != writable {
					t.Errorf("on operator command: writable %t, %v", writable, err)
				}
			})
		})
	}
}
