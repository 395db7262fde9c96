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

// setPrimaryCommand is the command of a leader that saw the record was, and that another node is the
// primary now.
func setPrimaryCommand(node string, was uint64) command {
	return command{Op: opSetPrimary, Epoch: was, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: node, ServerUUID: "id-" + node}}}
}

// TestSetPrimaryComparesTheEpoch: it follows on the record that its proposer saw, an operator too.
func TestSetPrimaryComparesTheEpoch(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	first := w.index
	w.wantCode(codeStale, w.do(setPrimaryCommand("db3", 0))) // of a leader that was deposed before the first record
	w.wantCode(codeOK, w.do(setPrimaryCommand("db2", first)))
	w.wantCode(codeStale, w.do(setPrimaryCommand("db3", first)))
	w.wantCode(codeInvalid, w.do(command{Op: opSetPrimary, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: "db3"}}}))
	if p := w.state.Primary; p.Node != "db2" || !p.Since.Equal(w.now) || !slices.Equal(p.Former, []string{"id-db1"}) {
		t.Errorf("record %+v", p)
	}
	back := setPrimaryCommand("db1", 0)
	back.Primary.By = "ann"
	w.wantCode(codeStale, w.do(back))
	back.Epoch = w.state.Primary.Epoch
	w.wantCode(codeOK, w.do(back))
	if p := w.state.Primary; p.Node != "db1" || p.By != "ann" || !slices.Equal(p.Former, []string{"id-db2"}) {
		t.Errorf("record %+v", p)
	}
	since := w.state.Primary.Since
	w.now = w.now.Add(time.Hour)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", w.state.Primary.Epoch))) // once it is followed
	if p := w.state.Primary; p.By != "" || !p.Since.Equal(since.Time) || !slices.Equal(p.Former, []string{"id-db2"}) {
		t.Errorf("record %+v, since %s before", p, since)
	}
	w.skipDocument = true
	for i := range 2 * maxFormerPrimaries {
		w.wantCode(codeOK, w.do(setPrimaryCommand(fmt.Sprint("n", i), w.state.Primary.Epoch)))
	}
	if f := w.state.Primary.Former; len(f) != maxFormerPrimaries || f[maxFormerPrimaries-1] != fmt.Sprint("id-n", 2*maxFormerPrimaries-2) {
		t.Errorf("%d former ones: %v", len(f), f)
	}
}

// stageCommand is a node's command for a stage of a switch from db1 to db2, in which a node is the primary.
func stageCommand(by string, was uint64, stage state.Stage, primary string) command {
	c := setPrimaryCommand(primary, was)
	c.Op, c.Node, c.Primary.RoleChange = opUpdatePrimary, by, &state.RoleChange{Stage: stage, From: "db1", To: "db2"}
	return c
}

// TestOnlyThePrimaryRecordsSwitchoverStages: the primary on record alone writes them, going on and giving up exclude each
// other, and so do a switch and a rebuild.
func TestOnlyThePrimaryRecordsSwitchoverStages(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	token := w.grant("db3", "r1")
	w.wantGuard("lease", w.do(stageCommand("db1", w.state.Primary.Epoch, state.StageDemoting, "db1")))
	w.wantCode(codeOK, w.release("db3", token, model.Record{Outcome: model.Cancelled, NotAttempted: true}))
	w.wantCode(codeStale, w.do(stageCommand("db2", w.state.Primary.Epoch, state.StageDemoting, "db1")))
	w.wantCode(codeOK, w.do(stageCommand("db1", w.state.Primary.Epoch, state.StageDemoting, "db1")))
	closing := w.state.Primary.Epoch
	w.wantCode(codeOK, w.do(stageCommand("db1", closing, state.StagePromoting, "db2")))
	w.wantCode(codeStale, w.do(stageCommand("db1", closing, state.StagePromoting, "db1")))
	w.wantGuard("lease", w.drill("db3", "r2", state.TriggerDrill))
	w.wantCode(codeOK, w.do(stageCommand("db2", w.state.Primary.Epoch, state.StageDone, "db2")))
	w.wantCode(codeOK, w.do(setPrimaryCommand("db2", w.state.Primary.Epoch)))
	if p := w.state.Primary; !p.PromotedByResilver() || !slices.Equal(p.Former, []string{"id-db1"}) {
		t.Errorf("record %+v", p)
	}
	w.wantCode(codeOK, w.do(stageCommand("db2", w.state.Primary.Epoch, state.StageDemoting, "db2")))
	w.wantCode(codeOK, w.do(setPrimaryCommand("db2", w.state.Primary.Epoch))) // an operator's word ends one
	w.wantCode(codeOK, w.drill("db3", "r2", state.TriggerDrill))
}

