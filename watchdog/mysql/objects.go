package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Object is something that was created with SQL: a schema, table, view, sequence, routine, trigger, event or account.
type Object struct {
	Kind   string // the keyword of SHOW CREATE in lower case, or "account"
	Schema string // for an account, its user name
	Name   string // empty for a schema; for an account, its host
	Engine string // only for a table
}

// Key identifies a table, account or other SQL object by its kind and name, without its storage engine, as in "table
// shop.orders".
func (o Object) Key() string {
	switch {
	case o.Kind == "account":
		return o.Kind + " " + o.Schema + "@" + o.Name
	case o.Name == "":
		return o.Kind + " " + o.Schema
	}
	return o.Kind + " " + o.Schema + "." + o.Name
}

func (o Object) String() string {
	if o.Engine == "" {
		return o.Key()
	}
	return o.Key() + " (" + o.Engine + ")"
}

// Objects lists all accounts and user schemas, and the tables, views, sequences, routines, triggers and events in those
// schemas. It fails if the sidecar's account lacks the privileges to see all of them. It takes long on a server with
// many tables. It omits the directories that MariaDB shows as schemas but that a rebuild leaves in place.
func (s *Server) Objects(ctx context.Context) ([]Object, error) {
	const what = "list objects"
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) ([]Object, error) {
		if err := ss.requireListingPrivileges(ctx, what); err != nil {
			return nil, err
		}

		query := "SELECT kind, db, name, engine FROM (" + commonObjects + ss.version.syntax().extraObjects +
			") AS o WHERE kind = 'account' OR db NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1, 2, 3"
		objects := []Object{}
		err := ss.queryEach(ctx, slowTimeout, what, query, func(r *row) {
			objects = append(objects, Object{
				Kind:   r.text("kind"),
				Schema: r.text("db"),
				Name:   r.text("name"),
				Engine: r.text("engine"),
			})
		})
		if err != nil {
			return nil, err
		}
		return ss.withoutForeignDirs(ctx, objects)
	})
}

// commonObjects lists the objects that both engines show in the same way.
const commonObjects = `SELECT 'schema' AS kind, SCHEMA_NAME AS db, '' AS name, '' AS engine FROM information_schema.SCHEMATA
	UNION ALL SELECT CASE TABLE_TYPE WHEN 'VIEW' THEN 'view' WHEN 'SEQUENCE' THEN 'sequence' ELSE 'table' END, TABLE_SCHEMA, TABLE_NAME, COALESCE(ENGINE, '')
		FROM information_schema.TABLES WHERE TABLE_TYPE NOT IN ('SYSTEM VIEW', 'TEMPORARY')
	UNION ALL SELECT 'trigger', TRIGGER_SCHEMA, TRIGGER_NAME, '' FROM information_schema.TRIGGERS `

// ObjectDefinition returns an SQL script that recreates a table, account or other SQL object. For an account the script
// includes the password hash, so it must not be logged.
func (s *Server) ObjectDefinition(ctx context.Context, object Object) (string, error) {
	const setMode = "SET NAMES utf8mb4, sql_mode = "
	return inSession(ctx, s, func(ss *session) (string, error) {
		if object.Kind == "account" {
			script, err := ss.accountScript(ctx, object)
			return setMode + "'';\n" + script, err
		}

		name := quote.Identifier(object.Schema)
		if object.Name != "" {
			name += "." + quote.Identifier(object.Name)
		}
		r, err := ss.queryRow(ctx, "show "+object.Key(), "SHOW CREATE "+strings.ToUpper(object.Kind)+" "+name)
		if err != nil {
			return "", err
		}

		for _, column := range createStatementColumns {
			if create, ok := r.cells[column]; ok && create.Valid {
				// The meaning of a stored program depends on the sql_mode in which it was created.
				mode := quote.Literal(r.cells["sql_mode"].String)
				return setMode + mode + ";\n" + definitionScript(ss.version.flavor, object, create.String), nil
			}
		}
		return "", fmt.Errorf("show %s: %w", object.Key(), ErrDenied)
	})
}

// createStatementColumns are the columns in which the forms of SHOW CREATE return their statement.
var createStatementColumns = []string{
	"Create Database", "Create Table", "Create View", "Create Procedure", "Create Function",
	"SQL Original Statement", "Create Event", "Create Package", "Create Package Body",
}

// definitionScript converts the statement from SHOW CREATE to text that the mysql client can safely run from a file. If
// that is not possible, it returns the statement as a comment, for the operator to run manually.
func definitionScript(flavor string, object Object, create string) string {
	switch object.Kind {
	case "table", "sequence": // SHOW CREATE omits their schema
		prefix := "CREATE " + strings.ToUpper(object.Kind) + " "
		if rest, ok := strings.CutPrefix(create, prefix+quote.Identifier(object.Name)); ok {
			create = prefix + quote.Identifier(object.Schema) + "." + quote.Identifier(object.Name) + rest
		}
		return quote.Statement(create)
	case "schema", "view":
		return quote.Statement(create)
	}

	// All other kinds are stored programs.
	use := "USE " + quote.Identifier(object.Schema)
	if program, isSafe := quote.StoredProgram(create); isSafe && object.Schema == quote.Line(object.Schema) {
		// The empty comment bypasses the client's own USE command, which parses names differently.
		return "/**/ " + use + ";\n" + program
	}
	if flavor == flavorMariaDB { // MySQL cannot create a stored program in a prepared statement
		return quote.Prepared(use) + quote.Prepared(create)
	}

	script := quote.Comment("run this manually in schema " + object.Schema + ": the mysql client could interpret parts of it as client commands")
	for line := range strings.Lines(create) {
		script += quote.Comment(strings.TrimRight(line, "\r\n"))
	}
	return script
}

// InCreationOrder returns accounts, schemas, tables and other SQL objects in an order in which they can be created.
func InCreationOrder(objects []Object) []Object {
	order := []string{"account", "schema", "sequence", "table", "function", "procedure", "view"}
	rank := func(o Object) int {
		if i := slices.Index(order, o.Kind); i >= 0 {
			return i
		}
		return len(order)
	}
	return slices.SortedStableFunc(slices.Values(objects), func(a, b Object) int { return rank(a) - rank(b) })
}

// accountScript returns the statements that create an account with its password hash and privileges.
func (ss *session) accountScript(ctx context.Context, account Object) (string, error) {
	what := "show " + account.Key()
	if ss.version.flavor == flavorMySQL { // a password hash may contain any bytes
		if err := ss.exec(ctx, changeTimeout, what, "SET SESSION print_identified_with_as_hex = ON"); err != nil {
			return "", err
		}
	}

	name := quote.Literal(account.Schema) + "@" + quote.Literal(account.Name)
	script := ""
	for _, query := range []string{"SHOW CREATE USER " + name, "SHOW GRANTS FOR " + name} {
		rows, err := ss.query(ctx, what, query)
		if err != nil {
			return "", err
		}
		for _, r := range rows {
			for _, cell := range r.cells {
				script += quote.Statement(cell.String)
			}
		}
	}
	return script, nil
}
