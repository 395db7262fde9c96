package policy_test

import (
	"slices"
	"testing"

	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestRepointedReplicaDoesNotCountAsAttached matters because the server keeps listing db3 for a while.
func TestRepointedReplicaDoesNotCountAsAttached(t *testing.T) {
	fresh := Broken().Policy.MaxReportAge
	for name, c := range map[string]struct {
		but  func(v state.View, obs *state.Observation)
		want []string
	}{
		"repointed": {func(state.View, *state.Observation) {}, nil},
		"still here": {func(v state.View, _ *state.Observation) {
			Change(v, "db3", func(n *state.NodeView) { n.SourceUUID = "uuid-db2" })
		}, []string{"db3"}},
		"unreachable": {func(v state.View, _ *state.Observation) {
			Change(v, "db3", func(n *state.NodeView) { n.Alive = false })
		}, []string{"db3"}},
		"an old report": {func(v state.View, _ *state.Observation) {
			Change(v, "db3", func(n *state.NodeView) { n.Age = 2 * fresh })
		}, []string{"db3"}},
		"its mysqld is down": {func(v state.View, _ *state.Observation) {
			Change(v, "db3", func(n *state.NodeView) { n.Reachable = false })
		}, []string{"db3"}},
		"two sources": {func(v state.View, _ *state.Observation) { Change(v, "db3", func(n *state.NodeView) { n.Channels = 2 }) }, []string{"db3"}},
		"detached":    {func(v state.View, _ *state.Observation) { Change(v, "db3", func(n *state.NodeView) { n.Channels = 0 }) }, []string{"db3"}},
		"not connected there yet": {func(v state.View, _ *state.Observation) {
			Change(v, "db3", func(n *state.NodeView) { n.SourceUUID = "" })
		}, []string{"db3"}},
		"stopped": {func(v state.View, _ *state.Observation) {
			Change(v, "db3", func(n *state.NodeView) { n.BothStopped = true })
		}, []string{"db3"}},
		"a server of no known node":  {func(_ state.View, obs *state.Observation) { obs.Attached = []string{"uuid-x"} }, []string{"a server with uuid uuid-x"}},
		"this server's id not known": {func(_ state.View, obs *state.Observation) { obs.ServerUUID = "" }, []string{"db3"}},
	} {
		v, obs := Cluster(), state.Observation{ServerUUID: "uuid-db2", Attached: []string{"uuid-db3"}}
		c.but(v, &obs)
		if got := state.ConnectedReplicas(v, obs, fresh); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
	v := Change(Cluster(), "db3", func(n *state.NodeView) { n.Channels = 0 })
	v.Primary = &state.PrimaryRecord{Node: "db3", ServerUUID: "uuid-db3"}
	if got := state.ConnectedReplicas(v, state.Observation{ServerUUID: "uuid-db2", Attached: []string{"uuid-db3"}}, fresh); len(got) > 0 {
		t.Errorf("the primary is attached to its former source: %q", got)
	}
}

func TestLeftFor(t *testing.T) {
	for name, c := range map[string]struct {
		but  func(o *state.Observation)
		want bool
	}{
		"connected to another":    {func(*state.Observation) {}, true},
		"connected to this one":   {func(o *state.Observation) { o.Sources[0].UUID = "uuid-db2" }, false},
		"on its way":              {func(o *state.Observation) { o.Sources[0].Receiver.Running = state.ThreadConnecting }, false},
		"never connected":         {func(o *state.Observation) { o.Sources[0].UUID = "" }, false},
		"no source":               {func(o *state.Observation) { o.Sources = nil }, false},
		"several":                 {func(o *state.Observation) { o.Sources = append(o.Sources, o.Sources[0]) }, false},
		"its server is not there": {func(o *state.Observation) { o.Reachable = false }, false},
	} {
		obs := ReplicaObservation()
		c.but(&obs)
		if got := obs.ConnectedToOtherThan("uuid-db2"); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
	if obs := ReplicaObservation(); obs.ConnectedToOtherThan("") {
		t.Error("it has left a server of which nothing is known")
	}
}

func TestUnmanagedReplicaBlocksACloneButNoRowRepair(t *testing.T) {
	for _, problem := range []string{"", "the account lacks INSERT"} {
		in := Broken()
		in.Facts.Repair = policy.CheckResultOf(problem, nil)
		in.Facts.Self.Sources[0].AutoPosition = true
		in.Facts.Self.Attached = []string{"uuid-x"}
		if d := policy.Decide(in, Now); d.RepairRows != (problem == "") || d.WouldAct != d.RepairRows {
			t.Errorf("%q: repairs rows: %t, acts: %t", problem, d.RepairRows, d.WouldAct)
		}
	}
}
