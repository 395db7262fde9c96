package state

import (
	"testing"
	"time"
)

const fresh = 8 * time.Second

// formerPrimaryReturned returns the view of db1, which has restarted and is writable. Meanwhile db2 was promoted
// manually, and db3 replicates from it.
func formerPrimaryReturned() (View, ClusterRecord, Observation) {
	v := cluster()
	change(v, "db2", func(n *NodeView) {
		n.Channels, n.SourceUUID, n.SourceAddress, n.Writable, n.Promoted = 0, "", "", true, true
	})
	change(v, "db3", func(n *NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", v.Nodes["db2"].SQLAddress })
	v.Self, v.Primary = "db1", &PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
	return v, ClusterRecord{Quorum: true, Primary: v.Primary, FormerPrimaries: []string{"uuid-db0", "uuid-db1"}},
		Observation{Reachable: true, Flavor: "mysql", ServerUUID: "uuid-db1"}
}

// TestOnlyAFormerPrimaryIsSetReadOnly tries to get the wrong server set read-only.
func TestOnlyAFormerPrimaryIsSetReadOnly(t *testing.T) {
	v, l, obs := formerPrimaryReturned()
	if got := readOnlyBecauseOf(v, l, obs, Memory{}); got != "db2" {
		t.Fatalf("the case that all others are made of: %q", got)
	}
	if obs.Sources = []SourceStatus{{UUID: "uuid-db2"}}; readOnlyBecauseOf(v, l, obs, Memory{}) != "db2" {
		t.Error("one that follows the primary already, and was started again, stays open")
	}
	v, l, obs = formerPrimaryReturned()
	change(v, "db3", func(n *NodeView) { n.SourceUUID = "uuid-db1" })
	if l.Primary.By = "ann"; readOnlyBecauseOf(v, l, obs, Memory{}) != "db2" {
		t.Error("the replicas still follow it, an operator has named the other one, and it stays open")
	}
	for name, happens := range map[string]func(*NodeView){
		"the other has no replicas yet": func(n *NodeView) { n.SourceUUID = "uuid-db1" },
		"its only replica is off":       func(n *NodeView) { n.Alive = false },
		"its only replica was stopped":  func(n *NodeView) { n.BothStopped = true },
	} {
		v, l, obs := formerPrimaryReturned()
		if change(v, "db3", happens); readOnlyBecauseOf(v, l, obs, Memory{}) != "db2" {
			t.Errorf("%s: it stays open", name)
		}
	}
	v, l, obs = formerPrimaryReturned()
	if obs.MadeWritable = true; readOnlyBecauseOf(v, l, obs, Memory{promotion: promotion{superseded: true}}) != "db2" {
		t.Error("a statement had opened it before another took its place, and it stays open")
	}
	for name, but := range map[string]func(v View, l *ClusterRecord, obs *Observation){
		"the recorded primary itself": func(v View, l *ClusterRecord, _ *Observation) {
			l.Primary = &PrimaryRecord{Node: "db1", ServerUUID: "uuid-db1"}
		},
		"the recorded server under another node's name": func(v View, l *ClusterRecord, _ *Observation) { l.Primary.ServerUUID = "uuid-db1" },
		"the recorded node, with a server of another id": func(v View, l *ClusterRecord, obs *Observation) {
			l.Primary = &PrimaryRecord{Node: "db1", ServerUUID: "uuid-other"}
		},
		"a node that is being promoted": func(_ View, _ *ClusterRecord, obs *Observation) { obs.MadeWritable = true },
		"no leader":                     func(_ View, l *ClusterRecord, _ *Observation) { l.Quorum = false },
		"no record":                     func(_ View, l *ClusterRecord, _ *Observation) { l.Primary = nil },
		"a record of a node that is unknown": func(_ View, l *ClusterRecord, _ *Observation) {
			l.Primary = &PrimaryRecord{Node: "db9", ServerUUID: "uuid-db9"}
		},
		"a record without a server": func(_ View, l *ClusterRecord, _ *Observation) { l.Primary.ServerUUID = "" },
		"a dead primary": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Alive = false })
		},
		"an old report of it": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Age = fresh * 2 })
		},
		"its mysqld is dead": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Reachable = false })
		},
		"a read-only primary": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Writable = false })
		},
		"another server there": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.ServerUUID = "uuid-new" })
		},
		"a server of no known id there": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.ServerUUID = "" })
		},
		"a primary that replicates": func(v View, _ *ClusterRecord, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Channels, n.SourceUUID = 1, "uuid-db3" })
		},
		"a server that never was the primary":                func(_ View, l *ClusterRecord, _ *Observation) { l.FormerPrimaries = []string{"uuid-db0"} },
		"a server without an id":                             func(_ View, l *ClusterRecord, obs *Observation) { obs.ServerUUID, l.FormerPrimaries = "", []string{""} },
		"a replica of another server that can be written to": func(_ View, _ *ClusterRecord, obs *Observation) { obs.Sources = []SourceStatus{{UUID: "uuid-db3"}} },
		"one that is read-only":                              func(_ View, _ *ClusterRecord, obs *Observation) { obs.ReadOnly = true },
		"one that does not answer":                           func(_ View, _ *ClusterRecord, obs *Observation) { obs.Reachable = false },
		"a Group Replication member":                         func(_ View, _ *ClusterRecord, obs *Observation) { obs.GroupMember = true },
	} {
		v, l, obs := formerPrimaryReturned()
		but(v, &l, &obs)
		if got := readOnlyBecauseOf(v, l, obs, Memory{}); got != "" {
			t.Errorf("%s: it would be closed for %s", name, got)
		}
	}
}

