package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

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
	return in(ctx, s, func(ss *session) (c Contents, err error) {
		if err := ss.mustHold(ctx, "REFERENCES"); err != nil {
			return c, fmt.Errorf("list tables: %w", err)
		}
		w := ss.version.words()
		if c.Encrypted, err = ss.names(ctx, "list encrypted tablespaces", w.encrypted); err != nil {
			return c, err
		}
		if c.Engines, err = ss.names(ctx, "list tables of other engines",
			"SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME, ' (', ENGINE, ')') AS name FROM information_schema.TABLES WHERE "+w.notCopied+
				" AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1 LIMIT 10"); err != nil {
			return c, err
		}
		c.ExternalTablespaces, err = ss.scattered(ctx)
		return c, err
	})
}

// MemoryTables lists the user tables of engine MEMORY, which are empty after a restart;
// never nil. Needs REFERENCES on *.*, as Contents does.
func (s *Server) MemoryTables(ctx context.Context) ([]model.TableName, error) {
	const what = "list tables of engine MEMORY"
	return in(ctx, s, func(ss *session) ([]model.TableName, error) {
		if err := ss.mustHold(ctx, "REFERENCES"); err != nil {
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

// names reads a list of one column "name".
func (ss *session) names(ctx context.Context, what, text string) ([]string, error) {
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
	return in(ctx, s, func(ss *session) ([]string, error) { return ss.scattered(ctx) })
}

func (ss *session) scattered(ctx context.Context) ([]string, error) {
	w := ss.version.words()
	out, err := ss.beyondHomes(ctx, w.elsewhere)
	if err != nil || w.directories == "" {
		return out, err
	}
	tables, err := ss.names(ctx, "list tables with directories", w.directories)
	return append(out, tables...), err
}

// beyondHomes lists paths, but for those of undo, and of the system and the
// temporary tablespace, in the directory for it.
func (ss *session) beyondHomes(ctx context.Context, text string) ([]string, error) {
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
// engines. It opens every file, so ask rarely. Needs PROCESS.
func (s *Server) DataBytes(ctx context.Context) (int64, error) {
	const what = "read the size of the data"
	return in(ctx, s, func(ss *session) (int64, error) {
		rows, err := ss.queryWithin(ctx, slowLimit, what, ss.version.words().dataBytes)
		if err != nil {
			return 0, err
		}
		if len(rows) != 1 || rows[0].null("size") {
			return 0, fmt.Errorf("%s: the server returned no result", what)
		}
		return int64(rows[0].int("size")), rows.err()
	})
}
