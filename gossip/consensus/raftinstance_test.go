package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

// Packet loss stalls a connection until TCP has retransmitted, or Raft has reconnected.
func TestLeaderOutlastsStallsOfItsOnlyFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, threeNodes()...)
		defer g.stopAll()
		for _, name := range g.names {
			g.hosts[name].tune = func(o *Options) { o.TTL = time.Minute }
		}
		g.startAll()
		leader := g.leader()
		time.Sleep(10 * time.Second)
		follower := g.otherNode(leader)
		g.stop(g.otherNode(leader, follower))

		for range 10 {
			g.net.cut(leader, follower)
			time.Sleep(rpcTimeout)
			g.net.healPartitions()
			time.Sleep(2 * time.Second)
			if !g.node(leader).State().IsLeader {
				t.Fatal("the leader stepped down")
			}
		}

		// A donor must not trust its copy for longer as the leader than as a follower.
		g.net.cut(leader, follower)
		time.Sleep(maxLeaderSilence / 2)
		if g.node(leader).State().Quorum {
			t.Error("an isolated leader still reports a quorum")
		}
	})
}
