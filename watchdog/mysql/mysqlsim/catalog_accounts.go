package mysqlsim

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// accountViews are the grant tables. There are no roles or proxies, and no password expires. Privileges below *.* appear
// only in SHOW GRANTS.
var accountViews = map[string]catalogView{
	"mysql.user": {
		columns: `Host User Select_priv References_priv Super_priv Repl_slave_priv ssl_type plugin authentication_string
			password_expired password_last_changed password_lifetime account_locked`,
		rows: userRows,
	},
	"mysql.global_priv":   {only: MariaDB, columns: "Host User Priv", rows: globalPrivRows},
	"mysql.global_grants": {only: MySQL, columns: "USER HOST PRIV WITH_GRANT_OPTION", rows: globalGrantRows},

	"mysql.db":               {columns: "Host Db User"},
	"mysql.tables_priv":      {columns: "Host Db User"},
	"mysql.columns_priv":     {columns: "Host Db User"},
	"mysql.procs_priv":       {columns: "Host Db User"},
	"mysql.proxies_priv":     {columns: "Host User Proxied_host Proxied_user"},
	"mysql.roles_mapping":    {only: MariaDB, columns: "Host User Role"},
	"mysql.role_edges":       {only: MySQL, columns: "FROM_HOST FROM_USER TO_HOST TO_USER"},
	"mysql.default_roles":    {only: MySQL, columns: "HOST USER"},
	"mysql.password_history": {only: MySQL, columns: "Host User"},
}

const (
	globalScope = "*.*"
	grantOption = "GRANT OPTION"
)

func userRows(ss *session) (rows [][]sqleval.Value) {
	for _, a := range ss.server.data.accounts {
		flag := func(privilege string) sqleval.Value { return yesNo(a.has(privilege), "Y", "N") }
		rows = append(rows, []sqleval.Value{
			a.host, a.user, flag("SELECT"), flag("REFERENCES"), flag("SUPER"), flag("REPLICATION SLAVE"), "", a.plugin, a.authentication,
			"N", nil, nil, yesNo(a.locked, "Y", "N"),
		})
	}
	return rows
}

// accessBits are the positions of MariaDB's privileges in the access member of mysql.global_priv.
var accessBits = map[string]uint{
	"SELECT": 0, "INSERT": 1, "UPDATE": 2, "DELETE": 3, "RELOAD": 6, "SHUTDOWN": 7, "PROCESS": 8, grantOption: 10,
	"REFERENCES": 11, "SUPER": 15, "REPLICATION SLAVE": 19, "REPLICATION CLIENT": 20, "BINLOG MONITOR": 20, "CREATE USER": 25,
	"EVENT": 26, "TRIGGER": 27, "SET USER": 30, "CONNECTION ADMIN": 32, "READ_ONLY ADMIN": 33, "REPLICATION SLAVE ADMIN": 34,
	"REPLICATION MASTER ADMIN": 35, "BINLOG ADMIN": 36, "BINLOG REPLAY": 37, "SLAVE MONITOR": 38,
}

func globalPrivRows(ss *session) (rows [][]sqleval.Value) {
	const format = `{"access":%d,"version_id":101118,"plugin":%q,"authentication_string":%q,"account_locked":%t}`
	for _, a := range ss.server.data.accounts {
		var access uint64
		for privilege, bit := range accessBits {
			if a.has(privilege) {
				access |= 1 << bit
			}
		}
		rows = append(rows, []sqleval.Value{a.host, a.user, fmt.Sprintf(format, access, a.plugin, a.authentication, a.locked)})
	}
	return rows
}

// isDynamic reports whether a privilege is one of MySQL's dynamic ones. No static one has an underscore.
func isDynamic(privilege string) bool { return strings.Contains(privilege, "_") }

