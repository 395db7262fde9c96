package ledger

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
)

// Rows are the rows that a server has: a checksum by id, which is 0 if it was not read. While clients write, take the
// commits before reading the rows, or newer commits would appear to be missing.
type Rows map[uint64]uint32

// Missing returns the commits whose rows a server lacks.
func (commits Commits) Missing(present Rows) Commits {
	return commits.filter(func(c Commit) bool {
		_, found := present[c.ID]
		return !found
	})
}

// Changed returns the commits whose rows a server has with another checksum.
func (commits Commits) Changed(present Rows) Commits {
	return commits.filter(func(c Commit) bool {
		checksum, found := present[c.ID]
		return found && checksum != c.Checksum
	})
}

// Conn is a connection or a pool.
type Conn interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// QueryRows runs a query that selects an id and, optionally, a checksum.
func QueryRows(ctx context.Context, conn Conn, query string) (Rows, error) {
	result, err := conn.QueryContext(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", query, err)
	}
	defer result.Close()

	columns, err := result.Columns()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", query, err)
	}

	var id uint64
	var checksum uint32
	targets := []any{&id}
	if len(columns) > 1 {
		targets = append(targets, &checksum)
	}

	rows := Rows{}
	for result.Next() {
		if err := result.Scan(targets...); err != nil {
			return nil, fmt.Errorf("%s: %w", query, err)
		}
		rows[id] = checksum
	}
	return rows, result.Err()
}

// ParseRows reads the ids that a command-line client printed.
func ParseRows(output string) (Rows, error) {
	rows := Rows{}
	for field := range strings.FieldsSeq(output) {
		id, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("read a row id: %w", err)
		}
		rows[id] = 0
	}
	return rows, nil
}
