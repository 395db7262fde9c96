package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// setPrimaryCommand returns the command that records node as the primary, replacing the record with the given epoch.
func setPrimaryCommand(node string, was uint64) command {
	return command{Op: opSetPrimary, Epoch: was, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: node, ServerUUID: "id-" + node}}}
}

// A new record replaces only the one that its proposer saw, even if the proposer is an operator.
func TestSetPrimaryComparesTheEpoch(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	first := fx.index
	fx.wantCode(codeStale, fx.do(setPrimaryCommand("db3", 0))) // from a leader that was deposed before the first record
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db2", first)))
	fx.wantCode(codeStale, fx.do(setPrimaryCommand("db3", first)))
	fx.wantCode(codeInvalid, fx.do(command{Op: opSetPrimary, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: "db3"}}}))
	if p := fx.state.Primary; p.Node != "db2" || !p.Since.Equal(fx.now) || !slices.Equal(p.Former, []string{"id-db1"}) {
		t.Errorf("record %+v", p)
	}
	back := setPrimaryCommand("db1", 0)
	back.Primary.By = "ann"
	fx.wantCode(codeStale, fx.do(back))
	back.Epoch = fx.state.Primary.Epoch
	fx.wantCode(codeOK, fx.do(back))
	if p := fx.state.Primary; p.Node != "db1" || p.By != "ann" || !slices.Equal(p.Former, []string{"id-db2"}) {
		t.Errorf("record %+v", p)
	}
	since := fx.state.Primary.Since
	fx.now = fx.now.Add(time.Hour)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", fx.state.Primary.Epoch))) // the leader observes the same primary
	if p := fx.state.Primary; p.By != "" || !p.Since.Equal(since.Time) || !slices.Equal(p.Former, []string{"id-db2"}) {
		t.Errorf("record %+v, since %s before", p, since)
	}
	fx.skipDocument = true
	for i := range 2 * maxFormerPrimaries {
		fx.wantCode(codeOK, fx.do(setPrimaryCommand(fmt.Sprint("n", i), fx.state.Primary.Epoch)))
	}
	if f := fx.state.Primary.Former; len(f) != maxFormerPrimaries || f[maxFormerPrimaries-1] != fmt.Sprint("id-n", 2*maxFormerPrimaries-2) {
		t.Errorf("%d former ones: %v", len(f), f)
	}
}

// stageCommand returns the command with which the node by records a stage of a switchover from db1 to db2. primary is
// the primary in the new record.
func stageCommand(by string, was uint64, stage state.Stage, primary string) command {
	c := setPrimaryCommand(primary, was)
	c.Op, c.Node, c.Primary.RoleChange = opUpdatePrimary, by, &state.RoleChange{Stage: stage, From: "db1", To: "db2"}
	return c
}

// The test also checks that completing and aborting a switchover exclude each other, as do a switchover and a rebuild.
func TestOnlyThePrimaryRecordsSwitchoverStages(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	token := fx.grant("db3", "r1")
	fx.wantGuard("lease", fx.do(stageCommand("db1", fx.state.Primary.Epoch, state.StageDemoting, "db1")))
	fx.wantCode(codeOK, fx.release("db3", token, model.Record{Outcome: model.Cancelled, NotAttempted: true}))
	fx.wantCode(codeStale, fx.do(stageCommand("db2", fx.state.Primary.Epoch, state.StageDemoting, "db1")))
	fx.wantCode(codeOK, fx.do(stageCommand("db1", fx.state.Primary.Epoch, state.StageDemoting, "db1")))
	closing := fx.state.Primary.Epoch
	fx.wantCode(codeOK, fx.do(stageCommand("db1", closing, state.StagePromoting, "db2")))
	fx.wantCode(codeStale, fx.do(stageCommand("db1", closing, state.StagePromoting, "db1")))
	fx.wantGuard("lease", fx.drill("db3", "r2", state.TriggerDrill))
	fx.wantCode(codeOK, fx.do(stageCommand("db2", fx.state.Primary.Epoch, state.StageDone, "db2")))
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db2", fx.state.Primary.Epoch)))
	if p := fx.state.Primary; !p.PromotedByResilver() || !slices.Equal(p.Former, []string{"id-db1"}) {
		t.Errorf("record %+v", p)
	}
	fx.wantCode(codeOK, fx.do(stageCommand("db2", fx.state.Primary.Epoch, state.StageDemoting, "db2")))
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db2", fx.state.Primary.Epoch))) // recording the primary directly ends a switchover
	fx.wantCode(codeOK, fx.drill("db3", "r2", state.TriggerDrill))
}