// TestAnyNodeRecordsFailoverStages: any node proposes them, of a primary with a lease alone, and one proposal counts.
func TestAnyNodeRecordsFailoverStages(t *testing.T) {
	w := newStateFixture(t)
	leased := func(by string, stage state.Stage, node string) command {
		c := stageCommand(by, w.state.Primary.Epoch, stage, node)
		c.Primary.Lease, c.Primary.RoleChange.To, c.Primary.RoleChange.Failover = &state.PrimaryLease{FailoverAfter: time.Minute}, node, &state.Failover{}
		if stage == "" {
			c.Primary.RoleChange = nil
		}
		return c
	}
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	w.wantCode(codeStale, w.do(leased("db2", state.StageLeaseExpiring, "db1")))
	w.wantCode(codeStale, w.do(leased("db2", "", "db1")))
	w.wantCode(codeOK, w.do(leased("db1", "", "db1")))
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", w.state.Primary.Epoch))) // which leaves it the lease
	w.wantCode(codeStale, w.do(leased("db2", state.StagePromoting, "db2")))
	w.grant("db3", "r1")
	w.wantCode(codeOK, w.do(leased("db2", state.StageLeaseExpiring, "db1")))
	w.wantGuard("lease", w.do(leased("db2", state.StagePromoting, "db3")))
	back := leased("db1", state.StagePromoting, "db1")
	w.wantCode(codeOK, w.do(leased("db3", state.StagePromoting, "db2")))
	w.wantCode(codeStale, w.do(back))
	w.wantCode(codeStale, w.do(leased("db3", state.StageDone, "db2")))
	w.wantCode(codeOK, w.do(leased("db2", state.StageDone, "db2")))
	w.wantCode(codeOK, w.do(leased("db2", state.StageDone, "db2"))) // other terms
	if told := restoreFromSnapshot(t, w.machine()).view(w.now).Failovers; len(told) != 1 || told[0].To != "db2" {
		t.Errorf("it remembers %+v", told)
	}
}

// TestOtherWritableServerBecomesAFormerPrimary: a server that accepts writes beside the one that an operator
// names counts as a former primary.
func TestOtherWritableServerBecomesAFormerPrimary(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	for range 2 {
		named := setPrimaryCommand("db1", w.state.Primary.epochOrZero())
		named.Primary.By, named.Primary.Former = "ann", []string{"id-db2", "id-db1"}
		if w.wantCode(codeOK, w.do(named)); !slices.Equal(w.state.Primary.Former, []string{"id-db2"}) {
			t.Errorf("former are %v", w.state.Primary.Former)
		}
	}
}

// TestPrimaryRecordFromALongerLogIsAdopted: the log of a new group may be shorter than the one that a member
// has heard of. What comes next follows on that.
func TestPrimaryRecordFromALongerLogIsAdopted(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	first, heard := w.state.Primary, *setPrimaryCommand("db2", 0).Primary
	heard.Epoch = first.Epoch + 1000
	next := setPrimaryCommand("db3", first.Epoch)
	next.knownRecords.Primary = &heard
	w.wantCode(codeStale, w.do(next))
	next.Epoch, next.knownRecords.Primary = heard.Epoch, first
	w.wantCode(codeOK, w.do(next))
	if p := restoreFromSnapshot(t, w.machine()).view(w.now); p.Primary.Node != "db3" || w.state.Primary.Epoch <= heard.Epoch || !slices.Equal(p.FormerPrimaries, []string{"id-db2"}) {
		t.Errorf("after the record of %d: %+v", heard.Epoch, w.state.Primary)
	}
}

