package mysql

import (
	"context"
	"errors"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// BinlogFilters are binlog_do_db and binlog_ignore_db. They change only when mysqld restarts.
type BinlogFilters struct {
	Do     []string
	Ignore []string
}

// BinlogFilters reads binlog_do_db and binlog_ignore_db. The query takes the binary log's mutex, so callers should
// cache the result.
func (s *Server) BinlogFilters(ctx context.Context) (BinlogFilters, error) {
	return inSession(ctx, s, func(ss *session) (BinlogFilters, error) { return ss.binlogFilters(ctx) })
}

// binlogFilters reads binlog_do_db and binlog_ignore_db from the binary log status.
func (ss *session) binlogFilters(ctx context.Context) (BinlogFilters, error) {
	var filters BinlogFilters
	rows, err := ss.queryBinlog(ctx, "read the binary log filters", ss.version.binlogStatusQuery())
	for _, r := range rows { // none without a binary log
		filters.Do = splitSchemaList(r.text("Binlog_Do_DB"))
		filters.Ignore = splitSchemaList(r.text("Binlog_Ignore_DB"))
	}
	return filters, errors.Join(err, rows.err())
}

// datalessSchemas hold nothing that an application could lose. The mysql schema does: its accounts.
var datalessSchemas = []string{"information_schema", "performance_schema", "sys"}

// describeUnlogged returns a text for the operator that names the schemas whose changes the filters keep out of the
// binary log. The text is empty if there are none. The argument lists the server's existing schemas. With
// binlog_do_db=a, the text has the form "all but a; currently b", so that it also covers schemas that are created
// later.
func (f BinlogFilters) describeUnlogged(existing []string) string {
	candidates := f.Ignore
	if len(f.Do) > 0 { // the server then disregards binlog_ignore_db
		candidates = existing
	}
	unlogged := model.AbbreviateList(slices.DeleteFunc(slices.Clone(candidates), func(schema string) bool {
		return slices.Contains(datalessSchemas, schema) || slices.Contains(f.Do, schema)
	}))
	if len(f.Do) == 0 {
		return unlogged
	}

	rule := "all but " + model.AbbreviateList(f.Do)
	if unlogged == "" {
		return rule
	}
	return rule + "; currently " + unlogged
}

// bypassingRoutines lists MariaDB's routines that can write despite read_only. A routine has the privileges of its
// definer and of PUBLIC, and those of granted roles only if the definer is a role itself. READS SQL DATA is not
// enforced, so it excuses none. MySQL's super_read_only stops every routine.
const bypassingRoutines = `WITH RECURSIVE definers AS (
		SELECT User, Host FROM mysql.global_priv p WHERE ` + bypassesReadOnly + `
		UNION SELECT m.User, m.Host FROM definers d JOIN mysql.roles_mapping m ON d.Host = '' AND m.Role = d.User AND m.Host = '')
	SELECT CONCAT(r.db, '.', r.name) AS name FROM mysql.proc r
	JOIN definers d ON BINARY CONCAT(d.User, '@', d.Host) IN (BINARY r.definer, BINARY CONCAT(r.definer, '@'), 'PUBLIC@')
	WHERE r.security_type = 'DEFINER' AND r.db NOT IN ('mysql', 'sys')`

// FindUnprotectedWrites lists where writes on this server can bypass semi-sync or read_only. Semi-sync does not cover
// the schemas that the given filters keep out of the binary log. On MariaDB, some stored routines can also write
// despite read_only.
func (s *Server) FindUnprotectedWrites(ctx context.Context, filters BinlogFilters) (state.Exceptions, error) {
	return inSession(ctx, s, func(ss *session) (state.Exceptions, error) {
		var schemas, routines []string
		var err error
		if len(filters.Do) > 0 {
			schemas, err = ss.listSchemas(ctx)
		}
		if err == nil && ss.version.flavor == flavorMariaDB {
			routines, err = ss.queryOneLineNames(ctx, "list routines that bypass read_only", bypassingRoutines)
		}

		return state.Exceptions{Unlogged: filters.describeUnlogged(schemas), Routines: model.AbbreviateList(routines)}, err
	})
}

// listSchemas returns the names of the server's schemas, for use in messages. It leaves out names with the prefix
// #mysql50#, which the server gives to directories whose names are not validly encoded schema names.
func (ss *session) listSchemas(ctx context.Context) ([]string, error) {
	return ss.queryOneLineNames(ctx, "list schemas",
		"SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA WHERE SCHEMA_NAME NOT LIKE '#mysql50#%'")
}

// queryOneLineNames runs a query, and returns the column "name" of each row. Each name is reduced to a single line, so
// that it can be shown in a message.
func (ss *session) queryOneLineNames(ctx context.Context, what, query string) ([]string, error) {
	var names []string
	rows, err := ss.query(ctx, what, query)
	for _, r := range rows {
		names = append(names, state.OneLine(r.text("name")))
	}
	return names, errors.Join(err, rows.err())
}
