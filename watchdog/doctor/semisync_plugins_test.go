package doctor

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestOldSemiSyncPlugins(t *testing.T) {
	// server returns what a node reports: only the variables that doctor asks for.
	server := func(version string, sides ...string) map[string]string {
		settings := map[string]string{"version": version}
		for _, side := range sides {
			if name := "rpl_semi_sync_" + side + "_enabled"; slices.Contains(SettingNames(), name) {
				settings[name] = "OFF"
			}
		}
		return settings
	}
	oldPlugins := server("8.4.2", "master", "slave")
	newPlugins := server("8.4.2", "source", "replica")
	mariaDB := server("10.11.18-MariaDB-log", "master", "slave")

	for name, c := range map[string]struct {
		db1, db2 map[string]string
		managed  bool
		nodes    string // in the warning; empty: there is none
	}{
		"old plugins":             {db1: oldPlugins, db2: oldPlugins, nodes: "db1 and db2"},
		"managed semi-sync":       {db1: oldPlugins, db2: oldPlugins, managed: true, nodes: "db1 and db2"},
		"only on the primary":     {db1: oldPlugins, db2: newPlugins, nodes: "db1"},
		"only the replica plugin": {db1: newPlugins, db2: server("8.0.43-34", "source", "slave"), nodes: "db2"},
		"replica upgraded":        {db1: oldPlugins, db2: server("9.7.4", "source", "replica"), nodes: "db1"},
		"new plugins":             {db1: newPlugins, db2: newPlugins},
		"no plugins":              {db1: server("8.4.2"), db2: server("8.4.2")},
		"MariaDB":                 {db1: mariaDB, db2: mariaDB},
		"MariaDB, managed":        {db1: mariaDB, db2: mariaDB, managed: true},
		"unknown version":         {db1: server("", "master", "slave"), db2: mariaDB},
	} {
		t.Run(name, func(t *testing.T) {
			facts := Facts{Node: "db2", Settings: c.db2, Peers: []Peer{{Node: "db1", Alive: true, Response: &model.PeerCheck{Settings: c.db1}}}}
			if c.managed {
				facts.SemiSync.Mode = state.SemiSyncStrict
			}

			found := slices.DeleteFunc(Evaluate(facts), func(f admin.Finding) bool { return f.ID != "semi-sync-plugins" })
			if c.nodes == "" {
				if len(found) > 0 {
					t.Errorf("unexpected finding: %+v", found)
				}
				return
			}

			if len(found) != 1 || found[0].Verdict != admin.Warn || !strings.Contains(found[0].Text, "loaded on "+c.nodes+".") {
				t.Fatalf("want one warning about %s: %+v", c.nodes, found)
			}
			if strings.Contains(found[0].Hint, "policy.semi_sync=manual") != c.managed {
				t.Errorf("managed is %t, but the fix is %q", c.managed, found[0].Hint)
			}
		})
	}
}
