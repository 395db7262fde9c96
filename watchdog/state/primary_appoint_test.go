package state

import (
	"strings"
	"testing"
	"time"
)

func TestAppointable(t *testing.T) {
	for want, change := range map[string]func(n *NodeView){
		"":                                  func(*NodeView) {},
		"`systemctl start resilver` on db2": func(n *NodeView) { n.Age = time.Hour },
		"start it first":                    func(n *NodeView) { n.Reachable = false },
		"STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only=OFF": func(n *NodeView) { n.Channels, n.Writable, n.SourceAddress = 1, false, "db1:3306" },
		"first run on db2: SET GLOBAL read_only=OFF":                func(n *NodeView) { n.Writable = false },
	} {
		n := NodeView{Alive: true, HasReport: true, Report: Report{Node: "db2", ServerUUID: "u2", Reachable: true, Writable: true}}
		change(&n)
		err := CheckAcceptable(View{Nodes: map[string]NodeView{"db2": n}}, "db2", time.Second)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	left := NodeView{Alive: true, HasReport: true, Report: Report{Node: "db2", ServerUUID: "u2", Reachable: true, Writable: true, Channels: 1, BothStopped: true}}
	if err := CheckAcceptable(View{Nodes: map[string]NodeView{"db2": left}}, "db2", time.Second); err != nil {
		t.Errorf("with a source left over: %v", err)
	}
}

func TestAcceptNeverAdvisesASecondWriter(t *testing.T) {
	for _, channels := range []int{0, 1} {
		view := View{Nodes: map[string]NodeView{
			"db1": {Alive: true, HasReport: true, Report: Report{Node: "db1", ServerUUID: "u1", Reachable: true, Writable: true}},
			"db2": {Alive: true, HasReport: true, Report: Report{Node: "db2", ServerUUID: "u2", Reachable: true, Channels: channels}},
		}}
		err := CheckAcceptable(view, "db2", time.Second)
		if err == nil || strings.Contains(err.Error(), "read_only=OFF") || !strings.Contains(err.Error(), "`resilver switch db2`") {
			t.Errorf("with %d sources: %v", channels, err)
		}
	}
}
