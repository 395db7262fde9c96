package policy_test

import (
	"slices"
	"testing"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
)

func TestBackupObstacle(t *testing.T) {
	eachDonor := func(change func(*policy.DonorFacts)) func(*policy.Input) {
		return func(in *policy.Input) {
			in.Policy.Donor.Primary = config.PrimaryNever
			for i := range in.Facts.Donors {
				change(&in.Facts.Donors[i])
			}
		}
	}
	for name, c := range map[string]struct {
		spoil func(*policy.Input)
		want  string
	}{
		"nothing":           {func(*policy.Input) {}, ""},
		"pause":             {func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann"}} }, ""},
		"lease":             {func(in *policy.Input) { in.Lease.Lease = &model.LeaseInfo{ID: "other", Holder: "db3"} }, ""},
		"donor down":        {eachDonor(func(d *policy.DonorFacts) { d.State, d.Err = nil, "timeout" }), ""},
		"full disk":         {func(in *policy.Input) { in.Facts.FreeBytes = 1 }, "disk-space"},
		"no suitable donor": {eachDonor(func(d *policy.DonorFacts) { d.State.Observation.VersionNumber += 100 }), "donor"},
		"only the primary could donate": {func(in *policy.Input) {
			in.Policy.Donor.Primary = config.PrimaryNever
			delete(in.View.Nodes, "db3")
			in.Facts.Donors = slices.DeleteFunc(in.Facts.Donors, func(d policy.DonorFacts) bool { return d.Node == "db3" })
		}, "donor"},
		"external tablespaces": {
			eachDonor(func(d *policy.DonorFacts) { d.State.Contents.ExternalTablespaces = []string{"/srv/a.ibd"} }), "external-tablespaces",
		},
	} {
		in := backupInput()
		c.spoil(&in)
		if got, _ := policy.BackupObstacle(policy.Decide(in, Now)); got.ID != c.want || (got.Fix == "") != (c.want == "") {
			t.Errorf("%s: %+v, want %q; failing: %s", name, got, c.want, failingGuards(in))
		}
	}
}
