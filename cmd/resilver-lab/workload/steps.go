package workload

import (
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

const (
	maxID = 400
	// searchWord is what [Describe] looks up in full-text indexes.
	searchWord = "silver"
)

var rowSteps = []step{
	{"insert", 8, func(g *Generator, t table) []string {
		return []string{g.insert(pick(g, "INSERT IGNORE", "REPLACE"), t)}
	}},
	{"upsert", 1, func(g *Generator, t table) []string {
		return []string{g.insert("INSERT", t) + " ON DUPLICATE KEY UPDATE n = n + 1"}
	}},
	{"update", 3, func(g *Generator, t table) []string { return []string{g.update(t)} }},
	{"delete", 1, func(g *Generator, t table) []string { return []string{g.delete(t)} }},
	{"transaction", 2, func(g *Generator, t table) []string {
		return []string{"BEGIN", g.insert("REPLACE", t), "SAVEPOINT s", g.delete(t), "ROLLBACK TO s", g.update(t), pick(g, "COMMIT", "COMMIT", "ROLLBACK")}
	}},
	{"reference parent", 1, func(g *Generator, t table) []string {
		return []string{fmt.Sprintf("UPDATE IGNORE %s SET parent = id - 1 WHERE id %% 5 = %d", t, g.random.IntN(5))}
	}},
	{"call routines", 1, func(_ *Generator, t table) []string {
		return []string{fmt.Sprintf("UPDATE %s SET n = %s(n) WHERE id %% 9 = 0", t, t.sibling("next_n")), "CALL " + t.sibling("touch") + "()"}
	}},
}

var createTableStep = step{"create table", 14, (*Generator).createTable}

var schemaSteps = []step{
	createTableStep,
	{"create table as select", 2, func(g *Generator, t table) []string {
		query := pick(g, "SELECT * FROM %s", "SELECT id, n, words, parent, n / 3 AS ratio, SQRT(n) AS root FROM %s",
			"SELECT MIN(id) AS id, n, AVG(n + 0e0) AS mean, SUM(id) AS total FROM %s GROUP BY n")
		return []string{fmt.Sprintf("CREATE TABLE %s ENGINE=%s AS "+query, g.randomName(), pick(g, g.opts.Engines...), t)}
	}},
	{"copy and swap", 3, func(g *Generator, t table) []string { // as online schema change tools do
		ghost, old := t.sibling("_new"), t.sibling("_old")
		columns := strings.Join(t.columns, ", ")
		return []string{
			"DROP TABLE IF EXISTS " + ghost + ", " + old,
			fmt.Sprintf("CREATE TABLE %s LIKE %s", ghost, t),
			fmt.Sprintf("INSERT INTO %s (%s) SELECT %[2]s FROM %s WHERE id %% 7 > 0", ghost, columns, t),
			fmt.Sprintf("RENAME TABLE %s TO %s, %s TO %[1]s", t, old, ghost),
			pick(g, "DROP TABLE "+old, "DO 0"),
		}
	}},
	{"swap names", 4, func(g *Generator, t table) []string {
		return []string{fmt.Sprintf("RENAME TABLE %s TO %s, %s TO %[1]s, %[2]s TO %[3]s", t, t.sibling("_tmp"), g.randomName())}
	}},
	{"rename", 4, func(g *Generator, t table) []string {
		return []string{fmt.Sprintf(pick(g, "RENAME TABLE %s TO %s", "ALTER TABLE %s RENAME TO %s", "ALTER TABLE %s RENAME TO %s, FORCE"), t, g.randomName())}
	}},
	{"drop table", 2, func(_ *Generator, t table) []string { return []string{"DROP TABLE " + t.String()} }},
	{"truncate", 1, func(_ *Generator, t table) []string { return []string{"TRUNCATE TABLE " + t.String()} }},
	{"optimize", 1, func(g *Generator, t table) []string {
		return []string{pick(g, "OPTIMIZE", "ANALYZE", "REPAIR") + " TABLE " + t.String()}
	}},
	{"recreate schema", 1, func(g *Generator, t table) []string {
		keep := fmt.Sprintf("RENAME TABLE %s TO %s", t, g.randomName())
		// If another schema's foreign key stops MariaDB's DROP DATABASE halfway, replicas keep the views that it has
		// removed. Turning the checks off is no way out: a key without its parent can crash MariaDB 10.11 and MySQL 9.7.
		drop := "DROP DATABASE " + quote.Identifier(t.schema)
		if g.opts.Flavor == "mariadb" {
			drop = fmt.Sprintf(`IF NOT EXISTS (SELECT 1 FROM information_schema.REFERENTIAL_CONSTRAINTS
				WHERE UNIQUE_CONSTRAINT_SCHEMA = '%s' AND CONSTRAINT_SCHEMA <> '%[1]s') THEN %s; END IF`, t.schema, drop)
		}
		return []string{pick(g, keep, "DO 0"), drop, pick(g, "CREATE DATABASE IF NOT EXISTS "+quote.Identifier(t.schema), "DO 0")}
	}},
	{"alter schema", 1, func(g *Generator, t table) []string {
		return []string{"ALTER DATABASE " + quote.Identifier(t.schema) + " CHARACTER SET " + pick(g, "latin1", "utf8mb4")}
	}},
	alterStep("convert engine", 4, func(g *Generator, _ table) string { return "ENGINE=" + pick(g, g.opts.Engines...) }),
	alterStep("convert character set", 1, func(*Generator, table) string { return "CONVERT TO CHARACTER SET utf8mb4" }),
	alterStep("add column", 3, func(g *Generator, _ table) string {
		return "ADD COLUMN " + g.randomColumn(true) + pick(g, "", " AFTER id", ", ALGORITHM=COPY")
	}),
	alterStep("add generated column", 1, func(g *Generator, _ table) string { return "ADD COLUMN " + pick(g, generatedColumns...) }),
	alterStep("drop column", 2, func(g *Generator, t table) string {
		if column := pick(g, t.columns...); strings.HasPrefix(column, "c_") {
			return "DROP COLUMN " + column
		}
		return "DROP COLUMN g_virtual"
	}),
	alterStep("modify column", 1, func(g *Generator, _ table) string { return "MODIFY n " + pick(g, "INT", "BIGINT") + " NOT NULL" }),
	alterStep("auto-increment", 1, func(g *Generator, _ table) string { return "MODIFY id INT NOT NULL" + pick(g, " AUTO_INCREMENT", "") }),
	alterStep("primary key", 1, func(g *Generator, _ table) string {
		changes := []string{"ADD PRIMARY KEY (id)", "DROP PRIMARY KEY, ADD PRIMARY KEY (words, id DESC)"}
		if !slices.Contains(g.opts.Engines, "MEMORY") { // MySQL's replicas do not find such a table's rows by a prefix
			changes = append(changes, "DROP PRIMARY KEY, ADD PRIMARY KEY (id, words(3))")
		}
		return pick(g, changes...)
	}),
	alterStep("check constraint", 1, func(*Generator, table) string { return "ADD CHECK (n >= 0)" }),
	alterStep("invisible column", 1, func(*Generator, table) string { return "ADD COLUMN hidden INT DEFAULT 7 INVISIBLE" }),
	alterStep("special index", 1, func(g *Generator, _ table) string { return pick(g, specialIndexes[g.opts.Flavor]...) }),
	{"sequence", 1, func(g *Generator, t table) []string {
		if g.opts.Flavor != "mariadb" {
			return nil
		}
		name := t.sibling("numbers")
		return []string{"CREATE SEQUENCE IF NOT EXISTS " + name + " NOCACHE", "DO NEXTVAL(" + name + ")"}
	}},
	{"system versioning", 1, func(g *Generator, t table) []string {
		if g.opts.Flavor != "mariadb" {
			return nil
		}
		return []string{fmt.Sprintf("ALTER TABLE %s %s SYSTEM VERSIONING", t, pick(g, "ADD", "DROP"))}
	}},
	alterStep("index", 3, func(g *Generator, _ table) string { return pick(g, "ADD INDEX by_n (n, id)", "DROP INDEX by_n") }),
	alterStep("full-text index", 2, func(g *Generator, _ table) string {
		return pick(g, "ADD FULLTEXT INDEX by_words (words)", "DROP INDEX by_words")
	}),
	alterStep("foreign key", 2, func(g *Generator, t table) string {
		parent := pick(g, t, g.randomName())
		return fmt.Sprintf("ADD FOREIGN KEY (parent) REFERENCES %s (id) ON DELETE %s", parent, pick(g, "CASCADE", "SET NULL"))
	}),
	alterStep("partition", 2, func(g *Generator, _ table) string { return pick(g, append(partitionings, "REMOVE PARTITIONING")...) }),
	alterStep("change partitions", 4, func(g *Generator, _ table) string {
		return pick(g, "ADD PARTITION PARTITIONS 1", "COALESCE PARTITION 1", "TRUNCATE PARTITION p0", "REBUILD PARTITION p0", "DROP PARTITION p1",
			"REORGANIZE PARTITION pmax INTO (PARTITION p2 VALUES LESS THAN (300), PARTITION pmax VALUES LESS THAN MAXVALUE)")
	}),
	{"exchange partition", 2, func(_ *Generator, t table) []string {
		other := t.sibling("_part")
		return []string{"DROP TABLE IF EXISTS " + other, fmt.Sprintf("CREATE TABLE %s LIKE %s", other, t),
			"ALTER TABLE " + other + " REMOVE PARTITIONING", fmt.Sprintf("ALTER TABLE %s EXCHANGE PARTITION p0 WITH TABLE %s", t, other)}
	}},
	{"trigger", 2, func(g *Generator, t table) []string {
		name := t.sibling(pick(g, "stamp", "on-write"))
		return []string{"DROP TRIGGER IF EXISTS " + name,
			fmt.Sprintf("CREATE TRIGGER %s BEFORE %s ON %s FOR EACH ROW SET NEW.n = NEW.n + 1", name, pick(g, "INSERT", "UPDATE"), t)}
	}},
	{"view", 1, func(g *Generator, t table) []string {
		return []string{fmt.Sprintf("CREATE OR REPLACE VIEW %s AS SELECT id, n + %d AS m FROM %s", t.sibling(pick(g, "v", "v-2")), g.random.IntN(9), t)}
	}},
	{"routines", 1, func(g *Generator, t table) []string {
		function, procedure := t.sibling("next_n"), t.sibling("touch")
		return []string{"DROP FUNCTION IF EXISTS " + function, "DROP PROCEDURE IF EXISTS " + procedure,
			fmt.Sprintf("CREATE FUNCTION %s(x BIGINT) RETURNS INT DETERMINISTIC RETURN (x + %d) %% 100", function, g.random.IntN(9)),
			fmt.Sprintf("CREATE PROCEDURE %s() BEGIN UPDATE %s SET n = n + 1 WHERE id < 20; END", procedure, t)}
	}},
	{"event", 1, func(_ *Generator, t table) []string {
		name := t.sibling("nightly")
		return []string{"DROP EVENT IF EXISTS " + name,
			fmt.Sprintf("CREATE EVENT %s ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 02:00:00' DO DELETE FROM %s WHERE n = 0", name, t)}
	}},
}

// specialIndexes are, by flavor, the indexes that the server builds on a hidden column or that the optimizer ignores.
var specialIndexes = map[string][]string{
	"mysql":   {"ADD INDEX by_expression ((n + 1))", "ADD INDEX unused (words) INVISIBLE"},
	"mariadb": {"ADD UNIQUE by_hash (id, words) USING HASH", "ADD INDEX unused (words) IGNORED"},
}

var partitionings = []string{
	"PARTITION BY HASH (id) PARTITIONS 3",
	"PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (100), PARTITION p1 VALUES LESS THAN (200), PARTITION pmax VALUES LESS THAN MAXVALUE)",
}

// alterStep returns a step that runs one ALTER TABLE.
func alterStep(name string, weight int, change func(*Generator, table) string) step {
	return step{name, weight, func(g *Generator, t table) []string {
		return []string{fmt.Sprintf("ALTER TABLE %s %s", t, change(g, t))}
	}}
}

// createTable creates a table and gives it rows. Every table has the columns id and n.
func (g *Generator) createTable(table) []string {
	t, engine := g.randomName(), pick(g, g.opts.Engines...)
	definitions := []string{"id INT NOT NULL", "n INT NOT NULL", "words VARCHAR(50) NOT NULL DEFAULT ''"}
	options := "ENGINE=" + engine

	if engine != "CSV" { // it allows neither NULL nor an index
		definitions = append(definitions, "parent INT")
		for range g.random.IntN(6) {
			if column := g.randomColumn(engine != "MEMORY"); !slices.Contains(definitions, column) {
				definitions = append(definitions, column)
			}
		}
	}
	for _, definition := range definitions {
		t.columns = append(t.columns, strings.Fields(definition)[0])
	}

	if engine != "CSV" && engine != "ARCHIVE" {
		if g.random.IntN(8) > 0 {
			definitions = append(definitions, "PRIMARY KEY (id)")
		}
		switch g.random.IntN(8) {
		case 0:
			definitions = append(definitions, "FULLTEXT INDEX by_words (words)")
		case 1:
			definitions = append(definitions, generatedColumns...)
		case 2, 3:
			options += " " + pick(g, partitionings...)
		case 4:
			options += pick(g, " ROW_FORMAT=COMPRESSED", " ROW_FORMAT=DYNAMIC", " COMMENT='a ''quoted'' text'")
		}
	}

	return []string{
		"CREATE DATABASE IF NOT EXISTS " + quote.Identifier(t.schema),
		fmt.Sprintf("CREATE TABLE %s (%s) %s", t, strings.Join(definitions, ", "), options),
		g.insert("INSERT IGNORE", t),
	}
}

func (g *Generator) insert(verb string, t table) string {
	rows := make([]string, 1+g.random.IntN(12))
	for i := range rows {
		values := make([]string, len(t.columns))
		for j, column := range t.columns {
			values[j] = g.randomValue(column)
		}
		rows[i] = "(" + strings.Join(values, ", ") + ")"
	}
	return fmt.Sprintf("%s INTO %s (%s) VALUES %s", verb, t, strings.Join(t.columns, ", "), strings.Join(rows, ", "))
}

func (g *Generator) update(t table) string {
	column := pick(g, t.columns...)
	return fmt.Sprintf("UPDATE IGNORE %s SET %s = %s WHERE id %% 6 = %d", t, column, g.randomValue(column), g.random.IntN(6))
}

func (g *Generator) delete(t table) string {
	return fmt.Sprintf("DELETE FROM %s WHERE id %% 11 = %d", t, g.random.IntN(11))
}
