package binlog

import (
	"slices"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// SkippedSchema is the schema to which a [RelayWriter] redirects row changes that the applier must ignore.
const SkippedSchema = "resilver_skipped"

// MemoryTable is a table of engine MEMORY. A backup has none of its rows, so a logged change to one of them would stop the
// applier. Skipping those changes loses nothing, because the table is empty again when the server stops.
type MemoryTable struct{ Schema, Name string }

// forgetMemoryTablesIn stops skipping the tables that a statement mentions, if it may have given the name to a
// table that keeps its rows. text may be only the start of the statement.
func (w *RelayWriter) forgetMemoryTablesIn(text string, complete bool) {
	givesName := func(description string) bool {
		verb, _, _ := strings.Cut(description, " ")
		return verb == "CREATE" || verb == "ALTER" || verb == "RENAME"
	}
	if len(w.MemoryTables) == 0 || !slices.ContainsFunc(describeDDL(text, ""), givesName) {
		return
	}
	if !complete {
		w.MemoryTables = nil
	}
	for t := newTokens(text); t.rest != ""; {
		name := t.name()
		w.MemoryTables = slices.DeleteFunc(w.MemoryTables, func(table MemoryTable) bool { return strings.EqualFold(table.Name, name) })
	}
}

// redirectMemoryTable returns a table map event with [SkippedSchema] as its schema, if it is of a MEMORY table. MySQL
// compresses no transaction that changes such a table, so none is hidden in a payload event.
func (w *RelayWriter) redirectMemoryTable(tableMap []byte) []byte {
	const schemaOffset = rowlog.HeaderSize + tableIDSize + 2 // after the flags
	schema, tableOffset, _ := readLengthPrefixed(tableMap, schemaOffset)
	name, _, ok := readLengthPrefixed(tableMap, tableOffset)
	if !ok || w.rest > 0 || !slices.Contains(w.MemoryTables, MemoryTable{schema, name}) {
		return tableMap
	}

	event := append(slices.Clone(tableMap[:schemaOffset]), byte(len(SkippedSchema)))
	event = append(event, SkippedSchema+"\x00"...)
	return w.seal(append(event, tableMap[tableOffset:len(tableMap)-w.checksum]...))
}
