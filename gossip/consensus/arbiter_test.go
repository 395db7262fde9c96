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
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.hosts["db3"].tune = asArbiter
		g.startAll()
		g.leader()
		g.stopAll()

		s := g.start("db1").State()
		if s.Quorum || !slices.Equal(s.Arbiters, []string{"db3"}) || !slices.Equal(s.DataNodes(), []string{"db1", "db2"}) || len(s.Voters) != 3 {
			t.Errorf("arbiters %v, data nodes %v, voters %v", s.Arbiters, s.DataNodes(), s.Voters)
		}
	})
}

// A data node that came back as an arbiter would hide that it may have acknowledged commits.
func TestMemberCannotChangeItsKind(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.stop("db3")
		g.hosts["db3"].tune = asArbiter
		if _, err := New(g.options("db3")); err == nil || !strings.Contains(err.Error(), "node.arbiter has changed") {
			t.Errorf("got %v", err)
		}
	})
}

func TestPrimaryReachesTheLeaderThroughAThirdNode(t *testing.T) {
	withPrimaryDB1(t, func(t *testing.T, g *testCluster, _ *observedPrimary) {
		if g.leader() == "db1" {
			g.transferLeadership("db1", "db2")
		}
		leader := g.leader()
		g.net.cut("db1", leader)
		g.waitUntil("db1 has no leader", func() bool { return !g.node("db1").State().Quorum })
		g.waitUntil("db1 has found a relay", func() bool { return g.node("db1").relayFor(command{Op: opUpdatePrimary}) != "" })

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		next := *g.node("db1").Primary()
		next.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncAuto}
		if err := g.node("db1").UpdatePrimary(ctx, next.Epoch, next); err != nil {
			t.Fatal(err)
		}
		if err := g.node("db1").ReadBarrier(ctx); err != nil {
			t.Fatal(err)
		}
		if g.leader() != leader || g.node(leader).Primary().SemiSync == nil || g.node("db1").Primary().SemiSync == nil {
			t.Errorf("the leader is %s, with the record %+v", g.leader(), g.node(leader).Primary())
		}
	})
}

func TestOnlyThePrimaryRecordIsRelayed(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		leader := g.leader()
		caller := g.otherNode(leader)
		third := g.otherNode(leader, caller)

		for name, request := range map[string]rpcRequest{
			"another operation":            {Method: methodRelay, Command: &command{Op: opAck, Node: caller}},
			"another operation, forwarded": {Method: methodRelayed, Command: &command{Op: opAcquire, Node: third}},
			"in another node's name":       {Method: methodRelay, Command: &command{Op: opUpdatePrimary, Node: third}},
		} {
			request.Cluster, request.ProtocolVersion = "orders", g.node(caller).opts.protocolVersion
			body, err := json.Marshal(request)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := g.node(leader).Handle(t.Context(), caller, body); err == nil || !strings.Contains(err.Error(), "cannot be relayed") {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
