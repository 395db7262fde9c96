package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// found is the command of a leader that saw the record was, and that another node is the
// primary now.
func found(node string, was uint64) command {
	return command{Op: opPrimary, Epoch: was, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: node, ServerUUID: "id-" + node}}}
}

// TestRecordOfThePrimary: it follows on the record that its proposer saw, an operator too.
func TestRecordOfThePrimary(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(found("db1", 0)))
	first := w.index
	w.want(codeStale, w.do(found("db3", 0))) // of a leader that was deposed before the first record
	w.want(codeOK, w.do(found("db2", first)))
	w.want(codeStale, w.do(found("db3", first)))
	w.want(codeInvalid, w.do(command{Op: opPrimary, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: "db3"}}}))
	if p := w.s.Primary; p.Node != "db2" || !p.Since.Equal(w.now) || !slices.Equal(p.Former, []string{"id-db1"}) {
		t.Errorf("record %+v", p)
	}
	back := found("db1", 0)
	back.Primary.By = "ann"
	w.want(codeStale, w.do(back))
	back.Epoch = w.s.Primary.Epoch
	w.want(codeOK, w.do(back))
	if p := w.s.Primary; p.Node != "db1" || p.By != "ann" || !slices.Equal(p.Former, []string{"id-db2"}) {
		t.Errorf("record %+v", p)
	}
	since := w.s.Primary.Since
	w.now = w.now.Add(time.Hour)
	w.want(codeOK, w.do(found("db1", w.s.Primary.Epoch))) // once it is followed
	if p := w.s.Primary; p.By != "" || !p.Since.Equal(since.Time) || !slices.Equal(p.Former, []string{"id-db2"}) {
		t.Errorf("record %+v, since %s before", p, since)
	}
	w.quick = true
	for i := range 2 * maxFormerPrimaries {
		w.want(codeOK, w.do(found(fmt.Sprint("n", i), w.s.Primary.Epoch)))
	}
	if f := w.s.Primary.Former; len(f) != maxFormerPrimaries || f[maxFormerPrimaries-1] != fmt.Sprint("id-n", 2*maxFormerPrimaries-2) {
		t.Errorf("%d former ones: %v", len(f), f)
	}
}

// staged is a node's command for a stage of a switch from db1 to db2, in which a node is the primary.
func staged(by string, was uint64, stage state.Stage, primary string) command {
	c := found(primary, was)
	c.Op, c.Node, c.Primary.RoleChange = opSwitch, by, &state.RoleChange{Stage: stage, From: "db1", To: "db2"}
	return c
}

// TestStagesOfASwitch: the primary on record alone writes them, going on and giving up exclude each
// other, and so do a switch and a rebuild.
func TestStagesOfASwitch(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(found("db1", 0)))
	token := w.grant("db3", "r1")
	w.wantGuard("lease", w.do(staged("db1", w.s.Primary.Epoch, state.StageDemoting, "db1")))
	w.want(codeOK, w.release("db3", token, model.Record{Outcome: model.Cancelled, NotAttempted: true}))
	w.want(codeStale, w.do(staged("db2", w.s.Primary.Epoch, state.StageDemoting, "db1")))
	w.want(codeOK, w.do(staged("db1", w.s.Primary.Epoch, state.StageDemoting, "db1")))
	closing := w.s.Primary.Epoch
	w.want(codeOK, w.do(staged("db1", closing, state.StagePromoting, "db2")))
	w.want(codeStale, w.do(staged("db1", closing, state.StagePromoting, "db1")))
	w.wantGuard("lease", w.drill("db3", "r2", state.TriggerDrill))
	w.want(codeOK, w.do(staged("db2", w.s.Primary.Epoch, state.StageDone, "db2")))
	w.want(codeOK, w.do(found("db2", w.s.Primary.Epoch)))
	if p := w.s.Primary; !p.PromotedByResilver() || !slices.Equal(p.Former, []string{"id-db1"}) {
		t.Errorf("record %+v", p)
	}
	w.want(codeOK, w.do(staged("db2", w.s.Primary.Epoch, state.StageDemoting, "db2")))
	w.want(codeOK, w.do(found("db2", w.s.Primary.Epoch))) // an operator's word ends one
	w.want(codeOK, w.drill("db3", "r2", state.TriggerDrill))
}

