package gtidset

// Stored and wire formats keep sets as text. These functions are for callers that take a single step from
// text to text. They fail exactly when [ParseAll] does.

// Subtract returns the transactions of the GTID set that are in none of the others; see [Set.Subtract].
func Subtract(set string, others ...string) (string, error) {
	return apply(Set.Subtract, set, others...)
}

// Union returns the transactions that are in any of the GTID sets.
func Union(set string, others ...string) (string, error) {
	return apply(Set.Union, set, others...)
}

// Lost returns the transactions that a server had in its previous GTID set and lacks now. A MariaDB domain that was
// deleted does not count; see [Set.Lost].
func Lost(previous, now string) (string, error) {
	return apply(Set.Lost, previous, now)
}

// AtClonePosition returns the complete GTID set of a clone. The first argument is the donor's current executed set. The
// second is the position that the backup tool reported for the clone. See [Set.AtClonePosition].
func AtClonePosition(executed, position string) (string, error) {
	return apply(Set.AtClonePosition, executed, position)
}

// Subset reports whether every transaction of the GTID set part is in whole. It is false on an error.
func Subset(part, whole string) (bool, error) {
	return compare(Set.Subset, part, whole)
}

// Equal reports whether two GTID sets have the same transactions. It is false on an error.
func Equal(a, b string) (bool, error) {
	return compare(Set.Equal, a, b)
}

// apply applies a set operation to GTID sets in text form, and returns the result as text. With several operands it
// works from left to right, as in (a - b) - c.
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

// compare parses two GTID sets, and reports whether the relation, such as Set.Subset, holds between them.
func compare(relation func(Set, Set) bool, a, b string) (bool, error) {
	var left, right Set
	if err := ParseAll(Texts{&left: a, &right: b}); err != nil {
		return false, err
	}
	return relation(left, right), nil
}
