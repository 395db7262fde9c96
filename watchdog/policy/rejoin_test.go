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

// readOnlyFormerPrimary returns the view of db1, a read-only former primary. db2 is the primary, and db3 replicates
// from it.
func readOnlyFormerPrimary() (state.View, model.ConsensusState, state.Observation) {
	v, l, obs := FormerPrimaryReturned()
	obs.ReadOnly, obs.SuperReadOnly, obs.Executed = true, true, "uuid-db1:1-100"
	Change(v, "db1", func(n *state.NodeView) { n.Writable = false })
	return v, l, obs
}

// TestRejoinTakesTheLeastInvasiveWay checks that a clone is the last resort, and that errant transactions are touched
// only if archiving was requested.
func TestRejoinTakesTheLeastInvasiveWay(t *testing.T) {
	some := policy.CheckResult{Checked: true, Problem: "uuid-db1:101-103"}
	for name, c := range map[string]struct {
		but     func(*policy.Input)
		rung    state.Remedy
		rewinds bool
		refused string // the guards
	}{
		"no errant transactions": {func(*policy.Input) {}, state.RemedyRepoint, false, ""},
		"too early":              {func(in *policy.Input) { in.State.Escalation.Due = state.StampOf(Now.Add(time.Minute)) }, state.RemedyRepoint, false, "broken-long-enough"},
		"paused":                 {func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "eve"}} }, state.RemedyRepoint, false, "paused"},
		"observe":                {func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, state.RemedyRepoint, false, "mode"},
		"it accepts writes":      {func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Writable = true }) }, state.RemedyRepoint, false, "role-known not-primary"},
		"no account":             {func(in *policy.Input) { in.Facts.Account = policy.CheckResult{Checked: true, Problem: "none"} }, state.RemedyRepoint, false, "source-account"},
		"not known":              {func(in *policy.Input) { in.Facts.Errant = policy.CheckResult{Err: "no answer"} }, state.RemedyRepoint, false, "errant"},
		"logs are gone":          {func(in *policy.Input) { in.Facts.Rejoin.Purged = some }, state.RemedyRebuild, false, ""},
		"its removed source was delayed": {func(in *policy.Input) {
			in.Facts.RemovedSource = &state.SourceStatus{Delay: time.Hour}
		}, state.RemedyRepoint, false, ""},
		"its removed source was delayed and filtered, and logs are gone": {func(in *policy.Input) {
			in.Facts.Rejoin.Purged, in.Facts.RemovedSource = some, &state.SourceStatus{Delay: time.Hour, Filters: "REPLICATE_DO_DB=app"}
		}, state.RemedyRebuild, false, "not-delayed same-filters"},
		"it may have lost commits": {func(in *policy.Input) {
			in.Facts.Rejoin.Crash = policy.CheckResult{Checked: true, Problem: "sync_binlog=0"}
		}, state.RemedyRebuild, false, ""},
		"it has skipped transactions": {func(in *policy.Input) {
			in.State = in.State.With(state.Condition{ID: state.TransactionsSkipped})
		}, state.RemedyRebuild, false, ""},
		"it has skipped transactions, and has errant ones": {func(in *policy.Input) {
			in.State = in.State.With(state.Condition{ID: state.TransactionsSkipped})
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
		}, state.RemedyRebuild, false, ""},
		"a crash is not known": {func(in *policy.Input) { in.Facts.Rejoin.Crash = policy.CheckResult{Err: "encrypted"} }, state.RemedyRepoint, false, "errant"},
		"nor with errant transactions": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Crash = some, config.ErrantArchive, policy.CheckResult{Err: "encrypted"}
		}, state.RemedyRebuild, false, ""},
		"errant transactions": {func(in *policy.Input) { in.Facts.Errant = some }, state.RemedyRebuild, true, "errant"},
		"they are archived":   {func(in *policy.Input) { in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive }, state.RemedyRebuild, true, ""},
		"they are archived, on MySQL 8.0 without a drill": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Facts.Self.Flavor, in.Facts.Self.VersionNumber = "mysql", 80042
		}, state.RemedyRebuild, true, ""},
		"by an operator": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Manual, in.Archive, in.State.Escalation.Due = some, config.ErrantArchive, true, true, state.StampOf(Now.Add(time.Minute))
		}, state.RemedyRebuild, true, ""},
		"an operator requests a clone": {func(in *policy.Input) { in.Manual = true }, state.RemedyRebuild, false, ""},
		"they cannot be taken back": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Undo = some, config.ErrantArchive, policy.CheckResult{Checked: true, Problem: "a statement"}
		}, state.RemedyRebuild, false, ""},
		"they were not taken back": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []model.Record{{ID: "r", Node: "db1", Method: model.MethodFlashback, Outcome: model.Cancelled, Ended: state.StampOf(Now.Add(-24 * time.Hour))}}
		}, state.RemedyRebuild, false, ""},
		"that was only given up": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []model.Record{{ID: "r", Node: "db1", Method: model.MethodFlashback, Outcome: model.Cancelled, NotAttempted: true, Ended: state.StampOf(Now.Add(-24 * time.Hour))}}
		}, state.RemedyRebuild, true, ""},
		"what the source may have lost": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = policy.CheckResult{Checked: true, Problem: "uuid-db1:101,uuid-db2:7"}, config.ErrantArchive, in.State.With(state.Condition{ID: state.AheadOfSource})
		}, state.RemedyRebuild, true, "errant"},
		"only errant transactions, ahead of its source": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = some, config.ErrantArchive, in.State.With(state.Condition{ID: state.AheadOfSource})
		}, state.RemedyRebuild, true, ""},
		"only without data": {func(in *policy.Input) {
			in.Facts.ErrantTransactions = model.ErrantTransactions{GTIDs: "uuid-db1:101", Harmless: true}
		}, state.RemedyRebuild, true, ""},
		"no room, and none needed": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.FreeBytes = some, config.ErrantArchive, 0
		}, state.RemedyRebuild, true, ""},
		"no space for a clone": {func(in *policy.Input) { in.Facts.Rejoin.Purged, in.Facts.FreeBytes = some, 0 }, state.RemedyRebuild, false, "disk-space"},
		"restarted as the primary's twin": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Self.Flavor = some, config.ErrantArchive, "mysql"
			in.Facts.Primary.Observation.ServerID, in.Facts.NextServerID = 77, policy.NextServerID{ID: 77, Source: policy.ByOptionFiles}
		}, state.RemedyRebuild, true, "server-id"},
		"a flashback with an unmanaged replica": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Self.Attached = some, config.ErrantArchive, []string{"uuid-x"}
		}, state.RemedyRebuild, true, ""},
		"a clone with an unmanaged replica": {func(in *policy.Input) {
			in.Facts.Rejoin.Purged, in.Facts.Self.Attached = some, []string{"uuid-x"}
		}, state.RemedyRebuild, false, ""},
		"it has replicas": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			AttachTo(in.View, "db3", "db1")
		}, state.RemedyRebuild, true, "no-replicas-attached"},
	} {
		in := Broken()
		var obs state.Observation
		in.View, in.Lease, obs = readOnlyFormerPrimary()
		obs.Version, obs.VersionNumber = "9.7.4", 90704
		in.Facts.Self, in.Facts.Archive, in.Rejoin = obs, NoProblem, true
		in.Facts.Rejoin = policy.RejoinFacts{Purged: NoProblem, Crash: NoProblem, Undo: NoProblem}
		in.Facts.Donors[0].Node, in.Facts.Donors[1].Node = "db2", "db3"
		in.Policy.Follow = config.FollowAuto
		in.State = stateAfter(2*time.Minute, in.View, in.Lease, obs, true)
		c.but(&in)
		d := policy.Decide(in, Now)
		if refused := strings.TrimSpace(policy.JoinGuardIDs(model.Failing(d.Guards))); d.Remedy != c.rung || d.Flashback != c.rewinds || refused != c.refused || d.WouldAct != (c.refused == "") {
			t.Errorf("%s: %s, rewinds %t, acts %t, refused by %q", name, d.Remedy, d.Flashback, d.WouldAct, refused)
		}
		if own := in.Facts != nil && in.Facts.Errant.Problem+in.Facts.ErrantTransactions.GTIDs != ""; d.HasErrant != own { // by which a replica of the primary may rejoin
			t.Errorf("%s: transactions of its own: %t", name, d.HasErrant)
		}
		for _, g := range model.Failing(d.Guards) {
			if g.ID == "not-primary" && !strings.Contains(g.Hint, "`SET GLOBAL read_only=ON`") {
				t.Errorf("%s: what ends it is %q", name, g.Hint)
			}
		}
	}
}

