package sqleval

import (
	"strings"
)

// statement is the state that all scopes of a running statement share.
type statement struct {
	env    Env
	tables map[[2]string]Result // already read, by schema and name
}

// column is a column of a relation. A merged one is the duplicate that
// JOIN ... USING hides.
type column struct {
	table, name string
	merged      bool
}

// scope is what names mean at one level of a statement. Names that it lacks
// are looked up in the parent.
type scope struct {
	*statement
	parent  *scope
	columns []column
	row     []Value
	grouped bool
	group   [][]Value         // the rows that aggregate functions read
	common  map[string]Result // the tables of WITH
}

func (s *scope) child(columns []column) *scope {
	return &scope{statement: s.statement, parent: s, columns: columns}
}

func findColumn(columns []column, table, name string) int {
	for i, c := range columns {
		if len(c.name) == len(name) && strings.EqualFold(c.name, name) && (table == "" || strings.EqualFold(c.table, table)) {
			return i
		}
	}
	return -1
}

func (e *expr) eval(s *scope) (Value, error) {
	switch e.op {
	case opLiteral:
		return e.value, nil
	case opColumn:
		return e.column(s)
	case opFirstColumn:
		return s.row[0], nil
	case opVariable:
		return s.env.Variable(e.qualifier, e.name)
	case opCall:
		return e.call(s)
	case opAggregate:
		return e.aggregate(s)
	case opAnd, opOr:
		return e.logical(s)
	case opIn:
		return e.in(s)
	case opLike:
		return e.like(s)
	case opCase:
		return e.choose(s)
	case opRow:
		values, err := evalAll(e.args, s)
		return tuple(values), err
	case opExists, opSubquery:
		return e.subquery(s)
	}
	return nil, unsupported("operator %d", e.op)
}

func evalAll(list []*expr, s *scope) ([]Value, error) {
	values := make([]Value, len(list))
	for i, e := range list {
		value, err := e.eval(s)
		if err != nil {
			return nil, err
		}
		values[i] = value
	}
	return values, nil
}

// holds evaluates a condition. An absent one holds.
func (e *expr) holds(s *scope) (bool, error) {
	if e == nil {
		return true, nil
	}
	value, err := e.eval(s)
	return value != nil && True(value), err
}

func (e *expr) column(s *scope) (Value, error) {
	for ; s != nil; s = s.parent {
		if i := findColumn(s.columns, e.qualifier, e.name); i >= 0 {
			return s.row[i], nil
		}
	}
	return nil, unsupported("unknown column %s", e.name)
}

func (e *expr) call(s *scope) (Value, error) {
	args, err := evalAll(e.args, s)
	if err != nil {
		return nil, err
	}

	if f, ok := builtins[e.name]; ok {
		return f.call(e.name, args)
	}
	for i, arg := range args {
		args[i] = exported(arg)
	}
	return s.env.Call(e.name, args)
}

func (e *expr) logical(s *scope) (Value, error) {
	decisive := e.op == opOr
	result := Bool(!decisive)
	for _, arg := range e.args {
		value, err := arg.eval(s)
		switch {
		case err != nil:
			return nil, err
		case value == nil:
			result = nil
		case True(value) == decisive:
			return Bool(decisive), nil
		}
	}
	return result, nil
}

func (e *expr) in(s *scope) (Value, error) {
	values, err := evalAll(e.args, s)
	if err != nil {
		return nil, err
	}
	if e.query != nil {
		rows, err := e.query.run(s)
		if err != nil {
			return nil, err
		}
		for _, row := range rows.Rows {
			values = append(values, rowValue(row))
		}
	}

	result := Bool(false)
	for _, candidate := range values[1:] {
		order, known := compareKnown(values[0], candidate)
		if !known {
			result = nil
		} else if order == 0 {
			return Bool(true), nil
		}
	}
	return result, nil
}

func rowValue(row []Value) Value {
	if len(row) == 1 {
		return row[0]
	}
	return tuple(row)
}

func (e *expr) like(s *scope) (Value, error) {
	args, err := evalAll(e.args, s)
	if err != nil || args[0] == nil || args[1] == nil {
		return nil, err
	}
	fold := !isBinary(args[0]) && !isBinary(args[1])
	return Bool(like(Text(args[0]), Text(args[1]), Text(args[2]), fold)), nil
}

func (e *expr) choose(s *scope) (Value, error) {
	args := e.args
	for ; len(args) > 1; args = args[2:] {
		chosen, err := args[0].holds(s)
		if err != nil {
			return nil, err
		}
		if chosen {
			return args[1].eval(s)
		}
	}
	return args[0].eval(s)
}

func (e *expr) subquery(s *scope) (Value, error) {
	result, err := e.query.run(s)
	switch {
	case err != nil:
		return nil, err
	case e.op == opExists:
		return Bool(len(result.Rows) > 0), nil
	case len(result.Rows) > 1:
		return nil, unsupported("subquery returns more than one row")
	case len(result.Rows) == 0:
		return nil, nil // NULL
	}
	return rowValue(result.Rows[0]), nil
}

func (e *expr) aggregate(s *scope) (Value, error) {
	for s != nil && !s.grouped {
		s = s.parent
	}
	if s == nil {
		return nil, unsupported("%s outside a select list", e.name)
	}

	var result Value
	if e.name == "count" || e.name == "bit_xor" {
		result = int64(0)
	}
	seen := map[string]bool{}
	member := s.parent.child(s.columns)
	for _, member.row = range s.group {
		value, err := e.args[0].eval(member)
		if err != nil {
			return nil, err
		}
		if value == nil || e.distinct && seen[groupKey(value)] {
			continue
		}
		if e.distinct {
			seen[groupKey(value)] = true
		}
		result = accumulate(e.name, result, value)
	}
	return result, nil
}

func accumulate(function string, result, value Value) Value {
	switch {
	case function == "count":
		return Int(result) + 1
	case function == "sum":
		return add(result, value)
	case function == "bit_xor":
		return fromUnsigned(unsigned(result) ^ unsigned(value))
	case result == nil, function == "min" && compare(value, result) < 0, function == "max" && compare(value, result) > 0:
		return value
	case function == "group_concat":
		return Text(result) + "," + Text(value)
	}
	return result
}
