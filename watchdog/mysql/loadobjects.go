package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// The kinds of objects that [Server.LoadObjects] knows besides routines, whose kind is their type, such as "procedure".
const (
	KindTable   = "table"
	KindView    = "view"
	KindAccount = "account"
)

// LoadedObject is the result of trying one object of a server.
type LoadedObject struct {
	Kind string
	Name string // SCHEMA.NAME, or USER@HOST
	// Failure is why the server cannot use the object. Skipped is why that was not tried.
	Failure, Skipped string
}

// LoadOptions says how thoroughly [Server.LoadObjects] tries tables.
type LoadOptions struct {
	// ReadRows reads every row. Otherwise tables are only opened.
	ReadRows bool
	// Incomplete are tables whose files the data may lack.
	Incomplete []model.TableName
}

// remoteEngines keep their rows outside the datadir, on other servers or in files that a copy does not own.
var remoteEngines = []string{"FEDERATED", "SPIDER", "CONNECT", "S3", "SPHINX"}

// alreadyExistsErrnos are the errors for a routine, trigger or event that exists. They come after its text was parsed.
var alreadyExistsErrnos = []uint16{1304, 1359, 1537}

const listObjectsSQL = `SELECT * FROM (
	SELECT IF(TABLE_TYPE = 'VIEW', 'VIEW', 'TABLE') AS kind, TABLE_SCHEMA AS db, TABLE_NAME AS name, ENGINE AS engine FROM information_schema.TABLES
	UNION ALL SELECT ROUTINE_TYPE, ROUTINE_SCHEMA, ROUTINE_NAME, '' FROM information_schema.ROUTINES
	UNION ALL SELECT 'TRIGGER', TRIGGER_SCHEMA, TRIGGER_NAME, '' FROM information_schema.TRIGGERS
	UNION ALL SELECT 'EVENT', EVENT_SCHEMA, EVENT_NAME, '' FROM information_schema.EVENTS
) AS objects WHERE db NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY kind, db, name`

// LoadObjects has a temporary mysqld try each table, view, routine, trigger, event and account of the users. A server
// parses stored code only when that is first used, so neither an upgrade nor a table check finds all that it breaks.
// No stored code is run.
func (s *Server) LoadObjects(ctx context.Context, opts LoadOptions) ([]LoadedObject, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	defer ss.disconnect() // its schema and sql_mode change
	if err := ss.requireSandbox(ctx); err != nil {
		return nil, wrapError("load the objects", err)
	}

	objects, err := ss.loadAccounts(ctx)
	if err != nil {
		return nil, err
	}
	listed, err := ss.queryWithin(ctx, 0, "list the objects", listObjectsSQL)
	if err != nil {
		return nil, err
	}

	for _, r := range listed {
		name := model.TableName{Schema: r.text("db"), Table: r.text("name")}
		object := LoadedObject{Kind: strings.ToLower(r.text("kind")), Name: name.Schema + "." + name.Table}
		switch engine := r.cells["engine"].String; {
		case slices.Contains(remoteEngines, strings.ToUpper(engine)):
			object.Skipped = "its engine " + engine + " keeps the rows elsewhere"
		case object.Kind == KindTable && slices.Contains(opts.Incomplete, name):
			object.Skipped = "the backup lacks its rows"
		default:
			if object.Failure, err = ss.loadObject(ctx, object.Kind, name, opts.ReadRows); err != nil {
				return nil, fmt.Errorf("%s %s: %w", object.Kind, object.Name, err)
			}
		}
		objects = append(objects, object)
	}
	return objects, listed.err()
}

// loadObject returns the server's error for an object that it cannot use. Any other error says nothing about the object.
func (ss *session) loadObject(ctx context.Context, kind string, name model.TableName, readRows bool) (failure string, err error) {
	quoted := quote.Identifier(name.Schema) + "." + quote.Identifier(name.Table)
	switch kind {
	case KindTable, KindView:
		err = ss.exec(ctx, 0, "open it", "PREPARE `loaded` FROM ?", "SELECT * FROM "+quoted)
		if err == nil && kind == KindTable && readRows {
			return ss.readAllRows(ctx, quoted)
		}
	default:
		err = ss.parseStoredCode(ctx, kind, name.Schema, quoted)
	}

	if serverErr, ok := errors.AsType[*mysql.MySQLError](err); ok && !IsInterrupted(err) {
		return fmt.Sprintf("error %d: %s", serverErr.Number, serverErr.Message), nil
	}
	return "", err
}

// readAllRows reads every column of every row, and returns the server's error if that fails.
func (ss *session) readAllRows(ctx context.Context, table string) (failure string, _ error) {
	rows, err := ss.queryWithin(ctx, 0, "read its rows", "CHECKSUM TABLE "+table+" EXTENDED")
	if err != nil || len(rows) == 1 && !rows[0].isNull("Checksum") {
		return "", err
	}
	warnings, err := ss.query(ctx, "read its error", "SHOW WARNINGS")
	if err != nil || len(warnings) == 0 {
		return "its rows cannot be read", err
	}
	return "error " + warnings[0].text("Code") + ": " + warnings[0].text("Message"), nil
}

// parseStoredCode has the server parse a routine, trigger or event, by asking it to create that once more.
func (ss *session) parseStoredCode(ctx context.Context, kind, schema, quoted string) error {
	if err := ss.exec(ctx, 0, "select its schema", "USE "+quote.Identifier(schema)); err != nil {
		return err
	}
	r, err := ss.queryRow(ctx, "read its definition", "SHOW CREATE "+kind+" "+quoted)
	if err != nil {
		return err
	}
	var definition string
	for column, cell := range r.cells {
		if strings.HasPrefix(column, "Create ") || column == "SQL Original Statement" {
			definition = cell.String
		}
	}

	if err := ss.exec(ctx, 0, "set its sql_mode", "SET SESSION sql_mode = ?", r.text("sql_mode")); err != nil {
		return err
	}
	if err = ss.exec(ctx, 0, "parse it", definition); slices.Contains(alreadyExistsErrnos, errno(err)) {
		err = nil
	}
	return errors.Join(err, ss.exec(ctx, 0, "reset sql_mode", "SET SESSION sql_mode = ''"))
}

// loadAccounts returns the accounts. One fails if the server lacks its authentication plugin.
func (ss *session) loadAccounts(ctx context.Context) (accounts []LoadedObject, _ error) {
	plugins, err := ss.activePlugins(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := ss.query(ctx, "list the accounts", "SELECT User AS user, Host AS host, plugin FROM mysql.user WHERE plugin <> '' ORDER BY User, Host")
	for _, r := range rows {
		account := LoadedObject{Kind: KindAccount, Name: r.text("user") + "@" + r.text("host")}
		// MariaDB stores the name as CREATE USER has spelled it.
		if !slices.ContainsFunc(plugins, func(p plugin) bool { return strings.EqualFold(p.name, r.text("plugin")) }) {
			account.Failure = "its authentication plugin " + r.text("plugin") + " is not loaded"
		}
		accounts = append(accounts, account)
	}
	return accounts, errors.Join(err, rows.err())
}

// ActivePluginNames returns the names of the active plugins, whether they are built in or not.
func (s *Server) ActivePluginNames(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) (names []string, _ error) {
		plugins, err := ss.activePlugins(ctx)
		for _, p := range plugins {
			names = append(names, p.name)
		}
		return names, err
	})
}