// TestStagesOfAFailover: any node proposes them, of a primary with a lease alone, and one proposal counts.
func TestStagesOfAFailover(t *testing.T) {
	w := newWorld(t)
	leased := func(by string, stage state.Stage, node string) command {
		c := staged(by, w.s.Primary.Epoch, stage, node)
		c.Primary.Lease, c.Primary.RoleChange.To, c.Primary.RoleChange.Failover = &state.PrimaryLease{FailoverAfter: time.Minute}, node, &state.Failover{}
		if stage == "" {
			c.Primary.RoleChange = nil
		}
		return c
	}
	w.want(codeOK, w.do(found("db1", 0)))
	w.want(codeStale, w.do(leased("db2", state.StageLeaseExpiring, "db1")))
	w.want(codeStale, w.do(leased("db2", "", "db1")))
	w.want(codeOK, w.do(leased("db1", "", "db1")))
	w.want(codeOK, w.do(found("db1", w.s.Primary.Epoch))) // which leaves it the lease
	w.want(codeStale, w.do(leased("db2", state.StagePromoting, "db2")))
	w.grant("db3", "r1")
	w.want(codeOK, w.do(leased("db2", state.StageLeaseExpiring, "db1")))
	w.wantGuard("lease", w.do(leased("db2", state.StagePromoting, "db3")))
	back := leased("db1", state.StagePromoting, "db1")
	w.want(codeOK, w.do(leased("db3", state.StagePromoting, "db2")))
	w.want(codeStale, w.do(back))
	w.want(codeStale, w.do(leased("db3", state.StageDone, "db2")))
	w.want(codeOK, w.do(leased("db2", state.StageDone, "db2")))
	w.want(codeOK, w.do(leased("db2", state.StageDone, "db2"))) // other terms
	if told := restored(t, w.machine()).view(w.now).Failovers; len(told) != 1 || told[0].To != "db2" {
		t.Errorf("it remembers %+v", told)
	}
}

// TestWriterBesideANamedPrimary: a server that accepts writes beside the one that an operator
// names counts as a former primary.
func TestWriterBesideANamedPrimary(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(found("db1", 0)))
	for range 2 {
		named := found("db1", w.s.Primary.epochOrZero())
		named.Primary.By, named.Primary.Former = "ann", []string{"id-db2", "id-db1"}
		if w.want(codeOK, w.do(named)); !slices.Equal(w.s.Primary.Former, []string{"id-db2"}) {
			t.Errorf("former are %v", w.s.Primary.Former)
		}
	}
}

// TestRecordThatWasOnlyHeardOf: the log of a new group may be shorter than the one that a member
// has heard of. What comes next follows on that.
func TestRecordThatWasOnlyHeardOf(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(found("db1", 0)))
	first, heard := w.s.Primary, *found("db2", 0).Primary
	heard.Epoch = first.Epoch + 1000
	next := found("db3", first.Epoch)
	next.known.Primary = &heard
	w.want(codeStale, w.do(next))
	next.Epoch, next.known.Primary = heard.Epoch, first
	w.want(codeOK, w.do(next))
	if p := restored(t, w.machine()).view(w.now); p.Primary.Node != "db3" || w.s.Primary.Epoch <= heard.Epoch || !slices.Equal(p.FormerPrimaries, []string{"id-db2"}) {
		t.Errorf("after the record of %d: %+v", heard.Epoch, w.s.Primary)
	}
}

// promoting has all nodes that lead find the primary that it names.
type promoting struct{ now atomic.Pointer[string] }

func (p *promoting) is(node string) { p.now.Store(&node) }

func (p *promoting) in(g *group) {
	for _, name := range g.names {
		before := g.seats[name].tune
		g.seats[name].tune = func(o *Options) {
			if before != nil {
				before(o)
			}
			o.NextPrimary = func([]string) *state.PrimaryRecord {
				next := p.now.Load()
				if was := g.node(name); next == nil || was == nil || was.Primary() != nil && was.Primary().Node == *next {
					return nil
				}
				return &state.PrimaryRecord{Node: *next, ServerUUID: "id-" + *next}
			}
		}
	}
}