// stateAfter returns the state of a server that has shown the same observation for a while.
func stateAfter(lasted time.Duration, v state.View, l model.ConsensusState, obs state.Observation, follows bool) state.State {
	in := state.Inputs{Current: obs, View: v, Cluster: l.ClusterRecord(v.Self), Limits: state.Limits{MaxReportAge: Broken().Policy.MaxReportAge, AutoRepoint: follows, RepointAfter: time.Minute}}
	_, m := state.Assess(state.Memory{}, in, Now.Add(-lasted))
	s, _ := state.Assess(m, in, Now)
	return s
}

// TestFormerPrimaryIsRecognizedByItsHistory covers a server whose ID has changed since it was the primary.
func TestFormerPrimaryIsRecognizedByItsHistory(t *testing.T) {
	former := InState(state.FormerPrimary).Cause()
	for name, c := range map[string]struct {
		history    []model.Record
		home, half bool
	}{
		"nothing":                 {nil, false, false},
		"it has rejoined":         {[]model.Record{{Node: "db1", Method: model.MethodFlashback, Outcome: model.Healed, Cause: former}}, true, false},
		"flashback failed midway": {[]model.Record{{Node: "db1", Method: model.MethodFlashback, Outcome: model.Failed, Cause: former}}, false, true},
		"it is under way":         {[]model.Record{{Node: "db1", Method: model.MethodFlashback, Cause: former}}, false, false},
		"another node":            {[]model.Record{{Node: "db2", Method: model.MethodFlashback, Outcome: model.Failed}, {Node: "db2", Outcome: model.Healed, Cause: former}}, false, false},
		"healed of another fault": {[]model.Record{{Node: "db1", Outcome: model.Healed, Cause: InState(state.Purged).Cause()}}, false, false},
	} {
		if g := (model.ConsensusState{History: c.history}).ClusterRecord("db1"); g.Rejoined != c.home || g.RewindUnfinished != c.half {
			t.Errorf("%s: %+v", name, g)
		}
	}
}

