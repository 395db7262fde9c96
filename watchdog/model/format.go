package model

import (
	"fmt"
	"slices"
	"strings"
)

// AbbreviateList names a few of many things, in order and each once.
func AbbreviateList(names []string) string {
	const most = 5
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}
