package model

import (
	"path"
	"strings"
)

// TableName identifies a table in a user schema.
type TableName struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
}

func (t TableName) String() string { return t.Schema + "." + t.Table }

// ExcludedBy returns the first of the patterns that matches the table, or "". The patterns are from the configuration
// key verify.exclude. Each is a schema or schema.table, spelled as the server stores it. * matches any text and ? one
// character.
func (t TableName) ExcludedBy(patterns []string) string {
	for _, pattern := range patterns {
		schema, table, hasTable := strings.Cut(pattern, ".")
		if matches(schema, t.Schema) && (!hasTable || matches(table, t.Table)) {
			return pattern
		}
	}
	return ""
}

// matches reports whether name matches a wildcard pattern. Unlike in [path.Match], a wildcard also matches a slash,
// which is valid in SQL names.
func matches(pattern, name string) bool {
	const placeholder = "\x00" // occurs in no name
	ok, err := path.Match(pattern, strings.ReplaceAll(name, "/", placeholder))
	return ok && err == nil // package config has validated the pattern
}

// Exclusion returns the entry that reports the table as skipped because it matches a pattern of the configuration key
// verify.exclude.
func (t TableName) Exclusion(pattern string) SkippedTable {
	return SkippedTable{Table: t.String(), Reason: "matches the verify.exclude pattern " + pattern}
}

// TrackedTable identifies a table's rows even after a rename, a partition exchange or a table rebuild.
type TrackedTable struct {
	TableName
	// IDs are the InnoDB ids of the table or its partitions, which stay with the rows. Older releases recorded
	// none. On MySQL they may be tablespace ids, which only package mysql tells apart.
	IDs []uint64 `json:"ids,omitempty"`
	// MaxTableID was the highest id of any table at the time. A table that is rebuilt later gets a higher one.
	MaxTableID uint64 `json:"newest,omitempty"`
}

// TableSize is a table with its approximate size.
type TableSize struct {
	TableName
	Bytes int64 `json:"bytes"`
}

// SkippedTable is a table that was not compared.
type SkippedTable struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`
}
