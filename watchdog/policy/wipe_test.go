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

// wipeFirstInput returns a --wipe-first request for db2, whose disk cannot hold both the old data and a clone.
func wipeFirstInput() policy.Input {
	in := Broken()
	in.Manual, in.WipeFirst = true, true
	in.Facts.FreeBytes, in.Facts.RequiredBytes = 5, 10
	in.Facts.Wipe = policy.WipeFacts{Bytes: 8, Layout: NoProblem, Login: NoProblem}
	for i := range in.Facts.Donors {
		in.Facts.Donors[i].State.Diagnosis.Class = state.ClassHealthy
	}
	return in
}

// TestWipeFirstGuard changes one thing per case. Exactly the named guards must fail, with all overrides and with none.
func TestWipeFirstGuard(t *testing.T) {
	text := func(s string) policy.CheckResult { return policy.CheckResult{Checked: true, Problem: s} }
	for _, c := range []struct {
		name  string
		spoil func(*policy.Input)
		want  string // with all overrides
	}{
		{"as it is", func(*policy.Input) {}, ""},
		{"observe", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, ""},
		{"a policy's", func(in *policy.Input) { in.Manual = false }, "wipe-first"},
		{"a drill's", func(in *policy.Input) { in.Kind = state.KindDrill }, "wipe-first drill"},
		{"wiped already", func(in *policy.Input) { in.Wiped = &model.Wiped{Rebuild: "r1"} }, "wipe-first"},
		{"dead", MakeDead, "wipe-first"},
		{"down, and unknown", func(in *policy.Input) { MakeDead(in); in.Facts.Down.Dead = policy.CheckResult{} }, "wipe-first server"},
		{"no role", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "wipe-first role-known not-primary"},
		{"writable", func(in *policy.Input) { in.Facts.Self.ReadOnly, in.Facts.Self.SuperReadOnly = false, false }, "wipe-first"},
		{"followed", func(in *policy.Input) { in.Facts.Self.Attached = []string{"uuid-db3"} }, "wipe-first"},
		{"followed, by gossip", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", "10.0.0.2:3306" })
		}, "wipe-first"},
		{"errant", func(in *policy.Input) { in.Facts.Errant = text("uuid-db2:1") }, "wipe-first errant"},
		{"errant unknown", func(in *policy.Input) { in.Facts.Errant = policy.CheckResult{Err: "no answer"} }, "wipe-first errant"},
		{"errant, that could be archived", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Archive, in.Facts.Errant = config.ErrantArchive, NoProblem, text("uuid-db2:1")
		}, "wipe-first"},
		{"objects", func(in *policy.Input) { in.Facts.LocalObjects.Objects = []string{"table a.b"} }, "wipe-first"},
		{"objects unknown", func(in *policy.Input) { in.Facts.LocalObjects = policy.LocalObjects{Checked: true, Err: "no answer"} }, "wipe-first"},
		{"objects not checked", func(in *policy.Input) { in.Facts.LocalObjects = policy.LocalObjects{} }, "wipe-first"},
		{"state_dir in it", func(in *policy.Input) { in.Facts.Wipe.Layout = text("state_dir is inside the datadir") }, "wipe-first"},
		{"layout unknown", func(in *policy.Input) { in.Facts.Wipe.Layout = policy.CheckResult{} }, "wipe-first"},
		{"login refused", func(in *policy.Input) { in.Facts.Wipe.Login = text("Access denied") }, "wipe-first"},
		{"login not judged", func(in *policy.Input) { in.Facts.Wipe.Login = policy.CheckResult{Err: "out of reach"} }, "wipe-first"},
		{"the other replica is broken", func(in *policy.Input) { in.Facts.Donors[1].State.Diagnosis.Class = state.ClassDivergent }, "wipe-first"},
		{"the other replica is offline", func(in *policy.Input) { in.Facts.Donors[1].State.Observation.OfflineMode = true }, "wipe-first"},
		{"the other replica does not answer", func(in *policy.Input) { in.Facts.Donors[1] = policy.DonorFacts{Node: "db3", Err: "no answer"} }, "wipe-first"},
		{"the primary does not answer", func(in *policy.Input) { in.Facts.Donors[0] = policy.DonorFacts{Node: "db1", Err: "no answer"} }, "wipe-first"},
		{"the primary is not healthy", func(in *policy.Input) { in.Facts.Donors[0].State.Diagnosis.Class = state.ClassUnknown }, "wipe-first"},
		{"no donor was queried", func(in *policy.Input) { in.Facts.Donors = nil }, "wipe-first donor retention"},
		{"no room even then", func(in *policy.Input) { in.Facts.Wipe.Bytes = 4 }, "disk-space"},
		{"no room elsewhere", func(in *policy.Input) { in.Facts.SpaceAt = " in /redo" }, "disk-space"},
		{"room unknown", func(in *policy.Input) { in.Facts.SpaceErr = "no answer" }, "disk-space"},
		{"no donor", func(in *policy.Input) { in.Facts.Donors[1].Errant, in.Facts.Donors[0].Missing = text("x"), text("x") }, "wipe-first donor donor-not-backuping"},
	} {
		in := wipeFirstInput()
		c.spoil(&in)
		in.Override = policy.GuardIDs()
		d := policy.Decide(in, Now)
		got, want := strings.Fields(policy.JoinGuardIDs(model.Failing(d.Guards))), strings.Fields(c.want)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: failing %v, want %v; would act %t", c.name, got, want, d.WouldAct)
		}
		if in.Override = nil; len(want) > 0 && policy.Decide(in, Now).WouldAct {
			t.Errorf("%s: without overrides it would act", c.name)
		}
	}
	in := wipeFirstInput()
	in.Facts = nil
	if policy.Decide(in, Now).WouldAct {
		t.Error("it would act without facts")
	}
	if slices.Contains(policy.OverridableGuardIDs(), "wipe-first") {
		t.Error("wipe-first is overridable")
	}
}

