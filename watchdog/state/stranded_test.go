package state

import "testing"

// TestStrandedReplicaIsRepointed: db1 was the primary before db2. db3 still points at db1, and its
// server is down until db1 has rejoined.
func TestStrandedReplicaIsRepointed(t *testing.T) {
	var (
		memory  Memory
		follows = true
	)
	// probe assesses db3. An empty sourceOfDB1 means that db1 has not rejoined.
	probe := func(up bool, sourceOfDB3, sourceOfDB1 string) State {
		v, group, _ := formerPrimaryReturned()
		v.Self = "db3"
		change(v, "db1", func(n *NodeView) { n.Writable = false })
		if sourceOfDB1 != "" {
			attachTo(v, "db1", sourceOfDB1)
		}
		attachTo(v, "db3", sourceOfDB3)

		var own Observation
		if up {
			running := ThreadStatus{Running: ThreadRunning}
			source := SourceStatus{UUID: "uuid-" + sourceOfDB3, AutoPosition: true, Receiver: running, Applier: running}
			own = Observation{Reachable: true, ReadOnly: true, Flavor: "mysql", ServerUUID: "uuid-db3", Sources: []SourceStatus{source}}
		}

		var s State
		s, memory = Assess(memory, Inputs{Current: own, View: v, Cluster: group, Limits: Limits{MaxReportAge: fresh, AutoRepoint: follows}}, now)
		return s
	}

	probe(false, "db1", "")
	if s := probe(true, "db1", "db2"); s.Escalation.Remedy != RemedyRepoint || s.Escalation.RepointTo != "db2" {
		t.Errorf("db3 stays below db1: %+v", s)
	}

	probe(true, "db2", "db2")
	if s := probe(true, "db1", "db2"); s.Escalation.RepointTo != "" {
		t.Errorf("a chain that an operator sets up afterwards is not left alone: %+v", s)
	}

	follows = false
	probe(false, "db1", "")
	if s := probe(true, "db1", "db2"); s.Escalation.RepointTo != "" {
		t.Errorf("a chain is reported although the operator manages the sources: %+v", s)
	}
}
