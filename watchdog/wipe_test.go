package watchdog

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/state"
)

// wiping is db2 with --wipe-first: its disk has no room for old data and copy.
func wiping() Input {
	in := broken()
	in.Manual, in.WipeFirst = true, true
	in.Facts.Free, in.Facts.Need = 5, 10
	in.Facts.Wipe = Wipe{Bytes: 8, Layout: none, Login: none}
	for i := range in.Facts.Donors {
		in.Facts.Donors[i].State.Diagnosis.Class = state.ClassHealthy
	}
	return in
}

// Each case spoils one thing; exactly the named guards must fail, with every
// override that there is given, and without.
func TestWipeFirstGuard(t *testing.T) {
	text := func(s string) Answer { return Answer{Asked: true, Text: s} }
	for _, c := range []struct {
		name  string
		spoil func(*Input)
		want  string // with all overrides
	}{
		{"as it is", func(*Input) {}, ""},
		{"observe", func(in *Input) { in.Policy.Mode = config.ModeObserve }, ""},
		{"a policy's", func(in *Input) { in.Manual = false }, "wipe-first"},
		{"a drill's", func(in *Input) { in.Drill = true }, "wipe-first drill"},
		{"wiped already", func(in *Input) { in.Wiped = &Wiped{Rebuild: "r1"} }, "wipe-first"},
		{"dead", dead, "wipe-first"},
		{"down, and unknown", func(in *Input) { dead(in); in.Facts.Down.Dead = Answer{} }, "wipe-first server"},
		{"no role", func(in *Input) { change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "wipe-first role-known not-primary"},
		{"writable", func(in *Input) { in.Facts.Self.ReadOnly, in.Facts.Self.SuperReadOnly = false, false }, "wipe-first"},
		{"followed", func(in *Input) { in.Facts.Self.Attached = []string{"uuid-db3"} }, "wipe-first"},
		{"followed, by gossip", func(in *Input) {
			change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", "10.0.0.2:3306" })
		}, "wipe-first"},
		{"errant", func(in *Input) { in.Facts.Errant = text("uuid-db2:1") }, "wipe-first errant"},
		{"errant unknown", func(in *Input) { in.Facts.Errant = Answer{Err: "no answer"} }, "wipe-first errant"},
		{"errant, that could be archived", func(in *Input) {
			in.Policy.Errant, in.Facts.Archive, in.Facts.Errant = config.ErrantArchive, none, text("uuid-db2:1")
		}, "wipe-first"},
		{"objects", func(in *Input) { in.Facts.Local.Objects = []string{"table a.b"} }, "wipe-first"},
		{"objects unknown", func(in *Input) { in.Facts.Local = Local{Asked: true, Err: "no answer"} }, "wipe-first"},
		{"objects never asked", func(in *Input) { in.Facts.Local = Local{} }, "wipe-first"},
		{"state_dir in it", func(in *Input) { in.Facts.Wipe.Layout = text("state_dir is inside the datadir") }, "wipe-first"},
		{"layout unknown", func(in *Input) { in.Facts.Wipe.Layout = Answer{} }, "wipe-first"},
		{"login refused", func(in *Input) { in.Facts.Wipe.Login = text("Access denied") }, "wipe-first"},
		{"login not judged", func(in *Input) { in.Facts.Wipe.Login = Answer{Err: "out of reach"} }, "wipe-first"},
		{"the other replica is broken", func(in *Input) { in.Facts.Donors[1].State.Diagnosis.Class = state.ClassDivergent }, "wipe-first"},
		{"the other replica is offline", func(in *Input) { in.Facts.Donors[1].State.Observation.OfflineMode = true }, "wipe-first"},
		{"the other replica does not answer", func(in *Input) { in.Facts.Donors[1] = DonorFacts{Node: "db3", Err: "no answer"} }, "wipe-first"},
		{"the primary does not answer", func(in *Input) { in.Facts.Donors[0] = DonorFacts{Node: "db1", Err: "no answer"} }, "wipe-first"},
		{"the primary is not healthy", func(in *Input) { in.Facts.Donors[0].State.Diagnosis.Class = state.ClassUnknown }, "wipe-first"},
		{"no donor was asked", func(in *Input) { in.Facts.Donors = nil }, "wipe-first donor retention"},
		{"no room even then", func(in *Input) { in.Facts.Wipe.Bytes = 4 }, "disk-space"},
		{"no room elsewhere", func(in *Input) { in.Facts.SpaceAt = " in /redo" }, "disk-space"},
		{"room unknown", func(in *Input) { in.Facts.SpaceErr = "no answer" }, "disk-space"},
		{"no donor", func(in *Input) { in.Facts.Donors[1].Errant, in.Facts.Donors[0].Missing = text("x"), text("x") }, "wipe-first donor donor-not-backuping"},
	} {
		in := wiping()
		c.spoil(&in)
		in.Override = GuardIDs()
		d := Decide(in, now)
		got, want := strings.Fields(IDsOf(Failing(d.Guards))), strings.Fields(c.want)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: failing %v, want %v; would act %t", c.name, got, want, d.WouldAct)
		}
		if in.Override = nil; len(want) > 0 && Decide(in, now).WouldAct {
			t.Errorf("%s: without overrides it would act", c.name)
		}
	}
	in := wiping()
	in.Facts = nil
	if Decide(in, now).WouldAct {
		t.Error("it would act without facts")
	}
	if slices.Contains(Overridable(), "wipe-first") {
		t.Error("wipe-first is overridable")
	}
}

