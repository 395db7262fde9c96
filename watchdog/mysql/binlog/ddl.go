package binlog

import (
	"slices"
	"strings"
)

var (
	// schemaObjects are the kinds of objects whose names have a schema.
	schemaObjects = []string{"TABLE", "TABLES", "VIEW", "INDEX", "TRIGGER", "PROCEDURE", "FUNCTION", "EVENT", "SEQUENCE", "PACKAGE"}
	// unnamedObjects are described without their names, because a password or an address may be near.
	unnamedObjects = []string{"USER", "ROLE", "SERVER", "INSTANCE"}
	globalObjects  = []string{"DATABASE", "SCHEMA", "TABLESPACE"}
)

// describeDDL returns a description such as "DROP TABLE shop.orders" for each object of a statement. It returns nil unless
// the statement changes definitions or privileges. schema is its default schema.
func describeDDL(text, schema string) []string {
	t := statementTokens(text)
	verb := strings.ToUpper(t.next())
	switch verb {
	case "CREATE", "ALTER", "DROP", "RENAME":
		return describeObjects(t, verb, schema)
	case "TRUNCATE":
		t.accept("TABLE")
		return []string{"TRUNCATE TABLE " + qualifiedName(t, schema)}
	case "GRANT", "REVOKE":
		return []string{verb}
	case "SET":
		if t.accept("PASSWORD") {
			return []string{"SET PASSWORD"}
		}
	}
	return nil
}

// statementTokens returns the tokens of a statement, without MariaDB's prefix SET STATEMENT.
func statementTokens(text string) *tokens {
	t := newTokens(text)
	if t.accept("SET", "STATEMENT") {
		for t.rest != "" && !t.accept("FOR") {
			t.next()
		}
	}
	return t
}

// describeObjects reads what follows the verb of a statement.
func describeObjects(t *tokens, verb, schema string) []string {
	const maxModifiers = 24 // tokens such as those of ALGORITHM=MERGE DEFINER=`a`@`b` SQL SECURITY DEFINER

	for range maxModifiers {
		switch kind := strings.ToUpper(t.next()); {
		case kind == "REPLACE":
			verb += " OR REPLACE"
		case kind == "TEMPORARY":
			verb += " TEMPORARY"
		case slices.Contains(unnamedObjects, kind):
			return []string{verb + " " + kind}
		case slices.Contains(globalObjects, kind):
			return describeNames(t, verb, kind, "")
		case slices.Contains(schemaObjects, kind):
			return describeNames(t, verb, strings.TrimSuffix(kind, "S"), schema)
		}
	}
	return []string{verb}
}

// describeNames reads what follows the kind of a statement's objects.
func describeNames(t *tokens, verb, kind, schema string) (descriptions []string) {
	_ = t.accept("IF", "EXISTS") || t.accept("IF", "NOT", "EXISTS")
	if kind == "INDEX" {
		for t.rest != "" && !t.accept("ON") {
			t.next()
		}
		kind = "INDEX ON"
	}

	for more := true; more; more = (verb == "RENAME" || strings.HasPrefix(verb, "DROP")) && t.accept(",") {
		description := verb + " " + kind + " " + qualifiedName(t, schema)
		if verb == "RENAME" && t.accept("TO") {
			description += " TO " + qualifiedName(t, schema)
		}
		if verb == "ALTER" && kind == "TABLE" {
			description += removingClauses(t)
		}
		descriptions = append(descriptions, description)
	}
	return descriptions
}

// removingClauses names the clauses of an ALTER TABLE that may remove data, such as " (DROP)".
func removingClauses(t *tokens) string {
	var found []string
	for t.rest != "" {
		if word := strings.ToUpper(t.next()); (word == "DROP" || word == "TRUNCATE") && !slices.Contains(found, word) {
			found = append(found, word)
		}
	}
	if found == nil {
		return ""
	}
	return " (" + strings.Join(found, ", ") + ")"
}

// qualifiedName consumes a name, and returns it with its schema, if it has one.
func qualifiedName(t *tokens, schema string) string {
	table := tableName(t, schema)
	if table.Schema == "" {
		return table.Table
	}
	return table.Schema + "." + table.Table
}

// tableName consumes a name, whose schema is the default one unless it has its own.
func tableName(t *tokens, schema string) Table {
	name := t.name()
	if t.accept(".") {
		return Table{name, t.name()}
	}
	return Table{schema, name}
}

// redefinedTables returns the fields Redefines and DropsConstraint of a [Statement]. Indexes and triggers do not count,
// and nor does a new table.
func redefinedTables(text, schema string) (tables []Table, dropsConstraint bool) {
	t := statementTokens(text)
	nextTable := func() {
		_ = t.accept("IF", "EXISTS")
		tables = append(tables, tableName(t, schema))
	}
	acceptsTable := func(words ...string) bool {
		return t.accept(append(words, "TABLE")...) || t.accept(append(words, "TABLES")...)
	}

	switch {
	case t.accept("DROP", "DATABASE"), t.accept("DROP", "SCHEMA"),
		t.accept("CREATE", "OR", "REPLACE", "DATABASE"), t.accept("CREATE", "OR", "REPLACE", "SCHEMA"):
		_ = t.accept("IF", "EXISTS")
		return []Table{{Schema: t.name()}}, false

	case acceptsTable("TRUNCATE"), t.accept("TRUNCATE"), acceptsTable("CREATE", "OR", "REPLACE"):
		nextTable()

	case acceptsTable("DROP"), acceptsTable("RENAME"):
		for nextTable(); t.rest != ""; {
			if t.accept(",") || t.accept("TO") {
				nextTable()
			} else {
				t.next()
			}
		}

	case t.accept("ALTER"):
		for t.accept("ONLINE") || t.accept("IGNORE") {
		}
		if !t.accept("TABLE") {
			return nil, false
		}
		for nextTable(); t.rest != ""; {
			switch {
			case t.accept("TABLE"): // a partition is exchanged with it, or converted
				nextTable()
			case t.accept("DROP", "FOREIGN"), t.accept("DROP", "CONSTRAINT"):
				dropsConstraint = true
			default:
				t.next()
			}
		}
	}
	return tables, dropsConstraint
}
