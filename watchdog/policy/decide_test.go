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

func TestDecideActsOnAFaultThatARebuildFixes(t *testing.T) {
	d := policy.Decide(Broken(), Now)
	if !d.WouldAct || d.Remedy != state.RemedyRebuild || d.Donor != "db3" || d.Method != "clone" {
		t.Fatalf("would act %t, rung %q, donor %q, method %q; failing: %+v", d.WouldAct, d.Remedy, d.Donor, d.Method, model.Failing(d.Guards))
	}
}

func TestDecideWithoutFactsNeverActs(t *testing.T) {
	in := Broken()
	in.Facts = nil
	if d := policy.Decide(in, Now); d.WouldAct {
		t.Fatal("would act without facts")
	}
}

func TestGuards(t *testing.T) {
	for _, c := range Refusals() {
		t.Run(c.Name, func(t *testing.T) {
			in := Broken()
			c.Change(&in)
			d := policy.Decide(in, Now)
			if got := strings.TrimSpace(policy.JoinGuardIDs(model.Failing(d.Guards))); got != c.Want {
				t.Errorf("failing guards %q, want %q", got, c.Want)
			}
			if d.WouldAct != (c.Want == "") {
				t.Errorf("would act: %t", d.WouldAct)
			}
			for _, g := range model.Failing(d.Guards) {
				if g.Reason == "" || g.Want == "" || g.Value == "" {
					t.Errorf("guard %s explains nothing: %+v", g.ID, g)
				}
			}
		})
	}
}

func TestInvariant1PrimaryIsNeverOverridden(t *testing.T) {
	all := []string{}
	for _, g := range policy.Decide(Broken(), Now).Guards {
		all = append(all, g.ID)
	}
	spoils := map[string]func(*policy.Input){
		"primary": func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Writable, n.Channels = true, 0 })
			Change(in.View, "db1", func(n *state.NodeView) { n.Writable = false })
		},
		"unknown": func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Alive = false }) },
		"disk":    func(in *policy.Input) { in.Facts.FreeBytes = 0 },
		"itself":  func(in *policy.Input) { in.From = "db2" },
	}
	for name, spoil := range spoils {
		in := Broken()
		in.Manual, in.Override = true, all
		spoil(&in)
		if d := policy.Decide(in, Now); d.WouldAct {
			t.Errorf("%s: overridden", name)
		}
	}
}

func TestManualRebuildSkipsTheGuardsOfAutomation(t *testing.T) {
	in := Broken()
	in.Manual, in.Policy.Mode = true, config.ModeObserve
	in.State = InState("")
	Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now) }) // no concern of a healthy node
	if d := policy.Decide(in, Now); !d.WouldAct {
		t.Fatalf("failing: %+v", model.Failing(d.Guards))
	}
}

// TestInvariant8EnoughNodesStayInService checks that nodes that are drained, unhealthy, being rebuilt or unreachable do
// not count as serving.
func TestInvariant8EnoughNodesStayInService(t *testing.T) {
	in := Broken()
	in.Policy.KeepServing = 2
	if d := policy.Decide(in, Now); !d.WouldAct {
		t.Fatalf("two others serve: %+v", model.Failing(d.Guards))
	}
	for name, lost := range map[string]func(*state.NodeView){
		"drained":                     func(n *state.NodeView) { n.Offline = true },
		"ill":                         func(n *state.NodeView) { n.Class, n.Reason = state.ClassLagging, state.Lagging },
		"down":                        func(n *state.NodeView) { n.Reachable = false },
		"rebuilt":                     func(n *state.NodeView) { n.Progress = &state.Progress{ID: "other"} },
		"writable beside the primary": func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID, n.SourceAddress = true, 0, "", "" },
		"unreachable":                 func(n *state.NodeView) { n.Age = time.Hour },
	} {
		in := Broken()
		in.Policy.KeepServing, in.View = 2, ClusterWithRecordedPrimary()
		Change(in.View, "db3", lost)
		if d := policy.Decide(in, Now); d.WouldAct || !strings.Contains(policy.JoinGuardIDs(model.Failing(d.Guards)), "keep-serving") {
			t.Errorf("%s: it would act, failing %q", name, policy.JoinGuardIDs(model.Failing(d.Guards)))
		}
	}
}

