package role

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var seeds = flag.Int("role.seeds", 20, "how many runs of the tests amid mishaps")

// switchoverFaults are all that go wrong.
func switchoverFaults() []injectedFault {
	all := []injectedFault{
		{name: "pauses", pause: 20 * time.Second}, {name: "is lost", lost: true}, {name: "is not answered", unanswered: true}, {name: "comes late", late: true},
		{name: "all are cut off", apply: func(w *world, _ *node) {
			for _, n := range w.nodes {
				n.peersCutUntil = time.Now().Add(20 * time.Second)
			}
		}},
	}
	for i := range 3 {
		of := func(what string, do func(*node)) injectedFault {
			return injectedFault{name: fmt.Sprintf("db%d %s", i+1, what), apply: func(w *world, _ *node) { do(w.nodes[i]) }}
		}
		all = append(all,
			of("loses its sidecar", func(n *node) { n.killSidecar(3 * time.Second) }),
			of("loses its server", func(n *node) { n.killServer(3 * time.Second) }),
			of("is rebooted", func(n *node) { n.killSidecar(15 * time.Second); n.killServer(5 * time.Second) }),
			of("is cut off", func(n *node) {
				n.peersCutUntil = time.Now().Add(20 * time.Second)
				n.receiverStalledUntil = n.peersCutUntil
			}))
	}
	return all
}

// withSwitchoverWorld runs a test by the clock of its own world.
func withSwitchoverWorld(t *testing.T, semiSync, opens bool, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, worldOptions{semiSync: semiSync, autoSetWritable: opens})) })
}

// TestSwitchoverSurvivesAFaultAtEachStep: never are two servers open, or one that lacks an acknowledged
// row, and the cluster is whole afterwards. The command says that it has switched only where it has.
func TestSwitchoverSurvivesAFaultAtEachStep(t *testing.T) {
	testtier.Integration(t)
	for _, newer := range []bool{false, true} { // with semi-sync, and every server starts closed
		steps, runs, switched := 0, 0, 0
		withSwitchoverWorld(t, newer, newer, func(t *testing.T, w *world) {
			w.withLock(func() { w.faultAtStep = func(*node) injectedFault { steps++; return injectedFault{} } })
			if out, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil || out.WriteDowntimeSeconds == nil || len(out.Pending) > 0 {
				t.Fatalf("without a mishap: %+v, %v", out, err)
			}
			w.withLock(func() {
				if amiss := w.findProblem(); amiss != "" {
					w.fail("when the command ends: %s", amiss)
				}
			})
			w.awaitHealthy()
		})
		for at := range steps {
			for _, m := range switchoverFaults() {
				withSwitchoverWorld(t, newer, newer, func(t *testing.T, w *world) {
					step := 0
					w.withLock(func() {
						w.faultAtStep = func(*node) injectedFault {
							if step++; step-1 == at {
								return m
							}
							return injectedFault{}
						}
					})
					out, err := w.switchover(model.SwitchoverRequest{To: "db2"})
					primary := w.awaitHealthy()
					if runs++; primary == "db2" {
						switched++
					} else if out.WriteDowntimeSeconds != nil {
						w.withLock(func() { w.fail("it has said that it has switched (%v)", err) })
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

// TestSwitchoversSurviveRandomFaults is the same with many of both, at any time.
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
	if t.Logf("%d of %d switches went through", switched, 10**seeds); switched < *seeds {
		t.Error("too few")
	}
}

// TestAbortedSwitchoverRestoresWritesWithoutQuorum: before the next one is proposed nobody has to be asked.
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
				w.fail("%v; open %t, runs the event %t", err, db1.writable, db1.runsEvent)
			}
		})
		time.Sleep(10 * time.Second)
		if no := (state.State{Conditions: w.reconcilerOf("db1").Conditions()}).WhyNot(state.Write); no != "" {
			t.Errorf("load balancers are told: %s", no)
		}
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestManualPromotionCancelsASwitchover: at whichever step he promotes a server and names it, no other stays open
// that the switch has opened.
func TestManualPromotionCancelsASwitchover(t *testing.T) {
	for at := range 60 {
		withSwitchoverWorld(t, false, true, func(t *testing.T, w *world) {
			step, db3 := 0, w.nodes[2]
			w.withLock(func() {
				w.faultAtStep = func(*node) injectedFault {
					if step++; step > at && w.record.ChangeInProgress() && len(w.namesWhere(func(n *node) bool { return n.writable })) == 0 {
						w.skipInvariants, db3.writable, db3.source = true, true, nil
						w.record = &state.PrimaryRecord{Node: "db3", ServerUUID: modeltest.UUID("db3"), Epoch: w.record.Epoch + 1}
					}
					return injectedFault{}
				}
			})
			_, _ = w.switchover(model.SwitchoverRequest{To: "db2"})
			time.Sleep(10 * time.Second)
			w.withLock(func() {
				if open := w.namesWhere(func(n *node) bool { return n.writable }); !slices.Equal(open, []string{w.record.Node}) {
					w.fail("%v are open", open)
				}
			})
		})
	}
}

// TestCrashedOldPrimaryIsNotRepointed, as it has crashed in the switch, is left to the loop's guards.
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
				w.fail("db1 follows, or db2 is not open")
			}
		})
	})
}

