package policy_test

import (
	"slices"
	"testing"

	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestGuardTableIsComplete checks that guards and table rows correspond one to one. The rows marked `cheap` must be
// those that need no facts; the donor guards always need them.
func TestGuardTableIsComplete(t *testing.T) {
	ids := policy.GuardIDs()
	if sorted := slices.Sorted(slices.Values(ids)); len(slices.Compact(sorted)) != len(ids) {
		t.Errorf("a guard has two rows: %v", ids)
	}
	weighed, looked := map[string]bool{}, map[string]bool{"donor": false, "donor-not-backuping": false}
	for _, in := range []policy.Input{Broken(), drillInput(), rollbackInput(), restoreInput(), restoreTestInput(), wipeFirstInput(), provisionInput()} {
		in.Policy.MaxBytes = 1
		for _, g := range policy.Decide(in, Now).Guards {
			weighed[g.ID] = true
			if g.Overridable != slices.Contains(policy.OverridableGuardIDs(), g.ID) {
				t.Errorf("guard %s says overridable %t, the table says another", g.ID, g.Overridable)
			}
		}
		in.Facts = nil
		for _, g := range policy.Decide(in, Now).Guards {
			if _, known := looked[g.ID]; !known {
				looked[g.ID] = true
			}
		}
	}
	for id := range weighed {
		if policy.SpecOf(id).CheckedAt&policy.AtPlanAndPreflight != policy.AtPlanAndPreflight {
			t.Errorf("guard %s is in a plan, and its row does not say so", id)
		}
	}
	for _, g := range policy.EvaluateGuards(policy.BeforeOffline|policy.AfterOffline, recheckInput(Broken()), Now) {
		weighed[g.ID] = true
	}
	for _, r := range policy.GuardTable {
		if !weighed[r.ID] {
			t.Errorf("guard %s is in the table, and no decision asks it", r.ID)
		}
		if r.PassesIf == "" || r.Hint == "" {
			t.Errorf("the manual does not say when guard %s passes, or what ends its refusal", r.ID)
		}
		if r.Want == "" || len(r.For) == 0 || r.Cheap != looked[r.ID] {
			t.Errorf("guard %s: a look without facts asks it: %t; its row: %+v", r.ID, looked[r.ID], r)
		}
		delete(weighed, r.ID)
	}
	if len(weighed) > 0 {
		t.Errorf("guards without a row: %v", weighed)
	}
}

// The column For selects the checks of the kinds that clone. For the other kinds, only this test keeps it true.
func TestEachKindHasTheGuardsOfItsRows(t *testing.T) {
	for _, in := range []policy.Input{wipeFirstInput(), provisionInput(), rollbackInput(), restoreInput(), drillInput(), backupInput(), restoreTestInput()} {
		in.Policy.MaxBytes = 1
		var got, want []string
		for _, g := range policy.Decide(in, Now).Guards {
			got = append(got, g.ID)
		}
		for _, r := range policy.GuardTable {
			if r.AppliesTo(in.Kind) && r.CheckedAt&policy.AtPlan != 0 {
				want = append(want, r.ID)
			}
		}

		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("a %s has the checks\n%v, but the table lists\n%v", in.Kind, got, want)
		}
	}
}

// The Raft leader checks the breaker and the rate limits again, and goes by the kind's traits.
func TestGuardTableAgreesWithTheTraits(t *testing.T) {
	for _, kind := range policy.SpecOf("lease").For {
		for id, want := range map[string]bool{
			"breaker": kind.StoppedByBreaker(), "donor": kind.NeedsDonor(), "drill": kind.Yielding() != state.YieldsNever,
			"budget-node": kind.Budgeted(), "budget-cluster": kind.Budgeted(), "cooldown": kind.Budgeted(),
		} {
			if policy.SpecOf(id).AppliesTo(kind) != want {
				t.Errorf("by its traits, a %s has check %s: %t", kind, id, want)
			}
		}
	}
}