// readOnlyBecauseOf returns the primary because of which a server must be set read-only, or "" if it need not be.
func readOnlyBecauseOf(v View, l ClusterRecord, obs Observation, m Memory) string {
	s, _ := Assess(m, Inputs{Current: obs, View: v, Cluster: l, Limits: Limits{MaxReportAge: fresh}}, now)
	return s.Find(NeedsReadOnly).Node
}

// TestWhichServersAreRepointed tries to get the wrong server repointed, and a right one left behind.
func TestWhichServersAreRepointed(t *testing.T) {
	below := func(name string, running Thread, errno int) func(View, *ClusterRecord, *Observation) {
		return func(v View, _ *ClusterRecord, obs *Observation) {
			attachTo(v, "db1", name)
			obs.Sources = []SourceStatus{{Host: "10.0.0.9", Port: 3306, UUID: "uuid-" + name, AutoPosition: true,
				Receiver: ThreadStatus{Running: running, Errno: errno}, Applier: ThreadStatus{Running: ThreadRunning}}}
		}
	}
	and := func(all ...func(View, *ClusterRecord, *Observation)) func(View, *ClusterRecord, *Observation) {
		return func(v View, l *ClusterRecord, obs *Observation) {
			for _, do := range all {
				do(v, l, obs)
			}
		}
	}
	node := func(name string, f func(*NodeView)) func(View, *ClusterRecord, *Observation) {
		return func(v View, _ *ClusterRecord, _ *Observation) { change(v, name, f) }
	}
	server := func(f func(*Observation)) func(View, *ClusterRecord, *Observation) {
		return func(_ View, _ *ClusterRecord, obs *Observation) { f(obs) }
	}
	dead := node("db3", func(n *NodeView) { n.Alive, n.Age = false, time.Hour })
	former := func(_ View, l *ClusterRecord, _ *Observation) {
		l.FormerPrimaries = append(l.FormerPrimaries, "uuid-db3")
	}
	closed := node("db3", func(n *NodeView) { n.Channels, n.SourceUUID, n.SourceAddress = 0, "", "" })
	for name, c := range map[string]struct {
		but     func(View, *ClusterRecord, *Observation)
		follows bool
	}{
		"a read-only former primary":                               {func(View, *ClusterRecord, *Observation) {}, true},
		"one that accepts writes":                                  {server(func(o *Observation) { o.ReadOnly, o.SuperReadOnly = false, false }), false},
		"one that does not answer":                                 {server(func(o *Observation) { o.Reachable = false }), false},
		"a Group Replication member":                               {server(func(o *Observation) { o.GroupMember = true }), false},
		"a read-only server that never was the primary":            {func(_ View, l *ClusterRecord, _ *Observation) { l.FormerPrimaries = nil }, false},
		"without a majority":                                       {func(_ View, l *ClusterRecord, _ *Observation) { l.Quorum = false }, false},
		"the primary is dead":                                      {node("db2", func(n *NodeView) { n.Alive = false }), false},
		"the primary is being set read-only":                       {node("db2", func(n *NodeView) { n.Writable = false }), false},
		"below a dead server":                                      {and(below("db3", ThreadConnecting, 2003), dead), true},
		"below a dead mysqld":                                      {and(below("db3", ThreadConnecting, 2003), node("db3", func(n *NodeView) { n.Reachable, n.Class = false, ClassUnreachable })), true},
		"below a replica that works":                               {below("db3", ThreadRunning, 0), false},
		"below a replica that is out of reach from here":           {below("db3", ThreadConnecting, 2003), false},
		"its receiver still runs":                                  {and(below("db3", ThreadRunning, 0), dead), false},
		"stopped by an operator, below a dead server":              {and(below("db3", ThreadStopped, 0), dead, server(func(o *Observation) { o.Sources[0].Applier.Running = ThreadStopped })), false},
		"its applier stopped by an operator, below a dead server":  {and(below("db3", ThreadConnecting, 2003), dead, server(func(o *Observation) { o.Sources[0].Applier.Running = ThreadStopped })), false},
		"by positions":                                             {and(below("db3", ThreadConnecting, 2003), dead, server(func(o *Observation) { o.Sources[0].AutoPosition = false })), false},
		"below a read-only former primary":                         {and(below("db3", ThreadRunning, 0), former, closed), true},
		"below a former primary that accepts writes":               {and(below("db3", ThreadRunning, 0), former, closed, node("db3", func(n *NodeView) { n.Writable = true })), false},
		"below a former primary that replicates from another node": {and(below("db3", ThreadRunning, 0), former), false},
		"below a former primary that is no node any more": {and(below("db9", ThreadConnecting, 2003), func(_ View, l *ClusterRecord, _ *Observation) {
			l.FormerPrimaries = append(l.FormerPrimaries, "uuid-db9")
		}), true},
		"below a server of another cluster": {below("db9", ThreadConnecting, 2003), false},
		"below the primary":                 {below("db2", ThreadConnecting, 2003), false},
		"below the primary, with errant transactions": {and(below("db2", ThreadStopped, 13114), server(func(o *Observation) {
			o.Sources[0].Receiver.Message = "Replica has more GTIDs than the source has, using the source's SERVER_UUID."
		})), true},
		"taken off its source by a failover tool": {and(below("db9", ThreadStopped, 0), server(func(o *Observation) { o.Sources[0].Host, o.Sources[0].Applier.Running = "//10.0.0.9", ThreadStopped })), true},
		"two sources": {server(func(o *Observation) { o.Sources = make([]SourceStatus, 2) }), false},
		"what only it had was taken back, and no more": {func(_ View, l *ClusterRecord, _ *Observation) {
			l.FormerPrimaries, l.RewindUnfinished = nil, true
		}, true},
		"a replica whose master.info is damaged": {func(_ View, l *ClusterRecord, o *Observation) {
			l.FormerPrimaries, o.SourceLost = nil, true
		}, true},
		"it had rejoined, and an operator has detached it": {func(_ View, l *ClusterRecord, _ *Observation) {
			l.FormerPrimaries, l.Rejoined = nil, true
		}, false},
	} {
		v, l, obs := readOnlyFormerPrimary()
		c.but(v, &l, &obs)
		if got := stateAfter(time.Minute, v, l, obs, true).Escalation.RepointTo; (got == "db2") != c.follows || got != "" && got != "db2" {
			t.Errorf("%s: it follows %q", name, got)
		}
	}
}