// TestSwitchoverGuardsRefuseWithAFix: each refuses with a cure, and nothing is changed then.
func TestSwitchoverGuardsRefuseWithAFix(t *testing.T) {
	is := func(id state.ID) func(*world) {
		return func(w *world) { w.nodes[1].conditions = []state.Condition{{ID: id}} }
	}
	duties := func(change func(*model.PrimarySettings)) func(*world) {
		return func(w *world) { w.nodes[1].editSettings = change }
	}
	for name, c := range map[string]struct {
		bring func(*world)
		guard string
	}{
		"a rebuild":            {func(w *world) { w.rebuildLease = &model.LeaseInfo{Holder: "db3"} }, "lease"},
		"a closed primary":     {func(w *world) { w.nodes[0].writable, w.nodes[0].readOnlyChanged = false, true }, "primary"},
		"a dead server":        {func(w *world) { w.nodes[1].killServer(time.Hour) }, "candidate"},
		"stopped replication":  {func(w *world) { w.nodes[1].replicationStopped = true }, "candidate"},
		"rows that differ":     {is(state.RowsDiffer), "candidate"},
		"rows too many":        {is(state.RowsExtra), "candidate"},
		"a table is missing":   {is(state.ObjectsMissing), "candidate"},
		"a full disk":          {is(state.DiskFull), "candidate"},
		"a backup lock":        {func(w *world) { w.nodes[1].lock = model.BackupLock }, "candidate"},
		"its own transactions": {func(w *world) { w.nodes[1].rows = w.nodes[1].rows.with(rows{{"db2", 9000, 9001}}) }, "own-transactions"},
		"a newer series":       {func(w *world) { w.nodes[1].version = 100000 }, "series"},
		"a refused login":      {func(w *world) { w.nodes[2].prepareRepointErr = errors.New("refused") }, "followers"},
		"no semi-sync":         {duties(func(d *model.PrimarySettings) { d.HasSemiSyncSource = false }), "semi-sync"},
		"no scheduler":         {duties(func(d *model.PrimarySettings) { d.Scheduler = false }), "events"},
		"no right":             {duties(func(d *model.PrimarySettings) { d.MissingGrant = "GRANT EVENT" }), "events"},
	} {
		t.Run(name, func(t *testing.T) {
			withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
				w.withLock(func() { c.bring(w) })
				out, err := w.switchover(model.SwitchoverRequest{To: "db2"})
				failing := model.Failing(out.Guards)
				if err != nil || len(failing) != 1 || failing[0].ID != c.guard || failing[0].Hint == "" {
					t.Fatalf("%+v, %v", failing, err)
				}
				out, _ = w.switchover(model.SwitchoverRequest{To: "db2", DryRun: true, Override: OverridableGuards()})
				if passes := len(model.Failing(out.Guards)) == 0; passes != slices.Contains(OverridableGuards(), c.guard) {
					t.Errorf("overridden: %+v", out.Guards)
				}
				w.withLock(func() {
					if w.record.Epoch != 1 || slices.Contains(w.trace, "db1 closes") {
						w.fail("something was done")
					}
				})
			})
		})
	}
}

