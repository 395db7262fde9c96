package mysql

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// ComparableTables lists the tables of user schemas that can be compared, with their approximate sizes, and those
// that cannot. Views, sequences and the mysql schema are in neither list. It needs SELECT and REFERENCES on *.*.
func (s *Server) ComparableTables(ctx context.Context) ([]model.TableSize, []model.SkippedTable, error) {
	const query = `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, TABLE_TYPE AS type, COALESCE(ENGINE, '') AS engine
		FROM information_schema.TABLES WHERE TABLE_TYPE NOT IN ('VIEW', 'SYSTEM VIEW', 'SEQUENCE', 'TEMPORARY')
		AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY 1, 2`

	var skipped []model.SkippedTable
	tables, err := inSessionWithCurrentGrants(ctx, s, func(ss *session) (tables []model.TableSize, err error) {
		if err := ss.checkCanCompare(ctx); err != nil {
			return nil, err
		}
		err = ss.queryEach(ctx, slowTimeout, "list tables to compare", query, func(r *row) {
			name := model.TableName{Schema: r.text("db"), Table: r.text("name")}
			tableType, engine := r.text("type"), r.text("engine")
			skip := func(reason string) {
				skipped = append(skipped, model.SkippedTable{Table: name.String(), Reason: reason})
			}

			switch {
			case tableType != "BASE TABLE":
				skip("it is a " + strings.ToLower(tableType) + " table")
			case engine != "InnoDB":
				skip("engine " + engine + " does not support consistent snapshots")
			default:
				tables = append(tables, model.TableSize{TableName: name})
			}
		})
		if err != nil {
			return nil, err
		}
		return tables, ss.estimateSizes(ctx, tables)
	})
	if err != nil {
		return nil, nil, err
	}
	return tables, skipped, nil
}

// partitionSuffix follows the table's name in InnoDB's statistics of a partition.
var partitionSuffix = regexp.MustCompile(`#[Pp]#.*`)

// sizeLookupTime bounds the time spent on looking up tables that have no persistent statistics. Those that are not
// reached in time keep a size of zero.
const sizeLookupTime = 2 * time.Second

// estimateSizes fills in the sizes of tables from InnoDB's persistent statistics. information_schema has the same
// figures, but opens every table for them, which takes half a minute for 20,000 tables. It is therefore asked only
// about the tables without statistics, and only for sizeLookupTime.
func (ss *session) estimateSizes(ctx context.Context, tables []model.TableSize) error {
	const query = `SELECT database_name AS db, table_name AS name, clustered_index_size * @@innodb_page_size AS bytes
		FROM mysql.innodb_table_stats`
	sizes := map[model.TableName]int64{}
	err := ss.queryEach(ctx, slowTimeout, "read table statistics", query, func(r *row) {
		name := model.TableName{Schema: r.text("db"), Table: partitionSuffix.ReplaceAllString(r.text("name"), "")}
		sizes[name] += int64(r.int("bytes"))
	})
	if err != nil && (errno(err) == 0 || errors.Is(err, ErrStatementTimeout)) {
		return err
	}
	if err != nil { // InnoDB also runs without that table, and sizes only affect progress and sampling
		ss.server.opts.Logger.Debug("cannot read table statistics; some table sizes will be missing", "error", err)
	}

	deadline := time.Now().Add(sizeLookupTime)
	for i := range tables {
		size, known := sizes[tables[i].TableName]
		if !known && time.Now().Before(deadline) {
			if size, err = ss.readDataLength(ctx, tables[i].TableName); err != nil {
				return err
			}
		}
		tables[i].Bytes = size
	}
	return nil
}

// readDataLength returns the approximate size of a table's rows in bytes, or zero if there is no such table.
func (ss *session) readDataLength(ctx context.Context, table model.TableName) (int64, error) {
	r, err := ss.queryRow(ctx, "read the size of a table",
		"SELECT COALESCE(MAX(DATA_LENGTH), 0) AS answer FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?",
		table.Schema, table.Table)
	if err != nil {
		return 0, err
	}
	return int64(r.int("answer")), r.err()
}
