package consensus

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// removedError is the error with which a peer port rejects a removed node.
type removedError struct{ error }

func (e removedError) Answer() string { return e.Error() }
func (e removedError) Unwrap() error  { return e.error }

// rejectRemovedNodes makes every node reject removed nodes, as if all certificates had been issued just now.
func (tc *testCluster) rejectRemovedNodes() {
	began := time.Now()
	tc.net.mu.Lock()
	defer tc.net.mu.Unlock()
	tc.net.refuse = func(from, to string) error {
		if n := tc.node(to); n != nil {
			if err := n.CheckRevoked(from, began); err != nil {
				return removedError{err}
			}
		}
		return nil
	}
}

func lostNodes(names ...string) (out []model.Removal) {
	for _, n := range names {
		out = append(out, model.Removal{Node: n, By: "ann"})
	}
	return out
}

// forceNewCluster runs a quorum recovery on the node by, declaring the named nodes lost.
func (tc *testCluster) forceNewCluster(by string, names ...string) error {
	ctx, cancel := context.WithTimeout(tc.t.Context(), time.Minute)
	defer cancel()
	return tc.node(by).ForceNewCluster(ctx, lostNodes(names...), "k2")
}

// withLostQuorum runs a test with a cluster of five nodes, of which only db1 and db2 are still running.
func withLostQuorum(t *testing.T, do func(t *testing.T, tc *testCluster)) {
	withCluster(t, fiveNodes(), func(t *testing.T, tc *testCluster) {
		tc.rejectRemovedNodes()
		tc.waitForMigration()
		for _, n := range []string{"db3", "db4", "db5"} {
			tc.stop(n)
		}
		time.Sleep(time.Minute)
		do(t, tc)
	})
}

