//go:build proof

package e2e

import (
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// What a proof does in one way on MySQL and in another on MariaDB.

// doorsOf is a query for how far a server is closed, replicaDoors what a
// replica of the lab answers, primaryDoors what a primary does.
var (
	doorsOf = map[string]string{
		lab.MySQL:   "SELECT CONCAT(@@read_only, @@super_read_only, @@offline_mode)",
		lab.MariaDB: "SELECT @@read_only",
	}
	replicaDoors = map[string]string{lab.MySQL: "110", lab.MariaDB: "1"}
	primaryDoors = map[string]string{lab.MySQL: "000", lab.MariaDB: "0"}
)

func doors(t *testing.T, n *lab.Node, want map[string]string) {
	t.Helper()
	seen, err := n.Value(t.Context(), doorsOf[n.Engine()])
	must(t, err)
	if seen != want[n.Engine()] {
		t.Errorf("%s: %s: %s, want %s", n.Name, doorsOf[n.Engine()], seen, want[n.Engine()])
	}
}

// vital is a file without which a server does not boot.
var vital = map[string]string{lab.MySQL: "mysql.ibd", lab.MariaDB: "aria_log_control"}

// ownGTID begins what the errant guard calls a transaction of this server.
func ownGTID(id identity) string {
	if id.uuid != "" {
		return id.uuid + ":1"
	}
	return "0-" + id.serverID + "-"
}
