//go:build proof

package e2e

import (
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// This file has what the tests do differently on MySQL and MariaDB.

// accessSettingsQuery reads the read-only and offline settings. The other two are its results on a replica and on a
// primary.
var (
	accessSettingsQuery = map[string]string{
		lab.MySQL:   "SELECT CONCAT(@@read_only, @@super_read_only, @@offline_mode)",
		lab.MariaDB: "SELECT @@read_only",
	}
	replicaAccessSettings = map[string]string{lab.MySQL: "110", lab.MariaDB: "1"}
	primaryAccessSettings = map[string]string{lab.MySQL: "000", lab.MariaDB: "0"}
)

func requireAccessSettings(t *testing.T, n *lab.Node, want map[string]string) {
	t.Helper()
	seen, err := n.QueryValue(t.Context(), accessSettingsQuery[n.Engine()])
	must(t, err)
	if seen != want[n.Engine()] {
		t.Errorf("%s: %s: %s, want %s", n.Name, accessSettingsQuery[n.Engine()], seen, want[n.Engine()])
	}
}

// fileNeededToStart names a file without which the engine cannot start.
var fileNeededToStart = map[string]string{lab.MySQL: "mysql.ibd", lab.MariaDB: "aria_log_control"}

// ownGTIDPrefix returns how the errant guard's message begins a GTID of this server.
func ownGTIDPrefix(id identity) string {
	if id.uuid != "" {
		return id.uuid + ":1"
	}
	return "0-" + id.serverID + "-"
}
