package policy_test

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// newCluster returns db1's view of three nodes without data.
func newCluster() (state.View, model.ConsensusState) {
	v := state.View{Self: "db1", Nodes: map[string]state.NodeView{}}
	for _, name := range []string{"db1", "db2", "db3"} {
		v.Nodes[name] = state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, NoData: true}}
	}
	return v, model.ConsensusState{Quorum: true, Members: []string{"db1", "db2", "db3"}}
}

// TestOnlyOneNodeInitializesData tries to get a second datadir initialized.
func TestOnlyOneNodeInitializesData(t *testing.T) {
	fresh := Broken().Policy.MaxReportAge
	for _, c := range []struct {
		name string
		but  func(v *state.View, l *model.ConsensusState, unheard *[]string)
		want state.Role
		why  string
	}{
		{"all are there and empty", func(*state.View, *model.ConsensusState, *[]string) {}, state.RolePrimary, "first in name order"},
		{"the third member is an arbiter", func(v *state.View, l *model.ConsensusState, _ *[]string) {
			delete(v.Nodes, "db3")
			l.Arbiters = []string{"db3"}
		}, state.RolePrimary, "first in name order"},
		{"another is the first", func(v *state.View, _ *model.ConsensusState, _ *[]string) { v.Self = "db2" }, state.RoleUnknown, "db1 initializes"},
		{"one has never responded", func(_ *state.View, _ *model.ConsensusState, u *[]string) { *u = []string{"db4:7373"} }, state.RoleUnknown, "db4:7373 not up yet; if a node is permanently lost, remove it from RESILVER_CLUSTER_JOIN"},
		{"one is unreachable", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db3", func(n *state.NodeView) { n.Alive = false })
		}, state.RoleUnknown, "db3 not up yet"},
		{"one is not known here", func(v *state.View, _ *model.ConsensusState, _ *[]string) { delete(v.Nodes, "db3") }, state.RoleUnknown, "db3 not up yet; if a node is permanently lost, run `resilver node remove db3`"},
		{"that one was removed", func(v *state.View, l *model.ConsensusState, _ *[]string) {
			delete(v.Nodes, "db3")
			l.Members = l.Members[:2]
		}, state.RolePrimary, "first in name order"},
		{"one has data that do not answer", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db3", func(n *state.NodeView) { n.NoData = false })
		}, state.RoleUnknown, "db3 may have the data"},
		{"one has data and is read-only", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db2", func(n *state.NodeView) { n.NoData, n.Reachable = false, true })
		}, state.RoleUnknown, "db2 may have the data"},
		{"the cluster had a primary, and all data are gone", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			v.Primary = &state.PrimaryRecord{Node: "db1", ServerUUID: "uuid-db1"}
		}, state.RoleUnknown, "restore a backup"},
		{"the cluster had a primary", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			v.Primary = &state.PrimaryRecord{Node: "db1", ServerUUID: "uuid-db1"}
			Change(*v, "db2", func(n *state.NodeView) { n.NoData, n.Reachable = false, true })
		}, state.RoleUnknown, "the primary was db1"},
		{"no Raft cluster", func(_ *state.View, l *model.ConsensusState, _ *[]string) { l.Members = nil }, state.RoleUnknown, "forming the Raft cluster"},
		{"no majority", func(_ *state.View, l *model.ConsensusState, _ *[]string) { l.Quorum = false }, state.RoleUnknown, "forming the Raft cluster"},
		{"not a Raft member", func(_ *state.View, l *model.ConsensusState, _ *[]string) { l.Members = []string{"db2", "db3"} }, state.RoleUnknown, "forming the Raft cluster"},
		{"there is a primary", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db2", func(n *state.NodeView) { n.NoData, n.Reachable, n.Writable = false, true, true })
		}, state.RoleReplica, "db2 is the primary"},
		{"there are two", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			for _, name := range []string{"db2", "db3"} {
				Change(*v, name, func(n *state.NodeView) { n.NoData, n.Reachable, n.Writable = false, true, true })
			}
		}, state.RoleUnknown, "several nodes"},
		{"the recorded primary came back, another was promoted", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			v.Primary = &state.PrimaryRecord{Node: "db3", ServerUUID: "uuid-db3"}
			Change(*v, "db3", func(n *state.NodeView) {
				n.NoData, n.Reachable, n.Writable, n.ServerUUID = false, true, true, "uuid-db3"
			})
		}, state.RoleReplica, "db3 is the primary"},
	} {
		v, l := newCluster()
		var unheard []string
		c.but(&v, &l, &unheard)
		if got := policy.FirstStartOf(v, l, unheard, fresh); got.Role != c.want || !strings.Contains(got.Reason, c.why) {
			t.Errorf("%s: %+v, want %s, %q", c.name, got, c.want, c.why)
		}
	}
}

