package consensus

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// withUnstartedCluster runs a test with nodes that are not started yet.
func withUnstartedCluster(t *testing.T, names []string, do func(t *testing.T, g *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, names...)
		defer g.stopAll()
		do(t, g)
	})
}

// wantNoCluster fails the test where a leader appears within half a minute.
func (g *testCluster) wantNoCluster() {
	g.t.Helper()
	time.Sleep(30 * time.Second)
	for _, name := range g.names {
		if n := g.node(name); n != nil {
			if s := n.State(); s.Quorum || s.ClusterID != "" {
				g.t.Fatalf("%s is in a group: %+v", name, s)
			}
		}
	}
}

func TestBootstrapWaitsForEveryNode(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.start("db1")
		g.start("db2")
		g.wantNoCluster()
		if _, err := g.acquire("db1", "a", "db2"); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("acquire without a group: %v", err)
		}
		g.net.cut("db1", "db3")
		g.start("db3")
		g.wantNoCluster()
		g.net.healPartitions()
		g.leader()
	})
}

// TestDifferingJoinListsFormOneCluster: whatever the lists name, once all of those are there they
// are one group, and before that there is none. Seeded.
func TestDifferingJoinListsFormOneCluster(t *testing.T) {
	for seed := range uint64(12) {
		withUnstartedCluster(t, []string{"db1", "db2", "db3", "db4"}, func(t *testing.T, g *testCluster) {
			r := rand.New(rand.NewPCG(seed, 0))
			for _, name := range g.names {
				var list []string
				for _, other := range g.names {
					if r.IntN(2) == 0 || other == name && r.IntN(4) > 0 {
						list = append(list, other)
					}
				}
				if len(list) == 0 {
					list = []string{g.names[0]}
				}
				g.hosts[name].join = gossipAddresses(list)
			}
			last := g.names[r.IntN(len(g.names))]
			for _, name := range g.names {
				if name != last {
					g.start(name)
					time.Sleep(time.Duration(r.IntN(3)) * time.Second)
				}
			}
			time.Sleep(time.Duration(r.IntN(40)) * time.Second)
			g.start(last)
			g.waitUntil("one group of all", func() bool {
				id := g.node("db1").State().ClusterID
				return id != "" && !slices.ContainsFunc(g.names, func(name string) bool {
					s := g.node(name).State()
					return s.ClusterID != id || len(s.Members) != len(g.names)
				})
			})
		})
	}
}

// TestBootstrapAcceptsOnlyTheLastLegacyRelease: with one of the release before, and not of those before that.
func TestBootstrapAcceptsOnlyTheLastLegacyRelease(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(_ *testing.T, g *testCluster) {
		g.setProtocol(protocolLegacy2, "db3")
		g.startAll()
		g.wantNoCluster()
		g.restartWithProtocol("db3", protocolLastLegacy)
		g.leader()
	})
}

// TestBootstrapResolvesHostNamesInJoinLists: lists that name the same members in other words are equal.
func TestBootstrapResolvesHostNamesInJoinLists(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.hosts["db2"].join = []string{"one.example:7373", "db2:7373", "three.example:7373"}
		known := map[string]string{"one.example": "db1", "three.example": "db3"}
		there := false
		g.hosts["db2"].tune = func(o *Options) {
			o.lookupHost = func(_ context.Context, host string) ([]string, error) {
				if !there || known[host] == "" {
					return nil, errors.New("no such host")
				}
				return []string{known[host]}, nil
			}
		}
		g.startAll()
		g.wantNoCluster()
		g.stop("db2")
		there = true
		g.start("db2")
		g.leader()
		g.waitUntil("one group of all", func() bool {
			id := g.node("db1").State().ClusterID
			return id != "" && g.node("db2").State().ClusterID == id && g.node("db3").State().ClusterID == id
		})
	})
}

func TestSingleNodeBootstraps(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, g *testCluster) {
		g.start("db1")
		g.leader()
		if v := g.node("db1").State().Voters; !slices.Equal(v, []string{"db1"}) {
			t.Errorf("voters %v", v)
		}
	})
}

