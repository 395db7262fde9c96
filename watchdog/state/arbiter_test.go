package state

import (
	"testing"
	"time"
)

func TestOnlyReplicaNeedsTheArbiterToConfirmABlockedPort(t *testing.T) {
	reporting := func(node, cannotConnectTo string, arbiter, alive bool) NodeView {
		return NodeView{Report: Report{Node: node, CannotConnectTo: cannotConnectTo, Arbiter: arbiter}, Alive: alive, HasReport: true}
	}
	for name, c := range map[string]struct {
		replicaSays, arbiterSays string
		arbiterAlive, blocked    bool
	}{
		"both cannot connect":     {"db1", "db1", true, true},
		"the arbiter can connect": {"db1", "", true, false},
		"the replica can connect": {"", "db1", true, false},
		"the arbiter is down":     {"db1", "", false, true},
	} {
		view := View{Self: "db1", Nodes: map[string]NodeView{
			"db1": reporting("db1", "", false, true),
			"db2": reporting("db2", c.replicaSays, false, true),
			"arb": reporting("arb", c.arbiterSays, true, c.arbiterAlive),
		}}.SeparateArbiters()

		if got := view.SQLPortCondition(time.Minute); (got.ID == SQLPortUnreachable) != c.blocked {
			t.Errorf("%s: got %q", name, got.ID)
		}
	}
}
