//go:build proof

package e2e

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"resilver/cmd/resilver-lab/lab"
)

// randomTable is a table whose first column, w, has the number of the write that produced the row.
type randomTable struct {
	name            string // quoted
	create          string
	columns         []randomColumn // without w, and without generated ones
	rows            int            // the initial number
	partitionClause string         // puts a copy of it into one partition; empty if that is impossible
}

type randomColumn struct {
	name string
	columnType
	null bool
}

// hashedUniqueKeys is 1 for engines that support unique keys over whole TEXT values.
var hashedUniqueKeys = map[string]int{lab.MariaDB: 1}

// moveRows returns statements that move the table's rows to another table or to new files, and leave the table
// writable.
func (t *randomTable) moveRows(r *rand.Rand) []string {
	if n := r.IntN(3); n == 0 {
		return []string{"ALTER TABLE " + t.name + " FORCE, ALGORITHM = COPY"} // without a refusal for what is written meanwhile
	} else if n == 1 || t.partitionClause == "" {
		return []string{"CREATE TABLE " + t.siblingName("new") + " LIKE " + t.name, "RENAME TABLE " + t.name + " TO " + t.siblingName("old") + ", " + t.siblingName("new") + " TO " + t.name}
	}
	return []string{"CREATE TABLE " + t.siblingName("old") + " LIKE " + t.name, "ALTER TABLE " + t.siblingName("old") + t.partitionClause, "ALTER TABLE " + t.siblingName("old") + " EXCHANGE PARTITION p0 WITH TABLE " + t.name}
}

// siblingName returns the name of another table for this table's rows.
func (t *randomTable) siblingName(what string) string {
	return strings.TrimSuffix(t.name, "`") + " " + what + "`"
}

func newRandomTable(r *rand.Rand, engine, schema string, i int) *randomTable {
	t := &randomTable{name: fmt.Sprintf("`%s`.`t%d%s`", schema, i, []string{"", ".x y", " é"}[r.IntN(3)]), rows: 20 + r.IntN(1500)}
	definitions, key := []string{"w BIGINT UNSIGNED NOT NULL"}, []string(nil)
	add := func(name string, of columnType, null bool) {
		t.columns = append(t.columns, randomColumn{name, of, null})
		definition := name + " " + of.definition
		switch {
		case !null:
			definition += " NOT NULL"
		case strings.HasPrefix(of.definition, "TIMESTAMP"): // or it would be set by itself
			definition += " NULL"
		}
		definitions = append(definitions, definition)
	}
	keys, values := keyTypes(engine), valueTypes(engine)
	for k := range 1 + r.IntN(2) {
		key = append(key, fmt.Sprintf("k%d", k))
		add(key[k], keys[r.IntN(len(keys))], false)
	}
	if r.IntN(2) == 0 {
		add("u", keys[r.IntN(len(keys))], true)
	}
	for v := range 1 + r.IntN(7) {
		add(fmt.Sprintf("v%d", v), values[r.IntN(len(values))], r.IntN(3) > 0)
	}
	r.Shuffle(len(definitions)-1, func(i, j int) { definitions[i+1], definitions[j+1] = definitions[j+1], definitions[i+1] })
	if r.IntN(3) == 0 {
		definitions = append(definitions, "gs VARCHAR(30) AS (CONCAT('w', w MOD 1000)) STORED", "gv BIGINT UNSIGNED AS (w DIV 2) VIRTUAL")
	}
	if r.IntN(2) == 0 {
		r.Shuffle(len(key), func(i, j int) { key[i], key[j] = key[j], key[i] })
	}
	definitions = append(definitions, "PRIMARY KEY ("+strings.Join(key, ", ")+")", "KEY (w)")
	switch {
	case engine == lab.MySQL && r.IntN(5) == 0: // which generates a key then
		definitions = append(definitions[:len(definitions)-2], "KEY (w)")
	case t.columns[len(key)].name == "u":
		definitions = append(definitions, "UNIQUE KEY (u)")
	case r.IntN(4) == 0: // on MariaDB with a hidden column where it is all of the text
		t.columns = append(t.columns, randomColumn{"x", columnType{"TEXT", randomText(western, 12)}, true})
		definitions = append(definitions, "x TEXT CHARACTER SET latin1", []string{"UNIQUE KEY (x(5))", "UNIQUE KEY (x)"}[r.IntN(2)*hashedUniqueKeys[engine]])
	case strings.Contains(strings.Join(definitions, " "), "GEOMETRY"):
	case r.IntN(3) == 0: // a unique key would have to have all of it
		definitions[len(definitions)-1] += ") PARTITION BY KEY (" + strings.Join(key, ", ") + ") PARTITIONS 3"
		t.create = "CREATE TABLE " + t.name + " (" + strings.Join(definitions, ", ")
		return t
	default:
		t.partitionClause = " PARTITION BY KEY (" + strings.Join(key, ", ") + ") PARTITIONS 1"
	}
	t.create = "CREATE TABLE " + t.name + " (" + strings.Join(definitions, ", ") + ")"
	return t
}

