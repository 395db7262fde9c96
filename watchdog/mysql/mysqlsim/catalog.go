package mysqlsim

import (
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// The schema is fixed: there is no DDL on tables.
const userSchema = "shop"

var userTables = []string{"ignored", "t"}

// catalogView is a table that describes the data or the accounts.
type catalogView struct {
	only    Engine                              // "" if both engines have it
	columns string                              // separated by spaces; a subset of the real ones
	rows    func(ss *session) [][]sqleval.Value // nil if it is always empty
}

// catalogTable returns a user table or a catalog view.
func (ss *session) catalogTable(schema, name string) (sqleval.Result, error) {
	if schema == "" {
		schema = ss.schema
	}
	if schema == userSchema {
		if err := ss.checkUserTable("SELECT", schema, name); err != nil {
			return sqleval.Result{}, err
		}
		return sqleval.Result{Columns: rowColumns, Rows: ss.tableValues(name)}, nil
	}

	for _, views := range []map[string]catalogView{schemaViews, innodbViews, accountViews, pluginViews} {
		view, found := views[schema+"."+name]
		if !found || view.only != "" && view.only != ss.server.engine {
			continue
		}

		result := newTable(view.columns)
		if view.rows != nil {
			result.Rows = view.rows(ss)
		}
		return result, nil
	}

	if schema == "mysql" && slices.Contains(strings.Fields(unusedSystemTables), name) {
		return newTable("unused"), nil
	}
	return sqleval.Result{}, unknown("the table %s.%s", schema, name)
}

func (ss *session) tableValues(table string) (values [][]sqleval.Value) {
	for _, row := range ss.rows(table) {
		values = append(values, rowValues(row))
	}
	return values
}

// checkUserTable returns an error unless a user table exists, and the session has a privilege on it.
func (ss *session) checkUserTable(privilege, schema, table string) error {
	switch {
	case schema == "":
		return sqlError(1046, "No database selected")
	case schema != userSchema && slices.Contains(schemaNames, schema):
		return unknown("%s on %s.%s", privilege, schema, table)
	case schema != userSchema || !slices.Contains(userTables, table):
		return errNoSuchTable(schema, table)
	}
	return ss.requireOnTable(privilege, schema, table)
}

func errNoSuchTable(schema, name string) error {
	return sqlError(1146, "Table '%s.%s' doesn't exist", schema, name)
}

// catalogShow answers a SHOW statement about the data or the accounts.
func (ss *session) catalogShow(p *parser) (reply, error) {
	switch {
	case p.accept("GRANTS"):
		return ss.showGrants(p)
	case p.accept("CREATE", "USER"):
		return ss.showCreateUser(p)
	case p.accept("CREATE", "TABLE"):
		return ss.showCreateTable(p)
	case p.accept("CREATE", "DATABASE|SCHEMA"):
		return ss.showCreateSchema(p)
	case p.accept("DATABASES|SCHEMAS"):
		return ss.showSchemas(p)
	}
	return reply{}, p.unexpected()
}

func singleRow(columns []string, values ...sqleval.Value) reply {
	return reply{Result: sqleval.Result{Columns: columns, Rows: [][]sqleval.Value{values}}}
}
