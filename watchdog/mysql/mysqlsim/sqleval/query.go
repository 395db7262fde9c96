package sqleval

import (
	"slices"
	"strings"
)

// run returns rows that the caller may modify.
func (q *query) run(s *scope) (Result, error) {
	if q.with != nil {
		s = s.child(nil)
		s.common = map[string]Result{}
		for _, table := range q.with {
			if err := table.define(s); err != nil {
				return Result{}, err
			}
		}
	}

	result, err := q.sorted(s)
	if err != nil {
		return Result{}, err
	}

	result.Rows = result.Rows[min(q.offset, len(result.Rows)):]
	if q.limit >= 0 {
		result.Rows = result.Rows[:min(q.limit, len(result.Rows))]
	}
	return result, nil
}

func (q *query) sorted(s *scope) (Result, error) {
	// The ORDER BY of a single SELECT may use columns that it does not select.
	if len(q.blocks) == 1 && q.blocks[0].nested == nil {
		return q.blocks[0].run(s, q.order)
	}

	var union Result
	for i, b := range q.blocks {
		part, err := b.run(s, nil)
		if err != nil {
			return Result{}, err
		}
		if i == 0 {
			union = part
			continue
		}

		if len(part.Columns) != len(union.Columns) {
			return Result{}, unsupported("the parts of a UNION differ in their number of columns")
		}
		union.Rows = append(union.Rows, part.Rows...)
		if !b.unionAll {
			union.Rows = distinct(union.Rows, len(union.Columns))
		}
	}

	if q.order == nil {
		return union, nil
	}
	return (&block{items: []item{{}}}).project(tableRelation("", union), s, q.order)
}

// maxRecursion is MySQL's default for cte_max_recursion_depth.
const maxRecursion = 1000

// define adds the table to s. A recursive one is evaluated on its own result
// until it stops growing.
func (t commonTable) define(s *scope) error {
	q := t.query
	if t.recursive {
		q = &query{blocks: q.blocks[:1], limit: -1}
	}

	for range maxRecursion {
		result, err := q.run(s)
		if err != nil {
			return err
		}
		if t.columns != nil {
			if len(t.columns) != len(result.Columns) {
				return unsupported("%s has the wrong number of columns", t.name)
			}
			result.Columns = t.columns
		}

		previous, repeated := s.common[t.name]
		s.common[t.name] = result
		if !t.recursive || repeated && len(previous.Rows) == len(result.Rows) {
			return nil
		}
		q = t.query
	}
	return unsupported("the recursion of %s does not end", t.name)
}

func (b *block) run(s *scope, order []ordering) (Result, error) {
	if b.nested != nil {
		return b.nested.run(s)
	}

	from, err := b.read(s)
	if err != nil {
		return Result{}, err
	}
	from.rows, err = from.filter(b.where, s)
	if err != nil {
		return Result{}, err
	}
	return b.project(from, s, order)
}

// project groups the rows, evaluates the select list, and sorts the result.
func (b *block) project(from relation, s *scope, order []ordering) (Result, error) {
	names, list := b.selectList(from.columns)
	groups, err := b.groups(from, s)
	if err != nil {
		return Result{}, err
	}

	input := s.child(from.columns)
	input.grouped = true
	output := input.child(qualify("", names))

	// Each row is followed by its sort keys until it is sorted.
	rows := make([][]Value, 0, len(groups))
	for _, input.group = range groups {
		if len(input.group) > 0 {
			input.row = input.group[0]
		} else {
			input.row = make([]Value, len(from.columns))
		}
		output.row, err = evalAll(list, input)
		if err != nil {
			return Result{}, err
		}

		kept, err := b.having.holds(output)
		if err != nil {
			return Result{}, err
		}
		keys, err := sortKeys(order, output)
		if err != nil {
			return Result{}, err
		}
		if kept {
			rows = append(rows, append(output.row, keys...))
		}
	}

	if b.distinct {
		rows = distinct(rows, len(names))
	}
	sortRows(rows, len(names), order)
	return Result{Columns: names, Rows: rows}, nil
}

// selectList expands each * to the columns that it stands for.
func (b *block) selectList(columns []column) (names []string, list []*expr) {
	for _, it := range b.items {
		if it.expr != nil {
			names, list = append(names, it.name), append(list, it.expr)
			continue
		}
		for _, c := range columns {
			if it.name == "" && !c.merged || it.name != "" && strings.EqualFold(it.name, c.table) {
				names, list = append(names, c.name), append(list, &expr{op: opColumn, qualifier: c.table, name: c.name})
			}
		}
	}
	return names, list
}

// groups returns the input rows of each output row.
func (b *block) groups(from relation, s *scope) ([][][]Value, error) {
	switch {
	case b.groupBy == nil && b.aggregates:
		return [][][]Value{from.rows}, nil
	case b.groupBy == nil:
		return slices.Collect(slices.Chunk(from.rows, 1)), nil
	}

	var groups [][][]Value
	index := map[string]int{}
	s = s.child(from.columns)
	for _, s.row = range from.rows {
		values, err := evalAll(b.groupBy, s)
		if err != nil {
			return nil, err
		}

		key := groupKey(values...)
		if _, ok := index[key]; !ok {
			index[key] = len(groups)
			groups = append(groups, nil)
		}
		groups[index[key]] = append(groups[index[key]], s.row)
	}
	return groups, nil
}

// sortKeys evaluates ORDER BY, in which an integer is a position in the select list.
func sortKeys(order []ordering, output *scope) ([]Value, error) {
	keys := make([]Value, len(order))
	for i, o := range order {
		key, err := o.expr.eval(output)
		if err != nil {
			return nil, err
		}
		if position, ok := o.expr.value.(int64); ok {
			if position < 1 || int(position) > len(output.row) {
				return nil, unsupported("ORDER BY %d", position)
			}
			key = output.row[position-1]
		}
		keys[i] = key
	}
	return keys, nil
}

// sortRows sorts by the keys that follow the first width values, and drops the keys.
func sortRows(rows [][]Value, width int, order []ordering) {
	if order == nil {
		return
	}

	slices.SortStableFunc(rows, func(a, b []Value) int {
		for i, o := range order {
			sign := compare(a[width+i], b[width+i])
			if o.descending {
				sign = -sign
			}
			if sign != 0 {
				return sign
			}
		}
		return 0
	})
	for i, row := range rows {
		rows[i] = row[:width]
	}
}

func distinct(rows [][]Value, width int) [][]Value {
	seen := map[string]bool{}
	return slices.DeleteFunc(rows, func(row []Value) bool {
		key := groupKey(row[:width]...)
		duplicate := seen[key]
		seen[key] = true
		return duplicate
	})
}