func TestNodeOutsideItsJoinListDoesNotBootstrapAlone(t *testing.T) {
	withUnstartedCluster(t, []string{"db1", "db2"}, func(t *testing.T, g *testCluster) {
		g.hosts["db1"].join = gossipAddresses([]string{"db1"})
		g.hosts["db2"].join = gossipAddresses([]string{"db1"})
		g.start("db2")
		g.wantNoCluster()
		g.start("db1")
		g.leader()
		g.waitUntil("db2 votes", func() bool {
			return slices.Equal(g.node("db2").State().Voters, []string{"db1", "db2"})
		})
	})
}

func TestWipedMajorityDoesNotBootstrapANewCluster(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.startAll()
		g.leader()
		token := g.mustAcquire("db2", "a", "db1").Token()
		id := g.node(g.leader()).State().ClusterID
		g.waitUntil("all know it", func() bool {
			return g.node("db3").State().LastToken == token && g.node("db1").State().LastToken == token
		})
		// Two of three lose their state: an operator must say what counts. The two
		// must not form a group of their own around the old one.
		g.stopAll()
		g.wipe("db1")
		g.wipe("db2")
		g.startAll()
		time.Sleep(30 * time.Second)
		for _, n := range threeNodes() {
			if s := g.node(n).State(); s.Quorum || s.ClusterID != "" && s.ClusterID != id {
				t.Errorf("%s: %+v", n, s)
			}
		}
	})
}

// wipe removes the state of a stopped node.
func (g *testCluster) wipe(name string) { g.hosts[name].dir += "-again" }

func TestWipedNodeReplacesItsOldIncarnation(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		victim := g.otherNode(lead)
		old := raft.ServerID(g.node(victim).RaftID())
		g.stop(victim)
		g.wipe(victim)
		fresh := raft.ServerID(g.start(victim).RaftID())
		if old == fresh {
			t.Fatal("a wiped node kept its id")
		}
		members := func() []raft.Server {
			inst, done := g.node(lead).instance()
			defer done()
			return inst.servers()
		}
		g.waitUntil("joined without a vote", func() bool {
			return slices.ContainsFunc(members(), func(s raft.Server) bool {
				return s.ID == fresh && s.Suffrage == raft.Nonvoter
			})
		})
		g.waitUntil("took its former self's place", func() bool {
			all := members()
			return len(all) == 3 && slices.ContainsFunc(all, func(s raft.Server) bool {
				return s.ID == fresh && s.Suffrage == raft.Voter
			}) && !slices.ContainsFunc(all, func(s raft.Server) bool { return s.ID == old })
		})
		l := g.mustAcquire(victim, "a", lead)
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

// TestWipedNodeNeverVotesAsItsOldIncarnation: with the leader gone, a survivor
// and the wiped node must not elect a leader.
func TestWipedNodeNeverVotesAsItsOldIncarnation(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		victim := g.otherNode(lead)
		g.stop(lead)
		g.stop(victim)
		g.wipe(victim)
		g.start(victim)
		time.Sleep(time.Minute)
		for _, n := range []string{victim, g.otherNode(victim)} {
			if s := g.node(n).State(); s.Quorum || s.IsLeader {
				t.Errorf("%s: %+v", n, s)
			}
		}
		g.start(lead)
		g.leader()
		g.waitUntil("the wiped one is back", func() bool { return g.node(victim).State().Quorum })
	})
}

func TestPartitionedLeaderRejoins(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		for _, d := range []time.Duration{25 * time.Second, 2 * time.Minute} {
			lead := g.leader()
			for _, n := range threeNodes() {
				g.net.cut(lead, n)
			}
			time.Sleep(d)
			if g.node(lead).State().Quorum {
				t.Errorf("%s still claims a quorum", lead)
			}
			g.net.healPartitions()
			g.waitUntil("all agree", func() bool {
				for _, n := range threeNodes() {
					if !g.node(n).State().Quorum {
						return false
					}
				}
				return true
			})
		}
	})
}

