package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

// Packet loss stalls a connection until TCP has retransmitted, or Raft has reconnected.
func TestLeaderOutlastsStallsOfItsOnlyFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, threeNodes()...)
		defer tc.stopAll()
		for _, name := range tc.names {
			tc.hosts[name].tune = func(o *Options) { o.TTL = time.Minute }
		}
		tc.startAll()
		leader := tc.leader()
		time.Sleep(10 * time.Second)
		follower := tc.otherNode(leader)
		tc.stop(tc.otherNode(leader, follower))

		for range 10 {
			tc.net.cut(leader, follower)
			time.Sleep(rpcTimeout)
			tc.net.healPartitions()
			time.Sleep(2 * time.Second)
			if !tc.node(leader).State().IsLeader {
				t.Fatal("the leader stepped down")
			}
		}

		// A donor must not trust its copy for longer as the leader than as a follower.
		tc.net.cut(leader, follower)
		time.Sleep(maxLeaderSilence / 2)
		if tc.node(leader).State().Quorum {
			t.Error("an isolated leader still reports a quorum")
		}
	})
}
