package mysql

import (
	"context"
	"errors"
	"slices"
)

// KeylessTables returns the user tables that have neither a primary key nor a unique key on NOT NULL columns, as
// schema.table and sorted. The server marks the columns of both kinds of key as PRI.
func (s *Server) KeylessTables(ctx context.Context) ([]string, error) {
	const selectNames = "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name FROM "
	const whereUser = " WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') AND "

	return inSession(ctx, s, func(ss *session) ([]string, error) {
		defer ss.disconnect() // discards the session variable
		if err := ss.showGeneratedKeys(ctx); err != nil {
			return nil, err
		}

		// MariaDB would run a join of the two views without an index.
		tables, err := ss.queryWithin(ctx, slowTimeout, "list tables",
			selectNames+"information_schema.TABLES"+whereUser+"TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')")
		if err != nil {
			return nil, err
		}
		keys, err := ss.queryWithin(ctx, slowTimeout, "list primary keys",
			selectNames+"information_schema.COLUMNS"+whereUser+"COLUMN_KEY = 'PRI'")
		if err != nil {
			return nil, err
		}

		hasKey := map[string]bool{}
		for _, r := range keys {
			hasKey[r.text("name")] = true
		}
		var keyless []string
		for _, r := range tables {
			if name := r.text("name"); !hasKey[name] {
				keyless = append(keyless, name)
			}
		}
		slices.Sort(keyless)
		return keyless, errors.Join(tables.err(), keys.err())
	})
}