// TestInvariant15EveryGuardExplainsItself checks that each guard has an observed and a required value, and a reason if
// it does not pass.
func TestInvariant15EveryGuardExplainsItself(t *testing.T) {
	blind := Broken()
	blind.Facts = &policy.Facts{Self: blind.Facts.Self}
	for name, in := range map[string]policy.Input{"all passes": Broken(), "nothing is known": blind, "empty": {}} {
		d := policy.Decide(in, Now)
		if len(d.Guards) < 10 {
			t.Errorf("%s: %d guards", name, len(d.Guards))
		}
		for _, g := range d.Guards {
			if g.Value == "" || g.Want == "" || (g.Verdict == model.Pass) != (g.Reason == "") {
				t.Errorf("%s: %+v", name, g)
			}
		}
	}
}

func TestRequestedCloneMethod(t *testing.T) {
	for wish, want := range map[string]string{"": "clone", "clone": "clone", "xtrabackup": "xtrabackup", "mariabackup": ""} {
		in := Broken()
		in.Method = wish
		if d := policy.Decide(in, Now); d.Method != want || d.WouldAct != (want != "") {
			t.Errorf("wished %q: method %q, would act %t", wish, d.Method, d.WouldAct)
		}
	}
}

func TestDonors(t *testing.T) {
	cases := []struct {
		name  string
		spoil func(*policy.Input)
		want  string // the donor chosen
		why   string // what db3's reasons must say
	}{
		{"a replica before the primary", func(*policy.Input) {}, "db3", ""},
		{"lagging", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.Sources[0].Lag.Behind = time.Hour }, "db1", "lags"},
		{"lag unknown", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.Sources[0].Lag.Known = false }, "db1", "lag is unknown"},
		{"threads off", func(in *policy.Input) {
			in.Facts.Donors[1].State.Observation.Sources[0].Applier.Running = state.ThreadStopped
		}, "db1", "SQL thread is stopped"},
		{"delayed", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.Sources[0].Delay = time.Minute }, "db1", "delayed"},
		{"filtered", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.Sources[0].Filters = "REPLICATE_DO_DB=a" }, "db1", "incomplete"},
		{"other engines", func(in *policy.Input) { in.Facts.Donors[1].State.Contents.Engines = []string{"a.t (MyISAM)"} }, "db1", "a.t (MyISAM)"},
		{"other engines, overridden", func(in *policy.Input) {
			in.Facts.Donors[1].State.Contents.Engines, in.Override = []string{"a.t (MyISAM)"}, []string{"engines"}
		}, "db3", ""},
		{"empty", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.Executed = "" }, "db1", "empty"},
		{"errant", func(in *policy.Input) { in.Facts.Donors[1].Errant.Problem = "u:1" }, "db1", "has errant transactions: u:1"},
		{"errant unknown", func(in *policy.Input) { in.Facts.Donors[1].Errant.Err = "no answer" }, "db1", "cannot tell"},
		{"stale", func(in *policy.Input) { in.Facts.Donors[1].Missing.Problem = "u:9" }, "", "lacks"},
		{"no clone plugin", func(in *policy.Input) {
			in.Facts.Donors[1].State.Contents.MissingForClone = []string{"the clone plugin is not active"}
		}, "db1", "clone plugin"},
		{"offline", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.OfflineMode = true }, "db1", "offline"},
		{"lacks what is purged", func(in *policy.Input) { in.Facts.Donors[1].Purged.Problem = "u:1" }, "db1", "purged"},
		{"other version", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.VersionNumber = 80400 }, "db1", "runs"},
		{"failed with it last time", func(in *policy.Input) {
			in.Policy.Donor.Primary = config.PrimaryAllowed
			in.Lease.History = []model.Record{{Node: "db2", Donor: "db3", Outcome: model.Failed, Started: state.StampOf(Now.Add(-3 * time.Hour)), Ended: state.StampOf(Now.Add(-2 * time.Hour))}}
		}, "db1", ""},
		{"failed with it last time, drilled since", func(in *policy.Input) {
			in.Policy.Donor.Primary = config.PrimaryAllowed
			in.Lease.History = []model.Record{
				{Node: "db2", Trigger: state.TriggerDrill, Donor: "db3", Outcome: model.Passed, Started: state.StampOf(Now.Add(-time.Hour)), Ended: state.StampOf(Now.Add(-time.Minute))},
				{Node: "db2", Donor: "db3", Outcome: model.Failed, Started: state.StampOf(Now.Add(-3 * time.Hour)), Ended: state.StampOf(Now.Add(-2 * time.Hour))},
			}
		}, "db1", ""},
		{"a drill failed with it", func(in *policy.Input) {
			in.Policy.Donor.Primary = config.PrimaryAllowed
			in.Lease.History = []model.Record{{Node: "db2", Trigger: state.TriggerDrill, Donor: "db3", Outcome: model.Failed, Started: state.StampOf(Now.Add(-3 * time.Hour)), Ended: state.StampOf(Now.Add(-2 * time.Hour))}}
		}, "db3", ""},
		{"being rebuilt", func(in *policy.Input) {
			in.Facts.Donors[1].State.Report.Progress = &state.Progress{ID: "r", Trigger: state.TriggerAuto, Step: state.StepSettle}
		}, "db1", "being rebuilt"},
		{"in a drill", func(in *policy.Input) {
			in.Facts.Donors[1].State.Report.Progress = &state.Progress{ID: "d", Trigger: state.TriggerDrill, Step: state.StepStage}
		}, "db1", "a drill"},
		{"removes the clone of its drill", func(in *policy.Input) {
			in.Facts.Donors[1].State.Report.Progress = &state.Progress{ID: "d", Trigger: state.TriggerDrill, Step: state.StepSettle}
		}, "db3", ""},
		{"configured out", func(in *policy.Input) { Change(in.View, "db3", func(n *state.NodeView) { n.MayDonate = false }) }, "db1", "never"},
		{"no answer", func(in *policy.Input) { in.Facts.Donors[1] = policy.DonorFacts{Node: "db3", Err: "timeout"} }, "db1", "did not respond"},
		{"primary never", func(in *policy.Input) {
			in.Policy.Donor.Primary = config.PrimaryNever
			in.Facts.Donors[1].Errant.Problem = "u:1"
		}, "", "has errant transactions: u:1"},
		{"primary allowed but a replica is better", func(in *policy.Input) { in.Policy.Donor.Primary = config.PrimaryAllowed }, "db3", ""},
		{"the same zone before less lag", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Zone = "a" })
			Change(in.View, "db3", func(n *state.NodeView) { n.Zone = "a" })
			in.Facts.Donors[1].State.Observation.Sources[0].Lag.Behind = 20 * time.Second
		}, "db3", ""},
		{"an operator's choice of the primary", func(in *policy.Input) { in.From = "db1" }, "db1", ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			in := Broken()
			c.spoil(&in)
			d := policy.Decide(in, Now)
			if d.Donor != c.want {
				t.Errorf("donor %q, want %q: %+v", d.Donor, c.want, d.Donors)
			}
			for _, cand := range d.Donors {
				if cand.Name == "db3" && !strings.Contains(strings.Join(cand.Reasons, "; "), c.why) {
					t.Errorf("db3's reasons %q do not say %q", cand.Reasons, c.why)
				}
			}
		})
	}
}

