package watchdog

import (
	"strings"
	"testing"
	"time"

	"resilver/config"
)

// homecoming is db1, which was the primary before db2 and is closed by now; db3 follows db2.
func homecoming() (View, LeaseState, Observation) {
	v, l, obs := returned()
	obs.ReadOnly, obs.SuperReadOnly, obs.Executed = true, true, "uuid-db1:1-100"
	change(v, "db1", func(n *NodeView) { n.Writable = false })
	return v, l, obs
}

// TestWhoFollowsThePrimary tries to have the wrong server follow, and to leave one behind.
func TestWhoFollowsThePrimary(t *testing.T) {
	below := func(name string, running Thread, errno int) func(View, *LeaseState, *Observation) {
		return func(v View, _ *LeaseState, obs *Observation) {
			attachTo(v, "db1", name)
			obs.Sources = []SourceStatus{{Host: "10.0.0.9", Port: 3306, UUID: "uuid-" + name, AutoPosition: true,
				Receiver: ThreadStatus{Running: running, Errno: errno}, Applier: ThreadStatus{Running: ThreadRunning}}}
		}
	}
	and := func(all ...func(View, *LeaseState, *Observation)) func(View, *LeaseState, *Observation) {
		return func(v View, l *LeaseState, obs *Observation) {
			for _, do := range all {
				do(v, l, obs)
			}
		}
	}
	node := func(name string, f func(*NodeView)) func(View, *LeaseState, *Observation) {
		return func(v View, _ *LeaseState, _ *Observation) { change(v, name, f) }
	}
	server := func(f func(*Observation)) func(View, *LeaseState, *Observation) {
		return func(_ View, _ *LeaseState, obs *Observation) { f(obs) }
	}
	dead := node("db3", func(n *NodeView) { n.Alive, n.Age = false, time.Hour })
	former := func(_ View, l *LeaseState, _ *Observation) { l.Former = append(l.Former, "uuid-db3") }
	closed := node("db3", func(n *NodeView) { n.Channels, n.SourceUUID, n.SourceAddress = 0, "", "" })
	for name, c := range map[string]struct {
		but     func(View, *LeaseState, *Observation)
		follows bool
	}{
		"a former primary that is closed":                         {func(View, *LeaseState, *Observation) {}, true},
		"one that accepts writes":                                 {server(func(o *Observation) { o.ReadOnly, o.SuperReadOnly = false, false }), false},
		"one that does not answer":                                {server(func(o *Observation) { o.Reachable = false }), false},
		"a member of a group":                                     {server(func(o *Observation) { o.GroupMember = true }), false},
		"a closed server that never was the primary":              {func(_ View, l *LeaseState, _ *Observation) { l.Former = nil }, false},
		"without a majority":                                      {func(_ View, l *LeaseState, _ *Observation) { l.Quorum = false }, false},
		"the primary is dead":                                     {node("db2", func(n *NodeView) { n.Alive = false }), false},
		"the primary is being closed":                             {node("db2", func(n *NodeView) { n.Writable = false }), false},
		"below a dead server":                                     {and(below("db3", ThreadConnecting, 2003), dead), true},
		"below a dead mysqld":                                     {and(below("db3", ThreadConnecting, 2003), node("db3", func(n *NodeView) { n.Reachable, n.Class = false, ClassUnreachable })), true},
		"below a replica that works":                              {below("db3", ThreadRunning, 0), false},
		"below a replica that is out of reach from here":          {below("db3", ThreadConnecting, 2003), false},
		"its receiver still runs":                                 {and(below("db3", ThreadRunning, 0), dead), false},
		"stopped by an operator, below a dead server":             {and(below("db3", ThreadStopped, 0), dead, server(func(o *Observation) { o.Sources[0].Applier.Running = ThreadStopped })), false},
		"its applier stopped by an operator, below a dead server": {and(below("db3", ThreadConnecting, 2003), dead, server(func(o *Observation) { o.Sources[0].Applier.Running = ThreadStopped })), false},
		"by positions":                                            {and(below("db3", ThreadConnecting, 2003), dead, server(func(o *Observation) { o.Sources[0].AutoPosition = false })), false},
		"below a former primary that is closed":                   {and(below("db3", ThreadRunning, 0), former, closed), true},
		"below a former primary that accepts writes":              {and(below("db3", ThreadRunning, 0), former, closed, node("db3", func(n *NodeView) { n.Writable = true })), false},
		"below a former primary that follows another":             {and(below("db3", ThreadRunning, 0), former), false},
		"below a former primary that is no node any more":         {and(below("db9", ThreadConnecting, 2003), func(_ View, l *LeaseState, _ *Observation) { l.Former = append(l.Former, "uuid-db9") }), true},
		"below a server of another cluster":                       {below("db9", ThreadConnecting, 2003), false},
		"below the primary":                                       {below("db2", ThreadConnecting, 2003), false},
		"below the primary, with transactions of its own": {and(below("db2", ThreadStopped, 13114), server(func(o *Observation) {
			o.Sources[0].Receiver.Message = "Replica has more GTIDs than the source has, using the source's SERVER_UUID."
		})), true},
		"taken off its source by a failover tool": {and(below("db9", ThreadStopped, 0), server(func(o *Observation) { o.Sources[0].Host, o.Sources[0].Applier.Running = "//10.0.0.9", ThreadStopped })), true},
		"two sources": {server(func(o *Observation) { o.Sources = make([]SourceStatus, 2) }), false},
		"what only it had was taken back, and no more": {func(_ View, l *LeaseState, _ *Observation) {
			l.Former, l.History = nil, []Record{{Node: "db1", Method: MethodRewind, Outcome: Failed}}
		}, true},
		"it had rejoined, and an operator has detached it": {func(_ View, l *LeaseState, _ *Observation) {
			l.Former, l.History = nil, []Record{{Node: "db1", Method: MethodRewind, Outcome: Healed}}
		}, false},
	} {
		v, l, obs := homecoming()
		c.but(v, &l, &obs)
		if got := leftFor(time.Minute, v, l, obs, true).Turn.Follows; (got == "db2") != c.follows || got != "" && got != "db2" {
			t.Errorf("%s: it follows %q", name, got)
		}
	}
}

