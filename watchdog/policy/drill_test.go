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

// drillInput returns the input of a healthy db2 whose scheduled drill is due.
func drillInput() policy.Input {
	in := Broken()
	in.View = Cluster()
	in.State = InState("")
	in.Kind = state.KindDrill
	return in
}

func TestDrillNeedsNoFault(t *testing.T) {
	d := policy.Decide(drillInput(), Now)
	if !d.WouldAct || d.Donor != "db3" || d.Method != "clone" {
		t.Fatalf("would act %t, donor %q, method %q; failing: %+v", d.WouldAct, d.Donor, d.Method, model.Failing(d.Guards))
	}
	in := drillInput()
	in.Kind = state.KindRebuild
	if policy.Decide(in, Now).WouldAct {
		t.Error("a healthy node would be rebuilt")
	}
}

// TestDrillGuards changes one thing per case. Exactly the named guards must fail.
func TestDrillGuards(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(*policy.Input)
		want  string
	}{
		{"observe", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, "mode"},
		{"observe, by an operator", func(in *policy.Input) { in.Policy.Mode, in.Manual = config.ModeObserve, true }, ""},
		{"excluded", func(in *policy.Input) { in.Policy.Exclude = true }, "node-excluded"},
		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann", Reason: "upgrade"}} }, "paused"},
		{"breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, "breaker"},
		{"held", func(in *policy.Input) {
			in.Lease.Lease = &model.LeaseInfo{ID: "other", Holder: "db4", Donor: "db5", Trigger: state.TriggerDrill}
		}, "lease"},
		{"primary", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Writable, n.Channels = true, 0 })
			Change(in.View, "db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "uuid-db2" })
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID = "uuid-db2" })
		}, "not-primary"},
		{"followed", func(in *policy.Input) { in.Facts.Self.Attached = []string{"uuid-db3"} }, ""},
		{"acknowledging", func(in *policy.Input) {
			in.Facts.Self.SemiSync.Replica = true
			in.Facts.Primary.Observation.SemiSync = state.SemiSync{On: true, Clients: 1, RequiredAcks: 1}
		}, ""},
		{"this node is broken", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Class = state.ClassCredential })
		}, "drill"},
		{"this node lags", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Class = state.ClassLagging })
		}, ""},
		{"this node is not known", func(in *policy.Input) { Change(in.View, "db2", func(n *state.NodeView) { n.Class = "" }) }, "drill"},
		{"another waits for a rebuild", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Class = state.ClassPurged })
			in.Facts.Donors = in.Facts.Donors[:1]
			in.Policy.Donor.Primary = config.PrimaryAllowed
		}, "drill"},
		{"one that is gone does not", func(in *policy.Input) {
			in.View.Nodes["db4"] = state.NodeView{Report: state.Report{Node: "db4", Class: state.ClassDivergent}, HasReport: true}
		}, ""},
		{"budgets", func(in *policy.Input) {
			in.Policy.Budget, in.Policy.Cooldown = config.Budget{NodePerDay: 1, ClusterPerHour: 1}, time.Hour
			in.Lease.Attempts = AttemptsOf(model.Record{Node: "db2", Started: state.StampOf(Now.Add(-2 * time.Minute)), Ended: state.StampOf(Now.Add(-time.Minute)), Outcome: model.Failed})
		}, ""},
		{"too large", func(in *policy.Input) { in.Policy.MaxBytes, in.Facts.DataBytes = 1, 2 }, "size"},
		{"the donor is a moment behind", func(in *policy.Input) {
			in.Facts.Donors[1].Missing = policy.CheckResult{Checked: true, Problem: "uuid-db1:100"}
		}, ""},
		{"the donor is errant", func(in *policy.Input) {
			in.Facts.Donors = in.Facts.Donors[1:]
			in.Facts.Donors[0].Errant = policy.CheckResult{Checked: true, Problem: "uuid-db3:1"}
		}, "donor"},
		{"errant", func(in *policy.Input) { in.Facts.Errant = policy.CheckResult{Checked: true, Problem: "uuid-db2:1"} }, "errant"},
		{"no room", func(in *policy.Input) { in.Facts.FreeBytes = 1 }, "disk-space"},
		{"too few serve", func(in *policy.Input) { in.Policy.KeepServing = 3 }, "keep-serving"},
		{"primary not queried", func(in *policy.Input) { in.Facts.Primary, in.Facts.PrimaryErr = nil, "no answer" }, "primary-alive donor"},
	} {
		in := drillInput()
		c.spoil(&in)
		d := policy.Decide(in, Now)
		got := strings.Fields(policy.JoinGuardIDs(model.Failing(d.Guards)))
		want := strings.Fields(c.want)
		for _, id := range want {
			if !slices.Contains(got, id) {
				t.Errorf("%s: guard %s passes", c.name, id)
			}
		}
		if c.name != "primary not queried" && len(got) != len(want) {
			t.Errorf("%s: failing %v, want %v", c.name, got, want)
		}
		if d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: would act %t", c.name, d.WouldAct)
		}
	}
}

// TestDrillIsNotCharged checks that drills, even failed ones, affect neither budgets nor cooldowns, and that a node
// counts as serving during one.
func TestDrillIsNotCharged(t *testing.T) {
	in := Broken()
	for i := range 5 {
		at := Now.Add(-time.Duration(i+1) * time.Minute)
		in.Lease.History = append(in.Lease.History, model.Record{Node: "db2", Trigger: state.TriggerDrill, Started: state.StampOf(at), Ended: state.StampOf(at), Outcome: model.Failed})
	}
	in.Lease.Attempts = AttemptsOf(in.Lease.History...)
	in.Policy.KeepServing = 2
	Change(in.View, "db3", func(n *state.NodeView) { n.Progress = &state.Progress{ID: "d", Trigger: state.TriggerBackup} })
	failing := strings.Fields(policy.JoinGuardIDs(model.Failing(policy.Decide(in, Now).Guards)))
	if !slices.Equal(failing, nil) && !slices.Equal(failing, []string{"donor"}) { // db3 itself is at work
		t.Errorf("failing: %v", failing)
	}
	if last := model.LastDrill(in.Lease.History, "db2"); last == nil || !last.Started.Equal(Now.Add(-time.Minute)) {
		t.Errorf("the last drill is %+v", last)
	}
	if last := model.LastDrill(in.Lease.History, "db3"); last != nil {
		t.Errorf("db3 had a drill: %+v", last)
	}
}

func TestBackupStopsYieldingToANodeThatIsNeverRebuilt(t *testing.T) {
	for _, c := range []struct {
		backup    bool
		brokenFor time.Duration
		allowed   bool
	}{{true, time.Minute, false}, {true, time.Hour, true}, {false, time.Hour, false}} {
		in := drillInput()
		if c.backup {
			in.Kind = state.KindBackup
		}
		Change(in.View, "db3", func(n *state.NodeView) {
			n.Health, n.Class, n.Reason = state.HealthBroken, state.ClassDivergent, state.PredatesRestore
			n.Time, n.Since = state.StampOf(Now), state.StampOf(Now.Add(-c.brokenFor))
		})
		if d := policy.Decide(in, Now); d.WouldAct != c.allowed {
			t.Errorf("%+v: failing %+v", c, model.Failing(d.Guards))
		}
	}
}
