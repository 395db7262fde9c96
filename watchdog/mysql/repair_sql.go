package mysql

import (
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// RepairLogHeader is the beginning of a file with the scripts that [Server.RepairRows] passes to record.
const RepairLogHeader = `-- Row repair log. The statements hold the rows that resilver removed from this replica.
-- Comments marked "now" hold the primary's rows that it wrote. To restore a removed row, run
-- the SET below and the row's statement on the primary. On the replica, it would make the data
-- differ again. REPLACE also deletes other rows that have the same value in a unique key.
` + rowFileSettings

// ExtraRowsHeader is the beginning of a file with the output of [Server.DumpExtraRows].
const ExtraRowsHeader = `-- Extra rows: before it was rebuilt, this replica had these rows and the primary did not.
-- To restore them on all nodes, run this file on the primary. Review it first: it may
-- include rows that were deleted on the primary after replication broke.
` + rowFileSettings

// RowDiffHeader is the beginning of a file with the scripts that [Server.DiffRows] returns.
const RowDiffHeader = `-- Rows that differ between this replica and the primary. resilver has changed nothing.
-- The statements hold rows that the primary lacks: run this file on the primary to restore them.
-- Rows with different values are comments: "here" is the replica's version, "now" the primary's.
-- To keep the replica's version, run the statement marked "here" on the primary.
` + rowFileSettings

// rowFileSettings gives the session that runs a file the settings with which its rows were read.
const rowFileSettings = `SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';
`

// script returns an SQL script of the rows that differ between the replica and the primary. Its statements recreate the
// replica's version of each row: INSERT for a row that only the replica has and keeps, and REPLACE for a row that the
// repair removes. The primary's versions follow as SQL comments with the prefix "now:". If the rows are only being
// compared (tx.diffOnly), the REPLACE statements are comments too, with the prefix "here:".
func (tx *repairTx) script() (string, error) {
	var script strings.Builder
	for _, diff := range tx.diffs {
		for _, row := range diff.extra {
			insert, err := diff.insertIfAbsentSQL(row)
			if err != nil {
				return "", err
			}
			script.WriteString(insert)
		}

		for _, row := range diff.toRemove {
			replace, err := diff.replaceSQL(row)
			if err != nil {
				return "", err
			}
			if tx.diffOnly {
				replace = quote.Comment("here: " + strings.TrimSuffix(replace, "\n"))
			}
			script.WriteString(replace)
		}

		for _, row := range diff.toAdd {
			replace, err := diff.replaceSQL(row)
			if err != nil {
				return "", err
			}
			script.WriteString(quote.Comment("now: " + strings.TrimSuffix(replace, "\n")))
		}
	}
	return script.String(), nil
}

// replaceSQL returns a REPLACE statement for a row, as a line of an SQL file.
func (l *tableLayout) replaceSQL(row model.Row) (string, error) {
	values, err := l.valuesTuple(row)
	if err != nil {
		return "", err
	}
	return quote.Statement("REPLACE INTO " + l.quotedName() + " (" + l.columnList() + ") VALUES " + values), nil
}

// insertIfAbsentSQL returns a statement that inserts a row, unless a row with the same unique key value exists. Unlike
// REPLACE, it never deletes that row. The statement is meant to be run on the primary. If it is replicated as a
// statement, it changes nothing on a replica that already has the row.
func (l *tableLayout) insertIfAbsentSQL(row model.Row) (string, error) {
	values, err := l.valuesTuple(row)
	key := quote.Identifier(l.key[0].name)
	return quote.Statement("INSERT INTO " + l.quotedName() + " (" + l.columnList() + ") VALUES " + values +
		" ON DUPLICATE KEY UPDATE " + key + " = " + key), err
}

// quotedName returns `schema`.`table`.
func (l *tableLayout) quotedName() string {
	return quote.Identifier(l.Schema) + "." + quote.Identifier(l.Table)
}

// columnList returns the quoted names of the columns, separated by commas.
func (l *tableLayout) columnList() string {
	names := make([]string, 0, len(l.columns))
	for _, col := range l.columns {
		names = append(names, quote.Identifier(col.name))
	}
	return strings.Join(names, ", ")
}

// checkLossless returns an error if a row has a JSON value that would change if it were written as text.
func (l *tableLayout) checkLossless(rows []model.Row) error {
	for _, row := range rows {
		for i, value := range row {
			isJSON := i < len(l.columns) && l.columns[i].kind == kindJSON
			if isJSON && value != nil && strings.HasPrefix(*value, lossyJSONPrefix) {
				return fmt.Errorf("%s has JSON in %s with dates, binary values or decimals, which cannot be copied exactly as text",
					l.TableName, l.columns[i].name)
			}
		}
	}
	return nil
}

// valuesTuple formats a row for a VALUES clause, such as (1, 'a', NULL).
func (l *tableLayout) valuesTuple(row model.Row) (string, error) {
	if len(row) != len(l.columns) {
		return "", fmt.Errorf("a row of %s has %d columns, not %d", l.TableName, len(row), len(l.columns))
	}

	literals := make([]string, 0, len(row))
	for i, value := range row {
		literal := "NULL"
		if value != nil {
			var err error
			if literal, err = l.columns[i].literal(*value); err != nil {
				return "", err
			}
		}
		literals = append(literals, literal)
	}
	return "(" + strings.Join(literals, ", ") + ")", nil
}

// keyOf returns a row's primary key, or nil if one of the key's columns is missing or NULL.
func (l *tableLayout) keyOf(row model.Row) (key model.Key) {
	for _, keyColumn := range l.key {
		i := slices.IndexFunc(l.columns, func(col column) bool { return col.name == keyColumn.name })
		if i < 0 || i >= len(row) || row[i] == nil {
			return nil
		}
		key = append(key, *row[i])
	}
	return key
}

// rowCondition returns an SQL condition, in parentheses, that selects a row by its primary key.
func (l *tableLayout) rowCondition(row model.Row) (string, error) {
	return l.keyCondition(l.keyOf(row))
}

// keyCondition returns an SQL condition, in parentheses, that selects the row with this primary key.
func (l *tableLayout) keyCondition(key model.Key) (string, error) {
	if len(key) != len(l.key) {
		return "", fmt.Errorf("a row of %s has an incomplete key", l.TableName)
	}

	comparisons := make([]string, len(key))
	for i, col := range l.key {
		literal, err := col.literal(key[i])
		if err != nil {
			return "", err
		}
		comparisons[i] = quote.Identifier(col.name) + " = " + literal
	}
	return "(" + strings.Join(comparisons, " AND ") + ")", nil
}
