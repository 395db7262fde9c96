package consensus

import (
	"testing"
	"time"

	"resilver/watchdog/model"
)

func TestAwaitElectionReturnsWithQuorumAndCurrentState(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		away := tc.otherNode(tc.leader())
		tc.stop(away)
		if err := tc.node(tc.leader()).UpdateBackups(t.Context(), model.BackupUpdate{Failure: "the store is full"}); err != nil {
			t.Fatal(err)
		}

		node := tc.start(away)
		node.AwaitElection(t.Context())
		if got := node.State(); !got.Quorum || got.Backups.Failure == nil {
			t.Errorf("quorum: %t, backup failure: %v; want both", got.Quorum, got.Backups.Failure)
		}
	})
}

func TestAwaitElectionGivesUpWithoutQuorum(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		leader := tc.leader()
		node := tc.node(leader)
		timeWaited := func() time.Duration {
			began := time.Now()
			node.AwaitElection(t.Context())
			return time.Since(began)
		}
		if waited := timeWaited(); waited != 0 {
			t.Errorf("waited %s with a quorum", waited)
		}

		for _, name := range threeNodes() {
			if name != leader {
				tc.stop(name)
			}
		}
		tc.waitUntil("the leader to step down", func() bool { return !node.State().Quorum })
		if waited := timeWaited(); waited == 0 || waited > heartbeatsPerElection*node.opts.Heartbeat+retryMin {
			t.Errorf("waited %s just after the loss of quorum", waited)
		}
		if waited := timeWaited(); waited != 0 {
			t.Errorf("waited %s long after the loss of quorum", waited)
		}
	})
}
