package sqleval

import (
	"slices"
	"strings"
)

// Keys returns, in ascending order, the only values of an integer column for
// which a condition can hold. It returns false if the condition does not list
// them with = or IN, so that every row has to be read.
func Keys(condition, column string) ([]int64, bool) {
	e, err := expressions.parse(condition, (*parser).expression)
	if err != nil {
		return nil, false
	}

	keys, listed := e.keys(column)
	slices.Sort(keys)
	return slices.Compact(keys), listed
}

func (e *expr) keys(column string) (keys []int64, listed bool) {
	switch {
	case e.op == opAnd:
		for _, arg := range e.args {
			if keys, listed := arg.keys(column); listed {
				return keys, true
			}
		}
	case e.op == opOr:
		for _, arg := range e.args {
			more, listed := arg.keys(column)
			if !listed {
				return nil, false
			}
			keys = append(keys, more...)
		}
		return keys, true
	case e.op == opIn && e.query == nil, e.op == opCall && e.name == "=":
		for _, arg := range e.args[1:] {
			key, isInteger := arg.value.(int64)
			if !isInteger {
				return nil, false
			}
			keys = append(keys, key)
		}
		return keys, e.args[0].op == opColumn && strings.EqualFold(e.args[0].name, column)
	}
	return nil, false
}