// observedPrimary has all nodes that lead find the primary that it names.
type observedPrimary struct{ node atomic.Pointer[string] }

func (p *observedPrimary) set(node string) { p.node.Store(&node) }

func (p *observedPrimary) install(g *testCluster) {
	for _, name := range g.names {
		before := g.hosts[name].tune
		g.hosts[name].tune = func(o *Options) {
			if before != nil {
				before(o)
			}
			o.NextPrimary = func([]string) *state.PrimaryRecord {
				next := p.node.Load()
				if was := g.node(name); next == nil || was == nil || was.Primary() != nil && was.Primary().Node == *next {
					return nil
				}
				return &state.PrimaryRecord{Node: *next, ServerUUID: "id-" + *next}
			}
		}
	}
}

// waitForPrimary waits until all running nodes hold that one for the primary.
func (g *testCluster) waitForPrimary(primary string) {
	g.t.Helper()
	g.waitUntil(primary+" is the primary", func() bool {
		return !slices.ContainsFunc(g.names, func(name string) bool {
			n := g.node(name)
			return n != nil && (n.Primary() == nil || n.Primary().Node != primary)
		})
	})
}

// withPrimaryDB1 runs a test in a group that has db1 on record as its primary.
func withPrimaryDB1(t *testing.T, test func(t *testing.T, g *testCluster, found *observedPrimary)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, threeNodes()...)
		defer g.stopAll()
		var found observedPrimary
		found.install(g)
		found.set("db1")
		g.startAll()
		g.waitForMigration()
		g.waitForPrimary("db1")
		test(t, g, &found)
	})
}

// TestPrimaryIsKnownEverywhereAtOnce: what a load balancer asks must know of a promotion
// within a moment, and still knows it alone and started anew.
func TestPrimaryIsKnownEverywhereAtOnce(t *testing.T) {
	withPrimaryDB1(t, func(t *testing.T, g *testCluster, found *observedPrimary) {
		time.Sleep(time.Minute)
		found.set("db2")
		began := time.Now()
		g.waitForPrimary("db2")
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

// TestPrimaryIsNotRecordedWithALegacyMember: a member that does not know of it keeps the group
// without a record, and is named, dead or alive.
func TestPrimaryIsNotRecordedWithALegacyMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, threeNodes()...)
		defer g.stopAll()
		var found observedPrimary
		found.install(g)
		found.set("db1")
		g.bootstrapWithProtocol(protocolLegacy2)
		g.restartWithProtocol("db1", protocolDocument)
		g.restartWithProtocol("db2", protocolDocument)
		awaited := func() bool { return slices.Equal(g.node("db2").State().AwaitingUpgrade, []string{"db3"}) }
		g.waitUntil("db3 is awaited", awaited)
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
		g.restartWithProtocol("db3", protocolLastLegacy)
		g.waitForPrimary("db1")
		db1 := g.node("db1")
		closing := stageCommand("db1", 0, state.StageDemoting, "db1").Primary.PrimaryRecord
		if err := db1.UpdatePrimary(t.Context(), db1.Primary().Epoch, closing); err == nil || !strings.Contains(err.Error(), "db3") {
			t.Errorf("switched: %v", err)
		}
		g.restartWithProtocol("db3", protocolDocument)
		g.waitForMigration()
		if who := g.node("db2").State().AwaitingUpgrade; len(who) != 0 {
			t.Errorf("still awaited: %v", who)
		}
		if err := db1.UpdatePrimary(t.Context(), db1.Primary().Epoch, closing); err != nil || !db1.Primary().ChangeInProgress() {
			t.Errorf("not switched: %v", err)
		}
	})
}

