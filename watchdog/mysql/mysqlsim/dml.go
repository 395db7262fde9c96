package mysqlsim

import (
	"math"
	"strconv"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// rowColumns are the columns of every user table.
var rowColumns = []string{"id", "v"}

func rowValues(row binlogfile.Row) []sqleval.Value { return []sqleval.Value{row.ID, row.V} }

// dataStatement runs a statement on rows or scheduled events.
func (ss *session) dataStatement(p *parser) (reply, error) {
	if event, ok := parseEventStatement(ss.server.engine, p.text); ok {
		return reply{}, ss.runEventStatement(event)
	}
	switch {
	case p.accept("INSERT", "IGNORE"):
		return ss.insert(p, keepExisting)
	case p.accept("INSERT"):
		return ss.insert(p, failOnExisting)
	case p.accept("REPLACE"):
		return ss.insert(p, replaceExisting)
	case ss.server.engine == MariaDB && p.accept("UPDATE", "mysql", ".", "event"):
		return reply{}, ss.updateEvents(p)
	case p.accept("UPDATE"):
		return ss.update(p)
	case p.accept("DELETE", "FROM"):
		return ss.delete(p)
	case p.accept("BINLOG"):
		return reply{}, ss.binlogStatement(p)
	case p.accept("XA", "RECOVER"): // no transaction is ever prepared
		return reply{Result: newTable("formatID gtrid_length bqual_length data")}, p.end()
	}
	return reply{}, p.unexpected()
}

// userTableName consumes the name of a user table on which the session needs a privilege.
func (ss *session) userTableName(p *parser, privilege string) (string, error) {
	schema, table := ss.schema, p.name()
	if p.accept(".") {
		schema, table = table, p.name()
	}
	return table, ss.checkUserTable(privilege, schema, table)
}

// writeRows runs a statement that changes rows, and replies with the number that it has counted.
func (ss *session) writeRows(statement func(affected *int) error) (reply, error) {
	var result reply
	err := ss.write(func() error { return statement(&result.affected) })
	return result, err
}

// duplicatePolicy says what an INSERT does if the id exists.
type duplicatePolicy int

const (
	failOnExisting duplicatePolicy = iota
	keepExisting
	replaceExisting
)

func (ss *session) insert(p *parser, policy duplicatePolicy) (reply, error) {
	p.accept("INTO")
	table, err := ss.userTableName(p, "INSERT")
	if err != nil {
		return reply{}, err
	}
	rows, err := ss.insertedRows(p)
	if err != nil {
		return reply{}, err
	}
	var onDuplicate []columnAssignment
	if p.accept("ON", "DUPLICATE", "KEY", "UPDATE") {
		onDuplicate = columnAssignments(p)
	}
	if err := p.end(); err != nil {
		return reply{}, err
	}

	return ss.writeRows(func(affected *int) error {
		for _, row := range rows {
			count, err := ss.insertRow(table, row, policy, onDuplicate)
			if err != nil {
				return err
			}
			*affected += count
		}
		return nil
	})
}

// insertRow counts a changed existing row twice, as the servers do.
func (ss *session) insertRow(table string, row binlogfile.Row, policy duplicatePolicy, onDuplicate []columnAssignment) (int, error) {
	existing, err := ss.lockRow(table, row.ID)
	switch {
	case err != nil:
		return 0, err
	case existing == nil:
		return 1, ss.replaceRow(table, nil, &row)
	case onDuplicate != nil:
		count, err := ss.updateRow(table, *existing, onDuplicate)
		return 2 * count, err
	case policy == failOnExisting:
		return 0, ss.errDuplicate(table, row.ID)
	case policy == keepExisting:
		return 0, nil
	case *existing == row:
		return 1, nil
	}
	return 2, ss.replaceRow(table, existing, &row)
}

// insertedRows consumes an optional column list, and VALUES.
func (ss *session) insertedRows(p *parser) (rows []binlogfile.Row, err error) {
	columns := rowColumns
	if p.accept("(") {
		columns = nil
		for more := true; more; more = p.accept(",") {
			columns = append(columns, strings.ToLower(p.name()))
		}
		p.accept(")")
	}
	if len(columns) != len(rowColumns) || columns[0] == columns[1] {
		return nil, unknown("an INSERT that does not set each column")
	}
	if !p.accept("VALUES|VALUE") {
		return nil, p.unexpected()
	}

	for more := true; more; more = p.accept(",") {
		if !p.accept("(") {
			return nil, p.unexpected()
		}
		var values []string
		for more := true; more; more = p.accept(",") {
			values = append(values, p.consumeUntil(",|)"))
		}
		if !p.accept(")") {
			return nil, p.unexpected()
		}
		if len(values) != len(columns) {
			return nil, sqlError(1136, "Column count doesn't match value count at row %d", len(rows)+1)
		}

		row, err := ss.assign(binlogfile.Row{}, []columnAssignment{{columns[0], values[0]}, {columns[1], values[1]}})
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

type columnAssignment struct{ column, expression string }

// columnAssignments consumes "column = expression, ...". After a syntax error, tokens are left.
func columnAssignments(p *parser) (list []columnAssignment) {
	for more := true; more; more = p.accept(",") {
		column := strings.ToLower(p.name())
		if !p.accept("=") {
			break
		}
		list = append(list, columnAssignment{column, p.consumeUntil(",|WHERE|ORDER|LIMIT")})
	}
	return list
}

// assign returns a row with new values. Each expression sees the results of those before it.
func (ss *session) assign(row binlogfile.Row, assignments []columnAssignment) (binlogfile.Row, error) {
	for _, a := range assignments {
		value, err := ss.columnValue(a, row)
		switch {
		case err != nil:
			return row, err
		case a.column == "id":
			row.ID = value
		case a.column == "v":
			row.V = value
		default:
			return row, sqlError(1054, "Unknown column '%s' in 'field list'", a.column)
		}
	}
	return row, nil
}

func (ss *session) columnValue(a columnAssignment, row binlogfile.Row) (int64, error) {
	if n, err := strconv.ParseInt(a.expression, 10, 64); err == nil {
		return n, nil // keeps literals out of the cache of parsed expressions
	}

	value, err := sqleval.EvalRow(a.expression, rowColumns, rowValues(row), ss)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(sqleval.Text(value), 10, 64)
	if err != nil {
		return 0, unknown("the value %s, which is not a BIGINT", a.expression)
	}
	return n, nil
}

func (ss *session) update(p *parser) (reply, error) {
	table, err := ss.userTableName(p, "UPDATE")
	if err != nil {
		return reply{}, err
	}
	if !p.accept("SET") {
		return reply{}, p.unexpected()
	}

	assignments := columnAssignments(p)
	return ss.changeMatchingRows(p, table, func(row binlogfile.Row) (int, error) { return ss.updateRow(table, row, assignments) })
}

func (ss *session) updateRow(table string, row binlogfile.Row, assignments []columnAssignment) (affected int, err error) {
	updated, err := ss.assign(row, assignments)
	if err != nil || updated == row {
		return 0, err
	}
	return 1, ss.replaceRow(table, &row, &updated)
}

func (ss *session) delete(p *parser) (reply, error) {
	table, err := ss.userTableName(p, "DELETE")
	if err != nil {
		return reply{}, err
	}
	return ss.changeMatchingRows(p, table, func(row binlogfile.Row) (int, error) { return 1, ss.replaceRow(table, &row, nil) })
}

// changeMatchingRows consumes [WHERE ...] [ORDER BY id] [LIMIT n], and locks and changes the rows that this selects.
func (ss *session) changeMatchingRows(p *parser, table string, change func(binlogfile.Row) (affected int, err error)) (reply, error) {
	condition, limit := "TRUE", int64(math.MaxInt64)
	if p.accept("WHERE") {
		condition = p.consumeUntil("ORDER|LIMIT")
	}
	p.accept("ORDER", "BY", "id")
	if p.accept("LIMIT") {
		limit = sqleval.Int(p.name())
	}
	if err := p.end(); err != nil {
		return reply{}, err
	}

	return ss.writeRows(func(affected *int) error {
		rows, err := ss.lockMatchingRows(table, condition, limit)
		for _, row := range rows {
			count, err := change(row)
			if err != nil {
				return err
			}
			*affected += count
		}
		return err
	})
}

// lockMatchingRows locks the ids that a condition lists, or else the rows that it matches. There are no gap locks.
func (ss *session) lockMatchingRows(table, condition string, limit int64) (rows []binlogfile.Row, err error) {
	ids, listed := sqleval.Keys(condition, "id")
	if !listed {
		all := sqleval.Result{Columns: rowColumns, Rows: ss.tableValues(table)}
		candidates, err := sqleval.Filter(all, "WHERE "+condition, ss)
		if err != nil {
			return nil, err
		}
		ids = nil
		for _, row := range candidates.Rows {
			ids = append(ids, sqleval.Int(row[0]))
		}
	}

	for _, id := range ids {
		if int64(len(rows)) == limit {
			break
		}
		row, err := ss.lockRow(table, id) // the row may change during the wait
		if err != nil {
			return nil, err
		}
		if row == nil {
			continue
		}

		matches, err := sqleval.EvalRow(condition, rowColumns, rowValues(*row), ss)
		if err != nil {
			return nil, err
		}
		if sqleval.True(matches) {
			rows = append(rows, *row)
		}
	}
	return rows, nil
}

// replaceRow records a change of a locked row. It fails if the change takes an id that exists.
func (ss *session) replaceRow(table string, before, after *binlogfile.Row) error {
	if after != nil && (before == nil || before.ID != after.ID) {
		existing, err := ss.lockRow(table, after.ID)
		if err != nil {
			return err
		}
		if existing != nil {
			return ss.errDuplicate(table, after.ID)
		}
	}

	ss.change(binlogfile.RowChange{Schema: userSchema, Table: table, Before: before, After: after})
	return nil
}

func (ss *session) errDuplicate(table string, id int64) error {
	return sqlError(1062, "Duplicate entry '%d' for key '%sPRIMARY'", id, pick(ss.server.engine, table+".", ""))
}
