package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Object is something that was made by SQL: a schema, table, view, sequence,
// routine, trigger, event or account.
type Object struct {
	Kind   string // as SHOW CREATE calls it, in lower case; account
	Schema string // of an account, its user
	Name   string // empty for a schema; of an account, its host
	Engine string // of a table
}

// Key names it, whatever it is made of: "table shop.orders".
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

// Objects lists all that was made by SQL in user schemas, and all accounts.
// An account that would not be shown everything is refused. It takes long where
// there are many tables.
func (s *Server) Objects(ctx context.Context) ([]Object, error) {
	const what = "list objects"
	return inSession(ctx, s, func(ss *session) ([]Object, error) {
		if err := ss.requireListingPrivileges(ctx, what); err != nil {
			return nil, err
		}
		out := []Object{}
		err := ss.queryEach(ctx, slowTimeout, what, "SELECT kind, db, name, engine FROM ("+commonObjects+ss.version.syntax().extraObjects+
			") AS o WHERE kind = 'account' OR db NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1, 2, 3",
			func(r *row) {
				out = append(out, Object{r.text("kind"), r.text("db"), r.text("name"), r.text("engine")})
			})
		if err != nil {
			return nil, err
		}
		return out, nil
	})
}

// commonObjects are listed alike by both engines.
const commonObjects = `SELECT 'schema' AS kind, SCHEMA_NAME AS db, '' AS name, '' AS engine FROM information_schema.SCHEMATA
	UNION ALL SELECT CASE TABLE_TYPE WHEN 'VIEW' THEN 'view' WHEN 'SEQUENCE' THEN 'sequence' ELSE 'table' END, TABLE_SCHEMA, TABLE_NAME, COALESCE(ENGINE, '')
		FROM information_schema.TABLES WHERE TABLE_TYPE NOT IN ('SYSTEM VIEW', 'TEMPORARY')
	UNION ALL SELECT 'trigger', TRIGGER_SCHEMA, TRIGGER_NAME, '' FROM information_schema.TRIGGERS `

// Definition is how an object was made, as a part of an SQL file that makes it again; of an
// account with the hash of its password: it is nothing for a log.
func (s *Server) Definition(ctx context.Context, o Object) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		const begin = "SET NAMES utf8mb4, sql_mode = "
		if o.Kind == "account" {
			text, err := ss.accountScript(ctx, o)
			return begin + "'';\n" + text, err
		}
		name := quote.Identifier(o.Schema)
		if o.Name != "" {
			name += "." + quote.Identifier(o.Name)
		}
		r, err := ss.queryRow(ctx, "show "+o.Key(), "SHOW CREATE "+strings.ToUpper(o.Kind)+" "+name)
		if err != nil {
			return "", err
		}
		for _, column := range []string{"Create Database", "Create Table", "Create View", "Create Procedure", "Create Function",
			"SQL Original Statement", "Create Event", "Create Package", "Create Package Body"} {
			if cell, ok := r.cells[column]; ok && cell.Valid {
				// A program means something else in another mode.
				return begin + quote.Literal(r.cells["sql_mode"].String) + ";\n" + definitionScript(ss.version.flavor, o, cell.String), nil
			}
		}
		return "", fmt.Errorf("show %s: %w", o.Key(), ErrDenied)
	})
}

// definitionScript writes what SHOW CREATE says of an object.
func definitionScript(flavor string, o Object, text string) string {
	switch o.Kind {
	case "table", "sequence": // named without their schema
		made := "CREATE " + strings.ToUpper(o.Kind) + " "
		if rest, ok := strings.CutPrefix(text, made+quote.Identifier(o.Name)); ok {
			text = made + quote.Identifier(o.Schema) + "." + quote.Identifier(o.Name) + rest
		}
		return quote.Statement(text)
	case "schema", "view":
		return quote.Statement(text)
	}
	use := "USE " + quote.Identifier(o.Schema)
	if program, plain := quote.Program(text); plain && o.Schema == quote.Line(o.Schema) {
		return "/**/ " + use + ";\n" + program // clients have a USE of their own, which reads names otherwise
	}
	if flavor == flavorMariaDB { // MySQL prepares no program
		return quote.Prepared(use) + quote.Prepared(text)
	}
	out := quote.Comment("run this manually in schema " + o.Schema + ": the mysql client could interpret parts of it as client commands")
	for line := range strings.Lines(text) {
		out += quote.Comment(strings.TrimRight(line, "\r\n"))
	}
	return out
}

// InCreationOrder are objects in an order in which they can be made.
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

func (ss *session) accountScript(ctx context.Context, o Object) (string, error) {
	who := quote.Literal(o.Schema) + "@" + quote.Literal(o.Name)
	out := ""
	if ss.version.flavor == flavorMySQL { // hashes may be of any bytes
		if err := ss.exec(ctx, changeTimeout, "show "+o.Key(), "SET SESSION print_identified_with_as_hex = ON"); err != nil {
			return "", err
		}
	}
	for _, text := range []string{"SHOW CREATE USER " + who, "SHOW GRANTS FOR " + who} {
		rows, err := ss.query(ctx, "show "+o.Key(), text)
		if err != nil {
			return "", err
		}
		for _, r := range rows {
			for _, cell := range r.cells {
				out += quote.Statement(cell.String)
			}
		}
	}
	return out, nil
}
