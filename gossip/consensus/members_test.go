package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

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
		fresh   raft.ServerID // a member that has only just come alive
		want    string
	}{
		"nothing to do": {servers: []raft.Server{server("a#1", v)}, members: []Member{member("a#1", true)}},
		"promote the second": {servers: []raft.Server{server("a#1", v), server("b#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true)}, want: "promote b#1"},
		"not alive for long enough": {servers: []raft.Server{server("a#1", v), server("b#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true)}, young: true},
		"a dead node is not promoted": {servers: []raft.Server{server("a#1", v), server("b#1", nv)},
			members: []Member{member("a#1", true), member("b#1", false)}},
		"the live voters would have no quorum": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", v), server("e#1", nv)},
			members: []Member{member("a#1", true), member("e#1", true)}},
		"no promotion to an even count": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#1", true), member("d#1", true)}},
		"dead voter stays": {servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#1", false)}},
		"old incarnation is removed": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("c#2", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#2", true)}, want: "remove c#1"},
		"old incarnation stays with fewer than two live voters": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("c#2", nv)},
			members: []Member{member("a#1", true), member("b#1", false), member("c#2", true)}},
		"old incarnation stays until the new one is a member": {
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v)},
			members: []Member{member("a#1", true), member("b#1", true), member("c#2", true)}},
		"a new incarnation is not an additional voter": {fresh: "c#2",
			servers: []raft.Server{server("a#1", v), server("b#1", v), server("c#1", v), server("d#1", nv), server("c#2", nv)},
			members: []Member{member("a#1", true), member("b#1", true), member("d#1", true), member("c#2", true)}},
		"the leader never removes itself": {servers: []raft.Server{server("a#1", v), server("a#2", nv)},
			members: []Member{member("a#2", true)}, young: true},
		"changed address": {servers: []raft.Server{server("a#1", v), {ID: "b#1", Address: "b#1@old:1"}},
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