// TestLightweightRemediesAreOnlyForReplicas checks that threads are started only on a confirmed replica, without a
// pause, and in heal mode.
func TestLightweightRemediesAreOnlyForReplicas(t *testing.T) {
	for _, c := range []struct {
		name, refuses string
		spoil         func(*policy.Input)
	}{
		{"a replica", "", func(*policy.Input) {}},
		{"too early", "broken-long-enough ", func(in *policy.Input) { in.State.Escalation.Due = state.StampOf(Now.Add(time.Second)) }},
		{"observe", "mode ", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }},
		{"paused", "paused ", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann"}} }},
		{"the primary is unreachable", "role-known not-primary ", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Minute }) }},
		{"promoted, with its source left", "role-known not-primary ", func(in *policy.Input) { Change(in.View, "db2", func(n *state.NodeView) { n.Writable = true }) }},
	} {
		in := Broken()
		in.State = InState(state.LockWait)
		c.spoil(&in)
		d := policy.Decide(in, Now)
		if got := policy.JoinGuardIDs(model.Failing(d.Guards)); got != c.refuses || d.WouldAct != (got == "") || d.Remedy != state.RemedyRestart {
			t.Errorf("%s: %s refused by %q, would act %t", c.name, d.Remedy, got, d.WouldAct)
		}
	}
}

// TestStatementBasedLoggingIsWarnedAbout matters because lost rows may then go unnoticed.
func TestStatementBasedLoggingIsWarnedAbout(t *testing.T) {
	for format, warns := range map[string]bool{"": false, "ROW": false, "MIXED": true, "STATEMENT": true} {
		in := Broken()
		in.Facts.Primary.Observation.LogFormat = format
		if got := policy.Decide(in, Now).Warnings; len(got) > 0 != warns {
			t.Errorf("%q: %q", format, got)
		}
	}
}

