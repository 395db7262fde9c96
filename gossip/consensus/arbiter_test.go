package consensus

import (
	"slices"
	"strings"
	"testing"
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
