package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// UserObjects lists what users have made on this server: all that was made by SQL
// but what an initialised server has, and accounts of these names at localhost.
// Tables that the server's own schemas have beyond its own are among it.
// Not noticed are rows in its own tables, as time zones and foreign servers, and routines in schema sys.
func (s *Server) UserObjects(ctx context.Context, accounts []string) ([]Object, error) {
	all, err := s.Objects(ctx)
	if err != nil {
		return nil, err
	}
	return inSession(ctx, s, func(ss *session) ([]Object, error) {
		host, err := ss.queryScalar(ctx, "read hostname", "SELECT @@GLOBAL.hostname AS answer")
		if err != nil {
			return nil, err
		}
		out := slices.DeleteFunc(all, func(o Object) bool {
			return o.Kind == "account" && (ss.version.isBuiltInAccount(o.Schema, o.Name, host) || o.Name == "localhost" && o.Schema != "" && slices.Contains(accounts, o.Schema))
		})
		tables, err := ss.userTablesInSystemSchemas(ctx)
		return append(out, tables...), err
	})
}

// userTablesInSystemSchemas are the tables in the server's own schemas that are not its own.
// Its own are known by a list: one that a later version brings counts as a user's, and refuses --provision.
func (ss *session) userTablesInSystemSchemas(ctx context.Context) ([]Object, error) {
	const what = "list tables in the system schemas"
	rows, err := ss.queryWithin(ctx, slowTimeout, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, COALESCE(ENGINE, '') AS engine FROM information_schema.TABLES
		WHERE TABLE_SCHEMA IN ('mysql', 'sys') AND TABLE_TYPE NOT IN ('VIEW', 'SYSTEM VIEW') ORDER BY 1, 2`)
	if err != nil {
		return nil, err
	}
	own := strings.Fields(commonTables + ss.version.syntax().extraSystemTables)
	if len(rows) < len(strings.Fields(commonTables)) {
		return nil, fmt.Errorf("%s: only %d are visible", what, len(rows))
	}
	var out []Object
	for _, r := range rows {
		o := Object{"table", r.text("db"), r.text("name"), r.text("engine")}
		if !slices.Contains(own, o.Schema+"."+o.Name) {
			out = append(out, o)
		}
	}
	return out, rows.err()
}

// commonTables are those of both engines. A table of a version that was not
// looked at is taken for a user's.
const commonTables = `sys.sys_config mysql.columns_priv mysql.db mysql.func mysql.general_log
	mysql.help_category mysql.help_keyword mysql.help_relation mysql.help_topic
	mysql.innodb_index_stats mysql.innodb_table_stats mysql.plugin mysql.procs_priv mysql.proxies_priv
	mysql.servers mysql.slow_log mysql.tables_priv mysql.time_zone mysql.time_zone_leap_second
	mysql.time_zone_name mysql.time_zone_transition mysql.time_zone_transition_type `

// isBuiltInAccount accounts of MySQL are those of --initialize, and those that Debian's package
// and Percona's telemetry make.
func (mySQL) isBuiltInAccount(user, host, _ string) bool {
	return host == "localhost" && slices.Contains([]string{"root", "mysql.sys", "mysql.session", "mysql.infoschema", "debian-sys-maint", "percona.telemetry"}, user)
}

// isBuiltInAccount accounts of MariaDB are those that mariadb-install-db makes: root's
// and, unless told otherwise, the anonymous ones, under the names of this machine;
// its own; and the role PUBLIC. Older Debian packages add their maintenance account.
func (mariaDB) isBuiltInAccount(user, host, hostname string) bool {
	here := slices.Contains([]string{"localhost", "127.0.0.1", "::1", strings.ToLower(hostname)}, strings.ToLower(host))
	switch user {
	case "root", "":
		return here
	case "mariadb.sys", "mysql", maintenanceUser:
		return host == "localhost"
	case "PUBLIC":
		return host == ""
	}
	return false
}
