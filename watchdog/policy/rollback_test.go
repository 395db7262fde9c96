package policy_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// rollbackInput returns a request to restore db2's old datadir.
func rollbackInput() policy.Input {
	in := Broken()
	in.Kind, in.Manual = state.KindRollback, true
	in.Facts.Quarantined = policy.QuarantinedDatadir{ID: "r1", Since: state.StampOf(Now), Usable: NoProblem, Purged: NoProblem, Behind: "uuid-db1:101"}
	return in
}

// TestRollbackGuards changes one thing per case. Exactly the named guards must fail.
func TestRollbackGuards(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(*policy.Input)
		want  string
	}{
		{"as it is", func(*policy.Input) {}, ""},
		{"healthy", func(in *policy.Input) { in.State = InState("") }, ""},
		{"breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, ""},
		{"budgets", func(in *policy.Input) { in.Policy.Budget, in.Policy.Cooldown = config.Budget{}, 0 }, ""},
		{"no donor, no room", func(in *policy.Input) { in.Facts.Donors, in.Facts.FreeBytes = nil, 0 }, ""},
		{"it has what the primary lacks", func(in *policy.Input) { in.Facts.Quarantined.Errant = "uuid-db2:1" }, ""},
		{"observe", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, ""},
		{"excluded", func(in *policy.Input) { in.Policy.Exclude = true }, "node-excluded"},
		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann", Reason: "upgrade"}} }, "paused"},
		{"no quorum", func(in *policy.Input) { in.Lease.Quorum = false }, "lease"},
		{"held", func(in *policy.Input) { in.Lease.Lease = &model.LeaseInfo{ID: "other", Holder: "db3", Donor: "db1"} }, "lease"},
		{"BACKUPING", func(in *policy.Input) { in.Lease.Lease = &model.LeaseInfo{ID: "other", Holder: "db3", Donor: "db2"} }, "lease"},
		{"no report", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "role-known not-primary"},
		{"followed", func(in *policy.Input) { in.Facts.Self.Attached = []string{"uuid-db3"} }, "no-replicas-attached"},
		{"too few serve", func(in *policy.Input) { in.Policy.KeepServing = 3 }, "keep-serving"},
		{"down", func(in *policy.Input) { in.Facts.Down = &policy.DownServer{Dead: NoProblem} }, "server"},
		{"two sources", func(in *policy.Input) { in.Facts.Self.Sources = append(in.Facts.Self.Sources, state.SourceStatus{}) }, "single-source"},
		{"group", func(in *policy.Input) { in.Facts.Self.GroupMember = true }, "asynchronous"},
		{"primary not queried", func(in *policy.Input) { in.Facts.Primary, in.Facts.PrimaryErr = nil, "no answer" }, "primary-alive semi-sync"},
		{"errant", func(in *policy.Input) { in.Facts.Errant = policy.CheckResult{Checked: true, Problem: "uuid-db2:1"} }, "errant"},
		{"errant, that could be archived", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Archive, in.Facts.Errant = config.ErrantArchive, NoProblem, policy.CheckResult{Checked: true, Problem: "uuid-db2:1"}
		}, "errant"},
		{"errant unknown", func(in *policy.Input) { in.Facts.Errant = policy.CheckResult{Err: "no answer"} }, "errant"},
		{"objects", func(in *policy.Input) { in.Facts.LocalObjects.Objects = []string{"table a.b"} }, "local-objects"},
		{"objects unknown", func(in *policy.Input) { in.Facts.LocalObjects = policy.LocalObjects{} }, "local-objects"},
		{"nothing aside", func(in *policy.Input) {
			in.Facts.Quarantined.Usable = policy.CheckResult{Checked: true, Problem: "none"}
		}, "old-datadir"},
		{"not searched for", func(in *policy.Input) { in.Facts.Quarantined = policy.QuarantinedDatadir{} }, "old-datadir retention"},
		{"purged", func(in *policy.Input) {
			in.Facts.Quarantined.Purged = policy.CheckResult{Checked: true, Problem: "uuid-db1:5"}
		}, "retention"},
		{"purged unknown", func(in *policy.Input) { in.Facts.Quarantined.Purged = policy.CheckResult{Err: "no answer"} }, "retention"},
		{"service", func(in *policy.Input) { in.Facts.Service = policy.CheckResult{Checked: true, Problem: "masked"} }, "service"},
		{"acknowledging", func(in *policy.Input) {
			in.Facts.Self.SemiSync.Replica = true
			in.Facts.Primary.Observation.SemiSync = state.SemiSync{On: true, Clients: 1, RequiredAcks: 1}
		}, "semi-sync"},
	} {
		in := rollbackInput()
		c.spoil(&in)
		d := policy.Decide(in, Now)
		got, want := strings.Fields(policy.JoinGuardIDs(model.Failing(d.Guards))), strings.Fields(c.want)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: failing %v, want %v; would act %t", c.name, got, want, d.WouldAct)
		}
		for _, g := range d.Guards {
			if !slices.Contains(policy.GuardIDs(), g.ID) || g.Overridable != slices.Contains(policy.OverridableGuardIDs(), g.ID) {
				t.Errorf("%s: guard %+v is not as it is listed", c.name, g)
			}
		}
	}
}

// TestRollbackNeverDiscardsUnrecoverableData checks that nothing happens without facts, and that no override discards
// transactions that the old server could not fetch again.
func TestRollbackNeverDiscardsUnrecoverableData(t *testing.T) {
	in := rollbackInput()
	in.Facts = nil
	if policy.Decide(in, Now).WouldAct {
		t.Error("it would act without facts")
	}
	in = rollbackInput()
	in.Override = policy.GuardIDs()
	in.Facts.Errant = policy.CheckResult{Checked: true, Problem: "uuid-db2:1"}
	in.Facts.Quarantined.Purged = policy.CheckResult{Checked: true, Problem: "uuid-db1:5"}
	in.Facts.LocalObjects.Objects = []string{"table a.b"}
	if got := policy.JoinGuardIDs(model.Failing(policy.Decide(in, Now).Guards)); got != "errant retention " {
		t.Errorf("failing with every override: %s", got)
	}
}

// TestRollbackHasNoDonor checks that no refusal advises another donor.
func TestRollbackHasNoDonor(t *testing.T) {
	for _, purged := range []policy.CheckResult{policy.CheckResultOf("uuid-db1:5", nil), {Err: "no answer"}} {
		in := rollbackInput()
		in.Facts.Quarantined.Purged = purged
		if failing := model.Failing(policy.Decide(in, Now).Guards); len(failing) != 1 || strings.Contains(failing[0].Hint, "donor") || !strings.Contains(failing[0].Hint, "`resilver r") {
			t.Errorf("%+v", failing)
		}
	}
}