// says waits until all running nodes hold that one for the primary.
func (g *group) says(primary string) {
	g.t.Helper()
	g.until(primary+" is the primary", func() bool {
		return !slices.ContainsFunc(g.names, func(name string) bool {
			n := g.node(name)
			return n != nil && (n.Primary() == nil || n.Primary().Node != primary)
		})
	})
}

// underDB1 runs a test in a group that has db1 on record as its primary.
func underDB1(t *testing.T, test func(t *testing.T, g *group, found *promoting)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t, 1, three()...)
		defer g.stopAll()
		var found promoting
		found.in(g)
		found.is("db1")
		g.startAll()
		g.changedOver()
		g.says("db1")
		test(t, g, &found)
	})
}

// TestPrimaryIsKnownEverywhereAtOnce: what a load balancer asks must know of a promotion
// within a moment, and still knows it alone and started anew.
func TestPrimaryIsKnownEverywhereAtOnce(t *testing.T) {
	underDB1(t, func(t *testing.T, g *group, found *promoting) {
		time.Sleep(time.Minute)
		found.is("db2")
		began := time.Now()
		g.says("db2")
		if took := time.Since(began); took > time.Second {
			t.Errorf("all know it after %s", took)
		}
		time.Sleep(time.Second) // until it is on disk
		g.stopAll()
		alone := g.start("db3")
		if p := alone.Primary(); p == nil || p.Node != "db2" || !slices.Equal(alone.State().FormerPrimaries, []string{"id-db1"}) {
			t.Errorf("started alone it says %+v", p)
		}
		time.Sleep(time.Minute)
		if who := alone.State().AwaitingUpgrade; len(who) > 0 {
			t.Errorf("started alone it waits for %v to know rules that all knew", who)
		}
	})
}

// TestNoRecordBesideAnEarlierRelease: a member that does not know of it keeps the group
// without a record, and is named, dead or alive.
func TestNoRecordBesideAnEarlierRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t, 1, three()...)
		defer g.stopAll()
		var found promoting
		found.in(g)
		found.is("db1")
		g.formedBy(secondRules)
		g.update("db1", documents)
		g.update("db2", documents)
		awaited := func() bool { return slices.Equal(g.node("db2").State().AwaitingUpgrade, []string{"db3"}) }
		g.until("db3 is awaited", awaited)
		g.stop("db3")
		time.Sleep(time.Minute)
		if !awaited() || g.node("db1").Primary() != nil {
			t.Errorf("awaited %v, primary %v", g.node("db2").State().AwaitingUpgrade, g.node("db1").Primary())
		}
		err := g.node("db1").SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db1", ServerUUID: "id-db1", By: "ann"}, nil)
		if err == nil || !strings.Contains(err.Error(), "db3") {
			t.Errorf("appointed: %v", err)
		}
		if err := g.node("db1").Configure(t.Context(), setTo("policy.mode", "heal"), "ann"); err == nil || !strings.Contains(err.Error(), "db3") {
			t.Errorf("set: %v", err)
		}
		g.update("db3", lastRules)
		g.says("db1")
		db1 := g.node("db1")
		closing := staged("db1", 0, state.StageDemoting, "db1").Primary.PrimaryRecord
		if err := db1.UpdatePrimary(t.Context(), db1.Primary().Epoch, closing); err == nil || !strings.Contains(err.Error(), "db3") {
			t.Errorf("switched: %v", err)
		}
		g.update("db3", documents)
		g.changedOver()
		if who := g.node("db2").State().AwaitingUpgrade; len(who) != 0 {
			t.Errorf("still awaited: %v", who)
		}
		if err := db1.UpdatePrimary(t.Context(), db1.Primary().Epoch, closing); err != nil || !db1.Primary().ChangeInProgress() {
			t.Errorf("not switched: %v", err)
		}
	})
}

