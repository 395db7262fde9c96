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

func fiveNodes() []string { return append(fourNodes(), "db5") }

// removedError is what a port answers to a node that was removed.
type removedError struct{ error }

func (e removedError) Answer() string { return e.Error() }
func (e removedError) Unwrap() error  { return e.error }

// rejectRemovedNodes has the ports of all nodes turn away those that were removed, by certificates
// that were made before the test.
func (g *testCluster) rejectRemovedNodes() {
	began := time.Now()
	g.net.mu.Lock()
	defer g.net.mu.Unlock()
	g.net.refuse = func(from, to string) error {
		if n := g.node(to); n != nil {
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

func (g *testCluster) forceNewCluster(by string, names ...string) error {
	ctx, cancel := context.WithTimeout(g.t.Context(), time.Minute)
	defer cancel()
	return g.node(by).ForceNewCluster(ctx, lostNodes(names...), "k2")
}

// withLostQuorum runs a test with the two survivors, db1 and db2, of five nodes.
func withLostQuorum(t *testing.T, do func(t *testing.T, g *testCluster)) {
	withCluster(t, fiveNodes(), func(t *testing.T, g *testCluster) {
		g.rejectRemovedNodes()
		g.waitForMigration()
		for _, n := range []string{"db3", "db4", "db5"} {
			g.stop(n)
		}
		time.Sleep(time.Minute)
		do(t, g)
	})
}

// TestLostMajorityGetsNoLeaseWhenItReturns: the survivors go on without it, with tokens that it never
// gave out, and it gets no lease, though it could still elect a leader among itself.
func TestLostMajorityGetsNoLeaseWhenItReturns(t *testing.T) {
	withLostQuorum(t, func(t *testing.T, g *testCluster) {
		before := g.node("db1").State()
		if before.Quorum {
			t.Fatal("two of five have a leader")
		}
		by, other := "db1", "db2"
		if err := g.forceNewCluster(by, "db3", "db4", "db5"); err != nil && strings.Contains(err.Error(), "more recent cluster state") {
			by, other = other, by
			err = g.forceNewCluster(by, "db3", "db4", "db5")
			if err != nil {
				t.Fatal(err)
			}
		} else if err != nil {
			t.Fatal(err)
		}
		var no *model.Refusal
		if _, err := g.acquire(by, "early", other); !errors.As(err, &no) || no.Guard != "lease" {
			t.Errorf("a lease of the old group may be in force, and this one is granted: %v", err)
		}
		g.waitUntil("the other one joins and votes", func() bool { return slices.Equal(g.node(by).State().Voters, []string{"db1", "db2"}) })
		for _, n := range []string{"db3", "db4", "db5"} {
			g.start(n)
		}
		time.Sleep(time.Minute)
		l := g.mustAcquireEventually(other, "a", by)
		if l.Token() < before.LastToken+recoveryTokenGap {
			t.Errorf("token %d after %d", l.Token(), before.LastToken)
		}
		elected := false
		for _, n := range []string{"db3", "db4", "db5"} {
			inst, done := g.node(n).instance()
			elected = elected || inst.raft.State() == raft.Leader
			done()
			if s := g.node(n).State(); s.Refused == "" || s.Quorum {
				t.Errorf("%s does not say that it was removed: %+v", n, s)
			}
			if l, err := g.acquire(n, "b-"+n, g.otherNode(n, by, other)); err == nil {
				t.Errorf("%s of the lost majority has a lease, token %d", n, l.Token())
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			if g.node(n).ReadBarrier(ctx) == nil {
				t.Errorf("%s of the lost majority has the primary confirmed", n)
			}
			cancel()
		}
		if !elected {
			t.Error("they elect no leader: this proves nothing")
		}
		if gone := g.node(other).RemovedNodes(); len(gone) != 3 {
			t.Errorf("removed: %v", gone)
		}
	})
}

// TestUnsafeQuorumRecoveryIsRefused: wherever the old group may go on, or another node should do it.
func TestUnsafeQuorumRecoveryIsRefused(t *testing.T) {
	withLostQuorum(t, func(t *testing.T, g *testCluster) {
		refused := func(want, by string, names ...string) {
			t.Helper()
			if err := g.forceNewCluster(by, names...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("without %v: %v, want %q", names, err, want)
			}
		}
		refused("specify the nodes", "db1")
		refused("cannot reach db5 either", "db1", "db3", "db4")
		refused("db2 is alive", "db1", "db2", "db3", "db4", "db5")
		g.node("db2").recovering.Store(true)
		refused("is already re-forming the cluster", "db1", "db3", "db4", "db5")
		g.node("db2").recovering.Store(false)
		g.start("db3")
		refused("db3 is alive", "db1", "db3", "db4", "db5")
		refused("the cluster still has quorum", "db1", "db4", "db5")
	})
}

// TestOnlyTheNewestSurvivorMayRecoverQuorum: what was agreed on may be in its copy alone.
func TestOnlyTheNewestSurvivorMayRecoverQuorum(t *testing.T) {
	withCluster(t, fiveNodes(), func(t *testing.T, g *testCluster) {
		g.waitForMigration()
		for g.leader() == "db1" {
			g.stop("db1")
			time.Sleep(20 * time.Second)
			g.start("db1")
		}
		g.waitUntil("db1 follows", func() bool { return g.node("db1").State().Quorum })
		g.stop("db1")
		if err := g.node("db2").Pause(t.Context(), model.Pause{By: "ann", Reason: "x"}); err != nil {
			t.Fatal(err)
		}
		for _, n := range []string{"db3", "db4", "db5"} {
			g.stop(n)
		}
		time.Sleep(time.Minute) // db2 may lead, and goes on telling the others for a while
		g.start("db1")
		time.Sleep(time.Minute)
		if err := g.forceNewCluster("db1", "db3", "db4", "db5"); err == nil || !strings.Contains(err.Error(), "db2 has more recent cluster state") {
			t.Errorf("db1 forms a group: %v", err)
		}
		if err := g.forceNewCluster("db2", "db3", "db4", "db5"); err != nil {
			t.Fatal(err)
		}
		g.waitUntil("db1 joins", func() bool { return len(g.node("db1").State().Pauses) == 1 && g.node("db1").State().Quorum })
	})
}

// TestQuorumRecoveryResumesAfterACrash: wherever it hits, the next start brings it to its end.
func TestQuorumRecoveryResumesAfterACrash(t *testing.T) {
	for name, formed := range map[string]bool{"before raft knows": false, "before the log knows": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newTestCluster(t, 1, threeNodes()...)
				defer g.stopAll()
				g.startAll()
				g.waitForMigration()
				g.stopAll()
				s, err := openUnsynced(g.hosts["db1"].dir)
				if err != nil {
					t.Fatal(err)
				}
				f := quorumRecovery{RequestID: "r", Removed: []removal{{Removal: model.Removal{Node: "db2"}}, {Removal: model.Removal{Node: "db3"}, Key: "k2"}}}
				if err := errors.Join(f.save(s), s.Close()); err != nil {
					t.Fatal(err)
				}
				if formed { // as a crash right after it: all but the mark is done twice
					g.start("db1")
					g.leader()
					g.stop("db1")
					if s, err = openUnsynced(g.hosts["db1"].dir); err != nil {
						t.Fatal(err)
					}
					f.Formed = true
					if err := errors.Join(f.save(s), s.Close()); err != nil {
						t.Fatal(err)
					}
				}
				g.start("db1")
				g.leader()
				if gone := g.node("db1").RemovedNodes(); len(gone) != 2 {
					t.Errorf("removed: %v", gone)
				}
				inst, done := g.node("db1").instance()
				defer done()
				if f, err := loadRecovery(inst.store); f != nil || err != nil {
					t.Errorf("it is not done: %+v, %v", f, err)
				}
			})
		})
	}
}
