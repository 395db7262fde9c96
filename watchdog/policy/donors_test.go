package policy_test

import (
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestDonorThatCausedAFailureIsAvoided(t *testing.T) {
	faulty := func(ago time.Duration) model.Record {
		return model.Record{ID: "r", Node: "db2", Donor: "db3", Trigger: state.TriggerAuto, Outcome: model.Cancelled, DonorFault: "the copy stalled", NotAttempted: true, Ended: state.StampOf(Now.Add(-ago))}
	}
	good := faulty(time.Hour)
	good.DonorFault, good.Outcome, good.Node = "", model.Passed, "db4"
	repaired := good
	repaired.Outcome, repaired.Method = model.Healed, model.MethodRepair
	cases := []struct {
		name    string
		history []model.Record
		from    string
		want    string
	}{
		{"never", nil, "", "db3"},
		{"just now", []model.Record{faulty(time.Minute)}, "", "db1"},
		{"long ago", []model.Record{faulty(31 * time.Minute)}, "", "db3"},
		{"twice", []model.Record{faulty(31 * time.Minute), faulty(2 * time.Hour)}, "", "db1"},
		{"twice, with a good clone in between", []model.Record{faulty(31 * time.Minute), good, faulty(2 * time.Hour)}, "", "db3"},
		{"twice, with a row repair in between", []model.Record{faulty(31 * time.Minute), repaired, faulty(2 * time.Hour)}, "", "db1"},
		{"named by an operator", []model.Record{faulty(time.Minute)}, "db3", "db3"},
	}
	alone := Broken()
	alone.Lease.History, alone.Policy.Donor.Primary = []model.Record{faulty(time.Minute)}, config.PrimaryNever
	if d := policy.Decide(alone, Now); d.WouldAct {
		t.Error("copied from a donor that is left alone")
	}
	alone.Manual = true
	if d := policy.Decide(alone, Now); d.Donor != "db3" {
		t.Errorf("donor %q: an operator must not have to wait for the only one", d.Donor)
	}
	for _, c := range cases {
		in := Broken()
		in.Lease.History, in.From = c.history, c.from
		d := policy.Decide(in, Now)
		if !d.WouldAct || d.Donor != c.want {
			t.Errorf("%s: donor %q, want %q; failing %+v", c.name, d.Donor, c.want, model.Failing(d.Guards))
		}
		for _, donor := range d.Donors {
			if donor.Name == "db3" && !donor.Eligible && !strings.Contains(strings.Join(donor.Reasons, " "), "not used as a donor until 2026-03-01T") {
				t.Errorf("%s: reasons %q", c.name, donor.Reasons)
			}
		}
	}
}

// TestDowngradedNodeIsNoDonor matters because it would refuse every clone without ever being blamed.
func TestDowngradedNodeIsNoDonor(t *testing.T) {
	in := Broken()
	in.Lease.Downgraded = []string{"db3"}
	if d := policy.Decide(in, Now); !d.WouldAct || d.Donor != "db1" {
		t.Errorf("donor %q of %+v", d.Donor, d.Donors)
	}
}
