// Package sqleval evaluates SELECT statements and expressions for the simulated
// mysqld, with MySQL's coercions, three-valued logic and case-insensitive
// comparison. It stores nothing: an Env supplies tables and variables.
//
// It has no query planner and no column types. A column name is resolved when a
// row is read, so a wrong name goes unnoticed while its table is empty. All
// times are in UTC.
package sqleval

import (
	"errors"
	"fmt"
	"strings"
	"sync"
)

// ErrUnsupported is wrapped by every error that the package itself returns:
// the text is not valid SQL, or uses something that is not modelled. Errors of
// an Env are returned unchanged.
var ErrUnsupported = errors.New("unsupported SQL")

func unsupported(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrUnsupported, fmt.Sprintf(format, args...))
}

// Value is nil (NULL), int64, float64 or string. An integer beyond int64 is
// returned as a string of digits.
type Value = any

// Result is a table, or the answer to a query.
type Result struct {
	Columns []string
	Rows    [][]Value
}

// Env supplies what a statement refers to. All names are in lower case.
type Env interface {
	// Variable reads a variable. The scope is "global", "session", "user", or
	// "" for a system variable without one.
	Variable(scope, name string) (Value, error)
	// Table returns a table, which is not modified. The schema is "" if the
	// statement names none. It is called at most once per table and statement.
	Table(schema, name string) (Result, error)
	// Call runs a function that is not built in.
	Call(name string, args []Value) (Value, error)
}

// Select runs a SELECT statement, which may begin with WITH or a parenthesis.
func Select(text string, env Env) (Result, error) {
	q, err := queries.parse(text, (*parser).query)
	if err != nil {
		return Result{}, err
	}

	result, err := q.run(&scope{statement: &statement{env: env}})
	if err != nil {
		return Result{}, err
	}

	for _, row := range result.Rows {
		for i, value := range row {
			row[i] = exported(value)
		}
	}
	return result, nil
}

// Filter applies the clause that ends a SHOW statement: "LIKE '...'" on the
// first column, "WHERE ...", or "" to keep all rows.
func Filter(rows Result, clause string, env Env) (Result, error) {
	if strings.Trim(clause, "; \t\r\n") == "" {
		return rows, nil
	}
	condition, err := clauses.parse(clause, (*parser).showClause)
	if err != nil {
		return Result{}, err
	}

	all := tableRelation("", rows)
	kept, err := all.filter(condition, &scope{statement: &statement{env: env}})
	return Result{Columns: rows.Columns, Rows: kept}, err
}

// Eval evaluates an expression that refers to no column.
func Eval(expression string, env Env) (Value, error) {
	return EvalRow(expression, nil, nil, env)
}

// EvalRow evaluates an expression on one row with the given columns.
func EvalRow(expression string, columns []string, row []Value, env Env) (Value, error) {
	e, err := expressions.parse(expression, (*parser).expression)
	if err != nil {
		return nil, err
	}

	value, err := e.eval(&scope{statement: &statement{env: env}, columns: qualify("", columns), row: row})
	return exported(value), err
}

var (
	queries     cache[*query]
	clauses     cache[*expr]
	expressions cache[*expr]
)

// cacheLimit bounds a cache, which statements with changing literals would fill.
const cacheLimit = 4096

// cache holds syntax trees by their text. A tree is never modified.
type cache[T any] struct {
	mu    sync.Mutex
	trees map[string]T
}

func (c *cache[T]) parse(text string, rule func(*parser) T) (T, error) {
	return c.load(text, func(text string) (T, error) { return parse(text, rule) })
}

func (c *cache[T]) load(text string, build func(string) (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if tree, ok := c.trees[text]; ok {
		return tree, nil
	}
	tree, err := build(text)
	if err != nil {
		return tree, err
	}

	if c.trees == nil || len(c.trees) >= cacheLimit {
		c.trees = map[string]T{}
	}
	c.trees[text] = tree
	return tree, nil
}
