package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestRowsAreRepairedFirst applies only to an automatic rebuild for a fault in rows. An obstacle to the repair is
// reported, and does not prevent a clone.
func TestRowsAreRepairedFirst(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*policy.Input)
		yes    bool
		why    string
	}{
		"a row is missing":                   {func(*policy.Input) {}, true, ""},
		"an older release has left rows out": {func(in *policy.Input) { in.State = InState(state.RepairUnfinished) }, false, ""},
		"a table is missing":                 {func(in *policy.Input) { in.State = InState(state.TableMissing) }, false, ""},
		"an operator asks":                   {func(in *policy.Input) { in.Manual = true }, false, ""},
		"not checked":                        {func(in *policy.Input) { in.Facts.Repair = policy.CheckResult{} }, false, ""},
		"an old account":                     {func(in *policy.Input) { in.Facts.Repair.Problem = "it lacks INSERT" }, false, "it lacks INSERT"},
		"not known":                          {func(in *policy.Input) { in.Facts.Repair.Err = "no answer" }, true, ""},
		"by positions":                       {func(in *policy.Input) { in.Facts.Self.Sources[0].AutoPosition = false }, false, "GTID auto-positioning"},
		"statements":                         {func(in *policy.Input) { in.Facts.Primary.Observation.LogFormat = "MIXED" }, true, ""},
		"errant transactions":                {func(in *policy.Input) { in.Facts.Errant.Problem = "u:1" }, false, "errant transactions"},
		"such without data": {func(in *policy.Input) {
			in.Facts.ErrantTransactions = model.ErrantTransactions{GTIDs: "u:1", Changes: []string{"FLUSH"}, Harmless: true}
		}, true, ""},
		"three repairs have failed": {func(in *policy.Input) {
			failed := model.Record{ID: "earlier", Node: in.View.Self, Ended: state.StampOf(Now), Repaired: &model.RepairSummary{FallbackReason: "too many rows"}}
			in.Lease.History = []model.Record{failed, failed, failed}
		}, false, "failed repeatedly"},
		"a delay": {func(in *policy.Input) { in.Facts.Self.Sources[0].Delay = 1 }, false, "delayed"},
	} {
		t.Run(name, func(t *testing.T) {
			in := Broken()
			in.Facts.Repair, in.Facts.RequiredBytes = NoProblem, in.Facts.FreeBytes+1
			in.Facts.Self.Sources[0].AutoPosition = true
			in.Facts.Primary.Observation.LogFormat = "ROW"
			in.Facts.Engines = policy.CheckResult{Checked: true, Problem: "s.memory"}
			for i := range in.Facts.Donors {
				in.Facts.Donors[i].Err = "connection refused"
			}
			c.change(&in)
			d := policy.Decide(in, Now)
			warned := slices.ContainsFunc(d.Warnings, func(w string) bool { return c.why != "" && strings.Contains(w, c.why) })
			if d.RepairRows != c.yes || (d.CopyReason != "") != (c.why != "") || warned != (c.why != "") {
				t.Errorf("repairs: %t, warnings: %q", d.RepairRows, d.Warnings)
			}
			if c.yes && d.Donor == "" {
				t.Error("no lease is granted without a donor")
			}
			for _, id := range []string{"disk-space", "engines", "donor"} {
				if g := d.Guards[slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == id })]; (g.Verdict == model.Pass) != c.yes {
					t.Errorf("what a copy takes: %+v", g)
				}
			}
		})
	}
}

// A repair that waits for a rate limit remains a repair, and the advice must not turn it into a clone unawares.
func TestWaitingRepairRemainsARepair(t *testing.T) {
	in := Broken()
	in.Policy.RepairRows, in.Facts.Repair = true, NoProblem
	in.Facts.Self.Sources[0].AutoPosition = true
	in.Lease.Attempts.Charges = slices.Repeat([]model.BudgetCharge{{Token: 1, Node: "db3", At: Now.UnixMilli()}}, in.Policy.Budget.ClusterPerHour)
	in.Lease.Attempts.Repairs = in.Lease.Attempts.Charges

	withoutFacts := in
	withoutFacts.Facts = nil
	for _, in := range []policy.Input{in, withoutFacts} {
		hint := hintOf(policy.Decide(in, Now), "budget-cluster")
		if !strings.Contains(hint, "raise policy.budget.cluster_per_hour") || !strings.Contains(hint, "full clone") {
			t.Errorf("the fix is %q", hint)
		}
	}

	in.Policy.Budget.ClusterPerHour++
	if d := policy.Decide(in, Now); !d.WouldAct || !d.RepairRows {
		t.Errorf("after raising the budget: repairs %t, refused by %+v", d.RepairRows, model.Failing(d.Guards))
	}
}

// repairable returns the input of a node whose rows can be repaired.
func repairable() policy.Input {
	in := Broken()
	in.Policy.RepairRows, in.Facts.Repair = true, NoProblem
	in.Facts.Self.Sources[0].AutoPosition = true
	return in
}

func TestRepairCooldownDelaysNoClone(t *testing.T) {
	in := repairable()
	in.Lease.Attempts.Nodes = map[string]model.NodeAttempts{"db2": {LastRepair: Now.UnixMilli()}}
	if d := policy.Decide(in, Now); d.WouldAct || !d.RepairRows {
		t.Errorf("a second repair: acts %t, repairs %t", d.WouldAct, d.RepairRows)
	}

	in.Facts.Repair.Problem = "the table has no primary key"
	if d := policy.Decide(in, Now); !d.WouldAct {
		t.Errorf("the clone is refused by %+v", model.Failing(d.Guards))
	}

	in.Facts = nil
	if hint := hintOf(policy.Decide(in, Now), "cooldown"); hint != "" {
		t.Errorf("the facts would not be gathered: %s", hint)
	}
}

func TestOnlyARepairRunsBesideARebuild(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*policy.Input)
		acts   bool
	}{
		"it needs a clone":      {change: func(in *policy.Input) { in.Facts.Repair.Problem = "a trigger" }},
		"it is the donor":       {change: func(in *policy.Input) { in.Lease.Lease.Donor = "db2" }},
		"an older sidecar":      {change: func(in *policy.Input) { in.Lease.RepairLeaseSupported = false }},
		"another repair":        {change: func(in *policy.Input) { in.Lease.RepairLease = &model.LeaseInfo{ID: "other"} }},
		"under its own lease":   {change: func(in *policy.Input) { in.Lease.RepairLease = &model.LeaseInfo{ID: "own"} }, acts: true},
		"nothing is in the way": {change: func(*policy.Input) {}, acts: true},
	} {
		in := repairable()
		in.OwnRebuildID = "own"
		in.Lease.Lease = &model.LeaseInfo{ID: "clone", Holder: "db3", Donor: "db1", Phase: model.PhaseCopying}
		in.Lease.RepairLeaseSupported = true
		c.change(&in)
		if d := policy.Decide(in, Now); d.WouldAct != c.acts || (hintOf(d, "lease") == "") != c.acts {
			t.Errorf("%s: refused by %+v", name, model.Failing(d.Guards))
		}
	}
}

func TestDonorNeedsRepair(t *testing.T) {
	for id, want := range map[state.ID]bool{state.DuplicateKey: true, state.RowsDiffer: true, state.RowsUnverified: false, state.SidecarUnreachable: false} {
		if got := policy.DonorNeedsRepair(InState(id)); got != want {
			t.Errorf("%s: %t", id, got)
		}
	}
}