// TestSystemicGuardComparesFaultStartTimes checks that the time of the other node's rebuild is irrelevant.
func TestSystemicGuardComparesFaultStartTimes(t *testing.T) {
	in := Broken()
	in.Policy.SystemicWindow = time.Minute
	began := in.State.Since
	for _, c := range []struct {
		since, started time.Duration // before this node's fault
		want           bool
	}{
		{2 * time.Minute, 30 * time.Second, false},
		{30 * time.Second, 0, true},
		{30 * time.Second, -10 * time.Minute, true},
	} {
		cause := state.Cause{Class: state.ClassDivergent, Reason: state.RowMissing, Since: state.StampOf(began.Add(-c.since))}
		in.Lease.History = []model.Record{{Node: "db3", Cause: cause, Started: state.StampOf(began.Add(-c.started)), Ended: state.StampOf(Now), Outcome: model.Healed}}
		d := policy.Decide(in, Now)
		if got := strings.Contains(policy.JoinGuardIDs(model.Failing(d.Guards)), "not-systemic"); got != c.want {
			t.Errorf("fault %s, rebuild %s before this one: refused %t", c.since, c.started, got)
		}
	}
}

func TestSystemicGuardToleratesClockSkew(t *testing.T) {
	for _, off := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
		for apart, want := range map[time.Duration]bool{30 * time.Second: true, time.Hour: false} {
			for _, rebuilt := range []bool{false, true} {
				in := Broken()
				in.Policy.SystemicWindow = time.Minute
				n, since := in.View.Nodes["db3"], state.StampOf(in.State.Since.Add(off-apart))
				n.Time = state.StampOf(Now.Add(off - n.Age))
				if rebuilt {
					in.Lease.History = []model.Record{{Node: "db3", Cause: state.Cause{Class: state.ClassDivergent, Reason: state.RowMissing, Since: since}, Outcome: model.Healed}}
				} else {
					n.Class, n.Reason, n.Since = state.ClassDivergent, state.RowMissing, since
				}
				in.View.Nodes["db3"] = n
				if got := policy.Systemic(in, Now); len(got) > 0 != want {
					t.Errorf("clock %s off, faults %s apart, rebuilt %t: %v", off, apart, rebuilt, got)
				}
			}
		}
	}
}

// TestWritableServerWithoutSourceIsNeverRebuilt applies whichever node Raft records as the primary.
func TestWritableServerWithoutSourceIsNeverRebuilt(t *testing.T) {
	for _, recordedNode := range []string{"db1", "db2", "db3", "gone"} {
		for _, opened := range []bool{true, false} {
			v := Cluster()
			v.Primary = &state.PrimaryRecord{Node: recordedNode, ServerUUID: "uuid-" + recordedNode}
			Promote(v, "db2")
			Change(v, "db2", func(n *state.NodeView) { n.Promoted = opened })
			if got := state.RoleOf(v, "db2", time.Minute); got.Role == state.RoleReplica {
				t.Errorf("recorded %s: db2 is %+v", recordedNode, got)
			}
			Change(v, "db2", func(n *state.NodeView) { n.Channels, n.SourceUUID, n.BothStopped = 1, "uuid-db1", true })
			if got := state.RoleOf(v, "db2", time.Minute); got.Role == state.RoleReplica {
				t.Errorf("recorded %s, its source left configured: db2 is %+v", recordedNode, got)
			}
		}
	}
}

func TestOtherEnginesStopADrillButNoBackup(t *testing.T) {
	for _, req := range []policy.RebuildRequest{{Kind: state.KindDrill}, {Kind: state.KindBackup}} {
		in := Broken()
		in.RebuildRequest = req
		in.Manual = true
		in.Facts.Engines.Problem = "a.t (MEMORY)"
		for _, donor := range in.Facts.Donors {
			donor.State.Contents.Engines = []string{"a.t (MEMORY)"}
		}

		failing := failingGuards(in)
		isBackup := req.Kind == state.KindBackup
		if strings.Contains(failing, "engines") == isBackup || strings.Contains(failing, "donor") == isBackup {
			t.Errorf("%s: these safety checks fail: %s", in.QuotedCommand(), failing)
		}
	}
}
