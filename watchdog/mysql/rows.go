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

// row is one row of an answer. Its readers remember each column that was
// missing or unreadable, so that a column which a version has renamed is
// never taken for an empty one; err tells.
type row struct {
	what    string // the question, for err
	cells   map[string]sql.NullString
	readErr error
}

// resultSet is all rows that a statement yielded.
type resultSet []*row

func readRows(ctx context.Context, conn *sql.Conn, what, text string, args []any) (resultSet, error) {
	var out resultSet
	err := scanRows(ctx, conn, what, text, args, func(r *row) {
		out = append(out, &row{what: what, cells: maps.Clone(r.cells)})
	})
	return out, err
}

// scanRows calls visit for each row of a result, and reuses the row afterwards. It stops at the first row of which
// visit could not read a column.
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
	into := make([]any, len(names))
	for i := range cells {
		into[i] = &cells[i]
	}
	r := &row{what: what, cells: make(map[string]sql.NullString, len(names))}
	for rows.Next() {
		if err := rows.Scan(into...); err != nil {
			return err
		}
		for i, c := range cells {
			r.cells[names[i]] = c
		}
		if visit(r); r.readErr != nil {
			return r.readErr
		}
	}
	return rows.Err()
}

func (r *row) fail(err error) { r.readErr = errors.Join(r.readErr, err) }

// isNull says that the column is NULL.
func (r *row) isNull(name string) bool { return !r.cells[name].Valid }

// text is the column as text, "" for NULL.
func (r *row) text(name string) string {
	c, ok := r.cells[name]
	if !ok {
		r.fail(fmt.Errorf("no column %s in the result", name))
	}
	return c.String
}

// int is the column as an integer, 0 for NULL.
func (r *row) int(name string) int { return parseNumberColumn(r, name, strconv.Atoi) }

// unsigned is the column as a number without a sign, 0 for NULL.
func (r *row) unsigned(name string) uint64 {
	return parseNumberColumn(r, name, func(v string) (uint64, error) { return strconv.ParseUint(v, 10, 64) })
}

func parseNumberColumn[N int | uint64](r *row, name string, parse func(string) (N, error)) N {
	v := r.text(name)
	if v == "" {
		return 0
	}
	n, err := parse(v)
	if err != nil {
		r.fail(fmt.Errorf("column %s: %q is not a number", name, v))
	}
	return n
}

// decimal is the column as the server writes a number with a fraction.
func (r *row) decimal(name string) string {
	v := r.text(name)
	if _, err := strconv.ParseFloat(v, 64); err != nil {
		r.fail(fmt.Errorf("column %s: %q is not a number", name, v))
	}
	return v
}

// yes is the column as a truth value.
func (r *row) yes(name string) bool { return isYes(r.text(name)) }

// gtids is the column as a GTID set on one line: the server breaks long ones.
func (r *row) gtids(name string) string { return stripWhitespace(r.text(name)) }

// timestamp is the column as an instant; sessions here speak UTC.
func (r *row) timestamp(name string) time.Time {
	v := r.text(name)
	if v == "" || strings.HasPrefix(v, "0000-00-00") {
		return time.Time{}
	}
	t, err := time.ParseInLocation("2006-01-02 15:04:05.999999", v, time.UTC)
	if err != nil {
		r.fail(fmt.Errorf("column %s: %q is not a time", name, v))
	}
	return t
}

// err is what was wrong with the columns read so far.
func (r *row) err() error { return wrapError(r.what, r.readErr) }

// err is what was wrong with the columns read so far, of the first such row.
func (a resultSet) err() error {
	for _, r := range a {
		if r.readErr != nil {
			return r.err()
		}
	}
	return nil
}

// readOnly is the column as read_only has it. MariaDB 12 knows more ways to be so
// than ON: NO_LOCK and NO_LOCK_NO_ADMIN, and what may yet come is no OFF either.
func (r *row) readOnly(name string) bool { return isReadOnly(r.text(name)) }

func isReadOnly(value string) bool {
	switch strings.ToUpper(value) {
	case "", "0", "OFF":
		return false
	}
	return true
}

// isYes reads a truth value as the server prints it.
func isYes(v string) bool {
	switch strings.ToUpper(v) {
	case "1", "ON", "YES", "TRUE":
		return true
	}
	return false
}

// stripWhitespace takes the line breaks and blanks out of a GTID set.
func stripWhitespace(set string) string { return strings.Join(strings.Fields(set), "") }