// TestSetPrimaryAndReadBarrierOnAnyMember: by any member, and not without a majority.
func TestSetPrimaryAndReadBarrierOnAnyMember(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.waitForMigration()
		lead := g.leader()
		by := g.otherNode(lead)
		if err := g.node(by).SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db2", ServerUUID: "id-db2", By: "ann"}, nil); err != nil {
			t.Fatal(err)
		}
		if err := g.node(lead).SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db3", ServerUUID: "id-db3", By: "bob"}, nil); !errors.Is(err, model.ErrStateChanged) {
			t.Errorf("by one who has not seen that: %v", err)
		}
		if err := g.node(g.otherNode(lead, by)).ReadBarrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.waitForPrimary("db2")
		for _, name := range threeNodes() {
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

// TestReadBarrierIsFastAfterDowntime: an old primary that comes back knows within a second that
// another one has taken its place, though raft pauses before it sends the log.
func TestReadBarrierIsFastAfterDowntime(t *testing.T) {
	withPrimaryDB1(t, func(t *testing.T, g *testCluster, found *observedPrimary) {
		away := g.otherNode(g.leader())
		for range 5 {
			g.stop(away)
			found.set(g.leader())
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

// TestNodeWithAFullDiskLearnsOfTheNewPrimary: a full one is why many a primary is replaced, and its
// sidecar must not say for ever that writes belong there.
func TestNodeWithAFullDiskLearnsOfTheNewPrimary(t *testing.T) {
	withFaultyDisks(t, func(t *testing.T, g *testCluster, disks map[string]*faultyDisk) {
		g.waitForMigration()
		old := g.leader()
		next := g.otherNode(old)
		appoint := func(node, by string) {
			t.Helper()
			if err := g.node(by).SetPrimary(t.Context(), g.node(by).Primary(), state.PrimaryRecord{Node: node, ServerUUID: "id-" + node, By: "ann"}, nil); err != nil {
				t.Fatal(err)
			}
		}
		appoint(old, old)
		g.waitForPrimary(old)
		d := disks[old]
		d.mu.Lock()
		d.fail = func() error { return syscall.ENOSPC }
		d.mu.Unlock()
		appoint(next, next)
		began := time.Now()
		g.waitForPrimary(next)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("all know it after %s", took)
		}
	})
}

// TestEpochsOnlyGrow: also beyond those that a lost majority may have given out.
func TestEpochsOnlyGrow(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	first := w.state.Primary.Epoch
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", first)))
	second := w.state.Primary.Epoch
	w.wantCode(codeOK, w.do(command{Op: opRemoveLost, Removed: []removal{{Removal: model.Removal{Node: "db1"}}}}))
	w.wantCode(codeOK, w.do(setPrimaryCommand("db2", second)))
	if third := w.state.Primary.Epoch; second <= first || third < second+recoveryTokenGap {
		t.Errorf("epochs %d, %d, %d", first, second, third)
	}
}

func TestManagedSemiSyncSurvivesOtherProposals(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))

	managed := stageCommand("db1", w.state.Primary.Epoch, state.StageDone, "db1")
	managed.Primary.Lease = &state.PrimaryLease{FailoverAfter: time.Minute}
	managed.Primary.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncStrict, WaitFor: 2, Guaranteed: 2}
	w.wantCode(codeOK, w.do(managed))

	fromOlderRelease := stageCommand("db2", w.state.Primary.Epoch, state.StageLeaseExpiring, "db1")
	w.wantGuard("acknowledged", w.do(fromOlderRelease))

	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", w.state.Primary.Epoch)))
	if !w.state.Primary.SemiSync.Protected() {
		t.Errorf("after confirming the primary: %+v", w.state.Primary.SemiSync)
	}

	w.wantCode(codeOK, w.do(setPrimaryCommand("db2", w.state.Primary.Epoch)))
	if m := w.state.Primary.SemiSync; !m.InUse() || m.Protected() || m.WaitFor != 1 {
		t.Errorf("after an external promotion: %+v", m)
	}
}
