package state

import (
	"testing"
	"time"
)

func TestArbiterRefutesTheOnlyReplicasReportOfABlockedPort(t *testing.T) {
	for name, c := range map[string]struct {
		replicaCannotConnectTo, arbiterConnectsTo string
		arbiterAlive, blocked                     bool
	}{
		"neither can connect":            {"db1", "", true, true},
		"the arbiter can connect":        {"db1", "db1", true, false},
		"the replica can connect":        {"", "", true, false},
		"the arbiter could, and is down": {"db1", "db1", false, true},
	} {
		view := View{Self: "db1", Nodes: map[string]NodeView{
			"db1": {Report: Report{Node: "db1"}, Alive: true, HasReport: true},
			"db2": {Report: Report{Node: "db2", CannotConnectTo: c.replicaCannotConnectTo}, Alive: true, HasReport: true},
			"arb": {Report: ArbiterReport(c.arbiterConnectsTo, time.Now()), Alive: c.arbiterAlive, HasReport: true},
		}}.SeparateArbiters()

		if got := view.SQLPortCondition(time.Minute); (got.ID == SQLPortUnreachable) != c.blocked {
			t.Errorf("%s: got %q", name, got.ID)
		}
	}
}
