package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// waitForRemoval waits until all other running nodes know that the node was removed.
func (tc *testCluster) waitForRemoval(removed string) {
	tc.t.Helper()
	tc.waitUntil(removed+" is out", func() bool {
		return !slices.ContainsFunc(tc.names, func(name string) bool {
			n := tc.node(name)
			return n != nil && name != removed && (n.CheckRevoked(removed, time.Now().Add(-time.Hour)) == nil ||
				slices.Contains(n.State().Members, removed) || len(n.RemovedNodes()) != 1)
		})
	})
}

// The node loses its vote, and its certificate is rejected, even by nodes that were down during the removal. It can
// return only with a new certificate.
func TestRemovedNodeStaysOut(t *testing.T) {
	withCluster(t, fourNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		tc.stop("db4")
		lead := tc.leader()
		away, by := tc.otherNode(lead), tc.otherNode(lead)
		for _, n := range threeNodes() {
			if n != lead && n != away {
				by = n
			}
		}
		tc.stop(away)
		if err := tc.node(by).Remove(t.Context(), model.Removal{Node: "db4", By: "root", Address: "db4:7373"}, "k2"); err != nil {
			t.Fatal(err)
		}
		tc.start(away)
		tc.waitForRemoval("db4")
		time.Sleep(10 * time.Second) // until it is on disk
		for _, name := range threeNodes() {
			n := tc.node(name)
			if err := n.CheckRevoked("db4", time.Now().Add(time.Second)); err != nil {
				t.Errorf("%s refuses a new certificate: %v", name, err)
			}
			if err := n.CheckRevoked("db3", time.Now().Add(-time.Hour)); err != nil {
				t.Errorf("%s refuses another node: %v", name, err)
			}
			if keys := n.GossipKeys(); len(keys) != 1 || keys[0].Key != "k2" || time.Since(keys[0].From) > time.Minute {
				t.Errorf("%s has the keys %v", name, keys)
			}
		}
		// A restarted node rejects the certificate even before it has contacted any other node.
		tc.stop(by)
		alone, err := New(tc.options(by))
		if err != nil {
			t.Fatal(err)
		}
		if err := alone.CheckRevoked("db4", time.Now().Add(-time.Hour)); !errors.Is(err, model.ErrRemoved) {
			t.Errorf("after a restart it is let in: %v", err)
		}
		if err := alone.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.start(by)
		tc.start("db4") // the peer port checks certificates, and is not part of this test
		tc.waitUntil("it is a member again", func() bool {
			return slices.Contains(tc.node(by).State().Members, "db4") && len(tc.node(by).RemovedNodes()) == 0
		})
		down := tc.node(by)
		tc.stop(by)
		if gone := down.RemovedNodes(); len(gone) != 0 {
			t.Errorf("without raft %v are gone again", gone)
		}
	})
}

// Once the node is accepted again, it rejoins with its existing log.
func TestRunningLeaderCanBeRemovedAndRejoin(t *testing.T) {
	withCluster(t, fourNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		by := tc.otherNode(lead)
		if err := tc.node(by).Remove(t.Context(), model.Removal{Node: lead}, ""); err != nil {
			t.Fatal(err)
		}
		for _, n := range fourNodes() { // the peer ports would reject the removed node from now on
			if n != lead {
				tc.net.cut(lead, n)
			}
		}
		if now := tc.node(by).State().Leader; now == lead || now == "" {
			t.Errorf("the leader after the removal of %s is %q", lead, now)
		}
		tc.waitForRemoval(lead)
		tc.mustAcquireEventually(by, "a", tc.otherNode(lead, by))
		time.Sleep(time.Minute)
		tc.net.healPartitions()
		tc.waitUntil("it is back", func() bool {
			return tc.node(lead).State().Quorum && slices.Contains(tc.node(by).State().Members, lead)
		})
	})
}

