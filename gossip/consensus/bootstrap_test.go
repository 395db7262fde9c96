package consensus

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// wantNoCluster waits for half a minute, and fails the test if any node has joined a Raft cluster by then.
func (tc *testCluster) wantNoCluster() {
	tc.t.Helper()
	time.Sleep(30 * time.Second)
	for _, name := range tc.names {
		if n := tc.node(name); n != nil {
			if s := n.State(); s.Quorum || s.ClusterID != "" {
				tc.t.Fatalf("%s is in a group: %+v", name, s)
			}
		}
	}
}

func TestBootstrapWaitsForEveryNode(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.start("db1")
		tc.start("db2")
		tc.wantNoCluster()
		if _, err := tc.acquire("db1", "a", "db2"); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("acquire without a group: %v", err)
		}
		tc.net.cut("db1", "db3")
		tc.start("db3")
		tc.wantNoCluster()
		tc.net.healPartitions()
		tc.leader()
	})
}

// Whatever the random join lists contain, the nodes form a single cluster once all of them are running.
func TestDifferingJoinListsFormOneCluster(t *testing.T) {
	for seed := range uint64(12) {
		withUnstartedCluster(t, []string{"db1", "db2", "db3", "db4"}, func(t *testing.T, tc *testCluster) {
			r := rand.New(rand.NewPCG(seed, 0))
			for _, name := range tc.names {
				var list []string
				for _, other := range tc.names {
					if r.IntN(2) == 0 || other == name && r.IntN(4) > 0 {
						list = append(list, other)
					}
				}
				if len(list) == 0 {
					list = []string{tc.names[0]}
				}
				tc.hosts[name].join = gossipAddresses(list)
			}
			last := tc.names[r.IntN(len(tc.names))]
			for _, name := range tc.names {
				if name != last {
					tc.start(name)
					time.Sleep(time.Duration(r.IntN(3)) * time.Second)
				}
			}
			time.Sleep(time.Duration(r.IntN(40)) * time.Second)
			tc.start(last)
			tc.waitUntil("one group of all", func() bool {
				id := tc.node("db1").State().ClusterID
				return id != "" && !slices.ContainsFunc(tc.names, func(name string) bool {
					s := tc.node(name).State()
					return s.ClusterID != id || len(s.Members) != len(tc.names)
				})
			})
		})
	}
}

func TestBootstrapAcceptsOnlyThePreviousRelease(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(_ *testing.T, tc *testCluster) {
		tc.setProtocol(state.OutdatedProtocol, "db3")
		tc.startAll()
		tc.wantNoCluster()
		tc.restartWithProtocol("db3", state.PreviousProtocol)
		tc.leader()
	})
}

// Join lists that name the same nodes by different addresses count as equal.
func TestBootstrapResolvesHostNamesInJoinLists(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.hosts["db2"].join = []string{"one.example:7373", "db2:7373", "three.example:7373"}
		known := map[string]string{"one.example": "db1", "three.example": "db3"}
		there := false
		tc.hosts["db2"].tune = func(o *Options) {
			o.lookupHost = func(_ context.Context, host string) ([]string, error) {
				if !there || known[host] == "" {
					return nil, errors.New("no such host")
				}
				return []string{known[host]}, nil
			}
		}
		tc.startAll()
		tc.wantNoCluster()
		tc.stop("db2")
		there = true
		tc.start("db2")
		tc.leader()
		tc.waitUntil("one group of all", func() bool {
			id := tc.node("db1").State().ClusterID
			return id != "" && tc.node("db2").State().ClusterID == id && tc.node("db3").State().ClusterID == id
		})
	})
}

func TestSingleNodeBootstraps(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, tc *testCluster) {
		tc.start("db1")
		tc.leader()
		if v := tc.node("db1").State().Voters; !slices.Equal(v, []string{"db1"}) {
			t.Errorf("voters %v", v)
		}
	})
}

func TestNodeOutsideItsJoinListDoesNotBootstrapAlone(t *testing.T) {
	withUnstartedCluster(t, []string{"db1", "db2"}, func(t *testing.T, tc *testCluster) {
		tc.hosts["db1"].join = gossipAddresses([]string{"db1"})
		tc.hosts["db2"].join = gossipAddresses([]string{"db1"})
		tc.start("db2")
		tc.wantNoCluster()
		tc.start("db1")
		tc.leader()
		tc.waitUntil("db2 votes", func() bool {
			return slices.Equal(tc.node("db2").State().Voters, []string{"db1", "db2"})
		})
	})
}

