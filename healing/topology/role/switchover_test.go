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

// mishaps are all that go wrong.
func mishaps() []injectedFault {
	all := []injectedFault{
		{name: "pauses", pause: 20 * time.Second}, {name: "is lost", lost: true}, {name: "is not answered", unanswered: true}, {name: "comes late", late: true},
		{name: "all are cut off", to: func(w *world, _ *node) {
			for _, n := range w.nodes {
				n.cut = time.Now().Add(20 * time.Second)
			}
		}},
	}
	for i := range 3 {
		of := func(what string, do func(*node)) injectedFault {
			return injectedFault{name: fmt.Sprintf("db%d %s", i+1, what), to: func(w *world, _ *node) { do(w.nodes[i]) }}
		}
		all = append(all,
			of("loses its sidecar", func(n *node) { n.killSidecar(3 * time.Second) }),
			of("loses its server", func(n *node) { n.killServer(3 * time.Second) }),
			of("is rebooted", func(n *node) { n.killSidecar(15 * time.Second); n.killServer(5 * time.Second) }),
			of("is cut off", func(n *node) { n.cut = time.Now().Add(20 * time.Second); n.stalled = n.cut }))
	}
	return all
}

// inWorld runs a test by the clock of its own world.
func inWorld(t *testing.T, semiSync, opens bool, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, setting{semiSync: semiSync, opens: opens})) })
}