// TestExistingDataAreAdoptedFromOneNodeOnly checks that data from before the cluster are adopted only if no other node
// may have some. An image that contains data gives them to every volume.
func TestExistingDataAreAdoptedFromOneNodeOnly(t *testing.T) {
	fresh := Broken().Policy.MaxReportAge
	for _, c := range []struct {
		name string
		but  func(v *state.View, l *model.ConsensusState, unheard *[]string)
		want state.Role
		why  string
	}{
		{"moved in, and the others are empty", func(*state.View, *model.ConsensusState, *[]string) {}, state.RolePrimary, "no other node"},
		{"moved in with its replica, whose server runs", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db2", func(n *state.NodeView) { n.NoData, n.Reachable = false, true })
		}, state.RolePrimary, "no other node"},
		{"all have data of the image", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			for _, name := range []string{"db2", "db3"} {
				Change(*v, name, func(n *state.NodeView) { n.NoData = false })
			}
		}, state.RoleUnknown, "db2, db3 may also have data"},
		{"one other has data", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db3", func(n *state.NodeView) { n.NoData = false })
		}, state.RoleUnknown, "-delete"},
		{"one is unreachable", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db3", func(n *state.NodeView) { n.Alive = false })
		}, state.RoleUnknown, "db3 not up yet"},
		{"one machine of three is lost, and the state of all", func(v *state.View, l *model.ConsensusState, u *[]string) {
			delete(v.Nodes, "db3")
			*l, *u = model.ConsensusState{}, []string{"db3:7373"}
		}, state.RoleUnknown, "db3:7373 not up yet; if a node is permanently lost, remove it from RESILVER_CLUSTER_JOIN"},
		{"the same, once it was taken out of that list", func(v *state.View, l *model.ConsensusState, _ *[]string) {
			delete(v.Nodes, "db3")
			l.Members = l.Members[:2]
		}, state.RolePrimary, "no other node"},
		{"a member has not responded yet", func(v *state.View, _ *model.ConsensusState, _ *[]string) { delete(v.Nodes, "db3") }, state.RoleUnknown, "`resilver node remove db3`"},
		{"no Raft cluster", func(_ *state.View, l *model.ConsensusState, _ *[]string) { l.Quorum = false }, state.RoleUnknown, "forming the Raft cluster"},
		{"there is a primary", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			Change(*v, "db2", func(n *state.NodeView) { n.NoData, n.Reachable, n.Writable = false, true, true })
		}, state.RoleReplica, "db2 is already writable"},
		{"there was another primary", func(v *state.View, _ *model.ConsensusState, _ *[]string) {
			v.Primary = &state.PrimaryRecord{Node: "db3"}
		}, state.RoleReplica, "db3"},
		{"it was the primary, and state_dir is lost", func(v *state.View, l *model.ConsensusState, _ *[]string) {
			v.Primary, l.Quorum = &state.PrimaryRecord{Node: "db1"}, false
		}, state.RolePrimary, "was the primary"},
	} {
		v, l := newCluster()
		Change(v, "db1", func(n *state.NodeView) { n.NoData = false })
		var unheard []string
		c.but(&v, &l, &unheard)
		if got := policy.AdoptionOf(v, l, unheard, fresh); got.Role != c.want || !strings.Contains(got.Reason, c.why) {
			t.Errorf("%s: %+v, want %s, %q", c.name, got, c.want, c.why)
		}
	}
}
