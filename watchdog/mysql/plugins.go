package mysql

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Listing the plugins needs a temporary table on disk, for which MySQL gives the session a temporary tablespace. If the
// disk is full when that session ends, the tablespace's file can stay empty. The next session that gets the file then
// retries its read forever: it cannot be killed, blocks the global read lock, and floods the error log. This was seen on
// 9.7.4. So the list is read only if it may have changed, and the session that reads it is not kept in the pool.

// pluginChangeTime is how long INSTALL PLUGIN or UNINSTALL PLUGIN may take. The server counts them when they begin.
const pluginChangeTime = time.Minute

// plugin is an active plugin of the server.
type plugin struct {
	name    string
	kind    string // PLUGIN_TYPE
	library string // empty if the plugin is built in
}

// pluginVersion changes whenever the list of plugins may change.
type pluginVersion struct {
	run     state.Run
	changes int // the number of INSTALL PLUGIN and UNINSTALL PLUGIN statements
}

func (v pluginVersion) equal(other pluginVersion) bool {
	return v.run.Same(other.run) && v.changes == other.changes
}

// pluginList is the result of listing the plugins.
type pluginList struct {
	active    []plugin
	version   pluginVersion
	firstSeen time.Time // when the server first reported that version
	final     bool      // no change was in progress, so the list is valid for as long as the version
}

// LoadedPlugins returns the active plugins that come from a library, each as NAME=LIBRARY, the form of plugin_load_add.
func (s *Server) LoadedPlugins(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) (loaded []string, _ error) {
		plugins, err := ss.activePlugins(ctx)
		for _, p := range plugins {
			if p.library != "" {
				loaded = append(loaded, p.name+"="+p.library)
			}
		}
		return loaded, err
	})
}

func hasPlugin(plugins []plugin, name string) bool {
	return slices.ContainsFunc(plugins, func(p plugin) bool { return p.name == name })
}

// activePlugins returns the active plugins, sorted by name. The caller must not modify the result.
func (ss *session) activePlugins(ctx context.Context) ([]plugin, error) {
	version, err := ss.readPluginVersion(ctx)
	if err != nil {
		return nil, err
	}

	list := pluginList{version: version, firstSeen: time.Now()}
	if last := ss.server.plugins.Load(); last != nil && last.version.equal(version) {
		if last.final {
			return last.active, nil
		}
		list.firstSeen = last.firstSeen
	}
	list.final = version.changes == 0 || time.Since(list.firstSeen) >= pluginChangeTime

	if list.active, err = ss.readPlugins(ctx); err != nil {
		return nil, err
	}
	ss.server.plugins.Store(&list)
	return list.active, nil
}

func (ss *session) readPluginVersion(ctx context.Context) (pluginVersion, error) {
	rows, err := ss.query(ctx, "check for changed plugins",
		"SHOW GLOBAL STATUS WHERE Variable_name IN ('Uptime', 'Com_install_plugin', 'Com_uninstall_plugin')")
	if err != nil {
		return pluginVersion{}, err
	}

	version := pluginVersion{run: state.Run{RunID: ss.runID}}
	for _, r := range rows {
		if r.text("Variable_name") == "Uptime" {
			version.run.ServerStart = state.StampOf(time.Now().Add(-r.uptime("Value")))
		} else {
			version.changes += r.int("Value")
		}
	}
	return version, rows.err()
}

func (ss *session) readPlugins(ctx context.Context) ([]plugin, error) {
	ss.hasTempTablespace = true
	rows, err := ss.query(ctx, "read plugins", `SELECT PLUGIN_NAME AS name, PLUGIN_TYPE AS kind, COALESCE(PLUGIN_LIBRARY, '') AS file
		FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'ACTIVE' ORDER BY PLUGIN_NAME`)
	if err != nil {
		return nil, err
	}

	var plugins []plugin
	for _, r := range rows {
		plugins = append(plugins, plugin{name: r.text("name"), kind: r.text("kind"), library: r.text("file")})
	}
	return plugins, rows.err()
}
