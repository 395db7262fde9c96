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

// TestTemporarilyUnfitDonorIsAwaited checks that the primary is not used instead, and that the wait is limited.
func TestTemporarilyUnfitDonorIsAwaited(t *testing.T) {
	db3 := func(in *policy.Input) *model.PeerState { return in.Facts.Donors[1].State }
	away := func(ago time.Duration) func(*policy.Input) {
		return func(in *policy.Input) {
			db3(in).Observation = state.Observation{At: Now, Err: "connection refused", Failure: state.FailureDown}
			db3(in).Diagnosis = state.Diagnosis{Class: state.ClassUnreachable, Since: state.StampOf(Now.Add(-ago))}
		}
	}
	unfed := func(ago time.Duration) func(*policy.Input) {
		return func(in *policy.Input) {
			db3(in).Observation.Sources[0].Receiver = state.ThreadStatus{Running: state.ThreadConnecting, Errno: 2003}
			db3(in).Diagnosis = state.Diagnosis{Class: state.ClassTransient, Reason: state.SourceUnreachable, Since: state.StampOf(Now.Add(-ago))}
		}
	}
	fault := func(ago time.Duration, times int) func(*policy.Input) {
		return func(in *policy.Input) {
			for range times {
				in.Lease.History = append(in.Lease.History, model.Record{ID: "r", Node: "db2", Donor: "db3", Trigger: state.TriggerAuto, Outcome: model.Cancelled,
					DonorFault: "it restarts", DonorFaultTransient: true, NotAttempted: true, Ended: state.StampOf(Now.Add(-ago))})
			}
		}
	}
	copying := func(ago time.Duration, times int) func(*policy.Input) {
		return func(in *policy.Input) {
			fault(ago, times)(in)
			in.Lease.History[0].Bytes = policy.BegunBytes
		}
	}
	for _, c := range []struct {
		name  string
		is    func(*policy.Input)
		donor string // while it is waited for; empty: nobody
		why   string
	}{
		{"full", func(in *policy.Input) { db3(in).Observation.Connections, db3(in).Observation.MaxConnections = 150, 151 }, "", "no connection left"},
		{"restarting", away(10 * time.Second), "", "connection refused"},
		{"a former primary that has just died", func(in *policy.Input) {
			away(10 * time.Second)(in)
			Change(in.View, "db3", func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
		}, "db1", "connection refused"},
		{"its source has just gone", unfed(10 * time.Second), "", "source-unreachable"},
		{"its source is gone for long", unfed(2 * time.Minute), "db1", "source-unreachable"},
		{"down for long", away(2 * time.Minute), "db1", "connection refused"},
		{"hangs for long", func(in *policy.Input) {
			away(2 * time.Minute)(in)
			db3(in).Diagnosis.Class, db3(in).Diagnosis.Reason = state.ClassUnknown, state.ProbeTimedOut
		}, "db1", "connection refused"},
		{"at fault before it restarted", func(in *policy.Input) {
			fault(2*time.Minute, 1)(in)
			fault(10*time.Minute, 1)(in)
			older := &in.Lease.History[len(in.Lease.History)-1]
			older.DonorFault, older.DonorFaultTransient = "its copy differs", false
		}, "db1", "its copy differs"},
		{"stalled", func(in *policy.Input) {
			db3(in).Diagnosis = state.Diagnosis{Class: state.ClassTransient, Reason: state.Stalled}
		}, "db1", "is not running"},
		{"further behind than its server reports", func(in *policy.Input) {
			db3(in).Report = in.View.Nodes["db3"].Report
			db3(in).Report.LagSeconds = new(3600.0)
		}, "db1", "lags 1h0m0s"},
		{"just started", func(in *policy.Input) { db3(in).Contents.Err = "not asked yet" }, "", "not asked yet"},
		{"full, and an ineligible one", func(in *policy.Input) {
			db3(in).Observation.Connections, db3(in).Observation.MaxConnections = 150, 151
			db3(in).Observation.OfflineMode = true
		}, "db1", "offline"},
		{"failed a clone just now", fault(30*time.Second, 1), "db1", "not used as a donor"},
		{"failed a clone a while ago", fault(61*time.Second, 1), "db3", ""},
		{"failed clones repeatedly", fault(9*time.Minute, 12), "db1", "not used as a donor"},
		{"failed the last of many clones a while ago", fault(11*time.Minute, 12), "db3", ""},
		{"went down during a clone", copying(61*time.Second, 1), "db3", ""},
		{"goes down during each clone", copying(11*time.Minute, 12), "db1", "not used as a donor"},
	} {
		in := Broken()
		c.is(&in)
		d := policy.Decide(in, Now)
		if d.Donor != c.donor || d.WouldAct != (c.donor != "") {
			t.Errorf("%s: donor %q, want %q: %+v", c.name, d.Donor, c.donor, d.Donors)
		}
		if failing := model.Failing(d.Guards); c.donor == "" && (!strings.Contains(failing[0].Reason, c.why) || !strings.HasPrefix(failing[0].Hint, "wait for a donor")) {
			t.Errorf("%s: refused by %+v", c.name, failing[0])
		}
		in.DonorWaitExpired = true
		if d := policy.Decide(in, Now); !d.WouldAct || c.donor == "" && d.Donor != "db1" {
			t.Errorf("%s, waited for long enough: donor %q: %+v", c.name, d.Donor, d.Donors)
		}
		in.Policy.Donor.Primary = config.PrimaryNever
		if d := policy.Decide(in, Now); d.Donor == "db1" {
			t.Errorf("%s: the primary gives the copy, though it never may", c.name)
		}
	}
}

// TestDonorsDirectResponseOverridesGossip covers a replica that has just been rebuilt, which gossip still shows as
// rebuilding.
func TestDonorsDirectResponseOverridesGossip(t *testing.T) {
	in := Broken()
	Change(in.View, "db3", func(n *state.NodeView) {
		n.Progress = &state.Progress{ID: "r", Trigger: state.TriggerAuto, Step: state.StepSettle}
	})
	heard := in
	heard.Facts = nil
	if d := policy.Decide(heard, Now); d.Donor != "db1" {
		t.Fatalf("donor %q where nothing newer is known", d.Donor)
	}
	own := in.View.Nodes["db3"].Report
	own.Progress = nil
	in.Facts.Donors[1].State.Report = own
	if d := policy.Decide(in, Now); d.Donor != "db3" {
		t.Errorf("donor %q: %+v", d.Donor, d.Donors)
	}
}
