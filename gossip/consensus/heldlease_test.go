package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// TestUnconfirmedGrantIsReleased: the answer to an acquire is lost, its asker gives
// up; the grant is given back long before it would expire, and costs nothing.
func TestUnconfirmedGrantIsReleased(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.waitForMigration() // until then the holder asks the others
		lead := g.leader()
		holder := g.otherNode(lead)
		var lost atomic.Bool
		granted := func() bool { return g.node(lead).State().Lease != nil }
		g.net.mu.Lock()
		g.net.dropCall = func(from string) bool { return from == holder && granted() && lost.CompareAndSwap(false, true) } // the answer, for as long as its asker waits
		g.net.mu.Unlock()
		if _, err := g.acquire(holder, "a", lead); !errors.Is(err, model.ErrNoQuorum) {
			t.Fatalf("acquire: %v", err)
		}
		if s := g.node(lead).State(); s.Lease == nil {
			t.Fatal("the lost answer was not a grant")
		}
		g.net.mu.Lock()
		g.net.dropCall = nil
		g.net.mu.Unlock()
		g.waitUntil("given back", func() bool { return g.node(lead).State().Lease == nil })
		if h := g.node(lead).State().History[0]; h.Outcome != model.Cancelled || !h.NotAttempted {
			t.Errorf("record %+v", h)
		}
		l := g.mustAcquire(holder, "a", lead) // the same rebuild may ask again
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

// TestLateRenewalNeverRevivesALease: a renewal that is acknowledged after the
// deadline changes nothing.
func TestLateRenewalNeverRevivesALease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		holder := g.otherNode(lead)
		l := g.mustAcquire(holder, "a", lead)
		g.net.mu.Lock()
		g.net.delay = func() time.Duration { return 4500 * time.Millisecond } // each way
		g.net.mu.Unlock()
		select {
		case <-l.Context().Done():
		case <-time.After(30 * time.Second):
			t.Fatal("the lease outlived answers that take longer than its ttl")
		}
		if !errors.Is(context.Cause(l.Context()), model.ErrLeaseLost) {
			t.Errorf("cause %v", context.Cause(l.Context()))
		}
		g.net.mu.Lock()
		g.net.delay = nil
		g.net.mu.Unlock()
		time.Sleep(20 * time.Second)
		if l.Context().Err() == nil {
			t.Error("revived")
		}
	})
}

// TestLeaseIsLostAfterASuspend: a machine that slept knows at its next look that
// the lease is gone, before any timer has run.
func TestLeaseIsLostAfterASuspend(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, g *testCluster) {
		var slept atomic.Int64
		g.hosts["db1"].tune = func(o *Options) {
			awake := o.clock
			o.clock = func() time.Duration { return awake() + time.Duration(slept.Load()) }
		}
		g.start("db1")
		g.leader()
		l := g.mustAcquireEventually("db1", "a", "db2")
		slept.Store(int64(time.Hour))
		child, cancel := context.WithCancel(l.Context())
		defer cancel()
		if l.Context().Err() == nil {
			t.Error("authority outlived the sleep")
		}
		if child.Err() == nil {
			t.Error("a context made of it lives on")
		}
		if err := l.EnterCritical(t.Context()); !errors.Is(err, model.ErrLeaseLost) {
			t.Errorf("enter critical: %v", err)
		}
	})
}

// TestLateJoinerReceivesASnapshot: a node that joins when the log is long gone gets
// the state by snapshot.
func TestLateJoinerReceivesASnapshot(t *testing.T) {
	withUnstartedCluster(t, []string{"db1", "db2"}, func(t *testing.T, g *testCluster) {
		g.hosts["db1"].join = gossipAddresses([]string{"db1"})
		g.hosts["db2"].join = gossipAddresses([]string{"db1"})
		g.start("db1")
		g.leader()
		n := g.node("db1")
		for range 300 {
			if err := n.Pause(t.Context(), model.Pause{By: "ann", Reason: "x"}); err != nil {
				t.Fatal(err)
			}
		}
		inst, done := n.instance()
		err := inst.raft.Snapshot().Error()
		done()
		if err != nil {
			t.Fatal(err)
		}
		if first, err := inst.store.FirstIndex(); err != nil || first < 2 {
			t.Fatalf("log begins at %d, %v", first, err)
		}
		g.start("db2")
		g.waitUntil("state and vote", func() bool {
			s := g.node("db2").State()
			return len(s.Pauses) == 1 && len(s.Voters) == 2 && s.ClusterID == n.State().ClusterID
		})
		g.stop("db1")
		g.start("db1") // and from its own snapshot
		g.leader()
		if s := g.node("db1").State(); len(s.Pauses) != 1 {
			t.Errorf("after restart: %+v", s)
		}
	})
}
