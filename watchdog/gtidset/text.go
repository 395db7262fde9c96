package gtidset

// Stored and wire formats keep sets as text. These functions are for callers that take a single step from
// text to text. They fail exactly when [ParseAll] does.

// Subtract applies [Set.Subtract] to texts.
func Subtract(set string, others ...string) (string, error) {
	return apply(Set.Subtract, set, others...)
}

// Union applies [Set.Union] to texts.
func Union(set string, others ...string) (string, error) {
	return apply(Set.Union, set, others...)
}

// Lost applies [Set.Lost] to texts.
func Lost(previous, now string) (string, error) {
	return apply(Set.Lost, previous, now)
}

// At applies [Set.At] to texts.
func At(executed, position string) (string, error) {
	return apply(Set.At, executed, position)
}

// Subset applies [Set.Subset] to texts. It is false on an error.
func Subset(part, whole string) (bool, error) {
	return compare(Set.Subset, part, whole)
}

// Equal applies [Set.Equal] to texts. It is false on an error.
func Equal(a, b string) (bool, error) {
	return compare(Set.Equal, a, b)
}

func apply(operation func(Set, Set) Set, first string, others ...string) (string, error) {
	var result Set
	operands := make([]Set, len(others))
	texts := Texts{&result: first}
	for i, text := range others {
		texts[&operands[i]] = text
	}
	if err := ParseAll(texts); err != nil {
		return "", err
	}

	for _, operand := range operands {
		result = operation(result, operand)
	}
	return result.String(), nil
}

func compare(relation func(Set, Set) bool, a, b string) (bool, error) {
	var left, right Set
	if err := ParseAll(Texts{&left: a, &right: b}); err != nil {
		return false, err
	}
	return relation(left, right), nil
}
