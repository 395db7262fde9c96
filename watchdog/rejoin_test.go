package watchdog

import (
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/state"
)

// homecoming is db1, which was the primary before db2 and is closed by now; db3 follows db2.
func homecoming() (state.View, LeaseState, state.Observation) {
	v, l, obs := returned()
	obs.ReadOnly, obs.SuperReadOnly, obs.Executed = true, true, "uuid-db1:1-100"
	change(v, "db1", func(n *state.NodeView) { n.Writable = false })
	return v, l, obs
}

// TestTheMildestWayBack: a copy is made only where nothing less helps, and what only the node
// has is touched only where somebody wants it archived.
func TestTheMildestWayBack(t *testing.T) {
	some := Answer{Asked: true, Text: "uuid-db1:101-103"}
	for name, c := range map[string]struct {
		but     func(*Input)
		rung    state.Rung
		rewinds bool
		refused string // the guards
	}{
		"nothing of its own":       {func(*Input) {}, state.RungFollow, false, ""},
		"too early":                {func(in *Input) { in.State.Turn.Due = state.StampOf(now.Add(time.Minute)) }, state.RungFollow, false, "broken-long-enough"},
		"paused":                   {func(in *Input) { in.Lease.Pauses = []Pause{{By: "eve"}} }, state.RungFollow, false, "paused"},
		"observe":                  {func(in *Input) { in.Policy.Mode = config.ModeObserve }, state.RungFollow, false, "mode"},
		"it accepts writes":        {func(in *Input) { change(in.View, "db1", func(n *state.NodeView) { n.Writable = true }) }, state.RungFollow, false, "role-known not-primary"},
		"no account":               {func(in *Input) { in.Facts.Account = Answer{Asked: true, Text: "none"} }, state.RungFollow, false, "source-account"},
		"not known":                {func(in *Input) { in.Facts.Errant = Answer{Err: "no answer"} }, state.RungFollow, false, "errant"},
		"logs are gone":            {func(in *Input) { in.Facts.Rejoin.Lacks = some }, state.RungRebuild, false, ""},
		"it may have lost commits": {func(in *Input) { in.Facts.Rejoin.Crash = Answer{Asked: true, Text: "sync_binlog=0"} }, state.RungRebuild, false, ""},
		"a crash is not known":     {func(in *Input) { in.Facts.Rejoin.Crash = Answer{Err: "encrypted"} }, state.RungFollow, false, "errant"},
		"nor with transactions of its own": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Crash = some, config.ErrantArchive, Answer{Err: "encrypted"}
		}, state.RungRebuild, false, ""},
		"transactions of its own": {func(in *Input) { in.Facts.Errant = some }, state.RungRebuild, true, "errant"},
		"they are archived":       {func(in *Input) { in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive }, state.RungRebuild, true, ""},
		"they are archived, on a series that no drill has proven": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Facts.Self.Flavor, in.Facts.Self.VersionNumber = "mysql", 80042
		}, state.RungRebuild, true, "versions"},
		"by an operator": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Manual, in.Archive, in.State.Turn.Due = some, config.ErrantArchive, true, true, state.StampOf(now.Add(time.Minute))
		}, state.RungRebuild, true, ""},
		"an operator wants a copy": {func(in *Input) { in.Manual = true }, state.RungRebuild, false, ""},
		"they cannot be taken back": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Undo = some, config.ErrantArchive, Answer{Asked: true, Text: "a statement"}
		}, state.RungRebuild, false, ""},
		"they were not taken back": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []Record{{ID: "r", Node: "db1", Method: MethodRewind, Outcome: Cancelled, Ended: state.StampOf(now.Add(-24 * time.Hour))}}
		}, state.RungRebuild, false, ""},
		"that was only given up": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []Record{{ID: "r", Node: "db1", Method: MethodRewind, Outcome: Cancelled, Untouched: true, Ended: state.StampOf(now.Add(-24 * time.Hour))}}
		}, state.RungRebuild, true, ""},
		"what the source may have lost": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = Answer{Asked: true, Text: "uuid-db1:101,uuid-db2:7"}, config.ErrantArchive, in.State.With(state.Condition{ID: state.Ahead})
		}, state.RungRebuild, true, "errant"},
		"only its own, ahead of its source": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = some, config.ErrantArchive, in.State.With(state.Condition{ID: state.Ahead})
		}, state.RungRebuild, true, ""},
		"only without data":        {func(in *Input) { in.Facts.Strays = Strays{GTIDs: "uuid-db1:101", Harmless: true} }, state.RungRebuild, true, ""},
		"no room, and none needed": {func(in *Input) { in.Facts.Errant, in.Policy.Errant, in.Facts.Free = some, config.ErrantArchive, 0 }, state.RungRebuild, true, ""},
		"no room for a copy":       {func(in *Input) { in.Facts.Rejoin.Lacks, in.Facts.Free = some, 0 }, state.RungRebuild, false, "disk-space"},
		"restarted as the primary's twin": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Self.Flavor = some, config.ErrantArchive, "mysql"
			in.Facts.Primary.Observation.ServerID, in.Facts.NextID = 77, NextID{ID: 77, By: ByOptionFiles}
		}, state.RungRebuild, true, "server-id"},
		"replicas follow it": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			attachTo(in.View, "db3", "db1")
		}, state.RungRebuild, true, "no-replicas-attached"},
	} {
		in := broken()
		var obs state.Observation
		in.View, in.Lease, obs = homecoming()
		obs.Version, obs.VersionNumber = "9.7.4", 90704
		in.Facts.Self, in.Facts.Archive, in.Rejoin = obs, none, true
		in.Facts.Rejoin = Rejoining{Lacks: none, Crash: none, Undo: none}
		in.Facts.Donors[0].Node, in.Facts.Donors[1].Node = "db2", "db3"
		in.Policy.Follow = config.FollowAuto
		in.State = leftFor(2*time.Minute, in.View, in.Lease, obs, true)
		c.but(&in)
		d := Decide(in, now)
		if refused := strings.TrimSpace(IDsOf(Failing(d.Guards))); d.Rung != c.rung || d.Rewinds != c.rewinds || refused != c.refused || d.WouldAct != (c.refused == "") {
			t.Errorf("%s: %s, rewinds %t, acts %t, refused by %q", name, d.Rung, d.Rewinds, d.WouldAct, refused)
		}
		if own := in.Facts != nil && in.Facts.Errant.Text+in.Facts.Strays.GTIDs != ""; d.Own != own { // by which a replica of the primary may rejoin
			t.Errorf("%s: transactions of its own: %t", name, d.Own)
		}
		for _, g := range Failing(d.Guards) {
			if g.ID == "not-primary" && !strings.Contains(g.Cure, "`SET GLOBAL read_only=ON`") {
				t.Errorf("%s: what ends it is %q", name, g.Cure)
			}
		}
	}
}

