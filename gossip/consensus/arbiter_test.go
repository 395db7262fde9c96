package consensus

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

func asArbiter(o *Options) { o.Arbiter = true }

// A node that restarts alone must not take an arbiter that is down for a replica with unknown data.
func TestArbitersAreKnownWithoutALeader(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.hosts["db3"].tune = asArbiter
		tc.startAll()
		tc.leader()
		tc.stopAll()

		s := tc.start("db1").State()
		if s.Quorum || !slices.Equal(s.Arbiters, []string{"db3"}) || !slices.Equal(s.DataNodes(), []string{"db1", "db2"}) || len(s.Voters) != 3 {
			t.Errorf("arbiters %v, data nodes %v, voters %v", s.Arbiters, s.DataNodes(), s.Voters)
		}
	})
}

// A data node that came back as an arbiter would hide that it may have acknowledged commits.
func TestMemberCannotChangeItsKind(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.stop("db3")
		tc.hosts["db3"].tune = asArbiter
		if _, err := New(tc.options("db3")); err == nil || !strings.Contains(err.Error(), "node.arbiter has changed") {
			t.Errorf("got %v", err)
		}
	})
}

func TestPrimaryReachesTheLeaderThroughAThirdNode(t *testing.T) {
	withPrimaryDB1(t, func(t *testing.T, tc *testCluster, _ *observedPrimary) {
		if tc.leader() == "db1" {
			tc.transferLeadership("db1", "db2")
		}
		leader := tc.leader()
		tc.net.cut("db1", leader)
		tc.waitUntil("db1 has no leader", func() bool { return !tc.node("db1").State().Quorum })
		tc.waitUntil("db1 has found a relay", func() bool { return tc.node("db1").relayFor(command{Op: opUpdatePrimary}) != "" })

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		next := *tc.node("db1").Primary()
		next.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncAuto}
		if err := tc.node("db1").UpdatePrimary(ctx, next.Epoch, next); err != nil {
			t.Fatal(err)
		}
		if err := tc.node("db1").ReadBarrier(ctx); err != nil {
			t.Fatal(err)
		}
		if tc.leader() != leader || tc.node(leader).Primary().SemiSync == nil || tc.node("db1").Primary().SemiSync == nil {
			t.Errorf("the leader is %s, with the record %+v", tc.leader(), tc.node(leader).Primary())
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
