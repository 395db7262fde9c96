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

func fourNodes() []string { return append(threeNodes(), "db4") }

// waitForRemoval waits until every running node but one knows of its removal.
func (g *testCluster) waitForRemoval(removed string) {
	g.t.Helper()
	g.waitUntil(removed+" is out", func() bool {
		return !slices.ContainsFunc(g.names, func(name string) bool {
			n := g.node(name)
			return n != nil && name != removed && (n.CheckRevoked(removed, time.Now().Add(-time.Hour)) == nil ||
				slices.Contains(n.State().Members, removed) || len(n.RemovedNodes()) != 1)
		})
	})
}

// TestRemovedNodeStaysOut: it loses its vote and its certificate, for nodes that were
// down meanwhile, too, and comes back by a new certificate alone.
func TestRemovedNodeStaysOut(t *testing.T) {
	withCluster(t, fourNodes(), func(t *testing.T, g *testCluster) {
		g.waitForMigration()
		g.stop("db4")
		lead := g.leader()
		away, by := g.otherNode(lead), g.otherNode(lead)
		for _, n := range threeNodes() {
			if n != lead && n != away {
				by = n
			}
		}
		g.stop(away)
		if err := g.node(by).Remove(t.Context(), model.Removal{Node: "db4", By: "root", Address: "db4:7373"}, "k2"); err != nil {
			t.Fatal(err)
		}
		g.start(away)
		g.waitForRemoval("db4")
		time.Sleep(10 * time.Second) // until it is on disk
		for _, name := range threeNodes() {
			n := g.node(name)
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
		// Before it has heard of anybody, too.
		g.stop(by)
		alone, err := New(g.options(by))
		if err != nil {
			t.Fatal(err)
		}
		if err := alone.CheckRevoked("db4", time.Now().Add(-time.Hour)); !errors.Is(err, model.ErrRemoved) {
			t.Errorf("after a restart it is let in: %v", err)
		}
		if err := alone.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.start(by)
		g.start("db4") // its certificate is for the port to judge, which is not here
		g.waitUntil("it is a member again", func() bool {
			return slices.Contains(g.node(by).State().Members, "db4") && len(g.node(by).RemovedNodes()) == 0
		})
		down := g.node(by)
		g.stop(by)
		if gone := down.RemovedNodes(); len(gone) != 0 {
			t.Errorf("without raft %v are gone again", gone)
		}
	})
}

// TestRunningLeaderCanBeRemovedAndRejoin: it may lead, and still comes out; let in again, it finds back
// with the log that it has.
func TestRunningLeaderCanBeRemovedAndRejoin(t *testing.T) {
	withCluster(t, fourNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		by := g.otherNode(lead)
		if err := g.node(by).Remove(t.Context(), model.Removal{Node: lead}, ""); err != nil {
			t.Fatal(err)
		}
		for _, n := range fourNodes() { // what the ports do from now on
			if n != lead {
				g.net.cut(lead, n)
			}
		}
		if now := g.node(by).State().Leader; now == lead || now == "" {
			t.Errorf("the leader after the removal of %s is %q", lead, now)
		}
		g.waitForRemoval(lead)
		g.mustAcquireEventually(by, "a", g.otherNode(lead, by))
		time.Sleep(time.Minute)
		g.net.healPartitions()
		g.waitUntil("it is back", func() bool {
			return g.node(lead).State().Quorum && slices.Contains(g.node(by).State().Members, lead)
		})
	})
}

// TestGossipKeyChangeWaitsForLegacyMembers: a dead member does not keep the others from newer rules once
// it is removed, and the gossip key changes when all would notice.
func TestGossipKeyChangeWaitsForLegacyMembers(t *testing.T) {
	withUnstartedCluster(t, fourNodes(), func(t *testing.T, g *testCluster) {
		g.bootstrapWithProtocol(protocolLegacy2)
		g.stop("db4")
		g.restartWithProtocol("db2", protocolDocument)
		g.restartWithProtocol("db3", protocolDocument)
		if err := g.node("db2").Remove(t.Context(), model.Removal{Node: "db4"}, "k2"); err != nil {
			t.Fatal(err)
		}
		g.waitForRemoval("db4")
		time.Sleep(time.Minute)
		if keys := g.node("db2").GossipKeys(); len(keys) != 0 {
			t.Errorf("the key changes, which db1 would not notice: %v", keys)
		}
		g.restartWithProtocol("db1", protocolLastLegacy)
		keys := func(want int) func() bool {
			return func() bool {
				return !slices.ContainsFunc(threeNodes(), func(n string) bool { return len(g.node(n).GossipKeys()) != want })
			}
		}
		g.waitUntil("the key changes", keys(1))
		if err := g.node("db2").Remove(t.Context(), model.Removal{}, "k3"); err != nil {
			t.Fatal(err)
		}
		g.waitUntil("it changes again", keys(2))
		g.restartWithProtocol("db1", protocolDocument)
		g.waitForMigration()
	})
}

// TestLeaseHolderAndDonorCannotBeRemoved: a node that copies or is copied from stays until that has ended.
func TestLeaseHolderAndDonorCannotBeRemoved(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		l := g.mustAcquire("db1", "a", "db2")
		for _, node := range []string{"db1", "db2"} {
			var no *model.Refusal
			if err := g.node("db3").Remove(t.Context(), model.Removal{Node: node}, ""); !errors.As(err, &no) || no.Guard != "lease" {
				t.Errorf("remove %s: %v", node, err)
			}
		}
		if err := l.Release(t.Context(), model.Record{Outcome: model.Cancelled}); err != nil {
			t.Fatal(err)
		}
	})
}

// TestDamagedRemovalListIsAnError: what cannot be read opens no door.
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

// TestRemovalIgnoresAClockThatWasAhead: a leader whose clock was ahead shuts out no certificate that is
// made later, once the clock is right, and the last removal counts whatever its time.
func TestRemovalIgnoresAClockThatWasAhead(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	s := newClusterState()
	for i, at := range []time.Time{now.AddDate(1, 0, 0), now} {
		a := s.apply(uint64(i+1), command{V: commandVersion, Op: opRemove, RequestID: at.String(), At: at.UnixMilli(), Removed: []removal{{Removal: model.Removal{Node: "db4"}}}})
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

// TestRecentGossipKeysAndAllRemovalsAreKept: a second change of the gossip key does not bring back the
// one before the first, and changes for years leave no removal out.
func TestRecentGossipKeysAndAllRemovalsAreKept(t *testing.T) {
	s := newClusterState()
	change := func(index int, node string) {
		s.apply(uint64(index), command{V: commandVersion, Op: opRemove, RequestID: fmt.Sprint(index), At: int64(index), Removed: []removal{{Removal: model.Removal{Node: node}, Key: fmt.Sprint("k", index)}}})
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

// TestRemovalIsOrderedAfterOneFromALongerLog: it comes later, though this log is shorter.
func TestRemovalIsOrderedAfterOneFromALongerLog(t *testing.T) {
	w := newStateFixture(t)
	heard := removal{Removal: model.Removal{Node: "db5"}, Index: w.index + 1, Key: "k1"}
	w.wantCode(codeOK, w.do(command{Op: opRemoveLost, Removed: []removal{{Removal: model.Removal{Node: "db4"}, Key: "k2"}}, knownRecords: coreRecords{Removed: []removal{heard}}}))
	if r := w.state.Removed; len(r) != 2 || r[1].Key != "k2" {
		t.Errorf("%+v", r)
	}
}