// The survivors continue with tokens that the lost majority never issued. That majority can still elect a leader, but
// gets no lease.
func TestLostMajorityGetsNoLeaseWhenItReturns(t *testing.T) {
	withLostQuorum(t, func(t *testing.T, tc *testCluster) {
		before := tc.node("db1").State()
		if before.Quorum {
			t.Fatal("two of five have a leader")
		}
		by, other := "db1", "db2"
		if err := tc.forceNewCluster(by, "db3", "db4", "db5"); err != nil && strings.Contains(err.Error(), "more recent cluster state") {
			by, other = other, by
			err = tc.forceNewCluster(by, "db3", "db4", "db5")
			if err != nil {
				t.Fatal(err)
			}
		} else if err != nil {
			t.Fatal(err)
		}
		var no *model.Refusal
		if _, err := tc.acquire(by, "early", other); !errors.As(err, &no) || no.Guard != "lease" {
			t.Errorf("a lease of the old group may be in force, and this one is granted: %v", err)
		}
		tc.waitUntil("the other one joins and votes", func() bool { return slices.Equal(tc.node(by).State().Voters, []string{"db1", "db2"}) })
		for _, n := range []string{"db3", "db4", "db5"} {
			tc.start(n)
		}
		time.Sleep(time.Minute)
		l := tc.mustAcquireEventually(other, "a", by)
		if l.ClusterID() != before.ClusterID { // or the cluster's backups would never expire
			t.Errorf("the cluster ID has changed from %q to %q", before.ClusterID, l.ClusterID())
		}
		if l.Token() < before.LastToken+recoveryTokenGap {
			t.Errorf("token %d after %d", l.Token(), before.LastToken)
		}
		elected := false
		for _, n := range []string{"db3", "db4", "db5"} {
			inst, done := tc.node(n).instance()
			elected = elected || inst.raft.State() == raft.Leader
			done()
			if s := tc.node(n).State(); s.Refused == "" || s.Quorum {
				t.Errorf("%s does not say that it was removed: %+v", n, s)
			}
			if l, err := tc.acquire(n, "b-"+n, tc.otherNode(n, by, other)); err == nil {
				t.Errorf("%s of the lost majority has a lease, token %d", n, l.Token())
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			if tc.node(n).ReadBarrier(ctx) == nil {
				t.Errorf("%s of the lost majority has the primary confirmed", n)
			}
			cancel()
		}
		if !elected {
			t.Error("they elect no leader: this proves nothing")
		}
		if gone := tc.node(other).RemovedNodes(); len(gone) != 3 {
			t.Errorf("removed: %v", gone)
		}
	})
}

// A recovery is refused if the old cluster could still have a quorum, or if another node should perform it.
func TestUnsafeQuorumRecoveryIsRefused(t *testing.T) {
	withLostQuorum(t, func(t *testing.T, tc *testCluster) {
		refused := func(want, by string, names ...string) {
			t.Helper()
			if err := tc.forceNewCluster(by, names...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("without %v: %v, want %q", names, err, want)
			}
		}
		refused("specify the nodes", "db1")
		refused("cannot reach db5 either", "db1", "db3", "db4")
		refused("db2 is alive", "db1", "db2", "db3", "db4", "db5")
		tc.node("db2").recovering.Store(true)
		refused("is already re-forming the cluster", "db1", "db3", "db4", "db5")
		tc.node("db2").recovering.Store(false)
		tc.start("db3")
		refused("db3 is alive", "db1", "db3", "db4", "db5")
		refused("the cluster still has quorum", "db1", "db4", "db5")
	})
}

// That survivor may have the only copy of a committed entry.
func TestOnlyTheNewestSurvivorMayRecoverQuorum(t *testing.T) {
	withCluster(t, fiveNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		for tc.leader() == "db1" {
			tc.stop("db1")
			time.Sleep(20 * time.Second)
			tc.start("db1")
		}
		tc.waitUntil("db1 follows", func() bool { return tc.node("db1").State().Quorum })
		tc.stop("db1")
		if err := tc.node("db2").Pause(t.Context(), model.Pause{By: "ann", Reason: "x"}); err != nil {
			t.Fatal(err)
		}
		for _, n := range []string{"db3", "db4", "db5"} {
			tc.stop(n)
		}
		time.Sleep(time.Minute) // if db2 is the leader, it keeps replicating for a while
		tc.start("db1")
		time.Sleep(time.Minute)
		if err := tc.forceNewCluster("db1", "db3", "db4", "db5"); err == nil || !strings.Contains(err.Error(), "db2 has more recent cluster state") {
			t.Errorf("db1 forms a group: %v", err)
		}
		if err := tc.forceNewCluster("db2", "db3", "db4", "db5"); err != nil {
			t.Fatal(err)
		}
		tc.waitUntil("db1 joins", func() bool { return len(tc.node("db1").State().Pauses) == 1 && tc.node("db1").State().Quorum })
	})
}

func TestQuorumRecoveryResumesAfterACrash(t *testing.T) {
	for name, formed := range map[string]bool{"before Raft is reconfigured": false, "before the removals are committed": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc := newTestCluster(t, 1, threeNodes()...)
				defer tc.stopAll()
				tc.startAll()
				tc.waitForMigration()
				tc.stopAll()
				s, err := openUnsynced(tc.hosts["db1"].dir)
				if err != nil {
					t.Fatal(err)
				}
				f := quorumRecovery{RequestID: "r", Removed: []removal{{Removal: model.Removal{Node: "db2"}}, {Removal: model.Removal{Node: "db3"}, Key: "k2"}}}
				if err := errors.Join(f.save(s), s.Close()); err != nil {
					t.Fatal(err)
				}
				if formed { // simulate a crash before the record is deleted, so that the removals are repeated
					tc.start("db1")
					tc.leader()
					tc.stop("db1")
					if s, err = openUnsynced(tc.hosts["db1"].dir); err != nil {
						t.Fatal(err)
					}
					f.Formed = true
					if err := errors.Join(f.save(s), s.Close()); err != nil {
						t.Fatal(err)
					}
				}
				tc.start("db1")
				tc.leader()
				if gone := tc.node("db1").RemovedNodes(); len(gone) != 2 {
					t.Errorf("removed: %v", gone)
				}
				inst, done := tc.node("db1").instance()
				defer done()
				if f, err := loadRecovery(inst.store); f != nil || err != nil {
					t.Errorf("it is not done: %+v, %v", f, err)
				}
			})
		})
	}
}
