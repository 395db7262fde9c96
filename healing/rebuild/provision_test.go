package rebuild

import (
	"strings"
	"testing"
	"time"

	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fixedViewCluster is a cluster with a fixed gossip view. It discards published reports.
type fixedViewCluster struct{ view state.View }

func (g *fixedViewCluster) View() state.View { return g.view }

func (g *fixedViewCluster) Publish(state.Report) {}

// viewWithEmptyNode returns the view of db2, which is empty and writable. db1 is the primary and db3 its replica.
func viewWithEmptyNode() state.View {
	node := func(name, address string, writable bool, source string) state.NodeView {
		report := state.Report{
			Node:          name,
			Reachable:     true,
			Writable:      writable,
			SQLAddress:    address,
			ServerUUID:    "uuid-" + name,
			SourceAddress: source,
		}
		if source != "" {
			report.Channels = 1
		}
		return state.NodeView{Alive: true, HasReport: true, Report: report}
	}

	return state.View{Self: "db2", Nodes: map[string]state.NodeView{
		"db1": node("db1", "10.0.0.1:3306", true, ""),
		"db2": node("db2", "10.0.0.2:3306", true, ""),
		"db3": node("db3", "10.0.0.3:3306", false, "10.0.0.1:3306"),
	}}
}

// TestProvisioningDetectsClusterChangesBeforeTheSwap checks that the guards, which run right before and after the
// server is taken offline, see what changed in the cluster during the clone.
func TestProvisioningDetectsClusterChangesBeforeTheSwap(t *testing.T) {
	change := func(v state.View, name string, f func(*state.NodeView)) {
		n := v.Nodes[name]
		f(&n)
		v.Nodes[name] = n
	}
	promoted := func(v state.View) {
		change(v, "db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceAddress = false, 1, "10.0.0.3:3306" })
		change(v, "db3", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceAddress = true, 0, "" })
	}
	for name, c := range map[string]struct {
		change func(state.View)
		want   string
		final  bool // the clone is discarded
	}{
		"no change":               {func(state.View) {}, "", false},
		"set read-only meanwhile": {func(v state.View) { change(v, "db2", func(n *state.NodeView) { n.Writable = false }) }, "", false},
		"another primary":         {promoted, "the primary is now db3 (was db1)", false},
		"has a replica now": {func(v state.View) {
			change(v, "db3", func(n *state.NodeView) { n.SourceAddress = "10.0.0.2:3306" })
		}, "db3 is configured to replicate from db2", false},
		"has a source now":            {func(v state.View) { change(v, "db2", func(n *state.NodeView) { n.Channels = 1 }) }, "reports a replication source", false},
		"stale report of the primary": {func(v state.View) { change(v, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "found 0 primaries among the other nodes", false},
	} {
		v := viewWithEmptyNode()
		c.change(v)
		o := &Options{Options: preflight.Options{Node: "db2", Policy: testPolicy}, Cluster: &fixedViewCluster{v}}
		o.Leases, o.Peers, o.StateDir = emptyLeases{}, fixedPeer{state: model.PeerState{Observation: state.Observation{Reachable: true, Executed: "a:1"}}}, t.TempDir()
		r := &Rebuild{opts: o}
		r.journal.Request, r.journal.Primary = journal.Request{Manual: true, Provision: true, Override: []string{"no-replicas-attached"}}, "db1"
		in, none := r.policyInput(nil), policy.CheckResultOf("", nil)
		in.Recheck = &policy.Recheck{Primary: "db1", Copy: none, Changed: none, Incompatible: none, LostTransactions: none}
		_, in.Recheck.PrimaryChanged = r.checkSamePrimary(t.Context())
		failing := model.Failing(policy.EvaluateGuards(policy.AfterOffline, in, time.Now()))
		if (len(failing) == 0) != (c.want == "") || len(failing) > 0 && (!strings.Contains(failing[0].Reason, c.want) || (policy.InvalidatingGuard(failing) != nil) != c.final) {
			t.Errorf("%s: %v, want %q", name, failing, c.want)
		}
		if r.overridden("no-replicas-attached") {
			t.Errorf("%s: no-replicas-attached can be overridden", name)
		}
	}
}

func TestProvisioningIsManualAndExcludesWiping(t *testing.T) {
	for _, o := range []watchdog.RebuildPlan{
		{RebuildRequest: policy.RebuildRequest{Kind: state.KindProvision}},
		{RebuildRequest: policy.RebuildRequest{Kind: state.KindProvision, Manual: true, WipeFirst: true}},
	} {
		if _, err := New(&Options{}, nil, o); err == nil {
			t.Errorf("%+v is accepted", o.RebuildRequest)
		}
	}
}

// TestProvisioningDoesNotReadLocalExtensions checks that an empty server is not asked for its plugins. It gets those of
// the donor.
func TestProvisioningDoesNotReadLocalExtensions(t *testing.T) {
	r := &Rebuild{opts: &Options{}, journal: journal.Journal{CopyInfo: journal.CopyInfo{Record: model.Record{Trigger: state.TriggerManual}, Request: journal.Request{Provision: true}}}}
	if err := r.readExtensions(t.Context(), false); err != nil || r.extensions != nil {
		t.Errorf("%v, %v", r.extensions, err)
	}
}