// TestSwitchoverChoosesAnEligibleReplica, and goes on without a node that is away, which follows once it is back.
// A chain that is made afterwards stays.
func TestSwitchoverChoosesAnEligibleReplica(t *testing.T) {
	withSwitchoverWorld(t, false, false, func(t *testing.T, w *world) {
		db1, db2 := w.nodes[0], w.nodes[1]
		w.withLock(func() { db2.killSidecar(time.Minute) })
		out, err := w.switchover(model.SwitchoverRequest{})
		if err != nil || out.To != "db3" || len(out.Ineligible) != 1 || !strings.HasPrefix(strings.Join(out.Pending, ""), "db2") {
			t.Fatalf("%+v, %v", out, err)
		}
		w.awaitHealthy()
		w.withLock(func() { db2.source = db1; db2.killSidecar(time.Second) })
		time.Sleep(time.Minute)
		w.withLock(func() {
			if db2.source != db1 {
				w.fail("the chain is gone")
			}
		})
	})
}

// TestPrimaryStartedReadOnlyBecomesWritableOnlyIfSafe.
func TestPrimaryStartedReadOnlyBecomesWritableOnlyIfSafe(t *testing.T) {
	alone := func(w *world) { w.nodes[0].peersCutUntil = time.Now().Add(time.Hour) }
	for name, c := range map[string]struct {
		bring    func(*world)
		waits    state.ID
		opens    bool // by itself
		operator bool // `resilver open --no-majority` does
	}{
		"confirmed":   {func(*world) {}, "", true, true},
		"no majority": {alone, state.AwaitingQuorum, false, true},
		"no record yet": {func(w *world) {
			alone(w)
			w.record, w.nodes[0].knownRecord, w.nodes[1].knownRecord, w.nodes[2].knownRecord = nil, nil, nil, nil
		}, "", true, true},
		"another on record": {func(w *world) {
			w.record = &state.PrimaryRecord{Node: "db2", ServerUUID: modeltest.UUID("db2"), Epoch: 2}
		}, "", false, false},
		"another server": {func(w *world) { w.record = &state.PrimaryRecord{Node: "db1", ServerUUID: "old", Epoch: 2} }, "", false, true},
		"closed by hand": {func(w *world) { w.nodes[0].writable, w.nodes[0].readOnlyChanged = false, true }, "", false, true},
		"another promoted": {func(w *world) {
			w.schedule(4*time.Second, func() {
				n := w.nodes[1]
				n.rows, n.source, n.writable, n.readOnlyChanged = w.nodes[0].rows, nil, true, true
			})
		}, state.KeptReadOnly, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			withSwitchoverWorld(t, false, true, func(t *testing.T, w *world) {
				db1 := w.nodes[0]
				w.withLock(func() { c.bring(w) })
				time.Sleep(3 * time.Second)
				w.withLock(func() { db1.killSidecar(time.Second); db1.killServer(5 * time.Second) })
				time.Sleep(time.Minute)
				open, k := false, w.reconcilerOf("db1")
				w.withLock(func() { open = db1.writable })
				if waits := (state.State{Conditions: k.Conditions()}); open != c.opens || waits.Has(c.waits) != (c.waits != "") {
					t.Errorf("open %t, waits for %+v", open, waits.Conditions)
				}
				if c.waits == state.AwaitingQuorum && k.SetWritable(t.Context(), false) == nil {
					t.Error("it is opened though nobody has said that no majority will come")
				}
				err := k.SetWritable(t.Context(), true)
				if w.withLock(func() { open = db1.writable }); open != c.operator || (err == nil) != open {
					t.Errorf("on an operator's word: open %t, %v", open, err)
				}
			})
		})
	}
}
