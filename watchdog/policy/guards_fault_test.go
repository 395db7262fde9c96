package policy_test

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestReasonEqualToItsClassIsPrintedOnce(t *testing.T) {
	for want, d := range map[string]state.Cause{
		"purged":                  {Class: state.ClassPurged, Reason: state.Purged},
		"configuration":           {Class: state.ClassConfiguration, Reason: state.Configuration},
		"stopped":                 {Class: state.ClassStopped},
		"divergent (row-missing)": {Class: state.ClassDivergent, Reason: "row-missing"},
	} {
		if got := d.Message(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	in := Broken()
	in.State = InState(state.Configuration)
	if got := policy.FirstReason(policy.Decide(in, Now).Guards); got != "a rebuild would not fix this: configuration" {
		t.Errorf("refused with %q", got)
	}
}

func TestIncidentBlocksManualRebuildToo(t *testing.T) {
	for _, manual := range []bool{false, true} {
		in := Broken()
		in.State = InState(state.LostEvents)
		in.Manual = manual
		in.Override = []string{"not-systemic"}
		if d := policy.Decide(in, Now); !d.WouldAct {
			t.Fatalf("manual %t: refused after the log was rotated: %+v", manual, model.Failing(d.Guards))
		}

		in.Facts.IncidentLog = "binlog.000003"
		failing := model.Failing(policy.Decide(in, Now).Guards)
		if len(failing) != 1 || !strings.Contains(failing[0].Hint, "`FLUSH BINARY LOGS` on db1") {
			t.Errorf("manual %t: %+v", manual, failing)
		}
	}
}
