package admin

import (
	"fmt"
	"strings"
	"testing"

	"resilver/watchdog/state"
)

func TestUpgradeNamesTheNextStep(t *testing.T) {
	const older, newer = "10.11.18-MariaDB", "11.8.9-MariaDB"
	for name, c := range map[string]struct {
		versions      [3]string
		primary       string
		skipped       bool   // on db2
		next, wayBack string // how they begin; no next step means no upgrade
	}{
		"one series":         {versions: [3]string{older, "10.11.19-MariaDB", older}, primary: "db1"},
		"an unknown version": {versions: [3]string{newer, "", newer}, primary: "db1"},
		"no known version":   {primary: "db1"},
		"one replica": {
			versions: [3]string{older, newer, older}, primary: "db1",
			next: "upgrade mysqld on db3 to MariaDB 11.8, but not yet on the primary db1", wayBack: "on db2, install MariaDB 10.11",
		},
		"all replicas": {
			versions: [3]string{older, newer, newer}, primary: "db1",
			next: "run `resilver switch --override series`", wayBack: "on db2, then on db3, install",
		},
		"without mariadb-upgrade": {
			versions: [3]string{older, newer, newer}, primary: "db1", skipped: true,
			next: "run `mariadb-upgrade --force` on db2; then run `resilver switch", wayBack: "on db2",
		},
		"the primary": {
			versions: [3]string{older, newer, older}, primary: "db2",
			next: "upgrade mysqld on db1, then on db3 to MariaDB 11.8 now", wayBack: "none except a restore",
		},
		"no primary": {versions: [3]string{older, newer, older}, next: "upgrade no other node"},
	} {
		view := state.View{Nodes: map[string]state.NodeView{}}
		for i, version := range c.versions {
			var n state.NodeView
			n.Node, n.Flavor, n.Version = fmt.Sprint("db", i+1), "mariadb", version
			if c.skipped && n.Node == "db2" {
				n.Conditions = []state.Condition{{ID: state.UpgradeSkipped}}
			}
			view.Nodes[n.Node] = n
		}
		var record *state.PrimaryRecord
		if c.primary != "" {
			record = &state.PrimaryRecord{Node: c.primary}
		}

		got := UpgradeOf(view, record)
		if (got == nil) != (c.next == "") || got != nil && (!strings.HasPrefix(got.Next, c.next) || !strings.HasPrefix(got.WayBack, c.wayBack)) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