// A flashback has its own budgets, and its refusals advise `resilver rejoin`, whoever requested it.
func TestRateLimitsOfRejoin(t *testing.T) {
	spent := slices.Repeat([]model.BudgetCharge{{Token: 1, Node: "db3", At: Now.UnixMilli()}}, 100)
	cooling := map[string]model.NodeAttempts{"db1": {LastFlashback: Now.UnixMilli()}}

	for name, c := range map[string]struct {
		attempts  model.Attempts
		needsCopy bool
		refusedBy string
	}{
		"clones are used up":            {attempts: model.Attempts{Charges: spent}},
		"rejoins are used up":           {attempts: model.Attempts{Flashbacks: spent}, refusedBy: "budget-cluster"},
		"it needs a clone, none left":   {attempts: model.Attempts{Charges: spent}, needsCopy: true, refusedBy: "budget-cluster"},
		"it needs a clone, and has one": {attempts: model.Attempts{Flashbacks: spent}, needsCopy: true},
		"cooldown":                      {attempts: model.Attempts{Nodes: cooling}, refusedBy: "cooldown"},
	} {
		for _, manual := range []bool{true, false} {
			in := Broken()
			in.View, in.Lease, in.Facts.Self = readOnlyFormerPrimary()
			in.Facts.Self.Version, in.Facts.Self.VersionNumber = "9.7.4", 90704
			in.Facts.Donors[0].Node, in.Facts.Donors[1].Node = "db2", "db3"
			in.Facts.Errant, in.Facts.Archive = policy.CheckResultOf("uuid-db1:101", nil), NoProblem
			in.Facts.Rejoin = policy.RejoinFacts{Purged: NoProblem, Crash: NoProblem, Undo: NoProblem}
			if c.needsCopy {
				in.Facts.Rejoin.Undo = policy.CheckResultOf("a statement", nil)
			}
			in.Policy.Follow, in.Policy.Errant = config.FollowAuto, config.ErrantArchive
			in.State = stateAfter(2*time.Minute, in.View, in.Lease, in.Facts.Self, true)
			in.RebuildRequest = policy.RebuildRequest{Rejoin: true, Manual: manual, Archive: manual}
			in.Lease.Attempts = c.attempts

			d := policy.Decide(in, Now)

			if refusedBy := strings.TrimSpace(policy.JoinGuardIDs(model.Failing(d.Guards))); refusedBy != c.refusedBy {
				t.Errorf("%s, manual %t: refused by %q", name, manual, refusedBy)
			}
			if hint := hintOf(d, c.refusedBy); c.refusedBy != "" && !strings.Contains(hint, "`resilver rejoin --override "+c.refusedBy+"`") {
				t.Errorf("%s, manual %t: the fix is %q", name, manual, hint)
			}
		}
	}
}

func TestRefusedRejoinSaysWhyItNeedsAClone(t *testing.T) {
	in := Broken()
	in.View, in.Lease, in.Facts.Self = readOnlyFormerPrimary()
	in.Facts.Errant, in.Facts.Archive = policy.CheckResultOf("uuid-db1:101", nil), NoProblem
	in.Facts.Rejoin = policy.RejoinFacts{Purged: NoProblem, Crash: NoProblem, Undo: policy.CheckResult{Err: "a query timed out"}}
	in.Facts.FreeBytes = 0
	in.Policy.Errant = config.ErrantArchive
	in.State = stateAfter(2*time.Minute, in.View, in.Lease, in.Facts.Self, true)
	in.RebuildRequest = policy.RebuildRequest{Rejoin: true, Manual: true, Archive: true}

	failing := model.Failing(policy.Decide(in, Now).Guards)

	if !slices.ContainsFunc(failing, func(g model.Guard) bool { return strings.Contains(g.Reason, "a query timed out") }) {
		t.Errorf("no guard says why a flashback is not possible: %+v", failing)
	}
}
