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

// Contents lists the data and settings of a server that affect cloning.
type Contents struct {
	// Encrypted lists up to ten encrypted tablespaces, and the settings that encrypt logs.
	Encrypted []string
	// ExternalTablespaces is the result of [Server.ExternalTablespaces].
	ExternalTablespaces []string `json:"Scattered"`
	// UnclonableTables lists up to ten tables, as "db.table (engine)", that would be empty or missing in a clone. On MySQL those
	// are all non-InnoDB tables. On MariaDB they are the tables of engines that mariadb-backup skips.
	UnclonableTables []string `json:"Engines"`
}

// Contents lists what affects cloning the server: encryption, tablespaces outside the datadir, and
// tables of engines that a clone does not copy. It needs PROCESS and REFERENCES on *.*. Without REFERENCES,
// information_schema would hide the tables.
func (s *Server) Contents(ctx context.Context) (Contents, error) {
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (contents Contents, err error) {
		if err := ss.requirePrivilege(ctx, "REFERENCES"); err != nil {
			return contents, fmt.Errorf("list tables: %w", err)
		}

		syntax := ss.version.syntax()
		contents.Encrypted, err = ss.queryNames(ctx, "list encrypted tablespaces", syntax.listEncrypted)
		if err != nil {
			return contents, err
		}

		contents.UnclonableTables, err = ss.queryNames(ctx, "list tables of other engines",
			"SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME, ' (', ENGINE, ')') AS name FROM information_schema.TABLES WHERE "+
				syntax.notClonedCondition+
				" AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1 LIMIT 10")
		if err != nil {
			return contents, err
		}

		contents.ExternalTablespaces, err = ss.externalTablespaces(ctx)
		return contents, err
	})
}

// MemoryTables lists the user tables of engine MEMORY, which are empty after a restart. On success the slice is never
// nil. Like [Server.Contents], it needs REFERENCES on *.*.
func (s *Server) MemoryTables(ctx context.Context) ([]model.TableName, error) {
	const what = "list tables of engine MEMORY"
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) ([]model.TableName, error) {
		if err := ss.requirePrivilege(ctx, "REFERENCES"); err != nil {
			return nil, fmt.Errorf("%s: %w", what, err)
		}
		rows, err := ss.queryWithin(ctx, slowTimeout, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
			WHERE ENGINE = 'MEMORY' AND TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`)
		if err != nil {
			return nil, err
		}

		tables := make([]model.TableName, 0, len(rows))
		for _, r := range rows {
			tables = append(tables, model.TableName{Schema: r.text("db"), Table: r.text("name")})
		}
		return tables, rows.err()
	})
}

// queryNames runs a possibly slow query, and returns the column "name" of each row.
func (ss *session) queryNames(ctx context.Context, what, query string) ([]string, error) {
	rows, err := ss.queryWithin(ctx, slowTimeout, what, query)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, r := range rows {
		names = append(names, r.text("name"))
	}
	return names, rows.err()
}

// ExternalTablespaces lists the tablespaces and tables whose files are stored at absolute paths of their own. Those are
// neither in the datadir nor in the directories configured for the undo and system tablespaces. A clone would write
// these files to the same paths, or expect them there. It needs PROCESS.
func (s *Server) ExternalTablespaces(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) { return ss.externalTablespaces(ctx) })
}

// externalTablespaces returns the paths of the InnoDB files that are outside the datadir and InnoDB's configured
// directories. On MariaDB it adds, as "schema.table", the non-InnoDB tables with a DATA DIRECTORY or INDEX DIRECTORY.
func (ss *session) externalTablespaces(ctx context.Context) ([]string, error) {
	unopened, err := ss.unopenedTablespaceFiles(ctx)
	if err != nil {
		return nil, err
	}
	external, err := ss.listPathsOutsideInnoDBDirs(ctx, ss.version.syntax().listOutsideDatadir)
	if err != nil {
		return nil, err
	}
	for _, file := range unopened {
		if file.external && !slices.Contains(external, file.path) {
			external = append(external, file.path)
		}
	}

	others, err := ss.otherEngineTables(ctx)
	for _, table := range others {
		if table.hasDirectory {
			external = append(external, table.Schema+"."+table.Table)
		}
	}
	return external, err
}

// otherEngineTable is a table of MariaDB that InnoDB does not store.
type otherEngineTable struct {
	model.TableName
	bytes        int64
	hasDirectory bool // it has a DATA DIRECTORY or an INDEX DIRECTORY
}

// otherEngineTables lists MariaDB's tables of engines other than InnoDB and MEMORY, with their sizes. On MySQL it
// returns none, because a clone there does not include the files of such tables.
//
// To report sizes or options, MariaDB opens every table that the query does not rule out by name, whatever its engine.
// That takes half a minute for 20,000 tables and empties the table cache. Reading only the engine opens no table. So a
// first query lists the tables by engine, and then each is queried by name.
func (ss *session) otherEngineTables(ctx context.Context) ([]otherEngineTable, error) {
	const what = "list non-InnoDB tables"
	if ss.version.flavor != flavorMariaDB {
		return nil, nil
	}
	var names []model.TableName
	err := ss.queryEach(ctx, slowTimeout, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
		WHERE TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema') AND ENGINE NOT IN ('InnoDB', 'MEMORY')`, func(r *row) {
		names = append(names, model.TableName{Schema: r.text("db"), Table: r.text("name")})
	})
	if err != nil {
		return nil, err
	}

	const details = `SELECT DATA_LENGTH + INDEX_LENGTH AS bytes,
		CREATE_OPTIONS LIKE '% DIRECTORY=%' AS has_directory FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?`
	var tables []otherEngineTable
	for _, name := range names {
		rows, err := ss.queryWithin(ctx, slowTimeout, what, details, name.Schema, name.Table)
		for _, r := range rows { // none if the table was dropped meanwhile
			tables = append(tables, otherEngineTable{
				TableName:    name,
				bytes:        int64(r.int("bytes")),
				hasDirectory: r.yes("has_directory"),
			})
		}
		if err := errors.Join(err, rows.err()); err != nil {
			return nil, err
		}
	}
	return tables, nil
}

