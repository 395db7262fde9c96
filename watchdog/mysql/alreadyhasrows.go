package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/mysql/rowlog"
)

// AlreadyHasRows reports whether the applier has stopped only because some of a transaction's row changes are already
// present. A change is present if the row already has the values to be written, or if the row to be deleted is already
// gone. Any other conflict between the transaction and this server's rows makes the result false.
//
// True does not mean that the transaction has been applied: other rows may still lack its changes. The result is false
// if the applier did not stop on a row error, or if part of the transaction cannot be checked. JSON columns are not
// compared, because the binary log stores them in a format of its own.
func (s *Server) AlreadyHasRows(ctx context.Context) (bool, error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		tx := restoreTx{ss: ss}
		err := tx.readExpectations(ctx, 0)
		if errors.Is(err, ErrNotRowError) {
			return false, nil
		}
		if err != nil || len(tx.skipReasons) > 0 || tx.failure.truncated {
			return false, err
		}

		for _, table := range tx.tables {
			for changes := range slices.Chunk(table.changes, lookupBatchSize) {
				compatible, err := table.changesAreCompatible(ctx, ss, changes)
				if err != nil || !compatible {
					return false, err
				}
			}
		}
		return true, nil
	})
}

// changesAreCompatible reports whether the table's rows are compatible with the logged changes:
//   - A row that is updated must exist, and no other row may have its new value of a unique key.
//   - A row with the same value of a unique key as an inserted row must equal that row in all columns.
//   - A row that is deleted may be present or gone.
func (st *tableExpectations) changesAreCompatible(ctx context.Context, ss *session, changes []rowlog.Change) (bool, error) {
	var queries []string
	for _, change := range changes {
		if change.After == nil {
			continue
		}
		more, err := st.compatibilityQueries(change)
		if err != nil {
			return false, err
		}
		queries = append(queries, more...)
	}
	if len(queries) == 0 {
		return true, nil
	}

	rows, err := ss.queryWithin(ctx, localChunkTimeout, "look for rows of "+st.String(), strings.Join(queries, " UNION ALL "))
	if err != nil {
		return false, err
	}
	hasConflict := slices.ContainsFunc(rows, func(r *row) bool { return !r.yes("fits") })
	return !hasConflict, rows.err()
}

// compatibilityQueries returns the queries that test whether the table's current rows conflict with one insert or
// update from the binary log. Each query returns the boolean column "fits", which is false for a conflict. There is a
// conflict if the row to update is missing, or if a different row already has one of the new unique key values.
func (st *tableExpectations) compatibilityQueries(change rowlog.Change) ([]string, error) {
	var queries []string
	var isSameRow string // the SQL condition for the only row that may have the new values of the unique keys
	if change.Before != nil {
		before, err := st.conditionsOf(change.Before)
		if err != nil {
			return nil, err
		}
		isSameRow = before.keyConditions[0]
		queries = append(queries, fmt.Sprintf("(SELECT COUNT(*) > 0 AS fits FROM %s WHERE %s)", st.quotedName(), isSameRow))
	} else {
		var err error
		if isSameRow, err = st.matchAllColumns(change.After); err != nil {
			return nil, err
		}
	}

	after, err := st.conditionsOf(change.After)
	if err != nil {
		return nil, err
	}
	for i, keyCondition := range after.keyConditions {
		if keyCondition == "" {
			continue
		}
		index := quote.Identifier(st.uniqueKeys[i].name)
		queries = append(queries,
			fmt.Sprintf("(SELECT %s AS fits FROM %s FORCE INDEX (%s) WHERE %s)", isSameRow, st.quotedName(), index, keyCondition))
	}
	return queries, nil
}

// matchAllColumns returns an SQL condition that is true for a row with exactly the values of a binary log row image.
// It leaves out JSON columns.
func (st *tableExpectations) matchAllColumns(image *rowlog.Image) (string, error) {
	var conditions []string
	for i, col := range st.allColumns {
		text, logged, err := image.Text(i, col.unsigned)
		if errors.Is(err, rowlog.ErrNoKey) && col.kind == kindJSON {
			continue
		}
		if err != nil || !logged {
			return "", errors.Join(err, fmt.Errorf("the row event lacks column %s of %s", col.name, st))
		}

		expr := quote.Identifier(col.name)
		if text == nil {
			conditions = append(conditions, expr+" IS NULL")
			continue
		}

		value, err := col.literal(col.padBinary(*text))
		if err != nil {
			return "", err
		}
		if strings.HasPrefix(*text, "0x") && col.kind != kindUUIDOrInet {
			// Compare the bytes, because a collation treats different strings as equal.
			expr = "HEX(" + expr + ")"
			value = "'" + strings.TrimPrefix(col.padBinary(*text), "0x") + "'"
		}
		conditions = append(conditions, expr+" <=> "+value)
	}
	return strings.Join(conditions, " AND "), nil
}
