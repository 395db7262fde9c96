package consensus

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// isNear reports whether a timestamp is set, and within d of the time at.
func isNear(s state.Stamp, at time.Time, d time.Duration) bool {
	return !s.IsZero() && s.Sub(at).Abs() <= d
}

// Throughout the partition, the node reports its last contact with a leader, and does not show a lease as active that
// must have expired. The other nodes still see the lease, and so does this one after the partition.
func TestPartitionedNodeReportsLastContactAndExpiry(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		alone := tc.otherNode(lead, holder)
		tc.mustAcquire(holder, "a", lead)
		time.Sleep(20 * time.Second)
		if s := tc.node(alone).State(); s.ActiveLease() == nil || !s.ExpiredAt.IsZero() || !isNear(s.LeaderLastSeen, time.Now(), 2*time.Second) {
			t.Errorf("in touch: %+v", s)
		}
		tc.net.cut(alone, lead)
		tc.net.cut(alone, holder)
		cut := time.Now()
		tc.waitUntil("no quorum", func() bool { return !tc.node(alone).State().Quorum })
		for range 3 {
			time.Sleep(20 * time.Second)
			s := tc.node(alone).State()
			if s.Lease == nil || s.ActiveLease() != nil || !isNear(s.ExpiredAt, cut.Add(6*time.Second), 2*time.Second) {
				t.Errorf("the lease lapsed at %s, the cut was at %s: %+v", s.ExpiredAt, cut, s.Lease)
			}
			if !isNear(s.LeaderLastSeen, cut, 2*time.Second) {
				t.Errorf("a leader was heard of at %s, the cut was at %s", s.LeaderLastSeen, cut)
			}
		}
		if s := tc.node(holder).State(); s.ActiveLease() == nil {
			t.Errorf("the others lost the lease from sight: %+v", s)
		}
		tc.stop(alone)
		time.Sleep(time.Second)
		tc.start(alone)
		began := time.Now()
		time.Sleep(30 * time.Second)
		if s := tc.node(alone).State(); s.Quorum || !isNear(s.LeaderLastSeen, began, time.Second) {
			t.Errorf("restarted at %s while it is cut off: %+v", began, s)
		}
		tc.net.healPartitions()
		tc.waitUntil("in touch again", func() bool { s := tc.node(alone).State(); return s.Quorum && s.ActiveLease() != nil })
		if s := tc.node(alone).State(); !isNear(s.LeaderLastSeen, time.Now(), 2*time.Second) {
			t.Errorf("back in touch: %+v", s)
		}
	})
}

// The node is still waiting for the others to bootstrap the cluster.
func TestNewNodeReportsNoLeaderContact(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.start("db1")
		time.Sleep(time.Minute)
		if s := tc.node("db1").State(); s.Quorum || !s.LeaderLastSeen.IsZero() {
			t.Errorf("state %+v", s)
		}
	})
}
