package gossip

import (
	"testing"

	"resilver/watchdog/sys/testport"
)

// The TCP and UDP checks pass for a running member. Both fail for a closed port and for a member of another cluster.
func TestCheckPortsSucceedsOnlyWithinTheCluster(t *testing.T) {
	a, b := startNode(t, testOptions("db1")), startNode(t, testOptions("db2"))
	for _, name := range []string{"db2", ""} {
		for _, way := range a.CheckPorts(t.Context(), name, gossipAddress(b)) {
			if way.Err != "" || way.Address != gossipAddress(b) {
				t.Errorf("to %q: %+v", name, way)
			}
		}
	}
	for _, way := range a.CheckPorts(t.Context(), "db3", testport.Address(t)) {
		if way.Err == "" || way.Connected {
			t.Errorf("to nobody: %+v", way)
		}
	}
	o := testOptions("db4")
	o.Cluster = "stock"
	for _, way := range a.CheckPorts(t.Context(), "db4", gossipAddress(startNode(t, o))) {
		if way.Err == "" || way.Connected != (way.Net == "tcp") {
			t.Errorf("to another cluster: %+v", way)
		}
	}
	b.Stop()
	if ways := b.CheckPorts(t.Context(), "db1", gossipAddress(a)); len(ways) != 2 || ways[0].Err == "" || ways[1].Err == "" {
		t.Errorf("of one that ended: %+v", ways)
	}
}