// A failover requires that the primary has a lease. Only one of two competing proposals succeeds.
func TestAnyNodeRecordsFailoverStages(t *testing.T) {
	fx := newStateFixture(t)
	leased := func(by string, stage state.Stage, node string) command {
		c := stageCommand(by, fx.state.Primary.Epoch, stage, node)
		c.Primary.Lease, c.Primary.RoleChange.To, c.Primary.RoleChange.Failover = &state.PrimaryLease{FailoverAfter: time.Minute}, node, &state.Failover{}
		if stage == "" {
			c.Primary.RoleChange = nil
		}
		return c
	}
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	fx.wantCode(codeStale, fx.do(leased("db2", state.StageLeaseExpiring, "db1")))
	fx.wantCode(codeStale, fx.do(leased("db2", "", "db1")))
	fx.wantCode(codeOK, fx.do(leased("db1", "", "db1")))
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", fx.state.Primary.Epoch))) // the primary keeps its lease
	fx.wantCode(codeStale, fx.do(leased("db2", state.StagePromoting, "db2")))
	fx.grant("db3", "r1")
	fx.wantCode(codeOK, fx.do(leased("db2", state.StageLeaseExpiring, "db1")))
	fx.wantGuard("lease", fx.do(leased("db2", state.StagePromoting, "db3")))
	back := leased("db1", state.StagePromoting, "db1")
	fx.wantCode(codeOK, fx.do(leased("db3", state.StagePromoting, "db2")))
	fx.wantCode(codeStale, fx.do(back))
	fx.wantCode(codeStale, fx.do(leased("db3", state.StageDone, "db2")))
	fx.wantCode(codeOK, fx.do(leased("db2", state.StageDone, "db2")))
	fx.wantCode(codeOK, fx.do(leased("db2", state.StageDone, "db2"))) // new terms for the primary lease
	if told := restoreFromSnapshot(t, fx.machine()).view(fx.now).Failovers; len(told) != 1 || told[0].To != "db2" {
		t.Errorf("it remembers %+v", told)
	}
}

// The other server was writable when an operator named the primary.
func TestOtherWritableServerBecomesAFormerPrimary(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	for range 2 {
		named := setPrimaryCommand("db1", fx.state.Primary.epochOrZero())
		named.Primary.By, named.Primary.Former = "ann", []string{"id-db2", "id-db1"}
		if fx.wantCode(codeOK, fx.do(named)); !slices.Equal(fx.state.Primary.Former, []string{"id-db2"}) {
			t.Errorf("former are %v", fx.state.Primary.Former)
		}
	}
}

// After a quorum recovery, a member may know a record from a log that was longer than the new cluster's. The next
// record must succeed that one.
func TestPrimaryRecordFromALongerLogIsAdopted(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	first, heard := fx.state.Primary, *setPrimaryCommand("db2", 0).Primary
	heard.Epoch = first.Epoch + 1000
	next := setPrimaryCommand("db3", first.Epoch)
	next.knownRecords.Primary = &heard
	fx.wantCode(codeStale, fx.do(next))
	next.Epoch, next.knownRecords.Primary = heard.Epoch, first
	fx.wantCode(codeOK, fx.do(next))
	if p := restoreFromSnapshot(t, fx.machine()).view(fx.now); p.Primary.Node != "db3" || fx.state.Primary.Epoch <= heard.Epoch || !slices.Equal(p.FormerPrimaries, []string{"id-db2"}) {
		t.Errorf("after the record of %d: %+v", heard.Epoch, fx.state.Primary)
	}
}

// observedPrimary is a fake for NextPrimary. It makes every leader observe the primary that the test has set.
type observedPrimary struct{ node atomic.Pointer[string] }

func (p *observedPrimary) set(node string) { p.node.Store(&node) }

