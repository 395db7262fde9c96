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
	t := newTokens(text)
	if t.accept("SET", "STATEMENT") {
		for t.rest != "" && !t.accept("FOR") {
			t.next()
		}
	}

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
	name := t.name()
	if t.accept(".") {
		schema, name = name, t.name()
	}
	if schema == "" {
		return name
	}
	return schema + "." + name
}