func TestWipedMajorityDoesNotBootstrapANewCluster(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.startAll()
		tc.leader()
		token := tc.mustAcquire("db2", "a", "db1").Token()
		id := tc.node(tc.leader()).State().ClusterID
		tc.waitUntil("all know it", func() bool {
			return tc.node("db3").State().LastToken == token && tc.node("db1").State().LastToken == token
		})
		// Two of three lose their state: an operator must decide which state is valid. The two
		// must not form a new cluster without the third.
		tc.stopAll()
		tc.wipe("db1")
		tc.wipe("db2")
		tc.startAll()
		time.Sleep(30 * time.Second)
		for _, n := range threeNodes() {
			if s := tc.node(n).State(); s.Quorum || s.ClusterID != "" && s.ClusterID != id {
				t.Errorf("%s: %+v", n, s)
			}
		}
	})
}

func TestWipedNodeReplacesItsOldIncarnation(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		victim := tc.otherNode(lead)
		old := raft.ServerID(tc.node(victim).RaftID())
		tc.stop(victim)
		tc.wipe(victim)
		fresh := raft.ServerID(tc.start(victim).RaftID())
		if old == fresh {
			t.Fatal("a wiped node kept its id")
		}
		members := func() []raft.Server {
			inst, done := tc.node(lead).instance()
			defer done()
			return inst.servers()
		}
		tc.waitUntil("joined without a vote", func() bool {
			return slices.ContainsFunc(members(), func(s raft.Server) bool {
				return s.ID == fresh && s.Suffrage == raft.Nonvoter
			})
		})
		tc.waitUntil("the new incarnation has replaced the old one", func() bool {
			all := members()
			return len(all) == 3 && slices.ContainsFunc(all, func(s raft.Server) bool {
				return s.ID == fresh && s.Suffrage == raft.Voter
			}) && !slices.ContainsFunc(all, func(s raft.Server) bool { return s.ID == old })
		})
		l := tc.mustAcquire(victim, "a", lead)
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

// With the leader down, the remaining node and the wiped node must not be able to elect a leader.
func TestWipedNodeNeverVotesAsItsOldIncarnation(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		victim := tc.otherNode(lead)
		tc.stop(lead)
		tc.stop(victim)
		tc.wipe(victim)
		tc.start(victim)
		time.Sleep(time.Minute)
		for _, n := range []string{victim, tc.otherNode(victim)} {
			if s := tc.node(n).State(); s.Quorum || s.IsLeader {
				t.Errorf("%s: %+v", n, s)
			}
		}
		tc.start(lead)
		tc.leader()
		tc.waitUntil("the wiped one is back", func() bool { return tc.node(victim).State().Quorum })
	})
}

func TestPartitionedLeaderRejoins(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		for _, d := range []time.Duration{25 * time.Second, 2 * time.Minute} {
			lead := tc.leader()
			for _, n := range threeNodes() {
				tc.net.cut(lead, n)
			}
			time.Sleep(d)
			if tc.node(lead).State().Quorum {
				t.Errorf("%s still claims a quorum", lead)
			}
			tc.net.healPartitions()
			tc.waitUntil("all agree", func() bool {
				for _, n := range threeNodes() {
					if !tc.node(n).State().Quorum {
						return false
					}
				}
				return true
			})
		}
	})
}

func TestDamagedNodeIDIsReported(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, tc *testCluster) {
		tc.start("db1")
		tc.leader()
		tc.stop("db1")
		o := tc.node("db1")
		if o != nil {
			t.Fatal("not stopped")
		}
		seat := tc.hosts["db1"]
		writeFile(t, seat.dir+"/"+identityFile, "deadbeef\n")
		n, err := New(tc.options("db1"))
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "raft state damaged") {
			t.Errorf("start with another incarnation: %v", err)
		}
		writeFile(t, seat.dir+"/"+identityFile, "nonsense\n")
		if _, err := New(tc.options("db1")); err == nil || !strings.Contains(err.Error(), "raft state damaged") {
			t.Errorf("no incarnation: %v", err)
		}
	})
}