// leftFor is the state of a server that has been seen so for a while.
func leftFor(lasted time.Duration, v state.View, l LeaseState, obs state.Observation, follows bool) state.State {
	in := state.Looks{Own: obs, View: v, Group: l.Group(v.Self), Limits: state.Limits{Fresh: broken().Policy.Fresh, Follows: follows, FollowsAfter: time.Minute}}
	_, m := state.Assess(state.Memory{}, in, now.Add(-lasted))
	s, _ := state.Assess(m, in, now)
	return s
}

// TestWhatHistorySaysOfANode: its server may have another id since it was the primary.
func TestWhatHistorySaysOfANode(t *testing.T) {
	former := inState(state.FormerPrimary).Cause()
	for name, c := range map[string]struct {
		history    []Record
		home, half bool
	}{
		"nothing":                 {nil, false, false},
		"it came home":            {[]Record{{Node: "db1", Method: MethodRewind, Outcome: Healed, Cause: former}}, true, false},
		"half-way":                {[]Record{{Node: "db1", Method: MethodRewind, Outcome: Failed, Cause: former}}, false, true},
		"it is under way":         {[]Record{{Node: "db1", Method: MethodRewind, Cause: former}}, false, false},
		"another node":            {[]Record{{Node: "db2", Method: MethodRewind, Outcome: Failed}, {Node: "db2", Outcome: Healed, Cause: former}}, false, false},
		"healed of another fault": {[]Record{{Node: "db1", Outcome: Healed, Cause: inState(state.Purged).Cause()}}, false, false},
	} {
		if g := (LeaseState{History: c.history}).Group("db1"); g.CameHome != c.home || g.HalfRewound != c.half {
			t.Errorf("%s: %+v", name, g)
		}
	}
}
