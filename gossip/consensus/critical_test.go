package consensus

import (
	"errors"
	"testing"
	"time"

	"resilver/watchdog/model"
)

func TestCriticalLeaseNeverExpires(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		holder := g.otherNode(lead)
		l := g.mustAcquire(holder, "a", lead)
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, n := range threeNodes() {
			if n != holder {
				g.net.cut(holder, n)
			}
		}
		time.Sleep(50 * time.Second)
		if g.node(lead).State().Breaker.Open {
			t.Error("breaker open before critical_max")
		}
		time.Sleep(30 * time.Second)
		s := g.node(lead).State()
		if !s.Breaker.Open || s.Lease == nil || s.Lease.Phase != model.PhaseCritical {
			t.Errorf("after critical_max: breaker %+v, lease %+v", s.Breaker, s.Lease)
		}
		if err := l.Context().Err(); err != nil {
			t.Errorf("the context of a critical lease died: %v", err)
		}
		g.net.healPartitions()
		g.waitUntil("contact", func() bool { return g.node(holder).State().Quorum })
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

func TestAckEndsAnOverdueLease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		holder := g.otherNode(lead)
		l := g.mustAcquire(holder, "a", lead)
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.stop(holder)
		g.waitUntil("breaker", func() bool { return g.node(lead).State().Breaker.Open })
		if err := g.node(lead).Ack(t.Context(), "ann"); err != nil {
			t.Fatal(err)
		}
		if s := g.node(lead).State(); s.Breaker.Open || s.Lease != nil {
			t.Errorf("after ack: %+v %+v", s.Breaker, s.Lease)
		}
		g.start(holder)
		g.waitUntil("back", func() bool { return g.node(holder).State().Quorum })
		if err := g.node(holder).ReleaseByToken(t.Context(), l.Token(), model.Record{Outcome: model.Healed}); err != nil {
			t.Errorf("conclude: %v", err)
		}
		if s := g.node(g.leader()).State(); s.Breaker.Open || s.History[0].Outcome != model.Healed {
			t.Errorf("concluded: %+v %+v", s.Breaker, s.History[0])
		}
	})
}

// TestRepeatedEnterCriticalAsksTheLeaderAgain: a holder that was cut off in stop does not hear that an
// ack has ended its lease, and that another node is critical now. It must not go by what
// it was told before.
func TestRepeatedEnterCriticalAsksTheLeaderAgain(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		holder := g.otherNode(lead)
		next := g.otherNode(lead, holder)
		l := g.mustAcquire(holder, "a", lead)
		for range 2 {
			if err := l.EnterCritical(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		g.net.cut(holder, lead)
		g.net.cut(holder, next)
		g.waitUntil("breaker", func() bool { return g.node(lead).State().Breaker.Open })
		if err := g.node(lead).Ack(t.Context(), "ann"); err != nil {
			t.Fatal(err)
		}
		if err := g.mustAcquireEventually(next, "b", lead).EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.net.healPartitions()
		g.waitUntil("contact", func() bool { return g.node(holder).State().Quorum })
		if err := l.EnterCritical(t.Context()); !errors.Is(err, model.ErrLeaseLost) {
			t.Errorf("two nodes are critical: %v", err)
		}
		if l.Context().Err() == nil {
			t.Error("the lease that an ack ended is held for valid")
		}
	})
}
