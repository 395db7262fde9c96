package sqleval

import "slices"

// relation is the result of a FROM clause. Its rows may belong to the Env.
type relation struct {
	columns []column
	rows    [][]Value
}

func qualify(table string, names []string) []column {
	columns := make([]column, len(names))
	for i, name := range names {
		columns[i] = column{table: table, name: name}
	}
	return columns
}

func tableRelation(alias string, table Result) relation {
	return relation{columns: qualify(alias, table.Columns), rows: table.Rows}
}

// read evaluates the FROM clause. Without one there is one row of no columns.
func (b *block) read(s *scope) (relation, error) {
	joined := relation{rows: [][]Value{nil}}
	for i, from := range b.from {
		table, err := from.read(s)
		if err != nil {
			return relation{}, err
		}
		if i == 0 {
			joined = tableRelation(from.alias, table)
			continue
		}

		joined, err = joined.join(from, tableRelation(from.alias, table), s)
		if err != nil {
			return relation{}, err
		}
	}
	return joined, nil
}

func (from source) read(s *scope) (Result, error) {
	if from.derived != nil {
		return from.derived.run(s)
	}
	for outer := s; outer != nil && from.schema == ""; outer = outer.parent {
		if table, ok := outer.common[from.name]; ok {
			return table, nil
		}
	}

	key := [2]string{from.schema, from.name}
	if table, ok := s.tables[key]; ok {
		return table, nil
	}
	table, err := s.env.Table(from.schema, from.name)
	if err != nil {
		return Result{}, err
	}

	if s.tables == nil {
		s.tables = map[[2]string]Result{}
	}
	s.tables[key] = table
	return table, nil
}

func (r relation) filter(condition *expr, s *scope) ([][]Value, error) {
	if condition == nil {
		return r.rows, nil
	}

	var kept [][]Value
	s = s.child(r.columns)
	for _, s.row = range r.rows {
		holds, err := condition.holds(s)
		if err != nil {
			return nil, err
		}
		if holds {
			kept = append(kept, s.row)
		}
	}
	return kept, nil
}

// join is a nested-loop join.
func (r relation) join(how source, right relation, s *scope) (relation, error) {
	var using [][2]int
	for _, name := range how.using {
		i, j := findColumn(r.columns, "", name), findColumn(right.columns, "", name)
		if i < 0 || j < 0 {
			return relation{}, unsupported("unknown column %s", name)
		}
		right.columns[j].merged = true
		using = append(using, [2]int{i, j})
	}

	joined := relation{columns: slices.Concat(r.columns, right.columns)}
	s = s.child(joined.columns)
	for _, left := range r.rows {
		matched := false
		for _, row := range right.rows {
			if !equalIn(using, left, row) {
				continue
			}
			s.row = slices.Concat(left, row)
			holds, err := how.on.holds(s)
			if err != nil {
				return relation{}, err
			}
			if holds {
				joined.rows, matched = append(joined.rows, s.row), true
			}
		}

		if how.left && !matched {
			joined.rows = append(joined.rows, slices.Concat(left, make([]Value, len(right.columns))))
		}
	}
	return joined, nil
}

// equalIn reports whether two rows are equal in the given pairs of columns.
func equalIn(pairs [][2]int, left, right []Value) bool {
	for _, pair := range pairs {
		if order, known := compareKnown(left[pair[0]], right[pair[1]]); order != 0 || !known {
			return false
		}
	}
	return true
}