// TestTheMildestWayBack: a copy is made only where nothing less helps, and what only the node
// has is touched only where somebody wants it archived.
func TestTheMildestWayBack(t *testing.T) {
	some := Answer{Asked: true, Text: "uuid-db1:101-103"}
	for name, c := range map[string]struct {
		but     func(*Input)
		rung    Rung
		rewinds bool
		refused string // the guards
	}{
		"nothing of its own":       {func(*Input) {}, RungFollow, false, ""},
		"too early":                {func(in *Input) { in.State.Turn.Due = StampOf(now.Add(time.Minute)) }, RungFollow, false, "broken-long-enough"},
		"paused":                   {func(in *Input) { in.Lease.Pauses = []Pause{{By: "eve"}} }, RungFollow, false, "paused"},
		"observe":                  {func(in *Input) { in.Policy.Mode = config.ModeObserve }, RungFollow, false, "mode"},
		"it accepts writes":        {func(in *Input) { change(in.View, "db1", func(n *NodeView) { n.Writable = true }) }, RungFollow, false, "role-known not-primary"},
		"no account":               {func(in *Input) { in.Facts.Account = Answer{Asked: true, Text: "none"} }, RungFollow, false, "source-account"},
		"not known":                {func(in *Input) { in.Facts.Errant = Answer{Err: "no answer"} }, RungFollow, false, "errant"},
		"logs are gone":            {func(in *Input) { in.Facts.Rejoin.Lacks = some }, RungRebuild, false, ""},
		"it may have lost commits": {func(in *Input) { in.Facts.Rejoin.Crash = Answer{Asked: true, Text: "sync_binlog=0"} }, RungRebuild, false, ""},
		"a crash is not known":     {func(in *Input) { in.Facts.Rejoin.Crash = Answer{Err: "encrypted"} }, RungFollow, false, "errant"},
		"nor with transactions of its own": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Crash = some, config.ErrantArchive, Answer{Err: "encrypted"}
		}, RungRebuild, false, ""},
		"transactions of its own": {func(in *Input) { in.Facts.Errant = some }, RungRebuild, true, "errant"},
		"they are archived":       {func(in *Input) { in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive }, RungRebuild, true, ""},
		"they are archived, on a series that no drill has proven": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Facts.Self.Flavor, in.Facts.Self.VersionNumber = "mysql", 80042
		}, RungRebuild, true, "versions"},
		"by an operator": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Manual, in.Archive, in.State.Turn.Due = some, config.ErrantArchive, true, true, StampOf(now.Add(time.Minute))
		}, RungRebuild, true, ""},
		"an operator wants a copy": {func(in *Input) { in.Manual = true }, RungRebuild, false, ""},
		"they cannot be taken back": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Rejoin.Undo = some, config.ErrantArchive, Answer{Asked: true, Text: "a statement"}
		}, RungRebuild, false, ""},
		"they were not taken back": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []Record{{ID: "r", Node: "db1", Method: MethodRewind, Outcome: Cancelled, Ended: StampOf(now.Add(-24 * time.Hour))}}
		}, RungRebuild, false, ""},
		"that was only given up": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			in.Lease.History = []Record{{ID: "r", Node: "db1", Method: MethodRewind, Outcome: Cancelled, Untouched: true, Ended: StampOf(now.Add(-24 * time.Hour))}}
		}, RungRebuild, true, ""},
		"what the source may have lost": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = Answer{Asked: true, Text: "uuid-db1:101,uuid-db2:7"}, config.ErrantArchive, in.State.With(Condition{ID: ReasonAhead})
		}, RungRebuild, true, "errant"},
		"only its own, ahead of its source": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.State = some, config.ErrantArchive, in.State.With(Condition{ID: ReasonAhead})
		}, RungRebuild, true, ""},
		"only without data":        {func(in *Input) { in.Facts.Strays = Strays{GTIDs: "uuid-db1:101", Harmless: true} }, RungRebuild, true, ""},
		"no room, and none needed": {func(in *Input) { in.Facts.Errant, in.Policy.Errant, in.Facts.Free = some, config.ErrantArchive, 0 }, RungRebuild, true, ""},
		"no room for a copy":       {func(in *Input) { in.Facts.Rejoin.Lacks, in.Facts.Free = some, 0 }, RungRebuild, false, "disk-space"},
		"restarted as the primary's twin": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant, in.Facts.Self.Flavor = some, config.ErrantArchive, "mysql"
			in.Facts.Primary.Observation.ServerID, in.Facts.NextID = 77, NextID{ID: 77, By: ByOptionFiles}
		}, RungRebuild, true, "server-id"},
		"replicas follow it": {func(in *Input) {
			in.Facts.Errant, in.Policy.Errant = some, config.ErrantArchive
			attachTo(in.View, "db3", "db1")
		}, RungRebuild, true, "no-replicas-attached"},
	} {
		in := broken()
		var obs Observation
		in.View, in.Lease, obs = homecoming()
		obs.Version, obs.VersionNumber = "9.7.4", 90704
		in.Facts.Self, in.Facts.Archive, in.Rejoin = obs, none, true
		in.Facts.Rejoin = Rejoining{Lacks: none, Crash: none, Undo: none}
		in.Facts.Donors[0].Node, in.Facts.Donors[1].Node = "db2", "db3"
		in.Policy.Follow = config.FollowAuto
		in.State = leftFor(2*time.Minute, in.View, in.Lease, obs, true)
		c.but(&in)
		d := Decide(in, now)
		if refused := strings.TrimSpace(guardIDs(Failing(d.Guards))); d.Rung != c.rung || d.Rewinds != c.rewinds || refused != c.refused || d.WouldAct != (c.refused == "") {
			t.Errorf("%s: %s, rewinds %t, acts %t, refused by %q", name, d.Rung, d.Rewinds, d.WouldAct, refused)
		}
		for _, g := range Failing(d.Guards) {
			if g.ID == "not-primary" && !strings.Contains(g.Cure, "`SET GLOBAL read_only=ON`") {
				t.Errorf("%s: what ends it is %q", name, g.Cure)
			}
		}
	}
}

// TestReplicasBelowGoFirst: else they would be left in a chain behind a former primary.
func TestReplicasBelowGoFirst(t *testing.T) {
	v, l, obs := homecoming()
	alone := leftFor(0, v, l, obs, true).Turn
	attachTo(v, "db3", "db1")
	if d := leftFor(0, v, l, obs, true).Turn; !d.Due.After(alone.Due.Time) || alone.Due != StampOf(now.Add(time.Minute)) {
		t.Errorf("alone at %s, with a replica at %s", alone.Due, d.Due)
	}
	if d := leftFor(0, v, l, obs, false).Turn; d.Rung != RungWait || d.Follows != "db2" {
		t.Errorf("the policy is never: %+v", d)
	}
}

// leftFor is the state of a server that has been seen so for a while.
func leftFor(lasted time.Duration, v View, l LeaseState, obs Observation, follows bool) State {
	in := Looks{Own: obs, View: v, Group: l.Group(v.Self), Limits: Limits{Fresh: broken().Policy.Fresh, Follows: follows, FollowsAfter: time.Minute}}
	_, m := Assess(Memory{}, in, now.Add(-lasted))
	s, _ := Assess(m, in, now)
	return s
}
