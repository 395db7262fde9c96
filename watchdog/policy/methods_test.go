package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestMethodThatBlocksDDLIsNotRunOnThePrimary(t *testing.T) {
	type change = func(*policy.Input)
	var (
		replicaDonates = func(in *policy.Input) { Change(in.View, "db3", func(n *state.NodeView) { n.MayDonate = true }) }
		onlyXtrabackup = func(in *policy.Input) { in.Facts.Methods = []string{"xtrabackup"} }
		cloneFirst     = func(in *policy.Input) { in.Facts.Methods = []string{"clone", "xtrabackup"} }
		noPlugin       = func(in *policy.Input) { in.Facts.Donors[0].State.Contents.MissingForClone = []string{"no plugin"} }
		fromPrimary    = func(in *policy.Input) { in.Manual, in.From = true, "db1" }
		byXtrabackup   = func(in *policy.Input) { in.Manual, in.Method = true, "xtrabackup" }
		reserved       = func(in *policy.Input) { in.From, in.AutomaticDonor = "db1", true }
		allowed        = func(in *policy.Input) { in.Policy.Donor.Primary = config.PrimaryAllowed }
		never          = func(in *policy.Input) { in.Policy.Donor.Primary = config.PrimaryNever }
		backup         = func(in *policy.Input) { in.Kind, in.Manual = state.KindBackup, true }
		restored       = func(in *policy.Input) { in.Facts.PredatesRestore = true }
	)
	const fix = "run `resilver rebuild --from db1 --method xtrabackup` on db2, or set `donor.primary: allowed`"
	for _, c := range []struct {
		name    string
		changes []change
		want    string // the donor and the method, or else the end of the reasons against the primary
	}{
		{"a replica is the donor", []change{replicaDonates}, "db3 xtrabackup"},
		{"the next method is used", nil, "db1 clone"},
		{"also for a backup", []change{backup}, "db1 clone"},
		{"also if the primary is named", []change{fromPrimary}, "db1 clone"},
		{"also if the primary is allowed", []change{allowed}, "db1 clone"},
		{"also after a restore", []change{restored}, "db1 clone"},

		{"no other method", []change{onlyXtrabackup}, fix},
		{"the primary lacks the plugin", []change{noPlugin}, fix},
		{"only the method is named", []change{byXtrabackup}, fix},
		{"only the donor is named", []change{onlyXtrabackup, fromPrimary}, fix},
		{"resilver has chosen the donor", []change{byXtrabackup, reserved}, fix},
		{"the fix repeats the command", []change{onlyXtrabackup, backup}, strings.Replace(fix, "rebuild", "backup", 1)},
		{"no fix that would be refused", []change{never, fromPrimary, byXtrabackup}, "is the primary (donor.primary: never)"},
		{"no fall-through that a replica would not get", []change{allowed, cloneFirst, noPlugin}, "no plugin"},

		{"donor and method are named", []change{fromPrimary, byXtrabackup}, "db1 xtrabackup"},
		{"allowed, and no other method", []change{allowed, onlyXtrabackup}, "db1 xtrabackup"},
		{"allowed, and the primary lacks the plugin", []change{allowed, noPlugin}, "db1 xtrabackup"},
		{"after a restore, and no other method", []change{restored, onlyXtrabackup}, "db1 xtrabackup"},
	} {
		in := Broken()
		in.Facts.Methods = []string{"xtrabackup", "clone"}
		Change(in.View, "db3", func(n *state.NodeView) { n.MayDonate = false })
		for _, change := range c.changes {
			change(&in)
		}

		d := policy.Decide(in, Now)
		got := d.Donor + " " + d.Method
		if d.Donor == "" {
			primary := d.Donors[slices.IndexFunc(d.Donors, func(c model.Candidate) bool { return c.Name == "db1" })]
			got = strings.Join(primary.Reasons, "; ")
			if d.WouldAct || primary.TemporarilyIneligible {
				t.Errorf("%s: would act: %t, %+v", c.name, d.WouldAct, primary)
			}
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPrimaryIsRejectedWithTheReasonAgainstTheOtherMethod(t *testing.T) {
	in := Broken()
	in.Facts.Methods, in.Facts.MethodReasons = []string{"xtrabackup"}, map[string]string{"clone": "no sandbox"}
	in.From = "db1"
	reasons := strings.Join(policy.Decide(in, Now).Donors[0].Reasons, "; ")
	if !strings.Contains(reasons, "xtrabackup would block its DDL") || !strings.Contains(reasons, "not possible yet: no sandbox") {
		t.Errorf("reasons: %q", reasons)
	}
}
