package model

import (
	"fmt"
	"strings"

	"resilver/config/quote"
)

// maxNamedTables is how many tables of an [EngineTables] a message or a Raft record names.
const maxNamedTables = 5

// EngineTable is a user table with a storage engine other than InnoDB.
type EngineTable struct {
	TableName
	Engine string `json:"engine"`
	Fix    string `json:"fix"` // the statement that converts it to InnoDB
}

// NewEngineTable describes a table of this engine.
func NewEngineTable(name TableName, engine string) EngineTable {
	fix := "ALTER TABLE " + quote.Identifier(name.Schema) + "." + quote.Identifier(name.Table) + " ENGINE=InnoDB;"
	return EngineTable{TableName: name, Engine: engine, Fix: fix}
}

// EngineTables lists tables whose rows a backup lacks because of their storage engine. nil stands for none.
type EngineTables struct {
	Count int `json:"count"`
	// Named has fewer than Count entries if the list is abbreviated, and none if the names are encrypted.
	Named []EngineTable `json:"tables,omitempty"`
}

// EngineTablesOf returns the list of these tables, or nil if there are none.
func EngineTablesOf(tables []EngineTable) *EngineTables {
	if len(tables) == 0 {
		return nil
	}
	return &EngineTables{Count: len(tables), Named: tables}
}

// Abbreviated returns a list that is short enough for a message. t may be nil.
func (t *EngineTables) Abbreviated() *EngineTables {
	if t == nil {
		return nil
	}
	return &EngineTables{Count: t.Count, Named: t.Named[:min(len(t.Named), maxNamedTables)]}
}

// WithoutNames returns a list that reveals only the number of tables. t may be nil.
func (t *EngineTables) WithoutNames() *EngineTables {
	if t == nil {
		return nil
	}
	return &EngineTables{Count: t.Count}
}

// Names returns the names that the list has. t may be nil.
func (t *EngineTables) Names() (names []TableName) {
	if t == nil {
		return nil
	}
	for _, table := range t.Named {
		names = append(names, table.TableName)
	}
	return names
}

// String names the first tables, as in "wiki.searchindex (MyISAM) and 2 more".
func (t *EngineTables) String() string {
	var names []string
	for _, table := range t.Abbreviated().Named {
		names = append(names, table.String()+" ("+table.Engine+")")
	}

	switch more := t.Count - len(names); {
	case len(names) == 0:
		return fmt.Sprintf("non-InnoDB tables (%d)", more)
	case more > 0:
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

// Conversion tells an operator how to convert the tables to InnoDB. It ends with the statements.
func (t *EngineTables) Conversion() string {
	var statements []string
	for _, table := range t.Abbreviated().Named {
		statements = append(statements, table.Fix)
	}

	switch {
	case len(statements) == 0:
		return "on the primary, run ALTER TABLE NAME ENGINE=InnoDB for each table that `resilver plan` on a replica names"
	case len(statements) < t.Count:
		return "on the primary, convert each table in the backup's manifest, beginning with: " + strings.Join(statements, " ")
	}
	return "on the primary, run: " + strings.Join(statements, " ")
}

// IncompleteText says what a backup lacks and how to get a complete one, to follow "the backup is".
func (t *EngineTables) IncompleteText() string {
	return "INCOMPLETE: it lacks the rows of " + t.String() + ". Fix: for complete backups, " + t.Conversion()
}
