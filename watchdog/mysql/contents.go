package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// Contents is what of a server's data and set-up matters to a copy of it.
type Contents struct {
	Encrypted           []string // encrypted tablespaces, at most ten, and encrypting log settings
	ExternalTablespaces []string `json:"Scattered"` // see Server.ExternalTablespaces
	// Engines are the tables that a copy of this flavour brings over empty or
	// not at all, as db.table (engine), at most ten: on MySQL those of any
	// engine but InnoDB, on MariaDB those of engines that mariadb-backup passes
	// over.
	Engines []string
}

// Contents reads the contents. Needs PROCESS and REFERENCES on *.*: without
// the latter information_schema would hide the tables.
func (s *Server) Contents(ctx context.Context) (Contents, error) {
	return inSession(ctx, s, func(ss *session) (c Contents, err error) {
		if err := ss.requirePrivilege(ctx, "REFERENCES"); err != nil {
			return c, fmt.Errorf("list tables: %w", err)
		}
		w := ss.version.syntax()
		if c.Encrypted, err = ss.queryNames(ctx, "list encrypted tablespaces", w.listEncrypted); err != nil {
			return c, err
		}
		if c.Engines, err = ss.queryNames(ctx, "list tables of other engines",
			"SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME, ' (', ENGINE, ')') AS name FROM information_schema.TABLES WHERE "+w.notClonedCondition+
				" AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1 LIMIT 10"); err != nil {
			return c, err
		}
		c.ExternalTablespaces, err = ss.externalTablespaces(ctx)
		return c, err
	})
}