// listPathsOutsideInnoDBDirs runs a query that lists tablespace files, and returns their paths. It leaves out the files
// that are in InnoDB's configured directories: undo tablespaces in innodb_undo_directory, and the system and temporary
// tablespaces in innodb_data_home_dir.
func (ss *session) listPathsOutsideInnoDBDirs(ctx context.Context, query string) ([]string, error) {
	const what = "list external tablespaces"
	dirs, err := ss.queryRow(ctx, what,
		"SELECT @@global.innodb_undo_directory AS undo_dir, IFNULL(@@global.innodb_data_home_dir, '') AS home_dir")
	if err != nil {
		return nil, err
	}
	undoDir := filepath.Clean(dirs.text("undo_dir"))
	dataHomeDir := filepath.Clean(dirs.text("home_dir"))

	rows, err := ss.queryWithin(ctx, slowTimeout, what, query)
	if err != nil {
		return nil, err
	}

	var paths []string
	for _, r := range rows {
		path := r.text("name")
		dir := filepath.Dir(path)
		inConfiguredDir := r.yes("of_undo") && dir == undoDir || r.yes("of_system") && dir == dataHomeDir
		if !inConfiguredDir {
			paths = append(paths, path)
		}
	}
	return paths, errors.Join(dirs.err(), rows.err())
}

// DataBytes returns the size of the data that a clone copies, without the redo log and temporary tables. On MySQL that
// is InnoDB's data; on MariaDB it includes the tables of other engines. The query gets slower with the number of
// tables, so call it rarely. It needs PROCESS.
func (s *Server) DataBytes(ctx context.Context) (int64, error) {
	const what = "read the size of the data"
	const definitionBytes = 4096 // allowance for a table's .frm file, as in the query sqlSyntax.dataBytes
	return inSession(ctx, s, func(ss *session) (int64, error) {
		// The query below misses the tablespaces that MariaDB has not opened, so their sizes are read from the disk.
		unopened, err := ss.unopenedTablespaceFiles(ctx)
		if err != nil {
			return 0, err
		}

		rows, err := ss.queryWithin(ctx, slowTimeout, what, ss.version.syntax().dataBytes)
		if err != nil {
			return 0, err
		}
		if len(rows) != 1 || rows[0].isNull("size") {
			return 0, fmt.Errorf("%s: the server returned no result", what)
		}

		size := int64(rows[0].int("size"))
		for _, file := range unopened {
			size += file.bytes + definitionBytes
		}
		others, err := ss.otherEngineTables(ctx)
		for _, table := range others {
			size += table.bytes
		}
		return size, errors.Join(err, rows.err())
	})
}

// PathVariables returns the global variables that name a file or directory. These are the variables in the fixed list
// pathVariables, and any other whose value contains an absolute path. Relative paths are relative to the datadir. The
// values are as the server prints them, except that relay log and pid file paths are completed with [FillDefaultPaths].
func (s *Server) PathVariables(ctx context.Context) (map[string]string, error) {
	return inSession(ctx, s.urgent(), func(ss *session) (map[string]string, error) {
		rows, err := ss.query(ctx, "read path variables", "SHOW GLOBAL VARIABLES")
		if err != nil {
			return nil, err
		}

		paths := map[string]string{}
		for _, r := range rows {
			name, value := r.text("Variable_name"), r.text("Value")
			if slices.Contains(ss.version.syntax().pathVariables, name) || hasAbsolutePath(value) {
				paths[name] = value
			}
		}
		FillDefaultPaths(paths)
		return paths, rows.err()
	})
}

// FillDefaultPaths completes the paths that a server reports incompletely or not at all. The map holds the server's
// global variables by name, and is changed in place. There are two cases (tested on MySQL 9.7.4, MariaDB 10.11.18 and
// 11.8.9):
//   - MariaDB without relay_log does not report its relay logs. They are stored in the datadir, and are named after the
//     pid file up to its first dot.
//   - MySQL reports a relative pid_file as it was configured.
//
// MariaDB does not report a relay_log_index that is set without relay_log, so the default index is assumed.
func FillDefaultPaths(paths map[string]string) {
	datadir, pidFile := paths["datadir"], paths["pid_file"]

	relayLog, hasVariable := paths["relay_log_basename"]
	if hasVariable && relayLog == "" && pidFile != "" {
		name, _, _ := strings.Cut(filepath.Base(pidFile), ".")
		relayLog = filepath.Join(datadir, name+"-relay-bin")
		paths["relay_log_basename"] = relayLog
		paths["relay_log_index"] = relayLog + ".index"
	}

	if pidFile != "" && !filepath.IsAbs(pidFile) {
		paths["pid_file"] = filepath.Join(datadir, pidFile)
	}
}

// hasAbsolutePath reports whether a variable's value, which may be a list, contains an absolute path. tmpdir separates
// its paths with colons, innodb_directories with semicolons, and innodb_redo_log_archive_dirs puts a label before each.
func hasAbsolutePath(value string) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune(":;, ", r) }
	return slices.ContainsFunc(strings.FieldsFunc(value, isSeparator), filepath.IsAbs)
}
