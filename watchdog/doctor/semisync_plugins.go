package doctor

import (
	"maps"
	"slices"
	"strings"
)

// oldPluginVariables exist on MySQL only while semisync_master.so or semisync_slave.so is loaded. MariaDB has them
// built in, and keeps them.
var oldPluginVariables = []string{"rpl_semi_sync_master_enabled", "rpl_semi_sync_slave_enabled"}

// checkOldSemiSyncPlugins warns about servers that have loaded semisync_master.so or semisync_slave.so. MySQL
// deprecated these plugins in 8.0.26 and no longer ships them in 9.5. Every node is checked, even one on which
// semi-sync is off, because a rolling upgrade can make any node the primary.
func (f *Findings) checkOldSemiSyncPlugins(facts Facts, settings map[string]map[string]string) {
	var nodes []string
	for _, node := range slices.Sorted(maps.Keys(settings)) {
		if hasOldSemiSyncPlugin(settings[node]) {
			nodes = append(nodes, node)
		}
	}
	if len(nodes) == 0 {
		return
	}

	fix := "before you upgrade to 9.x, replace them with semisync_source.so and semisync_replica.so: first on the replicas, " +
		"then run `resilver switch`, then on the former primary"
	if facts.SemiSync.Wanted() {
		fix += "; run `resilver config set policy.semi_sync=manual` first, and restore the mode afterwards"
	}

	f.Warn("semi-sync-plugins",
		"the old semi-sync plugins (semisync_master.so, semisync_slave.so) are loaded on "+joinNames(nodes)+". MySQL 9.5 and later lack them. "+
			"Replicas upgraded to those versions do not acknowledge the commits of a primary that uses them, so all commits block",
		fix+"; see \"Replace the old MySQL plugins\" in docs/semi-sync-manual.md")
}

// hasOldSemiSyncPlugin reports whether a MySQL server has loaded the deprecated plugin semisync_master.so or
// semisync_slave.so. settings holds the server's variables. It is always false for MariaDB, which has semi-sync built
// in.
func hasOldSemiSyncPlugin(settings map[string]string) bool {
	version := settings["version"]
	if version == "" || strings.Contains(version, "MariaDB") {
		return false
	}
	return slices.ContainsFunc(oldPluginVariables, func(name string) bool { return settings[name] != "" })
}