// install makes all nodes of the cluster use the fake from their next start.
func (p *observedPrimary) install(tc *testCluster) {
	for _, name := range tc.names {
		tc.hosts[name].nextPrimary = func([]string) *state.PrimaryRecord {
			next := p.node.Load()
			if was := tc.node(name); next == nil || was == nil || was.Primary() != nil && was.Primary().Node == *next {
				return nil
			}
			return &state.PrimaryRecord{Node: *next, ServerUUID: "id-" + *next}
		}
	}
}

// waitForPrimary waits until all running nodes report that node as the primary.
func (tc *testCluster) waitForPrimary(primary string) {
	tc.t.Helper()
	tc.waitUntil(primary+" is the primary", func() bool {
		return !slices.ContainsFunc(tc.names, func(name string) bool {
			n := tc.node(name)
			return n != nil && (n.Primary() == nil || n.Primary().Node != primary)
		})
	})
}

// withPrimaryDB1 runs a test with a migrated cluster in which db1 is the recorded primary.
func withPrimaryDB1(t *testing.T, test func(t *testing.T, tc *testCluster, observed *observedPrimary)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, threeNodes()...)
		defer tc.stopAll()
		var observed observedPrimary
		observed.install(tc)
		observed.set("db1")
		tc.startAll()
		tc.waitForMigration()
		tc.waitForPrimary("db1")
		test(t, tc, &observed)
	})
}

// Load balancers query every sidecar, so each must learn of a promotion within a second. A sidecar must also remember
// it when it restarts alone.
func TestPrimaryIsKnownEverywhereAtOnce(t *testing.T) {
	withPrimaryDB1(t, func(t *testing.T, tc *testCluster, observed *observedPrimary) {
		time.Sleep(time.Minute)
		observed.set("db2")
		began := time.Now()
		tc.waitForPrimary("db2")
		if took := time.Since(began); took > time.Second {
			t.Errorf("all know it after %s", took)
		}
		time.Sleep(time.Second) // until it is on disk
		tc.stopAll()
		alone := tc.start("db3")
		if p := alone.Primary(); p == nil || p.Node != "db2" || !slices.Equal(alone.State().FormerPrimaries, []string{"id-db1"}) {
			t.Errorf("started alone it says %+v", p)
		}
		time.Sleep(time.Minute)
		if who := alone.State().AwaitingUpgrade; len(who) > 0 {
			t.Errorf("started alone it waits for %v to know rules that all knew", who)
		}
	})
}

// Both work on a follower, and the read barrier fails without a quorum.
func TestSetPrimaryAndReadBarrierOnAnyMember(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		lead := tc.leader()
		by := tc.otherNode(lead)
		if err := tc.node(by).SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db2", ServerUUID: "id-db2", By: "ann"}, nil); err != nil {
			t.Fatal(err)
		}
		if err := tc.node(lead).SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db3", ServerUUID: "id-db3", By: "bob"}, nil); !errors.Is(err, model.ErrStateChanged) {
			t.Errorf("by one who has not seen that: %v", err)
		}
		if err := tc.node(tc.otherNode(lead, by)).ReadBarrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.waitForPrimary("db2")
		for _, name := range threeNodes() {
			if name != by {
				tc.stop(name)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := tc.node(by).ReadBarrier(ctx); err == nil {
			t.Error("confirmed without a majority")
		}
		if p := tc.node(by).Primary(); p == nil || p.Node != "db2" {
			t.Errorf("without a majority it says %+v", p)
		}
	})
}

// A former primary that returns learns within a second that it was replaced, although Raft backs off before sending it
// the log.
func TestReadBarrierIsFastAfterDowntime(t *testing.T) {
	withPrimaryDB1(t, func(t *testing.T, tc *testCluster, observed *observedPrimary) {
		away := tc.otherNode(tc.leader())
		for range 5 {
			tc.stop(away)
			observed.set(tc.leader())
			time.Sleep(time.Minute)
			tc.start(away)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := tc.node(away).ReadBarrier(ctx)
			cancel()
			if p := tc.node(away).Primary(); err != nil || p == nil || p.Node != tc.leader() {
				t.Errorf("%v, and it says %+v", err, p)
			}
		}
	})
}

