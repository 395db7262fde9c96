package mysql

import (
	"context"
	"fmt"

	"resilver/watchdog/model"
)

// UnclonableTables lists all user tables that store rows locally, and whose rows a clone may lack. Like
// [Server.Contents], it needs REFERENCES on *.*.
func (s *Server) UnclonableTables(ctx context.Context) ([]model.EngineTable, error) {
	const what = "list tables of other engines"
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (tables []model.EngineTable, _ error) {
		if err := ss.requirePrivilege(ctx, "REFERENCES"); err != nil {
			return nil, fmt.Errorf("%s: %w", what, err)
		}

		query := "SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, ENGINE AS engine FROM information_schema.TABLES WHERE " +
			ss.version.syntax().notClonedCondition + ` AND ENGINE NOT IN ('BLACKHOLE', 'FEDERATED')
			AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1, 2`
		err := ss.queryEach(ctx, slowTimeout, what, query, func(r *row) {
			name := model.TableName{Schema: r.text("db"), Table: r.text("name")}
			tables = append(tables, model.NewEngineTable(name, r.text("engine")))
		})
		return tables, err
	})
}

// SeesAllTables reports whether information_schema shows every table to the MySQL account user@localhost, because it
// has SELECT or REFERENCES on *.*. Privileges of roles do not count.
func (s *Server) SeesAllTables(ctx context.Context, user string) (bool, error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		r, err := ss.queryRow(ctx, "read the privileges of "+user, `SELECT COUNT(*) AS sees FROM mysql.user
			WHERE User = ? AND Host = 'localhost' AND (Select_priv = 'Y' OR References_priv = 'Y')`, user)
		if err != nil {
			return false, err
		}
		return r.yes("sees"), r.err()
	})
}
