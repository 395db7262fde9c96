package policy_test

import (
	"slices"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestLastManagedAcknowledger has a primary with one semi-sync client, and a node that acknowledged when it was probed.
func TestLastManagedAcknowledger(t *testing.T) {
	self := Broken().View.Self
	for name, c := range map[string]struct {
		mode          state.SemiSyncMode
		acknowledgers []state.Acknowledger
		refused       bool
	}{
		"strict":          {state.SemiSyncStrict, []state.Acknowledger{{Node: self}}, true},
		"auto":            {state.SemiSyncAuto, []state.Acknowledger{{Node: self}}, false},
		"strict, leaving": {state.SemiSyncStrict, []state.Acknowledger{{Node: self, Leaving: true}, {Node: "db3"}}, false},
		"strict, removed": {state.SemiSyncStrict, []state.Acknowledger{{Node: "db3"}}, false},
	} {
		in := Broken()
		in.Facts.Self.SemiSync.Replica = true
		in.Facts.Primary.Observation.SemiSync = state.SemiSync{On: true, Clients: 1, RequiredAcks: 1}
		in.Lease.Primary = &state.PrimaryRecord{Node: "db1", SemiSync: &state.ManagedSemiSync{Mode: c.mode, Acknowledgers: c.acknowledgers}}

		failing := model.Failing(policy.Decide(in, Now).Guards)
		refused := slices.ContainsFunc(failing, func(g model.Guard) bool { return g.ID == "semi-sync" })
		if refused != c.refused {
			t.Errorf("%s: the failing safety checks are %+v", name, failing)
		}
	}
}