func TestRestartedNodeHasCurrentStateAfterCatchUp(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		away := tc.otherNode(tc.leader())
		for _, downtime := range []time.Duration{0, time.Second, 10 * time.Second, time.Minute} {
			tc.stop(away)
			update := model.BackupUpdate{Failure: downtime.String()}
			if err := tc.node(tc.leader()).UpdateBackups(t.Context(), update); err != nil {
				t.Fatal(err)
			}
			time.Sleep(downtime)

			node := tc.start(away)
			tc.waitUntil("the node to catch up", func() bool { return node.CatchUp(t.Context()) })
			if got := node.State().Backups.Failure; got == nil || got.Reason != update.Failure {
				t.Errorf("after a downtime of %s, the node has %+v", downtime, got)
			}
		}
	})
}

// A full disk is a common reason for replacing a primary. Its sidecar must not keep directing writes to it.
func TestNodeWithAFullDiskLearnsOfTheNewPrimary(t *testing.T) {
	withFaultyDisks(t, func(t *testing.T, tc *testCluster, disks map[string]*faultyDisk) {
		tc.waitForMigration()
		old := tc.leader()
		next := tc.otherNode(old)
		appoint := func(node, by string) {
			t.Helper()
			if err := tc.node(by).SetPrimary(t.Context(), tc.node(by).Primary(), state.PrimaryRecord{Node: node, ServerUUID: "id-" + node, By: "ann"}, nil); err != nil {
				t.Fatal(err)
			}
		}
		appoint(old, old)
		tc.waitForPrimary(old)
		d := disks[old]
		d.mu.Lock()
		d.fail = func() error { return syscall.ENOSPC }
		d.mu.Unlock()
		appoint(next, next)
		began := time.Now()
		tc.waitForPrimary(next)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("all know it after %s", took)
		}
	})
}

// After a quorum recovery, epochs also exceed those that the lost majority may have issued.
func TestEpochsOnlyGrow(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	first := fx.state.Primary.Epoch
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", first)))
	second := fx.state.Primary.Epoch
	fx.wantCode(codeOK, fx.do(command{Op: opRemoveLost, Removed: []removal{{Removal: model.Removal{Node: "db1"}}}}))
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db2", second)))
	if third := fx.state.Primary.Epoch; second <= first || third < second+recoveryTokenGap {
		t.Errorf("epochs %d, %d, %d", first, second, third)
	}
}

func TestManagedSemiSyncSurvivesOtherProposals(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))

	managed := stageCommand("db1", fx.state.Primary.Epoch, state.StageDone, "db1")
	managed.Primary.Lease = &state.PrimaryLease{FailoverAfter: time.Minute}
	managed.Primary.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncStrict, WaitFor: 2, Guaranteed: 2}
	fx.wantCode(codeOK, fx.do(managed))

	fromOlderRelease := stageCommand("db2", fx.state.Primary.Epoch, state.StageLeaseExpiring, "db1")
	fx.wantGuard("acknowledged", fx.do(fromOlderRelease))

	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", fx.state.Primary.Epoch)))
	if !fx.state.Primary.SemiSync.Protected() {
		t.Errorf("after confirming the primary: %+v", fx.state.Primary.SemiSync)
	}

	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db2", fx.state.Primary.Epoch)))
	if m := fx.state.Primary.SemiSync; !m.InUse() || m.Protected() || m.WaitFor != 1 {
		t.Errorf("after an external promotion: %+v", m)
	}
}

func TestPromotedGTIDsOutlastTheRoleChange(t *testing.T) {
	fx := newStateFixture(t)
	record := func(op op, from, node string, change *state.RoleChange) {
		next := &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: node, ServerUUID: node, RoleChange: change}}
		fx.wantCode(codeOK, fx.do(command{Op: op, Node: from, Epoch: fx.state.Primary.epochOrZero(), Primary: next}))
	}
	record(opSetPrimary, "db1", "db1", nil)
	record(opUpdatePrimary, "db1", "db2", &state.RoleChange{Stage: state.StagePromoting, Position: "0-1-5"})
	record(opUpdatePrimary, "db2", "db2", &state.RoleChange{Stage: state.StageDone})
	if got := fx.state.Primary.PromotedGTIDs; got != "0-1-5" {
		t.Errorf("promoted at %q", got)
	}

	// Accepting a node that a role change has just replaced would discard the new primary's data.
	fx.do(command{Op: opAccept, ID: "db1", Accepted: &model.Acceptance{}})
	if fx.state.Accepted != nil {
		t.Error("a former primary is accepted")
	}
}