// TestWipeFirstByTheHealthOfStatus: a replica that lacks tables of the primary is broken in
// status, and no reason to remove the data of another one; nor is one that is in doubt for
// something else.
func TestWipeFirstByTheHealthOfStatus(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(*PeerState)
		want  string // of the refusal; empty: none
	}{
		{"whole", func(*PeerState) {}, ""},
		{"it lacks a table", func(s *PeerState) {
			s.Diagnosis.Reason, s.Contents.Lacks = state.ObjectsMissing, []string{"it does not have all that db1 has: table shop.orders"}
		}, "db3: it lacks tables"},
		{"rows differ", func(s *PeerState) { s.Diagnosis.Reason = state.RowsDiffer }, "db3: its rows differ from the primary's (rows-differ)"},
		{"rows are compared", func(s *PeerState) { s.Diagnosis.Reason = state.RowsUnproven }, "db3: its tables are still being compared"},
		{"it follows another server", func(s *PeerState) { s.Diagnosis.Reason = state.OtherSource }, "db3: it replicates from another server"},
		{"a reason of a later release", func(s *PeerState) { s.Diagnosis.Reason = "brand-new" }, "does not know (brand-new)"},
		{"another history", func(s *PeerState) { s.Diagnosis.Class, s.Diagnosis.Reason = state.ClassDivergent, state.OtherHistory }, "discarded"},
		{"behind", func(s *PeerState) { s.Diagnosis.Class, s.Diagnosis.Reason = state.ClassLagging, state.Behind }, "db3: replication is too far behind"},
		{"filtered", func(s *PeerState) {
			s.Observation.Sources = []state.SourceStatus{s.Observation.Sources[0]}
			s.Observation.Sources[0].Filters = "replicate-do-db=a"
		}, "db3: it has replication filters"},
		{"being rebuilt", func(s *PeerState) {
			s.Report.Progress = &state.Progress{Trigger: state.TriggerManual, Step: state.StepStage}
		}, "db3: it is being rebuilt"},
		{"in a drill", func(s *PeerState) {
			s.Report.Progress = &state.Progress{Trigger: state.TriggerDrill, Step: state.StepStage}
		}, ""},
	} {
		in := wiping()
		c.spoil(in.Facts.Donors[1].State)
		d := Decide(in, now)
		i := slices.IndexFunc(d.Guards, func(g Guard) bool { return g.ID == "wipe-first" })
		if g := d.Guards[i]; (g.Verdict == Pass) != (c.want == "") || !strings.Contains(g.Reason, c.want) || d.WouldAct != (c.want == "") {
			t.Errorf("%s: %s %s: %s; would act %t", c.name, g.Verdict, g.Value, g.Reason, d.WouldAct)
		}
	}
}

// TestWipedIsRebuilt: a node without data is rebuilt by policy, whatever
// the budgets say, but neither during a pause nor while the breaker is open,
// nor where policy.mode is observe, nor by a node whose role is not known.
func TestWipedIsRebuilt(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(*Input)
		want  string
	}{
		{"as it is", func(*Input) {}, ""},
		{"budgets", func(in *Input) { in.Policy.Budget, in.Policy.Cooldown = config.Budget{}, 0 }, ""},
		{"breaker", func(in *Input) { in.Lease.Breaker.Open = true }, "breaker"},
		{"the other replica is broken, too", func(in *Input) { in.Policy.KeepServing = 3 }, ""},
		{"its manager cannot tell", func(in *Input) { in.Facts.Down.Untold = true }, ""},
		{"observe", func(in *Input) { in.Policy.Mode = config.ModeObserve }, "mode"},
		{"paused", func(in *Input) { in.Lease.Pauses = []Pause{{By: "ann", Reason: "upgrade"}} }, "paused"},
		{"no room", func(in *Input) { in.Facts.Free = 0 }, "disk-space"},
		{"no role", func(in *Input) { change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "role-known not-primary"},
		{"no donor", func(in *Input) { in.Facts.Donors = nil }, "donor retention"},
	} {
		in := broken()
		dead(&in)
		in.Wiped = &Wiped{Rebuild: "r1", By: "ann"}
		c.spoil(&in)
		d := Decide(in, now)
		got, want := strings.Fields(IDsOf(Failing(d.Guards))), strings.Fields(c.want)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: failing %v, want %v; would act %t, rung %s", c.name, got, want, d.WouldAct, d.Rung)
		}
	}
}
