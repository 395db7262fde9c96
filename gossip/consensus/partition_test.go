package consensus

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// isNear says that a stamp is at most so far from a time.
func isNear(s state.Stamp, at time.Time, d time.Duration) bool {
	return !s.IsZero() && s.Sub(at).Abs() <= d
}

// TestPartitionedNodeReportsLastContactAndExpiry: it says when it last heard of a leader, for as long as the
// cut lasts, and holds no lease for valid that must have expired; the others do not
// notice, nor does it once it is back.
func TestPartitionedNodeReportsLastContactAndExpiry(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		holder := g.otherNode(lead)
		alone := g.otherNode(lead, holder)
		g.mustAcquire(holder, "a", lead)
		time.Sleep(20 * time.Second)
		if s := g.node(alone).State(); s.ActiveLease() == nil || !s.ExpiredAt.IsZero() || !isNear(s.LeaderLastSeen, time.Now(), 2*time.Second) {
			t.Errorf("in touch: %+v", s)
		}
		g.net.cut(alone, lead)
		g.net.cut(alone, holder)
		cut := time.Now()
		g.waitUntil("no quorum", func() bool { return !g.node(alone).State().Quorum })
		for range 3 {
			time.Sleep(20 * time.Second)
			s := g.node(alone).State()
			if s.Lease == nil || s.ActiveLease() != nil || !isNear(s.ExpiredAt, cut.Add(6*time.Second), 2*time.Second) {
				t.Errorf("the lease lapsed at %s, the cut was at %s: %+v", s.ExpiredAt, cut, s.Lease)
			}
			if !isNear(s.LeaderLastSeen, cut, 2*time.Second) {
				t.Errorf("a leader was heard of at %s, the cut was at %s", s.LeaderLastSeen, cut)
			}
		}
		if s := g.node(holder).State(); s.ActiveLease() == nil {
			t.Errorf("the others lost the lease from sight: %+v", s)
		}
		g.stop(alone)
		time.Sleep(time.Second)
		g.start(alone)
		began := time.Now()
		time.Sleep(30 * time.Second)
		if s := g.node(alone).State(); s.Quorum || !isNear(s.LeaderLastSeen, began, time.Second) {
			t.Errorf("restarted at %s while it is cut off: %+v", began, s)
		}
		g.net.healPartitions()
		g.waitUntil("in touch again", func() bool { s := g.node(alone).State(); return s.Quorum && s.ActiveLease() != nil })
		if s := g.node(alone).State(); !isNear(s.LeaderLastSeen, time.Now(), 2*time.Second) {
			t.Errorf("back in touch: %+v", s)
		}
	})
}

// TestNewNodeReportsNoLeaderContact: one that waits for its nodes was never in touch.
func TestNewNodeReportsNoLeaderContact(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.start("db1")
		time.Sleep(time.Minute)
		if s := g.node("db1").State(); s.Quorum || !s.LeaderLastSeen.IsZero() {
			t.Errorf("state %+v", s)
		}
	})
}
