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

// homecoming is db1, which was the primary before db2 and is closed by now; db3 follows db2.
func homecoming() (state.View, model.LeaseState, state.Observation) {
	v, l, obs := Returned()
	obs.ReadOnly, obs.SuperReadOnly, obs.Executed = true, true, "uuid-db1:1-100"
	Change(v, "db1", func(n *state.NodeView) { n.Writable = false })
	return v, l, obs
}

// TestTheMildestWayBack: a copy is made only where nothing less helps, and what only the node
// has is touched only where somebody wants it archived.
func TestTheMildestWayBack(t *testing.T) {
	some := policy.Answer{Asked: true, Text: "uuid-db1:101-103"}
	for name, c := range map[string]struct {
		but     func(*policy.Input)
		rung    state.Rung
		rewinds bool
		refused string // the guards
	}{
		"nothing of its own":       {func(*policy.Input) {}, state.RungFollow, false, ""},
		"too early":                {func(in *policy.Input) { in.State.Turn.Due = state.StampOf(Now.Add(time.Minute)) }, state.RungFollow, false, "broken-long-enough"},
		"paused":                   {func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "eve"}} }, state.RungFollow, false, "paused"},
		"observe":                  {func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, state.RungFollow, false, "mode"},
		"it accepts writes":        {func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Writable = true }) }, state.RungFollow, false, "role-known not-primary"},
		"no account":               {func(in *policy.Input) { in.Facts.Account = policy.Answer{Asked: true, Text: "none"} }, state.RungFollow, false, "source-account"},
		"not known":                {func(in *policy.Input) { in.Facts.Errant = policy.Answer{Err: "no answer"} }, state.RungFollow, false, "errant"},
		"logs are gone":            {func(in *policy.Input) { in.Facts.Rejoin.Lacks = some }, state.RungRebuild, false, ""},
		"it may have lost commits": {func(in *policy.Input) { in.Facts.Rejoin.Crash = policy.Answer{Asked: true, Text: "sync_binlog=0"} }, state.RungRebuild, false, ""},
		"a crash is not known":     {func(in *policy.Input) { in.Facts.Rejoin.Crash = policy.Answer{Err: "encrypted"} }, state.RungFollow, false, "errant"},
		"nor with transactions of its own": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Crash = some, config.ErrantArchive, policy.Answer{Err: "encrypted"}
		}, state.RungRebuild, false, ""},
		"transactions of its own": {func(in *policy.Input) { in.Facts.Errant = some }, state.RungRebuild, true, "errant"},
		"they are archived":       {func(in *policy.Input) { in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive }, state.RungRebuild, true, ""},
		"they are archived, on a series that no drill has proven": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Facts.Self.Flavor, in.Facts.Self.VersionNumber = "mysql", 80042
		}, state.RungRebuild, true, "versions"},
		"by an operator": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Manual, in.Archive, in.State.Turn.Due = some, config.ErrantArchive, true, true, state.StampOf(Now.Add(time.Minute))
		}, state.RungRebuild, true, ""},
		"an operator wants a copy": {func(in *policy.Input) { in.Manual = true }, state.RungRebuild, false, ""},
		"they cannot be taken back": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Undo = some, config.ErrantArchive, policy.Answer{Asked: true, Text: "a statement"}
		}, state.RungRebuild, false, ""},
		"they were not taken back": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []model.Record{{ID: "r", Node: "db1", Method: model.MethodRewind, Outcome: model.Cancelled, Ended: state.StampOf(Now.Add(-24 * time.Hour))}}
		}, state.RungRebuild, false, ""},
		"that was only given up": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []model.Record{{ID: "r", Node: "db1", Method: model.MethodRewind, Outcome: model.Cancelled, Untouched: true, Ended: state.StampOf(Now.Add(-24 * time.Hour))}}
		}, state.RungRebuild, true, ""},
		"what the source may have lost": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = policy.Answer{Asked: true, Text: "uuid-db1:101,uuid-db2:7"}, config.ErrantArchive, in.State.With(state.Condition{ID: state.Ahead})
		}, state.RungRebuild, true, "errant"},
		"only its own, ahead of its source": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = some, config.ErrantArchive, in.State.With(state.Condition{ID: state.Ahead})
		}, state.RungRebuild, true, ""},
		"only without data": {func(in *policy.Input) { in.Facts.Strays = model.Strays{GTIDs: "uuid-db1:101", Harmless: true} }, state.RungRebuild, true, ""},
		"no room, and none needed": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Free = some, config.ErrantArchive, 0
		}, state.RungRebuild, true, ""},
		"no room for a copy": {func(in *policy.Input) { in.Facts.Rejoin.Lacks, in.Facts.Free = some, 0 }, state.RungRebuild, false, "disk-space"},
		"restarted as the primary's twin": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Self.Flavor = some, config.ErrantArchive, "mysql"
			in.Facts.Primary.Observation.ServerID, in.Facts.NextID = 77, policy.NextID{ID: 77, By: policy.ByOptionFiles}
		}, state.RungRebuild, true, "server-id"},
		"replicas follow it": {func(in *policy.Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			AttachTo(in.View, "db3", "db1")
		}, state.RungRebuild, true, "no-replicas-attached"},
	} {
		in := Broken()
		var obs state.Observation
		in.View, in.Lease, obs = homecoming()
		obs.Version, obs.VersionNumber = "9.7.4", 90704
		in.Facts.Self, in.Facts.Archive, in.Rejoin = obs, None, true
		in.Facts.Rejoin = policy.Rejoining{Lacks: None, Crash: None, Undo: None}
		in.Facts.Donors[0].Node, in.Facts.Donors[1].Node = "db2", "db3"
		in.Policy.Follow = config.FollowAuto
		in.State = leftFor(2*time.Minute, in.View, in.Lease, obs, true)
		c.but(&in)
		d := policy.Decide(in, Now)
		if refused := strings.TrimSpace(policy.IDsOf(model.Failing(d.Guards))); d.Rung != c.rung || d.Rewinds != c.rewinds || refused != c.refused || d.WouldAct != (c.refused == "") {
			t.Errorf("%s: %s, rewinds %t, acts %t, refused by %q", name, d.Rung, d.Rewinds, d.WouldAct, refused)
		}
		if own := in.Facts != nil && in.Facts.Errant.Text+in.Facts.Strays.GTIDs != ""; d.Own != own { // by which a replica of the primary may rejoin
			t.Errorf("%s: transactions of its own: %t", name, d.Own)
		}
		for _, g := range model.Failing(d.Guards) {
			if g.ID == "not-primary" && !strings.Contains(g.Cure, "`SET GLOBAL read_only=ON`") {
				t.Errorf("%s: what ends it is %q", name, g.Cure)
			}
		}
	}
}

