package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// The response to an acquire is lost, and the caller gives up. The lease is released long before it would expire, and
// is not charged.
func TestUnconfirmedGrantIsReleased(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		lead := tc.leader()
		holder := tc.otherNode(lead)
		var lost atomic.Bool
		granted := func() bool { return tc.node(lead).State().Lease != nil }
		tc.net.mu.Lock()
		tc.net.dropCall = func(from string) bool { return from == holder && granted() && lost.CompareAndSwap(false, true) } // drop the response until the caller gives up
		tc.net.mu.Unlock()
		if _, err := tc.acquire(holder, "a", lead); !errors.Is(err, model.ErrNoQuorum) {
			t.Fatalf("acquire: %v", err)
		}
		if !lost.Load() { // the lease itself may have been released already
			t.Fatal("the lost answer was not a grant")
		}
		tc.net.mu.Lock()
		tc.net.dropCall = nil
		tc.net.mu.Unlock()
		tc.waitUntil("given back", func() bool { return tc.node(lead).State().Lease == nil })
		if h := tc.node(lead).State().History[0]; h.Outcome != model.Cancelled || !h.NotAttempted {
			t.Errorf("record %+v", h)
		}
		l := tc.mustAcquire(holder, "a", lead) // the same rebuild may ask again
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

// A renewal that is confirmed after the deadline changes nothing.
func TestLateRenewalNeverRevivesALease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		l := tc.mustAcquire(holder, "a", lead)
		tc.net.mu.Lock()
		tc.net.delay = func() time.Duration { return 4500 * time.Millisecond } // each way
		tc.net.mu.Unlock()
		select {
		case <-l.Context().Done():
		case <-time.After(30 * time.Second):
			t.Fatal("the lease outlived answers that take longer than its ttl")
		}
		if !errors.Is(context.Cause(l.Context()), model.ErrLeaseLost) {
			t.Errorf("cause %v", context.Cause(l.Context()))
		}
		tc.net.mu.Lock()
		tc.net.delay = nil
		tc.net.mu.Unlock()
		time.Sleep(20 * time.Second)
		if l.Context().Err() == nil {
			t.Error("revived")
		}
	})
}

// A machine that was suspended sees that its lease is lost at the next check of the context, before any timer has
// fired.
func TestLeaseIsLostAfterASuspend(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, tc *testCluster) {
		var slept atomic.Int64
		tc.hosts["db1"].tune = func(o *Options) {
			awake := o.clock
			o.clock = func() time.Duration { return awake() + time.Duration(slept.Load()) }
		}
		tc.start("db1")
		tc.leader()
		l := tc.mustAcquireEventually("db1", "a", "db2")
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

// The node joins after the beginning of the log has been compacted.
func TestLateJoinerReceivesASnapshot(t *testing.T) {
	withUnstartedCluster(t, []string{"db1", "db2"}, func(t *testing.T, tc *testCluster) {
		tc.hosts["db1"].join = gossipAddresses([]string{"db1"})
		tc.hosts["db2"].join = gossipAddresses([]string{"db1"})
		tc.start("db1")
		tc.leader()
		n := tc.node("db1")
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
		tc.start("db2")
		tc.waitUntil("state and vote", func() bool {
			s := tc.node("db2").State()
			return len(s.Pauses) == 1 && len(s.Voters) == 2 && s.ClusterID == n.State().ClusterID
		})
		tc.stop("db1")
		tc.start("db1") // it restores its own snapshot
		tc.leader()
		if s := tc.node("db1").State(); len(s.Pauses) != 1 {
			t.Errorf("after restart: %+v", s)
		}
	})
}