func TestDamagedNodeIDIsReported(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, g *testCluster) {
		g.start("db1")
		g.leader()
		g.stop("db1")
		o := g.node("db1")
		if o != nil {
			t.Fatal("not stopped")
		}
		seat := g.hosts["db1"]
		writeFile(t, seat.dir+"/"+identityFile, "deadbeef\n")
		n, err := New(g.options("db1"))
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "raft state damaged") {
			t.Errorf("start with another incarnation: %v", err)
		}
		writeFile(t, seat.dir+"/"+identityFile, "nonsense\n")
		if _, err := New(g.options("db1")); err == nil || !strings.Contains(err.Error(), "raft state damaged") {
			t.Errorf("no incarnation: %v", err)
		}
	})
}

func TestTargetVoterCount(t *testing.T) {
	for members, want := range map[int]int{1: 1, 2: 2, 3: 3, 4: 3, 5: 5, 6: 5, 9: 5} {
		if got := targetVoterCount(members); got != want {
			t.Errorf("%d members: %d voters, want %d", members, got, want)
		}
	}
}

func TestPlanMembershipChange(t *testing.T) {
	at := func(id string) raft.ServerAddress {
		return addressOf(raft.ServerID(id), nameOf(raft.ServerID(id))+":1")
	}
	server := func(id string, s raft.ServerSuffrage) raft.Server {
		return raft.Server{ID: raft.ServerID(id), Address: at(id), Suffrage: s}
	}
	member := func(id string, alive bool) Member {
		name := nameOf(raft.ServerID(id))
		return Member{Name: name, PeerAddress: name + ":1", RaftID: id, Alive: alive}
	}
	v, nv := raft.Voter, raft.Nonvoter
	for name, c := range map[string]struct {
		servers []raft.Server
		members []Member
		young   bool
		fresh   raft.ServerID // has been alive for a moment only
		want    string
	}{
		"nothing to do": {servers: []raft.Server{server("a#1", v)}, members: []Member{member("a#1", true)}},
		"promote the second": {servers: []raft.Server{server("a#1", v), server("b#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true)}, want: "promote b#1"},
		"too young": {servers: []raft.Server{server("a#1", v), server("b#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true)}, young: true},
		"AddDeadVoter": {servers: []raft.Server{server("a#1", v), server("b#1", nv)},
			members: []Member{member("a#1", true), member("b#1", false)}},
		"no quorum of the living": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", v), server("e#1", nv)},
			members: []Member{member("a#1", true), member("e#1", true)}},
		"even count buys nothing": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#1", true), member("d#1", true)}},
		"dead voter stays": {servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#1", false)}},
		"former self goes": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("c#2", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#2", true)}, want: "remove c#1"},
		"former self stays below two living": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("c#2", nv)},
			members: []Member{member("a#1", true), member("b#1", false), member("c#2", true)}},
		"former self stays until the new one is a member": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#2", true)}},
		"no even count for a node that joins anew": {fresh: "c#2",
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", nv), server("c#2", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("d#1", true), member("c#2", true)}},
		"never itself": {servers: []raft.Server{server("a#1", v), server("a#2", nv)},
			members: []Member{member("a#2", true)}, young: true},
		"moved": {servers: []raft.Server{server("a#1", v), {ID: "b#1", Address: "b#1@old:1"}},
			members: []Member{member("a#1", true), member("b#1", true)}, want: "readdress b#1"},
		"at most five": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", v), server("e#1", v), server("f#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#1", true), member("d#1", true), member("e#1", true), member("f#1", true)}},
	} {
		t.Run(name, func(t *testing.T) {
			got := ""
			if m := planMembershipChange("a#1", c.servers, c.members, func(id raft.ServerID) bool { return !c.young && id != c.fresh }); m != nil {
				got = m.kind + " " + string(m.server.ID)
			}
			if got != c.want {
				t.Errorf("plan %q, want %q", got, c.want)
			}
		})
	}
}
