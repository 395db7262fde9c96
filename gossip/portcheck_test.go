package gossip

import (
	"testing"

	"resilver/watchdog/sys/testport"
)

// TestReach: both ways to a sidecar that answers, and none to where nobody does
// or to another cluster.
func TestReach(t *testing.T) {
	a, b := start(t, options("db1")), start(t, options("db2"))
	for _, name := range []string{"db2", ""} {
		for _, way := range a.CheckPorts(t.Context(), name, addressIn(b)) {
			if way.Err != "" || way.Address != addressIn(b) {
				t.Errorf("to %q: %+v", name, way)
			}
		}
	}
	for _, way := range a.CheckPorts(t.Context(), "db3", testport.Address(t)) {
		if way.Err == "" || way.Connected {
			t.Errorf("to nobody: %+v", way)
		}
	}
	o := options("db4")
	o.Cluster = "stock"
	for _, way := range a.CheckPorts(t.Context(), "db4", addressIn(start(t, o))) {
		if way.Err == "" || way.Connected != (way.Net == "tcp") {
			t.Errorf("to another cluster: %+v", way)
		}
	}
	b.Stop()
	if ways := b.CheckPorts(t.Context(), "db1", addressIn(a)); len(ways) != 2 || ways[0].Err == "" || ways[1].Err == "" {
		t.Errorf("of one that ended: %+v", ways)
	}
}