func TestLeaseHolderAndDonorCannotBeRemoved(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		l := tc.mustAcquire("db1", "a", "db2")
		for _, node := range []string{"db1", "db2"} {
			var no *model.Refusal
			if err := tc.node("db3").Remove(t.Context(), model.Removal{Node: node}, ""); !errors.As(err, &no) || no.Guard != "lease" {
				t.Errorf("remove %s: %v", node, err)
			}
		}
		if err := l.Release(t.Context(), model.Record{Outcome: model.Cancelled}); err != nil {
			t.Fatal(err)
		}
	})
}

// Treating the list as empty would let removed nodes back in.
func TestDamagedRemovalListIsAnError(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, removedFile), "{")
	if _, err := readRemovals(dir); err == nil {
		t.Error("it is taken for empty")
	}
	if err := os.Remove(filepath.Join(dir, removedFile)); err != nil {
		t.Fatal(err)
	}
	if r, err := readRemovals(dir); err != nil || len(r.all()) != 0 {
		t.Errorf("%v, %v", r, err)
	}
}

// A removal by a leader whose clock was ahead must not invalidate certificates issued after the clock is corrected. The
// last removal applies, whatever its time.
func TestRemovalIgnoresAClockThatWasAhead(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	s := newClusterState()
	for i, at := range []time.Time{now.AddDate(1, 0, 0), now} {
		a := s.apply(uint64(i+1), command{Version: commandVersion, Op: opRemove, RequestID: at.String(), At: at.UnixMilli(), Removed: []removal{{Removal: model.Removal{Node: "db4"}}}})
		if a.Code != codeOK {
			t.Fatal(a)
		}
	}
	n := &Node{recordCache: newRecordCache(&removalList{})}
	n.removed.merge(s.Removed)
	if err := n.CheckRevoked("db4", now.Add(time.Minute)); err != nil {
		t.Errorf("a new certificate is refused: %v", err)
	}
	if err := n.CheckRevoked("db4", now.Add(-time.Minute)); !errors.Is(err, model.ErrRemoved) {
		t.Errorf("the old one counts: %v", err)
	}
	if got := n.Removals(); len(got) != 1 || !got[0].At.Equal(now) {
		t.Errorf("removed: %v", got)
	}
}

// A second key change does not bring back the key from before the first. No number of key changes evicts the removal of
// a node.
func TestRecentGossipKeysAndAllRemovalsAreKept(t *testing.T) {
	s := newClusterState()
	change := func(index int, node string) {
		s.apply(uint64(index), command{Version: commandVersion, Op: opRemove, RequestID: fmt.Sprint(index), At: int64(index), Removed: []removal{{Removal: model.Removal{Node: node}, Key: fmt.Sprint("k", index)}}})
	}
	change(1, "db4")
	change(2, "")
	change(3, "")
	n := &Node{recordCache: newRecordCache(&removalList{known: s.Removed})}
	if got := fmt.Sprint(n.GossipKeys()); !strings.Contains(got, "k1") || !strings.Contains(got, "k2") || !strings.Contains(got, "k3") {
		t.Errorf("the keys are %s", got)
	}
	for i := range 1000 {
		change(4+i, "")
	}
	if len(s.Removed) > keptGossipKeys+1 || s.Removed[0].Node != "db4" {
		t.Errorf("%d are kept, the first %v", len(s.Removed), s.Removed[0])
	}
}

func TestRemovalIsOrderedAfterOneFromALongerLog(t *testing.T) {
	fx := newStateFixture(t)
	heard := removal{Removal: model.Removal{Node: "db5"}, Index: fx.index + 1, Key: "k1"}
	fx.wantCode(codeOK, fx.do(command{Op: opRemoveLost, Removed: []removal{{Removal: model.Removal{Node: "db4"}, Key: "k2"}}, knownRecords: coreRecords{Removed: []removal{heard}}}))
	if r := fx.state.Removed; len(r) != 2 || r[1].Key != "k2" {
		t.Errorf("%+v", r)
	}
}
