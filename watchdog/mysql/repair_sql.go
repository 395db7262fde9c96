package mysql

import (
	"fmt"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// RepairLogHeader begins a file of what Mend hands to record. Its settings are those with which the rows
// were read.
const RepairLogHeader = `-- Row repair log. The statements hold the rows that resilver removed from this replica.
-- Comments marked "now" hold the primary's rows that it wrote. To restore a removed row, run
-- the SET below and the row's statement on the primary. On the replica, it would make the data
-- differ again. REPLACE also deletes other rows that have the same value in a unique key.
` + rowFileSettings

// ExtraRowsHeader begins a file of what DumpExtraRows returns.
const ExtraRowsHeader = `-- Extra rows: before it was rebuilt, this replica had these rows and the primary did not.
-- To restore them on all nodes, run this file on the primary. Review it first: it may
-- include rows that were deleted on the primary after replication broke.
` + rowFileSettings

// RowDiffHeader begins a file of what Hold returns.
const RowDiffHeader = `-- Rows that differ between this replica and the primary. resilver has changed nothing.
-- The statements hold rows that the primary lacks: run this file on the primary to restore them.
-- Rows with different values are comments: "here" is the replica's version, "now" the primary's.
-- To keep the replica's version, run the statement marked "here" on the primary.
` + rowFileSettings

const rowFileSettings = `SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';
`

// script are statements that bring the old rows back, and the new ones beside them.
func (m *repairTx) script() (string, error) {
	var b strings.Builder
	for _, ch := range m.diffs {
		for _, row := range ch.extra {
			text, err := ch.insertIfAbsentSQL(row)
			if err != nil {
				return "", err
			}
			b.WriteString(text)
		}
		for i, rows := range [][]model.Row{ch.toRemove, ch.toAdd} {
			for _, row := range rows {
				values, err := ch.valuesTuple(row)
				if err != nil {
					return "", err
				}
				text := quote.Statement("REPLACE INTO " + ch.quotedName() + " (" + ch.columnList() + ") VALUES " + values)
				if i > 0 {
					text = quote.Comment("now: " + strings.TrimSuffix(text, "\n"))
				} else if m.diffOnly {
					text = quote.Comment("here: " + strings.TrimSuffix(text, "\n"))
				}
				b.WriteString(text)
			}
		}
	}
	return b.String(), nil
}

// insertIfAbsentSQL is a statement that gives the primary a row, and takes none away there for what is
// unique in it. Logged as a statement, it changes nothing where the row is already.
func (l *tableLayout) insertIfAbsentSQL(row model.Row) (string, error) {
	values, err := l.valuesTuple(row)
	key := quote.Identifier(l.key[0].name)
	return quote.Statement("INSERT INTO " + l.quotedName() + " (" + l.columnList() + ") VALUES " + values + " ON DUPLICATE KEY UPDATE " + key + " = " + key), err
}

func (l *tableLayout) quotedName() string {
	return quote.Identifier(l.Schema) + "." + quote.Identifier(l.Table)
}

func (l *tableLayout) columnList() string {
	out := make([]string, 0, len(l.columns))
	for _, c := range l.columns {
		out = append(out, quote.Identifier(c.name))
	}
	return strings.Join(out, ", ")
}

// checkLossless refuses rows that a statement cannot have as they are.
func (l *tableLayout) checkLossless(rows []model.Row) error {
	for _, row := range rows {
		for i, v := range row {
			if v != nil && i < len(l.columns) && l.columns[i].kind == kindJSON && strings.HasPrefix(*v, lossyJSONPrefix) {
				return fmt.Errorf("%s has JSON in %s with dates, binary values or decimals, which cannot be copied exactly as text", l.TableName, l.columns[i].name)
			}
		}
	}
	return nil
}

// valuesTuple is a row in a statement.
func (l *tableLayout) valuesTuple(row model.Row) (string, error) {
	if len(row) != len(l.columns) {
		return "", fmt.Errorf("a row of %s has %d columns, not %d", l.TableName, len(row), len(l.columns))
	}
	out := make([]string, 0, len(row))
	for i, v := range row {
		text := "NULL"
		if v != nil {
			var err error
			if text, err = l.columns[i].literal(*v); err != nil {
				return "", err
			}
		}
		out = append(out, text)
	}
	return "(" + strings.Join(out, ", ") + ")", nil
}

// rowCondition is the condition for exactly that row, by its key.
func (l *tableLayout) rowCondition(row model.Row) (string, error) {
	return l.keyCondition(l.keyOf(row))
}

// keyCondition is the condition for the row of a key.
func (l *tableLayout) keyCondition(key model.Key) (string, error) {
	if len(key) != len(l.key) {
		return "", fmt.Errorf("a row of %s has an incomplete key", l.TableName)
	}
	all := make([]string, len(key))
	for i, k := range l.key {
		v, err := k.literal(key[i])
		if err != nil {
			return "", err
		}
		all[i] = quote.Identifier(k.name) + " = " + v
	}
	return "(" + strings.Join(all, " AND ") + ")", nil
}
