package model

import (
	"path"
	"strings"
)

// ExcludedBy is the first of the patterns of verify.exclude that a table matches; empty: none
// does. A pattern names schemas, or tables as schema.table, by the letters that the server has
// for them; * stands for any text, and ? for one character.
func (t TableName) ExcludedBy(patterns []string) string {
	for _, pattern := range patterns {
		schema, table, of := strings.Cut(pattern, ".")
		if matches(schema, t.Schema) && (!of || matches(table, t.Table)) {
			return pattern
		}
	}
	return ""
}

// matches has no path in mind: a name may have a slash.
func matches(pattern, name string) bool {
	const other = "\x00" // in no name
	ok, err := path.Match(pattern, strings.ReplaceAll(name, "/", other))
	return ok && err == nil // config has seen to the latter
}

// Exclusion says of a table that a pattern of verify.exclude has it left out.
func (t TableName) Exclusion(pattern string) SkippedTable {
	return SkippedTable{Table: t.String(), Reason: "matches the verify.exclude pattern " + pattern}
}
