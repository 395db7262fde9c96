package watchdog

import "testing"

// returned is db1, the primary until a statement opened db2, which db3 follows by now. It
// was started again, and accepts writes.
func returned() (View, LeaseState, Observation) {
	v := cluster()
	change(v, "db2", func(n *NodeView) {
		n.Channels, n.SourceUUID, n.SourceAddress, n.Writable, n.Promoted = 0, "", "", true, true
	})
	change(v, "db3", func(n *NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", v.Nodes["db2"].SQLAddress })
	v.Self, v.Primary = "db1", &PrimaryRecord{Node: "db2", Server: "uuid-db2"}
	return v, LeaseState{Quorum: true, Primary: v.Primary, Former: []string{"uuid-db0", "uuid-db1"}},
		Observation{Reachable: true, Flavor: "mysql", ServerUUID: "uuid-db1"}
}

// TestOnlyAFormerPrimaryIsClosed tries to have the wrong server closed.
func TestOnlyAFormerPrimaryIsClosed(t *testing.T) {
	fresh := broken().Policy.Fresh
	v, l, obs := returned()
	if got := closesFor(v, l, obs, Memory{}); got != "db2" {
		t.Fatalf("the case that all others are made of: %q", got)
	}
	if obs.Sources = []SourceStatus{{UUID: "uuid-db2"}}; closesFor(v, l, obs, Memory{}) != "db2" {
		t.Error("one that follows the primary already, and was started again, stays open")
	}
	v, l, obs = returned()
	change(v, "db3", func(n *NodeView) { n.SourceUUID = "uuid-db1" })
	if l.Primary.By = "ann"; closesFor(v, l, obs, Memory{}) != "db2" {
		t.Error("the replicas still follow it, an operator has named the other one, and it stays open")
	}
	for name, happens := range map[string]func(*NodeView){
		"nobody follows the other yet": func(n *NodeView) { n.SourceUUID = "uuid-db1" },
		"its only replica is off":      func(n *NodeView) { n.Alive = false },
		"its only replica was stopped": func(n *NodeView) { n.Halted = true },
	} {
		v, l, obs := returned()
		if change(v, "db3", happens); closesFor(v, l, obs, Memory{}) != "db2" {
			t.Errorf("%s: it stays open", name)
		}
	}
	v, l, obs = returned()
	if obs.Opened = true; closesFor(v, l, obs, Memory{promotion: promotion{beside: true}}) != "db2" {
		t.Error("a statement had opened it before another took its place, and it stays open")
	}
	for name, but := range map[string]func(v View, l *LeaseState, obs *Observation){
		"the recorded primary itself": func(v View, l *LeaseState, _ *Observation) {
			l.Primary = &PrimaryRecord{Node: "db1", Server: "uuid-db1"}
		},
		"the recorded server under another node's name": func(v View, l *LeaseState, _ *Observation) { l.Primary.Server = "uuid-db1" },
		"the recorded node, with a server of another id": func(v View, l *LeaseState, obs *Observation) {
			l.Primary = &PrimaryRecord{Node: "db1", Server: "uuid-other"}
		},
		"a node that is being promoted": func(_ View, _ *LeaseState, obs *Observation) { obs.Opened = true },
		"no leader":                     func(_ View, l *LeaseState, _ *Observation) { l.Quorum = false },
		"no record":                     func(_ View, l *LeaseState, _ *Observation) { l.Primary = nil },
		"a record of a node that is unknown": func(_ View, l *LeaseState, _ *Observation) {
			l.Primary = &PrimaryRecord{Node: "db9", Server: "uuid-db9"}
		},
		"a record without a server": func(_ View, l *LeaseState, _ *Observation) { l.Primary.Server = "" },
		"a dead primary":            func(v View, _ *LeaseState, _ *Observation) { change(v, "db2", func(n *NodeView) { n.Alive = false }) },
		"an old report of it":       func(v View, _ *LeaseState, _ *Observation) { change(v, "db2", func(n *NodeView) { n.Age = fresh * 2 }) },
		"its mysqld is dead": func(v View, _ *LeaseState, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Reachable = false })
		},
		"a read-only primary": func(v View, _ *LeaseState, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Writable = false })
		},
		"another server there": func(v View, _ *LeaseState, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.ServerUUID = "uuid-new" })
		},
		"a server of no known id there": func(v View, _ *LeaseState, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.ServerUUID = "" })
		},
		"a primary that replicates": func(v View, _ *LeaseState, _ *Observation) {
			change(v, "db2", func(n *NodeView) { n.Channels, n.SourceUUID = 1, "uuid-db3" })
		},
		"a server that never was the primary":                func(_ View, l *LeaseState, _ *Observation) { l.Former = []string{"uuid-db0"} },
		"a server without an id":                             func(_ View, l *LeaseState, obs *Observation) { obs.ServerUUID, l.Former = "", []string{""} },
		"a replica of another server that can be written to": func(_ View, _ *LeaseState, obs *Observation) { obs.Sources = []SourceStatus{{UUID: "uuid-db3"}} },
		"one that is closed":                                 func(_ View, _ *LeaseState, obs *Observation) { obs.ReadOnly = true },
		"one that does not answer":                           func(_ View, _ *LeaseState, obs *Observation) { obs.Reachable = false },
		"a member of a group":                                func(_ View, _ *LeaseState, obs *Observation) { obs.GroupMember = true },
	} {
		v, l, obs := returned()
		but(v, &l, &obs)
		if got := closesFor(v, l, obs, Memory{}); got != "" {
			t.Errorf("%s: it would be closed for %s", name, got)
		}
	}
}

// closesFor names the primary beside which a server is to be closed, empty where it is not.
func closesFor(v View, l LeaseState, obs Observation, m Memory) string {
	s, _ := Assess(m, Looks{Own: obs, View: v, Group: l.Group(v.Self), Limits: Limits{Fresh: broken().Policy.Fresh}}, now)
	return s.Find(Closes).Node
}