// TestSwitchWithAMishapAtEachStep: never are two servers open, or one that lacks an acknowledged
// row, and the cluster is whole afterwards. The command says that it has switched only where it has.
func TestSwitchWithAMishapAtEachStep(t *testing.T) {
	testtier.Integration(t)
	for _, newer := range []bool{false, true} { // with semi-sync, and every server starts closed
		steps, runs, switched := 0, 0, 0
		inWorld(t, newer, newer, func(t *testing.T, w *world) {
			w.with(func() { w.trouble = func(*node) injectedFault { steps++; return injectedFault{} } })
			if out, err := w.switches(model.SwitchoverRequest{To: "db2"}); err != nil || out.WriteDowntimeSeconds == nil || len(out.Pending) > 0 {
				t.Fatalf("without a mishap: %+v, %v", out, err)
			}
			w.with(func() {
				if amiss := w.amiss(); amiss != "" {
					w.fail("when the command ends: %s", amiss)
				}
			})
			w.settles()
		})
		for at := range steps {
			for _, m := range mishaps() {
				inWorld(t, newer, newer, func(t *testing.T, w *world) {
					step := 0
					w.with(func() {
						w.trouble = func(*node) injectedFault {
							if step++; step-1 == at {
								return m
							}
							return injectedFault{}
						}
					})
					out, err := w.switches(model.SwitchoverRequest{To: "db2"})
					primary := w.settles()
					if runs++; primary == "db2" {
						switched++
					} else if out.WriteDowntimeSeconds != nil {
						w.with(func() { w.fail("it has said that it has switched (%v)", err) })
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

// TestSwitchesAmidMishaps is the same with many of both, at any time.
func TestSwitchesAmidMishaps(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	all, switched := mishaps(), 0
	for seed := first; seed < first+*seeds && !t.Failed(); seed++ {
		inWorld(t, seed%2 == 0, seed%4 < 2, func(t *testing.T, w *world) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			for range 10 {
				var to string
				w.with(func() {
					to = fmt.Sprint("db", 1+(slices.Index(w.nodes, w.named(w.record.Node))+1+random.IntN(2))%3)
					w.trouble = func(*node) injectedFault {
						if random.IntN(40) > 0 {
							return injectedFault{}
						}
						return all[random.IntN(len(all))]
					}
				})
				_, _ = w.switches(model.SwitchoverRequest{To: to})
				time.Sleep(30 * time.Second)
				if w.settles() == to {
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

// TestOldPrimaryOpensWithoutAMajority: before the next one is proposed nobody has to be asked.
func TestOldPrimaryOpensWithoutAMajority(t *testing.T) {
	inWorld(t, true, true, func(t *testing.T, w *world) {
		db1 := w.nodes[0]
		w.with(func() {
			w.trouble = func(*node) injectedFault {
				if !db1.open {
					db1.cut = time.Now().Add(time.Minute)
				}
				return injectedFault{}
			}
		})
		_, err := w.switches(model.SwitchoverRequest{To: "db2"})
		w.with(func() {
			if err == nil || !db1.open || !db1.runsEvent || w.record.Stage() != state.StageDemoting {
				w.fail("%v; open %t, runs the event %t", err, db1.open, db1.runsEvent)
			}
		})
		time.Sleep(10 * time.Second)
		if no := (state.State{Conditions: w.keeperOf("db1").Conditions()}).WhyNot(state.Write); no != "" {
			t.Errorf("load balancers are told: %s", no)
		}
		if primary := w.settles(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestOperatorsWordEndsASwitch: at whichever step he promotes a server and names it, no other stays open
// that the switch has opened.
func TestOperatorsWordEndsASwitch(t *testing.T) {
	for at := range 60 {
		inWorld(t, false, true, func(t *testing.T, w *world) {
			step, db3 := 0, w.nodes[2]
			w.with(func() {
				w.trouble = func(*node) injectedFault {
					if step++; step > at && w.record.ChangeInProgress() && len(w.which(func(n *node) bool { return n.open })) == 0 {
						w.overruled, db3.open, db3.source = true, true, nil
						w.record = &state.PrimaryRecord{Node: "db3", ServerUUID: modeltest.UUID("db3"), Epoch: w.record.Epoch + 1}
					}
					return injectedFault{}
				}
			})
			_, _ = w.switches(model.SwitchoverRequest{To: "db2"})
			time.Sleep(10 * time.Second)
			w.with(func() {
				if open := w.which(func(n *node) bool { return n.open }); !slices.Equal(open, []string{w.record.Node}) {
					w.fail("%v are open", open)
				}
			})
		})
	}
}

// TestOldPrimaryThatMayLackRows, as it has crashed in the switch, is left to the loop's guards.
func TestOldPrimaryThatMayLackRows(t *testing.T) {
	inWorld(t, false, true, func(t *testing.T, w *world) {
		db1 := w.nodes[0]
		w.with(func() {
			w.trouble = func(*node) injectedFault {
				if w.record.Node == "db2" && !db1.lossy {
					db1.lossy = true
					db1.killServer(time.Second)
				}
				return injectedFault{}
			}
		})
		_, _ = w.switches(model.SwitchoverRequest{To: "db2"})
		time.Sleep(time.Minute)
		w.with(func() {
			if db1.source != nil || !w.nodes[1].open {
				w.fail("db1 follows, or db2 is not open")
			}
		})
	})
}

// TestGuardsOfASwitch: each refuses with a cure, and nothing is changed then.
func TestGuardsOfASwitch(t *testing.T) {
	is := func(id state.ID) func(*world) {
		return func(w *world) { w.nodes[1].conditions = []state.Condition{{ID: id}} }
	}
	duties := func(change func(*model.PrimarySettings)) func(*world) {
		return func(w *world) { w.nodes[1].duties = change }
	}
	for name, c := range map[string]struct {
		bring func(*world)
		guard string
	}{
		"a rebuild":            {func(w *world) { w.lease = &model.LeaseInfo{Holder: "db3"} }, "lease"},
		"a closed primary":     {func(w *world) { w.nodes[0].open, w.nodes[0].shut = false, true }, "primary"},
		"a dead server":        {func(w *world) { w.nodes[1].killServer(time.Hour) }, "candidate"},
		"stopped replication":  {func(w *world) { w.nodes[1].halted = true }, "candidate"},
		"rows that differ":     {is(state.RowsDiffer), "candidate"},
		"rows too many":        {is(state.RowsExtra), "candidate"},
		"a table is missing":   {is(state.ObjectsMissing), "candidate"},
		"a full disk":          {is(state.DiskFull), "candidate"},
		"a backup lock":        {func(w *world) { w.nodes[1].lock = model.BackupLock }, "candidate"},
		"its own transactions": {func(w *world) { w.nodes[1].rows = w.nodes[1].rows.with(rows{{"db2", 9000, 9001}}) }, "own-transactions"},
		"a newer series":       {func(w *world) { w.nodes[1].version = 100000 }, "series"},
		"a refused login":      {func(w *world) { w.nodes[2].stays = errors.New("refused") }, "followers"},
		"no semi-sync":         {duties(func(d *model.PrimarySettings) { d.HasSemiSyncSource = false }), "semi-sync"},
		"no scheduler":         {duties(func(d *model.PrimarySettings) { d.Scheduler = false }), "events"},
		"no right":             {duties(func(d *model.PrimarySettings) { d.MissingGrant = "GRANT EVENT" }), "events"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, true, true, func(t *testing.T, w *world) {
				w.with(func() { c.bring(w) })
				out, err := w.switches(model.SwitchoverRequest{To: "db2"})
				failing := model.Failing(out.Guards)
				if err != nil || len(failing) != 1 || failing[0].ID != c.guard || failing[0].Hint == "" {
					t.Fatalf("%+v, %v", failing, err)
				}
				out, _ = w.switches(model.SwitchoverRequest{To: "db2", DryRun: true, Override: OverridableGuards()})
				if passes := len(model.Failing(out.Guards)) == 0; passes != slices.Contains(OverridableGuards(), c.guard) {
					t.Errorf("overridden: %+v", out.Guards)
				}
				w.with(func() {
					if w.record.Epoch != 1 || slices.Contains(w.story, "db1 closes") {
						w.fail("something was done")
					}
				})
			})
		})
	}
}

// TestSwitchTakesOneThatFits, and goes on without a node that is away, which follows once it is back.
// A chain that is made afterwards stays.
func TestSwitchTakesOneThatFits(t *testing.T) {
	inWorld(t, false, false, func(t *testing.T, w *world) {
		db1, db2 := w.nodes[0], w.nodes[1]
		w.with(func() { db2.killSidecar(time.Minute) })
		out, err := w.switches(model.SwitchoverRequest{})
		if err != nil || out.To != "db3" || len(out.Ineligible) != 1 || !strings.HasPrefix(strings.Join(out.Pending, ""), "db2") {
			t.Fatalf("%+v, %v", out, err)
		}
		w.settles()
		w.with(func() { db2.source = db1; db2.killSidecar(time.Second) })
		time.Sleep(time.Minute)
		w.with(func() {
			if db2.source != db1 {
				w.fail("the chain is gone")
			}
		})
	})
}

// TestWhoOpensAPrimaryThatWasStartedClosed.
func TestWhoOpensAPrimaryThatWasStartedClosed(t *testing.T) {
	alone := func(w *world) { w.nodes[0].cut = time.Now().Add(time.Hour) }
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
			w.record, w.nodes[0].known, w.nodes[1].known, w.nodes[2].known = nil, nil, nil, nil
		}, "", true, true},
		"another on record": {func(w *world) {
			w.record = &state.PrimaryRecord{Node: "db2", ServerUUID: modeltest.UUID("db2"), Epoch: 2}
		}, "", false, false},
		"another server": {func(w *world) { w.record = &state.PrimaryRecord{Node: "db1", ServerUUID: "old", Epoch: 2} }, "", false, true},
		"closed by hand": {func(w *world) { w.nodes[0].open, w.nodes[0].shut = false, true }, "", false, true},
		"another promoted": {func(w *world) {
			w.after(4*time.Second, func() { n := w.nodes[1]; n.rows, n.source, n.open, n.shut = w.nodes[0].rows, nil, true, true })
		}, state.KeptReadOnly, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, true, func(t *testing.T, w *world) {
				db1 := w.nodes[0]
				w.with(func() { c.bring(w) })
				time.Sleep(3 * time.Second)
				w.with(func() { db1.killSidecar(time.Second); db1.killServer(5 * time.Second) })
				time.Sleep(time.Minute)
				open, k := false, w.keeperOf("db1")
				w.with(func() { open = db1.open })
				if waits := (state.State{Conditions: k.Conditions()}); open != c.opens || waits.Has(c.waits) != (c.waits != "") {
					t.Errorf("open %t, waits for %+v", open, waits.Conditions)
				}
				if c.waits == state.AwaitingQuorum && k.SetWritable(t.Context(), false) == nil {
					t.Error("it is opened though nobody has said that no majority will come")
				}
				err := k.SetWritable(t.Context(), true)
				if w.with(func() { open = db1.open }); open != c.operator || (err == nil) != open {
					t.Errorf("on an operator's word: open %t, %v", open, err)
				}
			})
		})
	}
}