// TestReplicasOfAFormerPrimaryAreRepointedFirst prevents a chain behind the former primary.
func TestReplicasOfAFormerPrimaryAreRepointedFirst(t *testing.T) {
	v, l, obs := readOnlyFormerPrimary()
	alone := stateAfter(0, v, l, obs, true).Escalation
	attachTo(v, "db3", "db1")
	if d := stateAfter(0, v, l, obs, true).Escalation; !d.Due.After(alone.Due.Time) || alone.Due != StampOf(now.Add(time.Minute)) {
		t.Errorf("alone at %s, with a replica at %s", alone.Due, d.Due)
	}
	if d := stateAfter(0, v, l, obs, false).Escalation; d.Remedy != RemedyWait || d.RepointTo != "db2" {
		t.Errorf("the policy is never: %+v", d)
	}
}

// readOnlyFormerPrimary returns the view of db1, a read-only former primary. db2 is the primary, and db3 replicates
// from it.
func readOnlyFormerPrimary() (View, ClusterRecord, Observation) {
	v, l, obs := formerPrimaryReturned()
	obs.ReadOnly, obs.SuperReadOnly, obs.Executed = true, true, "uuid-db1:1-100"
	change(v, "db1", func(n *NodeView) { n.Writable = false })
	return v, l, obs
}

// stateAfter returns the state of a server that has shown the same observation for a while.
func stateAfter(lasted time.Duration, v View, l ClusterRecord, obs Observation, follows bool) State {
	in := Inputs{Current: obs, View: v, Cluster: l, Limits: Limits{MaxReportAge: fresh, AutoRepoint: follows, RepointAfter: time.Minute}}
	_, m := Assess(Memory{}, in, now.Add(-lasted))
	s, _ := Assess(m, in, now)
	return s
}