// TestWipeFirstNeedsAnotherSoundReplica checks that a replica with missing tables or other suspect data does not
// justify wiping another one.
func TestWipeFirstNeedsAnotherSoundReplica(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(*model.PeerState)
		want  string // of the refusal; empty: none
	}{
		{"whole", func(*model.PeerState) {}, ""},
		{"it lacks a table", func(s *model.PeerState) {
			s.Diagnosis.Reason, s.Contents.MissingForClone = state.ObjectsMissing, []string{"it does not have all that db1 has: table shop.orders"}
		}, "db3: it lacks tables"},
		{"rows differ", func(s *model.PeerState) { s.Diagnosis.Reason = state.RowsDiffer }, "db3: its rows differ from the primary's (rows-differ)"},
		{"rows are compared", func(s *model.PeerState) { s.Diagnosis.Reason = state.RowsUnverified }, "db3: its tables are still being compared"},
		{"it replicates from another server", func(s *model.PeerState) { s.Diagnosis.Reason = state.OtherSource }, "db3: it replicates from another server"},
		{"a reason of a later release", func(s *model.PeerState) { s.Diagnosis.Reason = "brand-new" }, "does not know (brand-new)"},
		{"another history", func(s *model.PeerState) {
			s.Diagnosis.Class, s.Diagnosis.Reason = state.ClassDivergent, state.DiscardedHistory
		}, "discarded"},
		{"behind", func(s *model.PeerState) { s.Diagnosis.Class, s.Diagnosis.Reason = state.ClassLagging, state.Lagging }, "db3: replication is too far behind"},
		{"filtered", func(s *model.PeerState) {
			s.Observation.Sources = []state.SourceStatus{s.Observation.Sources[0]}
			s.Observation.Sources[0].Filters = "replicate-do-db=a"
		}, "db3: it has replication filters"},
		{"being rebuilt", func(s *model.PeerState) {
			s.Report.Progress = &state.Progress{Trigger: state.TriggerManual, Step: state.StepStage}
		}, "db3: it is being rebuilt"},
		{"in a drill", func(s *model.PeerState) {
			s.Report.Progress = &state.Progress{Trigger: state.TriggerDrill, Step: state.StepStage}
		}, ""},
	} {
		in := wipeFirstInput()
		c.spoil(in.Facts.Donors[1].State)
		d := policy.Decide(in, Now)
		i := slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == "wipe-first" })
		if g := d.Guards[i]; (g.Verdict == model.Pass) != (c.want == "") || !strings.Contains(g.Reason, c.want) || d.WouldAct != (c.want == "") {
			t.Errorf("%s: %s %s: %s; would act %t", c.name, g.Verdict, g.Value, g.Reason, d.WouldAct)
		}
	}
}

// TestWipedIsRebuilt checks that a node without data is rebuilt automatically despite the budgets. A pause, an open
// breaker, observe mode or an unknown role still prevent that.
func TestWipedIsRebuilt(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(*policy.Input)
		want  string
	}{
		{"as it is", func(*policy.Input) {}, ""},
		{"budgets", func(in *policy.Input) { in.Policy.Budget, in.Policy.Cooldown = config.Budget{}, 0 }, ""},
		{"breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, "breaker"},
		{"the other replica is broken, too", func(in *policy.Input) { in.Policy.KeepServing = 3 }, ""},
		{"its service manager cannot tell", func(in *policy.Input) { in.Facts.Down.StopCauseUnknown = true }, ""},
		{"observe", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, "mode"},
		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann", Reason: "upgrade"}} }, "paused"},
		{"no room", func(in *policy.Input) { in.Facts.FreeBytes = 0 }, "disk-space"},
		{"no role", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "role-known not-primary"},
		{"no donor", func(in *policy.Input) { in.Facts.Donors = nil }, "donor retention"},
	} {
		in := Broken()
		MakeDead(&in)
		in.Wiped = &model.Wiped{Rebuild: "r1", By: "ann"}
		c.spoil(&in)
		d := policy.Decide(in, Now)
		got, want := strings.Fields(policy.JoinGuardIDs(model.Failing(d.Guards))), strings.Fields(c.want)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: failing %v, want %v; would act %t, rung %s", c.name, got, want, d.WouldAct, d.Remedy)
		}
	}
}