// TestAppointAndConfirm: by any member, and not without a majority.
func TestAppointAndConfirm(t *testing.T) {
	inGroup(t, three(), func(t *testing.T, g *group) {
		g.changedOver()
		lead := g.leader()
		by := g.other(lead)
		if err := g.node(by).SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db2", ServerUUID: "id-db2", By: "ann"}, nil); err != nil {
			t.Fatal(err)
		}
		if err := g.node(lead).SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db3", ServerUUID: "id-db3", By: "bob"}, nil); !errors.Is(err, model.ErrStateChanged) {
			t.Errorf("by one who has not seen that: %v", err)
		}
		if err := g.node(g.other(lead, by)).ReadBarrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.says("db2")
		for _, name := range three() {
			if name != by {
				g.stop(name)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := g.node(by).ReadBarrier(ctx); err == nil {
			t.Error("confirmed without a majority")
		}
		if p := g.node(by).Primary(); p == nil || p.Node != "db2" {
			t.Errorf("without a majority it says %+v", p)
		}
	})
}

// TestConfirmAfterAnAbsence: an old primary that comes back knows within a second that
// another one has taken its place, though raft pauses before it sends the log.
func TestConfirmAfterAnAbsence(t *testing.T) {
	underDB1(t, func(t *testing.T, g *group, found *promoting) {
		away := g.other(g.leader())
		for range 5 {
			g.stop(away)
			found.is(g.leader())
			time.Sleep(time.Minute)
			g.start(away)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := g.node(away).ReadBarrier(ctx)
			cancel()
			if p := g.node(away).Primary(); err != nil || p == nil || p.Node != g.leader() {
				t.Errorf("%v, and it says %+v", err, p)
			}
		}
	})
}

// TestPrimaryIsLearntWithoutADisk: a full one is why many a primary is replaced, and its
// sidecar must not say for ever that writes belong there.
func TestPrimaryIsLearntWithoutADisk(t *testing.T) {
	onDisks(t, func(t *testing.T, g *group, disks map[string]*disk) {
		g.changedOver()
		old := g.leader()
		next := g.other(old)
		appoint := func(node, by string) {
			t.Helper()
			if err := g.node(by).SetPrimary(t.Context(), g.node(by).Primary(), state.PrimaryRecord{Node: node, ServerUUID: "id-" + node, By: "ann"}, nil); err != nil {
				t.Fatal(err)
			}
		}
		appoint(old, old)
		g.says(old)
		d := disks[old]
		d.mu.Lock()
		d.fail = func() error { return syscall.ENOSPC }
		d.mu.Unlock()
		appoint(next, next)
		began := time.Now()
		g.says(next)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("all know it after %s", took)
		}
	})
}

// TestEpochsOnlyGrow: also beyond those that a lost majority may have given out.
func TestEpochsOnlyGrow(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(found("db1", 0)))
	first := w.s.Primary.Epoch
	w.want(codeOK, w.do(found("db1", first)))
	second := w.s.Primary.Epoch
	w.want(codeOK, w.do(command{Op: opLose, Removed: []removal{{Removal: model.Removal{Node: "db1"}}}}))
	w.want(codeOK, w.do(found("db2", second)))
	if third := w.s.Primary.Epoch; second <= first || third < second+tokenLeap {
		t.Errorf("epochs %d, %d, %d", first, second, third)
	}
}

func TestManagedSemiSyncSurvivesOtherProposals(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(found("db1", 0)))

	managed := staged("db1", w.s.Primary.Epoch, state.StageDone, "db1")
	managed.Primary.Lease = &state.PrimaryLease{FailoverAfter: time.Minute}
	managed.Primary.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncStrict, WaitFor: 2, Guaranteed: 2}
	w.want(codeOK, w.do(managed))

	fromOlderRelease := staged("db2", w.s.Primary.Epoch, state.StageLeaseExpiring, "db1")
	w.wantGuard("acknowledged", w.do(fromOlderRelease))

	w.want(codeOK, w.do(found("db1", w.s.Primary.Epoch)))
	if !w.s.Primary.SemiSync.Protected() {
		t.Errorf("after confirming the primary: %+v", w.s.Primary.SemiSync)
	}

	w.want(codeOK, w.do(found("db2", w.s.Primary.Epoch)))
	if m := w.s.Primary.SemiSync; !m.InUse() || m.Protected() || m.WaitFor != 1 {
		t.Errorf("after an external promotion: %+v", m)
	}
}
