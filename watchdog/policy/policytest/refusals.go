package policytest

import (
	"errors"
	"slices"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Refusal is a test case that changes one thing in [Broken]. Exactly the guards in Want must then fail.
type Refusal struct {
	Name   string
	Change func(*policy.Input)
	Want   string
}

// Refusals returns test cases for the safety checks of a rebuild. Each changes the input from [Broken], and names the
// checks that must then fail.
func Refusals() []Refusal {
	held := &model.LeaseInfo{ID: "other", Holder: "db3", Donor: "db1", Token: 7}
	return []Refusal{
		{"observe", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, "mode"},
		{"excluded", func(in *policy.Input) { in.Policy.Exclude = true }, "node-excluded"},
		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann", Reason: "upgrade"}} }, "paused"},
		{"another node paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann", Reason: "upgrade", Node: "db3"}} }, ""},
		{"primary", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Writable, n.Channels = true, 0 })
			Change(in.View, "db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "uuid-db2" })
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID = "uuid-db2" })
		}, "not-primary"},
		{"two writable", func(in *policy.Input) { Change(in.View, "db3", func(n *state.NodeView) { n.Writable = true }) }, "role-known not-primary"},
		{"primary unreachable", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Age = time.Minute }) }, "role-known not-primary"},
		{"source outside", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "", "10.9.9.9:3306" })
		}, "role-known not-primary"},
		{"unreachable third node", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Alive = false })
		}, ""},
		{"replica attached", func(in *policy.Input) { in.Facts.Self.Attached = []string{"uuid-x"} }, "no-replicas-attached"},
		{"configuration", func(in *policy.Input) { in.State = InState(state.Configuration) }, "fixable-by-rebuild"},
		{"a wasted clone", func(in *policy.Input) { in.Facts.AlternativeFix = policy.CheckResultOf("a temporary table", nil) }, "fixable-by-rebuild"},
		{"perhaps for nothing", func(in *policy.Input) { in.Facts.AlternativeFix = policy.CheckResultOf("", errors.New("no answer")) }, "fixable-by-rebuild"},
		{"just broken", func(in *policy.Input) { in.State.Since = state.StampOf(Now.Add(-time.Second)) }, "broken-long-enough"},
		{"systemic", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-time.Minute)) })
		}, "not-systemic"},
		{"systemic at the same transaction, long ago", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) {
				n.Class, n.Since, n.FaultGTID = state.ClassDivergent, state.StampOf(Now.Add(-24*time.Hour)), "uuid-db1:101"
			})
		}, "not-systemic"},
		{"systemic by its direct response, before gossip shows it", func(in *policy.Input) {
			in.Facts.Donors[1].State.Diagnosis = state.Diagnosis{Class: state.ClassDivergent, Since: state.StampOf(Now.Add(-time.Second))}
		}, "not-systemic"},
		{"systemic by history", func(in *policy.Input) {
			in.Lease.History = []model.Record{{Node: "db3", Cause: state.Cause{Class: state.ClassDivergent}, Started: state.StampOf(Now.Add(-time.Minute))}}
		}, "not-systemic"},
		{"systemic, by transactions that no replica can get", func(in *policy.Input) { // a dump was restored on the primary
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-time.Minute)) })
			in.Facts.Unlogged = policy.CheckResultOf("uuid-x:1-7", nil) // only the replicas may have the tables that the dump replaced
		}, "not-systemic"},
		{"systemic, and whether it lacks such is not known", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-time.Minute)) })
			in.Facts.Unlogged = policy.CheckResultOf("", errors.New("no answer"))
		}, "not-systemic"},
		{"systemic, by rows that are as the primary's already", func(in *policy.Input) { // a lost row was restored on the primary
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-time.Minute)) })
			in.Facts.Self.Sources[0].AutoPosition = true
			in.State, in.Facts.AlreadyHasRows, in.Facts.Repair = InState(state.DuplicateKey), true, policy.CheckResultOf("", nil)
		}, ""},
		{"systemic, by such rows, which cannot be repaired", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-time.Minute)) })
			in.State, in.Facts.AlreadyHasRows, in.Facts.Repair = InState(state.DuplicateKey), true, policy.CheckResultOf("a trigger", nil)
		}, "not-systemic"},
		{"systemic, by other rows", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-time.Minute)) })
			in.State = InState(state.DuplicateKey)
		}, "not-systemic"},
		{"purged twice is no system", func(in *policy.Input) {
			in.State = InState(state.Purged)
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassPurged, state.StampOf(Now) })
		}, ""},
		{"two channels", func(in *policy.Input) { in.Facts.Self.Sources = append(in.Facts.Self.Sources, state.SourceStatus{}) }, "single-source"},
		{"group member", func(in *policy.Input) { in.Facts.Self.GroupMember = true }, "asynchronous"},
		{"delayed", func(in *policy.Input) { in.Facts.Self.Sources[0].Delay = time.Hour }, "not-delayed"},
		{"filters", func(in *policy.Input) { in.Facts.Self.Sources[0].Filters = "do-db=a" }, "same-filters"},
		{"no quorum", func(in *policy.Input) { in.Lease.Quorum = false }, "lease"},
		{"lease held", func(in *policy.Input) { in.Lease.Lease = held }, "lease donor donor-not-backuping"},
		{"breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, "breaker"},
		{"no other node left", func(in *policy.Input) {
			in.Policy.KeepServing = 2
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Reason = state.ClassLagging, state.Lagging })
		}, "keep-serving"},
		{"node budget", func(in *policy.Input) {
			in.Lease.Attempts = AttemptsOf(
				model.Record{Node: "db2", Started: state.StampOf(Now.Add(-3 * time.Hour)), Ended: state.StampOf(Now.Add(-2 * time.Hour)), Outcome: model.Healed},
				model.Record{Node: "db2", Started: state.StampOf(Now.Add(-5 * time.Hour)), Ended: state.StampOf(Now.Add(-4 * time.Hour)), Outcome: model.Cancelled},
			)
		}, "budget-node"},
		{"cluster budget", func(in *policy.Input) {
			in.Lease.Attempts = AttemptsOf(slices.Repeat([]model.Record{{Node: "db3", Started: state.StampOf(Now.Add(-time.Minute))}}, 3)...)
		}, "budget-cluster"},
		{"given back", func(in *policy.Input) {
			in.Lease.Attempts = AttemptsOf(slices.Repeat([]model.Record{{Node: "db2", NotAttempted: true, Outcome: model.Cancelled, Started: state.StampOf(Now), Ended: state.StampOf(Now)}}, 5)...)
		}, ""},
		{"cooldown", func(in *policy.Input) {
			in.Lease.Attempts = AttemptsOf(model.Record{Node: "db2", Outcome: model.Healed, Started: state.StampOf(Now.Add(-9 * time.Minute)), Ended: state.StampOf(Now.Add(-8 * time.Minute))})
		}, "cooldown"},
		{"size", func(in *policy.Input) { in.Policy.MaxBytes, in.Facts.DataBytes = 1, 2 }, "size"},
		{"errant", func(in *policy.Input) { in.Facts.Errant.Problem = "uuid-db2:1" }, "errant"},
		{"objects made here", func(in *policy.Input) { in.Facts.LocalObjects.Objects = []string{"table shop.mine (InnoDB)"} }, ""},
		{"objects unknown", func(in *policy.Input) { in.Facts.LocalObjects.Err = "denied" }, "local-objects"},
		{"objects not checked", func(in *policy.Input) { in.Facts.LocalObjects.Checked = false }, "local-objects"},
		{"errant unknown", func(in *policy.Input) { in.Facts.Errant.Err = "statement hangs" }, "errant"},
		{"errant, to be archived", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Errant.Problem, in.Facts.Archive = config.ErrantArchive, "uuid-db2:1", policy.CheckResultOf("", nil)
		}, ""},
		{"errant, archive not checked", func(in *policy.Input) { in.Policy.Errant, in.Facts.Errant.Problem = config.ErrantArchive, "uuid-db2:1" }, "errant"},
		{"errant, archive unknown", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Errant.Problem, in.Facts.Archive.Err = config.ErrantArchive, "uuid-db2:1", "no tool"
		}, "errant"},
		{"errant, archive impossible", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Errant.Problem, in.Facts.Archive = config.ErrantArchive, "uuid-db2:1", policy.CheckResultOf("purged", nil)
		}, "errant"},
		{"errant unknown, to be archived", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Errant.Err, in.Facts.Archive = config.ErrantArchive, "statement hangs", policy.CheckResultOf("", nil)
		}, "errant"},
		{"archived against the policy", func(in *policy.Input) {
			in.Facts.Errant.Problem, in.Facts.Archive = "uuid-db2:1", policy.CheckResultOf("", nil)
		}, "errant"},
		{"disk", func(in *policy.Input) { in.Facts.FreeBytes = 1 }, "disk-space"},
		{"memory", func(in *policy.Input) { in.Facts.Memory = policy.CheckResult{Checked: true, Problem: "too little"} }, "memory"},
		{"disk unknown", func(in *policy.Input) { in.Facts.SpaceErr = "statfs" }, "disk-space"},
		{"staging", func(in *policy.Input) { in.Facts.Staging.Problem = "mount point" }, "staging-place"},
		{"starts writable", func(in *policy.Input) { in.Facts.StartsReadOnly.Problem = "read_only" }, "starts-read-only"},
		{"encrypted", func(in *policy.Input) { in.Facts.Encrypted.Problem = "t" }, "encryption"},
		{"myisam", func(in *policy.Input) { in.Facts.Engines.Problem = "t" }, "engines"},
		{"retention", func(in *policy.Input) {
			in.Facts.Donors[1].Purged.Problem = "u:1-9"
			in.Policy.Donor.Primary = config.PrimaryNever
		}, "retention donor"},
		{"no service", func(in *policy.Input) { in.Facts.Service.Problem = "the supervisor does not answer" }, "service"},
		{"no account", func(in *policy.Input) { in.Facts.Account.Problem = "no password" }, "source-account"},
		{"not checked", func(in *policy.Input) { in.Facts.StartsReadOnly = policy.CheckResult{} }, "starts-read-only"},
		{"a drained node does not serve", func(in *policy.Input) {
			in.Policy.KeepServing = 2
			Change(in.View, "db3", func(n *state.NodeView) { n.Offline = true })
		}, "keep-serving"},
		{"systemic does not pass with time", func(in *policy.Input) {
			in.State.Conditions[0].Since = state.StampOf(Now.Add(-3 * time.Hour))
			Change(in.View, "db3", func(n *state.NodeView) {
				n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-3*time.Hour+time.Minute))
			})
		}, "not-systemic"},
		{"an old divergence of another node", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.Class, n.Since = state.ClassDivergent, state.StampOf(Now.Add(-3*time.Hour)) })
		}, ""},
		{"no method", func(in *policy.Input) { in.Facts.Methods = nil }, "versions"},
		{"a requested method that is not eligible", func(in *policy.Input) { in.Method = "mariabackup" }, "versions"},
		{"primary refuses", func(in *policy.Input) { in.Facts.Primary.Observation.ReadOnly = true }, "primary-alive"},
		{"primary may lack rows that are here", func(in *policy.Input) { in.Facts.Primary.Diagnosis.Reason = state.RepairUnfinished }, "primary-alive"},
		{"primary does not answer", func(in *policy.Input) { in.Facts.PrimaryErr = "timeout" }, "donor primary-alive"},
		{"last acknowledging replica", func(in *policy.Input) {
			in.Facts.Self.SemiSync.Replica = true
			in.Facts.Primary.Observation.SemiSync = state.SemiSync{On: true, Clients: 1, RequiredAcks: 1}
		}, "semi-sync"},
		{"the last one, to which nobody listens any more", func(in *policy.Input) {
			in.Facts.Self.SemiSync.Replica = true
			in.Facts.Primary.Observation.SemiSync = state.SemiSync{On: true, FellBackToAsync: true, RequiredAcks: 1}
		}, ""},
		{"configured to acknowledge, and broken", func(in *policy.Input) {
			in.Facts.Primary.Observation.SemiSync = state.SemiSync{On: true, RequiredAcks: 1}
		}, ""},
		{"dead, manual rebuild", func(in *policy.Input) { MakeDead(in); in.Manual = true }, ""},
		{"dead, by policy", MakeDead, "fixable-by-rebuild"},
		{"dead by policy, its class still the one of a moment ago", func(in *policy.Input) {
			MakeDead(in)
			in.State = InState(state.RowMissing)
		}, "fixable-by-rebuild"},
		{"died during the clone", func(in *policy.Input) {
			MakeDead(in)
			in.State, in.PastPreflight = InState(state.RowMissing), true
		}, ""},
		{"died during the clone, or was stopped on purpose", func(in *policy.Input) {
			MakeDead(in)
			in.State, in.PastPreflight, in.Facts.Down.StopCauseUnknown = InState(state.RowMissing), true, true
		}, "server"},
		{"dead for a reason unknown to its service manager, manual rebuild", func(in *policy.Input) {
			MakeDead(in)
			in.Manual, in.Facts.Down.StopCauseUnknown = true, true
		}, ""},
		{"down and not certainly dead", func(in *policy.Input) {
			MakeDead(in)
			in.Manual, in.Facts.Down.Dead.Err = true, "its manager runs it"
			in.Facts.Errant, in.Facts.Staging, in.Facts.Account = policy.CheckResult{}, policy.CheckResult{}, policy.CheckResult{} // mysqld cannot be queried
		}, "server"},
		{"dead, and was writable", func(in *policy.Input) {
			MakeDead(in)
			in.Manual, in.Facts.Down.Dead.Problem = true, "it was writable when it was last seen"
		}, "server"},
		{"not checked whether it is dead", func(in *policy.Input) { in.Manual, in.Facts.Down = true, &policy.DownServer{} }, "server"},
		{"dead with errant transactions", func(in *policy.Input) {
			MakeDead(in)
			in.Manual, in.Facts.Errant.Problem = true, "uuid-db2:1"
		}, "errant"},
		{"dead with two channels", func(in *policy.Input) {
			MakeDead(in)
			in.Manual, in.Facts.Self.Sources = true, append(in.Facts.Self.Sources, state.SourceStatus{})
		}, "single-source"},
		{"dead, last seen as the primary", func(in *policy.Input) {
			MakeDead(in)
			in.Manual = true
			Change(in.View, "db2", func(n *state.NodeView) { n.Channels = 0 })
			Change(in.View, "db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "uuid-db2" })
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID = "uuid-db2" })
		}, "not-primary"},
		{"dead, last seen as the primary, and another promoted", func(in *policy.Input) {
			MakeDead(in)
			in.Manual = true
			Change(in.View, "db2", func(n *state.NodeView) { n.Channels = 0 })
		}, "role-known not-primary"},
		{"dead, and nothing is known of it", func(in *policy.Input) {
			in.Manual, in.Facts.Down = true, &policy.DownServer{Dead: policy.CheckResult{Err: "no earlier look"}}
			Change(in.View, "db2", func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID, n.ServerUUID = 0, "", "", "" })
		}, "role-known not-primary server"},
		{"donor is itself", func(in *policy.Input) { in.From = "db2" }, "donor"},
		{"donor unknown", func(in *policy.Input) { in.From = "db9" }, "donor"},
	}
}
