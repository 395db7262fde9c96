package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"
)

// row is one row of a query result. Its accessors record each column that is missing or cannot be parsed, and err
// reports those. A column that some version has renamed is therefore never mistaken for an empty one.
type row struct {
	what    string // describes the query in errors
	cells   map[string]sql.NullString
	readErr error
}

// resultSet holds all rows that a statement has returned.
type resultSet []*row

// readRows runs a query and returns all its rows.
func readRows(ctx context.Context, conn *sql.Conn, what, text string, args []any) (resultSet, error) {
	var rows resultSet
	err := scanRows(ctx, conn, what, text, args, func(r *row) {
		rows = append(rows, &row{what: what, cells: maps.Clone(r.cells)})
	})
	return rows, err
}

// scanRows runs a query and calls visit for each row. visit must not keep the row, because it is reused. If visit fails
// to read a column, scanRows stops and returns that error.
func scanRows(ctx context.Context, conn *sql.Conn, what, text string, args []any, visit func(*row)) error {
	rows, err := conn.QueryContext(ctx, text, args...)
	if err != nil {
		return err
	}
	defer func() { _ = rows.Close() }()

	names, err := rows.Columns()
	if err != nil {
		return err
	}
	cells := make([]sql.NullString, len(names))
	targets := make([]any, len(names))
	for i := range cells {
		targets[i] = &cells[i]
	}

	r := &row{what: what, cells: make(map[string]sql.NullString, len(names))}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		for i, cell := range cells {
			r.cells[names[i]] = cell
		}

		visit(r)
		if r.readErr != nil {
			return r.readErr
		}
	}
	return rows.Err()
}

// fail records a problem with a column, for err to report.
func (r *row) fail(err error) { r.readErr = errors.Join(r.readErr, err) }

// isNull reports whether a column is NULL.
func (r *row) isNull(name string) bool { return !r.cells[name].Valid }

// text returns a column as text, or "" for NULL.
func (r *row) text(name string) string {
	cell, ok := r.cells[name]
	if !ok {
		r.fail(fmt.Errorf("no column %s in the result", name))
	}
	return cell.String
}

// int returns a column as an integer, or 0 for NULL.
func (r *row) int(name string) int { return parseNumberColumn(r, name, strconv.Atoi) }

// unsigned returns a column as an unsigned integer, or 0 for NULL.
func (r *row) unsigned(name string) uint64 {
	return parseNumberColumn(r, name, func(value string) (uint64, error) { return strconv.ParseUint(value, 10, 64) })
}

// parseNumberColumn parses a column, and records a failure in the row. It returns 0 for NULL or an empty value.
func parseNumberColumn[N int | uint64 | time.Duration](r *row, name string, parse func(string) (N, error)) N {
	value := r.text(name)
	if value == "" {
		return 0
	}
	n, err := parse(value)
	if err != nil {
		r.fail(fmt.Errorf("column %s: %q is not a number", name, value))
	}
	return n
}

// decimal returns a column's text, after checking that it is a decimal number.
func (r *row) decimal(name string) string {
	value := r.text(name)
	if _, err := strconv.ParseFloat(value, 64); err != nil {
		r.fail(fmt.Errorf("column %s: %q is not a number", name, value))
	}
	return value
}

// yes returns a column as a boolean.
func (r *row) yes(name string) bool { return isYes(r.text(name)) }

// gtids returns a column as a GTID set on one line. The server wraps long sets.
func (r *row) gtids(name string) string { return stripWhitespace(r.text(name)) }

// timestamp returns a column as a time, or the zero time for NULL or a zero date. All sessions use UTC.
func (r *row) timestamp(name string) time.Time {
	value := r.text(name)
	if value == "" || strings.HasPrefix(value, "0000-00-00") {
		return time.Time{}
	}
	t, err := time.ParseInLocation("2006-01-02 15:04:05.999999", value, time.UTC)
	if err != nil {
		r.fail(fmt.Errorf("column %s: %q is not a time", name, value))
	}
	return t
}

// err returns the problems with the columns that have been read so far.
func (r *row) err() error { return wrapError(r.what, r.readErr) }

// err returns the error of the first row in which a column could not be read.
func (rows resultSet) err() error {
	for _, r := range rows {
		if r.readErr != nil {
			return r.err()
		}
	}
	return nil
}

// readOnly reports whether a column that holds the read_only variable says that the server is read-only.
func (r *row) readOnly(name string) bool { return isReadOnly(r.text(name)) }

// isReadOnly reports whether a value of read_only means read-only. MariaDB 12 has NO_LOCK and NO_LOCK_NO_ADMIN besides
// ON, so every value but OFF counts, including future ones.
func isReadOnly(value string) bool {
	switch strings.ToUpper(value) {
	case "", "0", "OFF":
		return false
	}
	return true
}

// isYes parses a boolean as the server prints it.
func isYes(value string) bool {
	switch strings.ToUpper(value) {
	case "1", "ON", "YES", "TRUE":
		return true
	}
	return false
}

// stripWhitespace removes the line breaks and spaces from a GTID set.
func stripWhitespace(set string) string { return strings.Join(strings.Fields(set), "") }