// MemoryTables lists the user tables of engine MEMORY, which are empty after a restart;
// never nil. Needs REFERENCES on *.*, as Contents does.
func (s *Server) MemoryTables(ctx context.Context) ([]model.TableName, error) {
	const what = "list tables of engine MEMORY"
	return inSession(ctx, s, func(ss *session) ([]model.TableName, error) {
		if err := ss.requirePrivilege(ctx, "REFERENCES"); err != nil {
			return nil, fmt.Errorf("%s: %w", what, err)
		}
		rows, err := ss.queryWithin(ctx, slowLimit, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
			WHERE ENGINE = 'MEMORY' AND TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`)
		if err != nil {
			return nil, err
		}
		out := make([]model.TableName, 0, len(rows))
		for _, r := range rows {
			out = append(out, model.TableName{Schema: r.text("db"), Table: r.text("name")})
		}
		return out, rows.err()
	})
}

// queryNames reads a list of one column "name".
func (ss *session) queryNames(ctx context.Context, what, text string) ([]string, error) {
	rows, err := ss.queryWithin(ctx, slowLimit, what, text)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, r := range rows {
		out = append(out, r.text("name"))
	}
	return out, rows.err()
}

// ExternalTablespaces lists tablespaces and tables whose files lie at absolute paths of
// their own: neither in the datadir, nor in the directory for all of their
// kind, as undo and the system tablespace may have one. A copy would put them,
// or look for them, at the very same paths. Needs PROCESS.
func (s *Server) ExternalTablespaces(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) { return ss.externalTablespaces(ctx) })
}

func (ss *session) externalTablespaces(ctx context.Context) ([]string, error) {
	unopened, err := ss.unopenedTablespaceFiles(ctx)
	if err != nil {
		return nil, err
	}
	out, err := ss.listPathsOutsideHomeDirs(ctx, ss.version.syntax().listOutsideDatadir)
	if err != nil {
		return nil, err
	}
	for _, file := range unopened {
		if file.external && !slices.Contains(out, file.path) {
			out = append(out, file.path)
		}
	}

	others, err := ss.otherEngineTables(ctx)
	for _, t := range others {
		if t.hasDirectory {
			out = append(out, t.Schema+"."+t.Table)
		}
	}
	return out, err
}

// otherEngineTable is a table of MariaDB that InnoDB does not store.
type otherEngineTable struct {
	model.TableName
	bytes        int64
	hasDirectory bool // it has a DATA DIRECTORY or an INDEX DIRECTORY
}

// otherEngineTables lists the tables with files that InnoDB does not know. On MySQL it returns none, because a clone
// has no such files.
//
// To report sizes or options, MariaDB opens every table that the query does not rule out by name, whatever its
// engine. That takes half a minute for 20,000 tables and empties the table cache. The engine alone comes from the
// table's definition, so the tables are listed first and then queried by name.
func (ss *session) otherEngineTables(ctx context.Context) ([]otherEngineTable, error) {
	const what = "list non-InnoDB tables"
	if ss.version.flavor != flavorMariaDB {
		return nil, nil
	}
	var names []model.TableName
	err := ss.each(ctx, slowLimit, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
		WHERE TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema') AND ENGINE NOT IN ('InnoDB', 'MEMORY')`, func(r *row) {
		names = append(names, model.TableName{Schema: r.text("db"), Table: r.text("name")})
	})
	if err != nil {
		return nil, err
	}

	const details = `SELECT DATA_LENGTH + INDEX_LENGTH AS bytes,
		CREATE_OPTIONS LIKE '% DIRECTORY=%' AS has_directory FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?`
	var out []otherEngineTable
	for _, name := range names {
		rows, err := ss.queryWithin(ctx, slowLimit, what, details, name.Schema, name.Table)
		for _, r := range rows { // none if the table was dropped meanwhile
			out = append(out, otherEngineTable{name, int64(r.int("bytes")), r.yes("has_directory")})
		}
		if err := errors.Join(err, rows.err()); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// listPathsOutsideHomeDirs lists paths, but for those of undo, and of the system and the
// temporary tablespace, in the directory for it.
func (ss *session) listPathsOutsideHomeDirs(ctx context.Context, text string) ([]string, error) {
	const what = "list external tablespaces"
	dirs, err := ss.one(ctx, what, "SELECT @@global.innodb_undo_directory AS undo_dir, IFNULL(@@global.innodb_data_home_dir, '') AS home_dir")
	if err != nil {
		return nil, err
	}
	undo, home := filepath.Clean(dirs.text("undo_dir")), filepath.Clean(dirs.text("home_dir"))
	rows, err := ss.queryWithin(ctx, slowLimit, what, text)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, r := range rows {
		path := r.text("name")
		dir := filepath.Dir(path)
		if !(r.yes("of_undo") && dir == undo || r.yes("of_system") && dir == home) {
			out = append(out, path)
		}
	}
	return out, errors.Join(dirs.err(), rows.err())
}

// DataBytes is the size of the data that a copy carries, without redo and
// temporary tables: on MySQL all of InnoDB's, on MariaDB also the tables of other
// engines. It takes longer with more tables, so ask rarely. Needs PROCESS.
func (s *Server) DataBytes(ctx context.Context) (int64, error) {
	const what = "read the size of the data"
	const definitionBytes = 4096 // a table's .frm file, as in the dialect's query
	return inSession(ctx, s, func(ss *session) (int64, error) {
		unopened, err := ss.unopenedTablespaceFiles(ctx)
		if err != nil {
			return 0, err
		}
		rows, err := ss.queryWithin(ctx, slowLimit, what, ss.version.syntax().dataBytes)
		if err != nil {
			return 0, err
		}
		if len(rows) != 1 || rows[0].null("size") {
			return 0, fmt.Errorf("%s: the server returned no result", what)
		}
		size := int64(rows[0].int("size"))
		for _, file := range unopened {
			size += file.bytes + definitionBytes
		}
		others, err := ss.otherEngineTables(ctx)
		for _, t := range others {
			size += t.bytes
		}
		return size, errors.Join(err, rows.err())
	})
}

// Paths returns every global variable that names a place on disk, as the
// server writes it: those known to, and any other whose value has an absolute
// path in it. Relative ones are relative to datadir. What a server without
// such options does not say is filled in, see FillDefaultPaths.
func (s *Server) Paths(ctx context.Context) (map[string]string, error) {
	return inSession(ctx, s.urgent(), func(ss *session) (map[string]string, error) {
		rows, err := ss.query(ctx, "read path variables", "SHOW GLOBAL VARIABLES")
		if err != nil {
			return nil, err
		}
		out := map[string]string{}
		for _, r := range rows {
			name, value := r.text("Variable_name"), r.text("Value")
			if slices.Contains(ss.version.syntax().pathVariables, name) || hasAbsolutePath(value) {
				out[name] = value
			}
		}
		FillDefaultPaths(out)
		return out, rows.err()
	})
}

// FillDefaultPaths names the files that a server has by default, where its variables
// do not. (Tried on MySQL 9.7.4, MariaDB 10.11.18 and 11.8.9.)
//   - MariaDB without relay_log says nothing of its relay logs: they lie in the
//     datadir, named after the pid file as far as its first dot.
//   - MySQL shows a relative pid_file as it was given.
//
// MariaDB does not tell a relay_log_index that is set without relay_log: it is taken to be the usual one.
func FillDefaultPaths(paths map[string]string) {
	datadir, pidFile := paths["datadir"], paths["pid_file"]
	if base, known := paths["relay_log_basename"]; known && base == "" && pidFile != "" {
		name, _, _ := strings.Cut(filepath.Base(pidFile), ".")
		base = filepath.Join(datadir, name+"-relay-bin")
		paths["relay_log_basename"], paths["relay_log_index"] = base, base+".index"
	}
	if pidFile != "" && !filepath.IsAbs(pidFile) {
		paths["pid_file"] = filepath.Join(datadir, pidFile)
	}
}

// hasAbsolutePath looks at each part of a list: tmpdir is separated by colons,
// innodb_directories by semicolons, innodb_redo_log_archive_dirs labels its.
func hasAbsolutePath(value string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(":;, ", r) }), filepath.IsAbs)
}