func globalGrantRows(ss *session) (rows [][]sqleval.Value) {
	for _, a := range ss.server.data.accounts {
		privileges := a.grants[globalScope]
		if a.has() {
			privileges = []string{"BACKUP_ADMIN", "CLONE_ADMIN", "CONNECTION_ADMIN"} // those that queries look for
		}
		for _, privilege := range privileges {
			if isDynamic(privilege) {
				rows = append(rows, []sqleval.Value{a.user, a.host, privilege, yesNo(a.has(grantOption), "Y", "N")})
			}
		}
	}
	return rows
}

// requireOnTable returns an error unless the session has a privilege on a table.
func (ss *session) requireOnTable(privilege, schema, table string) error {
	for _, scope := range []string{globalScope, schema + ".*", schema + "." + table} {
		if held := ss.account.grants[scope]; slices.Contains(held, privilege) || slices.Contains(held, allPrivileges) {
			return nil
		}
	}
	return sqlError(1142, "%s command denied to user '%s'@'%s' for table '%s'", privilege, ss.user, ss.host(), table)
}

func (a account) quotedName() string { return fmt.Sprintf("`%s`@`%s`", a.user, a.host) }

// showGrants reads the stored account, which may have changed since the session logged in.
func (ss *session) showGrants(p *parser) (reply, error) {
	user, host := ss.account.user, ss.account.host
	if p.accept("FOR") && !p.accept("CURRENT_USER") {
		user, host = p.accountName()
	}
	i := indexOfAccount(ss.server.data.accounts, user, host)
	if i < 0 {
		return reply{}, sqlError(1141, "There is no such grant defined for user '%s' on host '%s'", user, host)
	}

	result := sqleval.Result{Columns: []string{"Grants for " + user + "@" + host}}
	for _, statement := range ss.server.data.accounts[i].grantStatements(ss.server.engine) {
		result.Rows = append(result.Rows, []sqleval.Value{statement})
	}
	return reply{Result: result}, p.end()
}

func (a account) grantStatements(engine Engine) (statements []string) {
	add := func(privileges []string, separator, scope, object string) {
		list := strings.Join(privileges, separator)
		if list == "" {
			list = "USAGE"
		}
		statement := "GRANT " + list + " ON " + object + " TO " + a.quotedName()
		if slices.Contains(a.grants[scope], grantOption) {
			statement += " WITH " + grantOption
		}
		statements = append(statements, statement)
	}

	var static, dynamic []string
	for _, privilege := range a.privilegesOn(globalScope) {
		if engine == MySQL && isDynamic(privilege) {
			dynamic = append(dynamic, privilege)
		} else {
			static = append(static, privilege)
		}
	}
	add(static, ", ", globalScope, globalScope)
	if dynamic != nil {
		add(dynamic, ",", globalScope, globalScope)
	}

	for _, scope := range slices.Sorted(maps.Keys(a.grants)) {
		if privileges := a.privilegesOn(scope); scope != globalScope && len(privileges) > 0 {
			object := "`" + strings.Replace(scope, ".", "`.`", 1) + "`"
			add(privileges, ", ", scope, strings.Replace(object, "`*`", "*", 1))
		}
	}
	return statements
}

// privilegesOn returns the sorted privileges of one scope, without the grant option.
func (a account) privilegesOn(scope string) []string {
	privileges := slices.Sorted(slices.Values(a.grants[scope]))
	return slices.DeleteFunc(privileges, func(privilege string) bool { return privilege == grantOption })
}

func (ss *session) showCreateUser(p *parser) (reply, error) {
	user, host := p.accountName()
	i := indexOfAccount(ss.server.data.accounts, user, host)
	if i < 0 {
		number := pick[uint16](ss.server.engine, 1396, 1133)
		return reply{}, sqlError(number, "Operation SHOW CREATE USER failed for '%s'@'%s'", user, host)
	}

	a := ss.server.data.accounts[i]
	create := fmt.Sprintf("CREATE USER %s IDENTIFIED WITH %s AS '%s'", a.quotedName(), a.plugin, a.authentication)
	if a.locked {
		create += " ACCOUNT LOCK"
	}
	return singleRow([]string{"CREATE USER for " + user + "@" + host}, create), p.end()
}
