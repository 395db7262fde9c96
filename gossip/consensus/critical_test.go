package consensus

import (
	"errors"
	"testing"
	"time"

	"resilver/watchdog/model"
)

func TestCriticalLeaseNeverExpires(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		l := tc.mustAcquire(holder, "a", lead)
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, n := range threeNodes() {
			if n != holder {
				tc.net.cut(holder, n)
			}
		}
		time.Sleep(50 * time.Second)
		if tc.node(lead).State().Breaker.Open {
			t.Error("breaker open before critical_max")
		}
		time.Sleep(30 * time.Second)
		s := tc.node(lead).State()
		if !s.Breaker.Open || s.Lease == nil || s.Lease.Phase != model.PhaseCritical {
			t.Errorf("after critical_max: breaker %+v, lease %+v", s.Breaker, s.Lease)
		}
		if err := l.Context().Err(); err != nil {
			t.Errorf("the context of a critical lease died: %v", err)
		}
		tc.net.healPartitions()
		tc.waitUntil("contact", func() bool { return tc.node(holder).State().Quorum })
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

func TestAckEndsAnOverdueLease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		l := tc.mustAcquire(holder, "a", lead)
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.stop(holder)
		tc.waitUntil("breaker", func() bool { return tc.node(lead).State().Breaker.Open })
		if err := tc.node(lead).Ack(t.Context(), "ann"); err != nil {
			t.Fatal(err)
		}
		if s := tc.node(lead).State(); s.Breaker.Open || s.Lease != nil {
			t.Errorf("after ack: %+v %+v", s.Breaker, s.Lease)
		}
		tc.start(holder)
		tc.waitUntil("back", func() bool { return tc.node(holder).State().Quorum })
		if err := tc.node(holder).ReleaseByToken(t.Context(), l.Token(), model.Record{Outcome: model.Healed}); err != nil {
			t.Errorf("conclude: %v", err)
		}
		if s := tc.node(tc.leader()).State(); s.Breaker.Open || s.History[0].Outcome != model.Healed {
			t.Errorf("concluded: %+v %+v", s.Breaker, s.History[0])
		}
	})
}

// A holder that is partitioned during the stop step does not learn that an ack has ended its lease, and that another
// node is critical now. It must not rely on the earlier response.
func TestRepeatedEnterCriticalAsksTheLeaderAgain(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		next := tc.otherNode(lead, holder)
		l := tc.mustAcquire(holder, "a", lead)
		for range 2 {
			if err := l.EnterCritical(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		tc.net.cut(holder, lead)
		tc.net.cut(holder, next)
		tc.waitUntil("breaker", func() bool { return tc.node(lead).State().Breaker.Open })
		if err := tc.node(lead).Ack(t.Context(), "ann"); err != nil {
			t.Fatal(err)
		}
		if err := tc.mustAcquireEventually(next, "b", lead).EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.net.healPartitions()
		tc.waitUntil("contact", func() bool { return tc.node(holder).State().Quorum })
		if err := l.EnterCritical(t.Context()); !errors.Is(err, model.ErrLeaseLost) {
			t.Errorf("two nodes are critical: %v", err)
		}
		if l.Context().Err() == nil {
			t.Error("the lease that an ack ended is held for valid")
		}
	})
}