func (c *randomColumn) literal(r *rand.Rand) string {
	if c.null && r.IntN(5) == 0 {
		return "NULL"
	}
	return c.value(r)
}

// insert returns a statement that inserts random rows and ignores duplicates.
func (t *randomTable) insert(r *rand.Rand, write uint64, rows int) string {
	names := []string{"w"}
	for _, c := range t.columns {
		names = append(names, c.name)
	}
	var all []string
	for range rows {
		values := []string{fmt.Sprint(write)}
		for _, c := range t.columns {
			values = append(values, c.literal(r))
		}
		all = append(all, "("+strings.Join(values, ", ")+")")
	}
	verb := "INSERT IGNORE"
	if rows == 1 && r.IntN(3) == 0 {
		verb = "REPLACE"
	}
	return verb + " INTO " + t.name + " (" + strings.Join(names, ", ") + ") VALUES " + strings.Join(all, ", ")
}

// update returns a statement that changes a column, possibly of the key, in some rows. Write 0 leaves w unchanged.
func (t *randomTable) update(r *rand.Rand, write uint64) string {
	c := t.columns[r.IntN(len(t.columns))]
	set := c.name + " = " + c.literal(r)
	if write > 0 {
		set += fmt.Sprintf(", w = %d", write)
	}
	return fmt.Sprintf("UPDATE IGNORE %s SET %s ORDER BY RAND() LIMIT %d", t.name, set, 1+r.IntN(4))
}

func (t *randomTable) remove(r *rand.Rand) string {
	return fmt.Sprintf("DELETE FROM %s ORDER BY RAND() LIMIT %d", t.name, 1+r.IntN(4))
}

// change returns a random insert, update or delete.
func (t *randomTable) change(r *rand.Rand, write uint64) string {
	switch r.IntN(5) {
	case 0:
		return t.remove(r)
	case 1, 2:
		return t.update(r, write)
	}
	return t.insert(r, write, 1+r.IntN(3))
}

// damage returns changes for one replica: a write that the primary never made, a change that leaves w alone, or a
// unique value that moves to another row.
func (t *randomTable) damage(r *rand.Rand) []string {
	switch r.IntN(4) {
	case 0:
		return []string{t.update(r, 0)}
	case 1:
		return []string{"SET @u = (SELECT u FROM " + t.name + " WHERE u IS NOT NULL ORDER BY RAND() LIMIT 1)", "DELETE FROM " + t.name + " WHERE u = @u",
			"UPDATE " + t.name + " SET u = @u ORDER BY RAND() LIMIT 1"}
	}
	return []string{t.change(r, firstForeignWrite+r.Uint64N(1000))}
}

// selectExact returns a query for all rows that shows every bit of each value.
func (t *randomTable) selectExact() string {
	list := []string{"w"}
	if !strings.Contains(t.create, "PRIMARY KEY") {
		list = append(list, "my_row_id")
	}
	if strings.Contains(t.create, " gs ") {
		list = append(list, "gs", "gv")
	}
	for _, c := range t.columns {
		read := c.name
		switch kind, _, _ := strings.Cut(c.definition, "("); kind {
		case "FLOAT":
			read = "CAST(" + c.name + " AS DOUBLE)"
		case "ENUM", "SET", "BIT":
			read = "CAST(" + c.name + " AS UNSIGNED)"
		}
		list = append(list, read+" AS "+c.name, c.name+" IS NULL AS no_"+c.name)
	}
	return "SELECT " + strings.Join(list, ", ") + " FROM " + t.name
}
