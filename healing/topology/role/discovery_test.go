package role

import (
	"net"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testport"
)

// TestPrimaryThatRefusesConnectionsCountsAsAlive covers a server that rejects the host or has too many connections.
// Only a server that does not listen counts as dead.
func TestPrimaryThatRefusesConnectionsCountsAsAlive(t *testing.T) {
	for _, refusal := range []string{"\xff\x6a\x04Host is not allowed to connect", "\xff\x10\x04Too many connections"} {
		l, err := net.Listen("tcp", testport.Address(t))
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				_, _ = conn.Write(append([]byte{byte(len(refusal)), 0, 0, 0}, refusal...))
				_ = conn.Close()
			}
		}()
		var discovery Discovery
		if !discovery.responds(l.Addr().String()) {
			t.Errorf("a live server counts as dead: %q", refusal)
		}
		_ = l.Close()
		if !discovery.responds(l.Addr().String()) {
			t.Error("the server was probed again at once")
		}
		discovery = Discovery{}
		if discovery.responds(l.Addr().String()) {
			t.Error("a dead server counts as alive")
		}
	}
}

// db1's sidecar is down, and someone has made db2 writable. Only a node that can reach db1 may conclude that it is dead.
func TestArbiterLeavesAnExternalPromotionToADataNode(t *testing.T) {
	closedPort := testport.Address(t)

	view := func() state.View {
		return state.View{Primary: &state.PrimaryRecord{Node: "db1", ServerUUID: "db1"}, Nodes: map[string]state.NodeView{
			"db1": {HasReport: true, Report: state.Report{Node: "db1", ServerUUID: "db1", SQLAddress: closedPort}},
			"db2": {HasReport: true, Alive: true, Report: state.Report{Node: "db2", ServerUUID: "db2", Reachable: true, Writable: true, Promoted: true}},
		}}
	}
	members := []string{"db1", "db2"}

	onDataNode := Discovery{View: view, MaxReportAge: time.Minute}
	if next := onDataNode.NextPrimary(members); next == nil || next.Node != "db2" {
		t.Errorf("a data node records %+v", next)
	}

	handedOver := false
	onArbiter := Discovery{View: view, MaxReportAge: time.Minute, HandOver: func() { handedOver = true }}
	if next := onArbiter.NextPrimary(members); next != nil || !handedOver {
		t.Errorf("an arbiter records %+v; handed over: %t", next, handedOver)
	}
}
