package mysql

import (
	"context"

	"resilver/watchdog/model"
)

// TablesWithoutTablespace returns the InnoDB tables that are defined but whose tablespace the server cannot open. MySQL
// reports that for all tables. MariaDB has to open a table to find out, so only the given ones are checked.
func (s *Server) TablesWithoutTablespace(ctx context.Context, onMariaDB []model.TableName) ([]string, error) {
	const what = "check the tables' tablespaces"
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (names []string, err error) {
		if ss.version.flavor != flavorMariaDB {
			err := ss.queryEach(ctx, schemaReadTimeout, what, `SELECT NAME AS name FROM information_schema.INNODB_TABLESPACES
				WHERE SPACE_TYPE = 'Single' AND STATE = 'normal' AND FILE_SIZE = 0`, func(r *row) { names = append(names, r.text("name")) })
			return names, err
		}

		for _, table := range onMariaDB {
			opened, err := ss.queryWithin(ctx, slowTimeout, what, `SELECT 1 FROM information_schema.TABLES
				WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND DATA_LENGTH > 0`, table.Schema, table.Table)
			if err != nil {
				return nil, err
			}
			if len(opened) == 0 {
				names = append(names, table.String())
			}
		}
		return names, nil
	})
}
