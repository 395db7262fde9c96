package watchdog

import "testing"

// TestNoWordIsSaidTwice: some reasons are called as their class is.
func TestNoWordIsSaidTwice(t *testing.T) {
	for want, d := range map[string]Cause{
		"purged":                  {Class: ClassPurged, Reason: ReasonPurged},
		"configuration":           {Class: ClassConfiguration, Reason: ReasonConfiguration},
		"stopped":                 {Class: ClassStopped},
		"divergent (row-missing)": {Class: ClassDivergent, Reason: "row-missing"},
	} {
		if got := d.Words(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	in := broken()
	in.State = inState(ReasonConfiguration)
	if got := firstReason(Decide(in, now).Guards); got != "a rebuild does not cure configuration" {
		t.Errorf("refused with %q", got)
	}
}