// leftFor is the state of a server that has been seen so for a while.
func leftFor(lasted time.Duration, v state.View, l model.LeaseState, obs state.Observation, follows bool) state.State {
	in := state.Looks{Own: obs, View: v, Group: l.Group(v.Self), Limits: state.Limits{Fresh: Broken().Policy.Fresh, Follows: follows, FollowsAfter: time.Minute}}
	_, m := state.Assess(state.Memory{}, in, Now.Add(-lasted))
	s, _ := state.Assess(m, in, Now)
	return s
}

// TestWhatHistorySaysOfANode: its server may have another id since it was the primary.
func TestWhatHistorySaysOfANode(t *testing.T) {
	former := InState(state.FormerPrimary).Cause()
	for name, c := range map[string]struct {
		history    []model.Record
		home, half bool
	}{
		"nothing":                 {nil, false, false},
		"it came home":            {[]model.Record{{Node: "db1", Method: model.MethodRewind, Outcome: model.Healed, Cause: former}}, true, false},
		"half-way":                {[]model.Record{{Node: "db1", Method: model.MethodRewind, Outcome: model.Failed, Cause: former}}, false, true},
		"it is under way":         {[]model.Record{{Node: "db1", Method: model.MethodRewind, Cause: former}}, false, false},
		"another node":            {[]model.Record{{Node: "db2", Method: model.MethodRewind, Outcome: model.Failed}, {Node: "db2", Outcome: model.Healed, Cause: former}}, false, false},
		"healed of another fault": {[]model.Record{{Node: "db1", Outcome: model.Healed, Cause: InState(state.Purged).Cause()}}, false, false},
	} {
		if g := (model.LeaseState{History: c.history}).Group("db1"); g.CameHome != c.home || g.HalfRewound != c.half {
			t.Errorf("%s: %+v", name, g)
		}
	}
}
