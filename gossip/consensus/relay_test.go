package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// withRelayedPrimary runs a test in which the primary, db1, reaches the Raft leader only through the third node.
func withRelayedPrimary(t *testing.T, test func(t *testing.T, tc *testCluster, leader, relay string)) {
	t.Helper()
	withPrimaryDB1(t, func(t *testing.T, tc *testCluster, _ *observedPrimary) {
		tc.transferLeadership("db1", "db2")
		leader := tc.leader()
		relay := tc.otherNode("db1", leader)
		time.Sleep(memberUpkeepInterval) // until the leader has surveyed the members

		tc.net.cut("db1", leader)
		tc.waitUntil("db1 has no leader", func() bool { return !tc.node("db1").State().Quorum })
		tc.waitUntil("db1 has found a relay", func() bool {
			return tc.node("db1").relayFor(command{Op: opUpdatePrimary}) == peerAddress(relay)
		})
		test(t, tc, leader, relay)
	})
}

// mustReadBarrier fails the test unless a read barrier on the node succeeds within the limit.
func (tc *testCluster) mustReadBarrier(node string, limit time.Duration) {
	tc.t.Helper()
	ctx, cancel := context.WithTimeout(tc.t.Context(), limit)
	defer cancel()
	if err := tc.node(node).ReadBarrier(ctx); err != nil {
		tc.t.Fatal(err)
	}
}

func TestPrimaryReachesTheLeaderThroughAThirdNode(t *testing.T) {
	withRelayedPrimary(t, func(t *testing.T, tc *testCluster, leader, _ string) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		next := *tc.node("db1").Primary()
		next.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncAuto}
		if err := tc.node("db1").UpdatePrimary(ctx, next.Epoch, next); err != nil {
			t.Fatal(err)
		}
		tc.mustReadBarrier("db1", time.Second)
		if tc.leader() != leader || tc.node(leader).Primary().SemiSync == nil || tc.node("db1").Primary().SemiSync == nil {
			t.Errorf("the leader is %s, with the record %+v", tc.leader(), tc.node(leader).Primary())
		}
	})
}

// A new leader refuses read barriers until it has surveyed the members, which takes longer if one is unreachable.
func TestRelayIsKeptWhileTheLeaderIsNotReady(t *testing.T) {
	withRelayedPrimary(t, func(_ *testing.T, tc *testCluster, leader, _ string) {
		inst, done := tc.node(leader).instance()
		defer done()
		term := inst.surveyedTerm.Swap(0)
		defer time.AfterFunc(rpcTimeout, func() { inst.surveyedTerm.Store(term) }).Stop()

		tc.mustReadBarrier("db1", callTimeout)
	})
}

func TestRelayIsTriedAgainAfterItHasFailed(t *testing.T) {
	withRelayedPrimary(t, func(_ *testing.T, tc *testCluster, _, relay string) {
		recoversAt := time.Now().Add(retryMin / 2)
		tc.net.mu.Lock()
		tc.net.refuse = func(from, to string) error {
			if from == "db1" && to == relay && time.Now().Before(recoversAt) {
				return errors.New("connection reset")
			}
			return nil
		}
		tc.net.mu.Unlock()

		tc.mustReadBarrier("db1", 2*callTimeout)
	})
}

// A node can lack a leader although it can reach it, for example because a full disk has stopped its Raft.
func TestLeaderIsAskedDirectlyIfTheRelayIsDown(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		time.Sleep(memberUpkeepInterval) // until the leader has surveyed the members
		leader := tc.leader()
		caller := tc.otherNode(leader)
		relay := tc.otherNode(leader, caller)
		node := tc.node(caller)
		node.noteRelay(&nodeStatus{PeerAddress: peerAddress(relay), Leader: peerAddress(leader)})
		tc.stop(relay)

		cmd := node.fillHeader(command{Op: opRenew})
		var progress submitState
		if _, err := node.submitRemotely(t.Context(), cmd, "", &progress); err == nil {
			t.Fatal("the first attempt did not go to the relay")
		}
		if _, err := node.submitRemotely(t.Context(), cmd, "", &progress); err != nil {
			t.Error(err)
		}
	})
}

func TestOnlyThePrimaryRecordIsRelayed(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		leader := tc.leader()
		caller := tc.otherNode(leader)
		third := tc.otherNode(leader, caller)

		for name, request := range map[string]rpcRequest{
			"another operation":            {Method: methodRelay, Command: &command{Op: opAck, Node: caller}},
			"another operation, forwarded": {Method: methodRelayed, Command: &command{Op: opAcquire, Node: third}},
			"in another node's name":       {Method: methodRelay, Command: &command{Op: opUpdatePrimary, Node: third}},
		} {
			request.Cluster, request.ProtocolVersion = "orders", tc.node(caller).opts.protocolVersion
			body, err := json.Marshal(request)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := tc.node(leader).Handle(t.Context(), caller, body); err == nil || !strings.Contains(err.Error(), "cannot be relayed") {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
