package model

import (
	"fmt"
	"slices"
	"strings"
)

// AbbreviateList sorts and deduplicates names, lists the first few and counts the rest.
func AbbreviateList(names []string) string {
	const limit = 5
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if more := len(names) - limit; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), more)
	}
	return strings.Join(names, ", ")
}

// FormatRowCount returns "1 row" or "N rows".
func FormatRowCount(n int) string {
	if n == 1 {
		return "1 row"
	}
	return fmt.Sprintf("%d rows", n)
}
