package policy_test

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestIsolationIsDetected(t *testing.T) {
	ago := func(d time.Duration) state.Stamp { return state.StampOf(Now.Add(-d)) }
	gone := func(d time.Duration) state.NodeView { return state.NodeView{GoneSince: ago(d)} }
	alive := state.NodeView{Alive: true}
	voters := []string{"db1", "db2", "db3"}
	for _, test := range []struct {
		name     string
		db1, db3 state.NodeView
		lease    model.ConsensusState
		want     string
	}{
		{"in touch", alive, alive, model.ConsensusState{Quorum: true, LeaderLastSeen: ago(0)}, ""},
		{"in touch with one", gone(time.Hour), alive, model.ConsensusState{Quorum: true, LeaderLastSeen: ago(0)}, ""},
		{"an election", alive, alive, model.ConsensusState{LeaderLastSeen: ago(14 * time.Second)}, ""},
		{"an election after the leader died", gone(8 * time.Second), alive, model.ConsensusState{LeaderLastSeen: ago(14 * time.Second)}, ""},
		{"never a leader", alive, alive, model.ConsensusState{}, ""},
		{"a minority", gone(50 * time.Second), alive, model.ConsensusState{LeaderLastSeen: ago(time.Minute)},
			"isolated since 2026-03-01T02:59:00.000Z: no Raft leader is reachable; rebuilds are blocked; reachable: db3, unreachable: db1"},
		{"no quorum", alive, alive, model.ConsensusState{LeaderLastSeen: ago(time.Minute)},
			"isolated since 2026-03-01T02:59:00.000Z: no Raft leader is reachable; rebuilds are blocked; reachable: db1, db3"},
		{"alone", gone(5 * time.Second), gone(4 * time.Second), model.ConsensusState{LeaderLastSeen: ago(10 * time.Second)},
			"isolated since 2026-03-01T02:59:50.000Z: no Raft leader is reachable; rebuilds are blocked; unreachable: db1, db3"},
		{"alone, and raft has not noticed", gone(5 * time.Second), gone(4 * time.Second), model.ConsensusState{Quorum: true, LeaderLastSeen: ago(0)},
			"isolated since 2026-03-01T02:59:56.000Z: no other sidecar is reachable; rebuilds are blocked; unreachable: db1, db3"},
		{"the others are restarted", gone(5 * time.Second), gone(time.Second), model.ConsensusState{Quorum: true, LeaderLastSeen: ago(0)}, ""},
		{"alone since its start", state.NodeView{}, state.NodeView{}, model.ConsensusState{LeaderLastSeen: ago(time.Minute), Voters: voters},
			"isolated since 2026-03-01T02:59:00.000Z: no Raft leader is reachable; rebuilds are blocked; unreachable: db1, db3"},
		{"just started", state.NodeView{}, state.NodeView{}, model.ConsensusState{LeaderLastSeen: ago(time.Second), Voters: voters}, ""},
	} {
		v := state.View{Self: "db2", Nodes: map[string]state.NodeView{"db2": alive}}
		if test.lease.Voters == nil { // else gossip has never heard of them
			v.Nodes["db1"], v.Nodes["db3"] = test.db1, test.db3
		}
		got := ""
		if c := model.IsolationOf(v, test.lease, Now); c != nil {
			got = c.String()
		}
		if got != test.want {
			t.Errorf("%s:\ngot  %q\nwant %q", test.name, got, test.want)
		}
	}
	empty := state.View{Self: "db1", Nodes: map[string]state.NodeView{"db1": alive}}
	if c := model.IsolationOf(empty, model.ConsensusState{}, Now); c != nil {
		t.Errorf("the only node of a new cluster: %v", c)
	}
}

// TestLeaseGuardSaysSinceWhen checks that an isolated node says so instead of only "no quorum", and starts nothing
// after a lease must have expired.
func TestLeaseGuardSaysSinceWhen(t *testing.T) {
	in := Broken()
	in.Lease.Quorum, in.Lease.LeaderLastSeen = false, state.StampOf(Now.Add(-time.Minute))
	in.Lease.Lease = &model.LeaseInfo{ID: "other", Holder: "db4", Donor: "db3", Phase: model.PhaseCopying}
	in.Lease.ExpiredAt = state.StampOf(Now.Add(-time.Second))
	Change(in.View, "db1", func(n *state.NodeView) { n.Alive = false })
	d := policy.Decide(in, Now)
	for _, g := range model.Failing(d.Guards) {
		if g.ID == "lease" && (g.Verdict != model.Unknown || !strings.HasPrefix(g.Reason, "isolated since 2026-03-01T02:59:00.000Z: ") || !strings.Contains(g.Reason, "unreachable: db1")) {
			t.Errorf("the guard says %+v", g)
		}
		if g.ID == "donor-not-backuping" {
			t.Errorf("a donor is waited for whose copy has ended: %+v", g)
		}
	}
	if d.WouldAct || !strings.Contains(policy.JoinGuardIDs(model.Failing(d.Guards)), "lease ") {
		t.Errorf("it would act: %v, failing %s", d.WouldAct, policy.JoinGuardIDs(model.Failing(d.Guards)))
	}
	in.Lease.LeaderLastSeen = state.StampOf(Now.Add(-5 * time.Second))
	for _, g := range model.Failing(policy.Decide(in, Now).Guards) {
		if g.ID == "lease" && g.Reason != model.ErrNoQuorum.Error() {
			t.Errorf("during an election the guard says %+v", g)
		}
	}
}
