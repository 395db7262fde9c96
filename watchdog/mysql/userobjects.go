package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// UserObjects lists the accounts, schemas, tables and other SQL objects that users have created on this server,
// including tables in the system schemas. It omits what a freshly initialised server has, and the accounts at localhost
// that are named in ignoredUsers.
//
// It does not detect rows in system tables, such as time zones and foreign servers, or routines in the sys schema.
func (s *Server) UserObjects(ctx context.Context, ignoredUsers []string) ([]Object, error) {
	objects, err := s.Objects(ctx)
	if err != nil {
		return nil, err
	}

	return inSessionWithCurrentGrants(ctx, s, func(ss *session) ([]Object, error) {
		hostname, err := ss.queryScalar(ctx, "read hostname", "SELECT @@GLOBAL.hostname AS answer")
		if err != nil {
			return nil, err
		}
		userObjects := slices.DeleteFunc(objects, func(object Object) bool {
			if object.Kind != "account" {
				return false
			}
			user, host := object.Schema, object.Name
			isIgnored := host == "localhost" && user != "" && slices.Contains(ignoredUsers, user)
			return isIgnored || ss.version.isBuiltInAccount(user, host, hostname)
		})

		tables, err := ss.userTablesInSystemSchemas(ctx)
		return append(userObjects, tables...), err
	})
}

// userTablesInSystemSchemas lists the tables that users have created in the mysql and sys schemas. Those are all tables
// that resilver does not know as system tables. A system table that a later server version adds is therefore listed
// too. The flag --provision then refuses to make that server a new replica, because it seems to contain user data.
func (ss *session) userTablesInSystemSchemas(ctx context.Context) ([]Object, error) {
	const what = "list tables in the system schemas"
	rows, err := ss.queryWithin(ctx, slowTimeout, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, COALESCE(ENGINE, '') AS engine FROM information_schema.TABLES
		WHERE TABLE_SCHEMA IN ('mysql', 'sys') AND TABLE_TYPE NOT IN ('VIEW', 'SYSTEM VIEW') ORDER BY 1, 2`)
	if err != nil {
		return nil, err
	}
	if len(rows) < len(strings.Fields(commonTables)) {
		return nil, fmt.Errorf("%s: only %d are visible", what, len(rows))
	}

	systemTables := strings.Fields(commonTables + ss.version.syntax().extraSystemTables)
	var userTables []Object
	for _, r := range rows {
		table := Object{Kind: "table", Schema: r.text("db"), Name: r.text("name"), Engine: r.text("engine")}
		if !slices.Contains(systemTables, table.Schema+"."+table.Name) {
			userTables = append(userTables, table)
		}
	}
	return userTables, rows.err()
}

// commonTables lists the system tables that both engines have. A system table that only an untested version has is
// mistaken for a user's.
const commonTables = `sys.sys_config mysql.columns_priv mysql.db mysql.func mysql.general_log
	mysql.help_category mysql.help_keyword mysql.help_relation mysql.help_topic
	mysql.innodb_index_stats mysql.innodb_table_stats mysql.plugin mysql.procs_priv mysql.proxies_priv
	mysql.servers mysql.slow_log mysql.tables_priv mysql.time_zone mysql.time_zone_leap_second
	mysql.time_zone_name mysql.time_zone_transition mysql.time_zone_transition_type `

// isBuiltInAccount recognises the accounts that are created by --initialize, Debian's package and Percona's telemetry.
func (mySQL) isBuiltInAccount(user, host, _ string) bool {
	return host == "localhost" && slices.Contains([]string{"root", "mysql.sys", "mysql.session", "mysql.infoschema", "debian-sys-maint", "percona.telemetry"}, user)
}

// isBuiltInAccount reports whether an account was created by MariaDB's installation. mariadb-install-db creates root,
// the server's internal accounts, the role PUBLIC and, by default, anonymous accounts. root and the anonymous accounts
// count only at this machine's own host names. Older Debian packages add a maintenance account.
func (mariaDB) isBuiltInAccount(user, host, hostname string) bool {
	isLocalHost := slices.Contains([]string{"localhost", "127.0.0.1", "::1", strings.ToLower(hostname)}, strings.ToLower(host))
	switch user {
	case "root", "":
		return isLocalHost
	case "mariadb.sys", "mysql", maintenanceUser:
		return host == "localhost"
	case "PUBLIC":
		return host == ""
	}
	return false
}
