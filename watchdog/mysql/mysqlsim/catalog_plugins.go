package mysqlsim

import (
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// pluginViews list what is loaded into the server, or is installed in its data.
var pluginViews = map[string]catalogView{
	"information_schema.plugins": {columns: "PLUGIN_NAME PLUGIN_STATUS PLUGIN_TYPE PLUGIN_LIBRARY", rows: activePluginRows},
	"mysql.plugin":               {columns: "name dl", rows: installedPluginRows},

	"mysql.func":      {columns: "name ret dl type"},
	"mysql.servers":   {columns: "Server_name Host"},
	"mysql.component": {only: MySQL, columns: "component_id component_urn"},
	"mysql.replication_asynchronous_connection_failover": {only: MySQL, columns: "Channel_name Host Port"},
}

func activePluginRows(ss *session) [][]sqleval.Value {
	s := ss.server
	rows := [][]sqleval.Value{
		{"binlog", "ACTIVE", "STORAGE ENGINE", nil},
		{"InnoDB", "ACTIVE", "STORAGE ENGINE", nil},
		{pick(s.engine, "caching_sha2_password", "mysql_native_password"), "ACTIVE", "AUTHENTICATION", nil},
		{pick(s.engine, "sha256_password", "unix_socket"), "ACTIVE", "AUTHENTICATION", nil},
	}

	for _, name := range slices.Sorted(maps.Keys(s.plugins)) {
		kind := "AUTHENTICATION"
		switch {
		case name == "clone":
			kind = "CLONE"
		case strings.HasPrefix(name, "rpl_"):
			kind = "REPLICATION"
		}
		rows = append(rows, []sqleval.Value{name, "ACTIVE", kind, s.plugins[name]})
	}
	return rows
}

func installedPluginRows(ss *session) (rows [][]sqleval.Value) {
	installed := ss.server.data.installed
	for _, name := range slices.Sorted(maps.Keys(installed)) {
		rows = append(rows, []sqleval.Value{name, installed[name]})
	}
	return rows
}
