package mysql

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
)

// checkSchemaChangesAreDetected checks which changes a schema snapshot detects, and which it ignores. It undoes each
// change before the next. The server must already have sampleObjects.
func checkSchemaChangesAreDetected(t *testing.T, n *node) {
	t.Helper()
	n.mustExec(t, `CREATE TABLE shop.orders (id INT PRIMARY KEY AUTO_INCREMENT, day DATE, note VARCHAR(20) DEFAULT 'x', parent INT, half INT AS (parent / 2) VIRTUAL, price DOUBLE,
		KEY by_day (day, note(5)), CONSTRAINT up FOREIGN KEY (parent) REFERENCES shop.orders (id), CONSTRAINT few CHECK (parent < 9)) ENGINE=InnoDB`)
	read := func() model.SchemaSnapshot {
		s, err := n.server.SchemaSnapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if read().Flavor == "mariadb" {
		n.mustExec(t, "CREATE TABLE shop.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES shop.orders (id)) ENGINE=InnoDB")
		was := read()
		n.mustExec(t, "DROP TABLE shop.child")
		n.mustExec(t, "CREATE TABLE shop.child (id INT PRIMARY KEY) ENGINE=InnoDB")
		if got := was.Missing(read()); len(got) != 1 {
			t.Errorf("without the foreign key that has no name: %q", got)
		}
		n.mustExec(t, "ALTER TABLE shop.child ADD CONSTRAINT `7` FOREIGN KEY (id) REFERENCES shop.orders (id)")
		if got := was.Missing(read()); len(got) > 0 {
			t.Errorf("with a number for its name, as from 12.1 on: %q", got)
		}
		n.mustExec(t, "DROP TABLE shop.child")
	}
	is := read()
	for _, m := range sampleObjects {
		if strings.HasPrefix(m.key, "account") {
			continue
		}
		if !slices.ContainsFunc(objectsInSnapshot(is), func(d model.SchemaObject) bool {
			return d.String() == m.key || d.Kind == "trigger" && m.key == "trigger "+d.Schema+"."+d.Name
		}) {
			t.Errorf("%s is not in the structure", m.key)
		}
	}
	cases := []struct{ do, undo, want string }{
		{"INSERT INTO shop.orders (day) VALUES ('2026-01-01')", "DELETE FROM shop.orders", ""},
		{"ALTER TABLE shop.orders ADD late INT", "ALTER TABLE shop.orders DROP late", ""},
		{"ALTER TABLE shop.orders ADD KEY more (note)", "ALTER TABLE shop.orders DROP KEY more", ""},
		{"ALTER TABLE shop.orders DROP KEY by_day", "ALTER TABLE shop.orders ADD KEY by_day (day, note(5))", "index shop.orders.by_day is missing"},
		{"ALTER TABLE shop.orders DROP KEY by_day, ADD KEY by_day (day)", "ALTER TABLE shop.orders DROP KEY by_day, ADD KEY by_day (day, note(5))", "index shop.orders.by_day has a different definition"},
		{"ALTER TABLE shop.orders DROP FOREIGN KEY up", "ALTER TABLE shop.orders ADD CONSTRAINT up FOREIGN KEY (parent) REFERENCES shop.orders (id)", "constraint shop.orders.up is missing"},
		{"ALTER TABLE shop.orders DROP CONSTRAINT few", "ALTER TABLE shop.orders ADD CONSTRAINT few CHECK (parent < 9)", "constraint shop.orders.few is missing"},
		{"ALTER TABLE shop.orders MODIFY note VARCHAR(21) DEFAULT 'x'", "ALTER TABLE shop.orders MODIFY note VARCHAR(20) DEFAULT 'x'", "table shop.orders has a different definition"},
		{"ALTER TABLE shop.orders MODIFY note VARCHAR(20) DEFAULT 'x' FIRST", "ALTER TABLE shop.orders MODIFY note VARCHAR(20) DEFAULT 'x' AFTER day", "table shop.orders has a different definition"},
		{"ALTER TABLE shop.orders ALTER note SET DEFAULT 'y'", "ALTER TABLE shop.orders ALTER note SET DEFAULT 'x'", "table shop.orders has a different definition"},
		{"ALTER TABLE shop.orders MODIFY price FLOAT", "ALTER TABLE shop.orders MODIFY price DOUBLE", "table shop.orders has a different definition"},
		{"ALTER TABLE shop.orders MODIFY price DOUBLE(22,2)", "ALTER TABLE shop.orders MODIFY price DOUBLE", "table shop.orders has a different definition"},
		{"DROP FUNCTION shop.f", "CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC RETURN 7", "function shop.f is missing"},
		{"DROP EVENT shop.e", "CREATE EVENT shop.e ON SCHEDULE EVERY 1 DAY DO SELECT 2", "event shop.e is missing"},
		{"DROP VIEW shop.v", "CREATE VIEW shop.v AS SELECT id FROM shop.m", "view shop.v is missing"},
		{"DROP TRIGGER shop.r", "CREATE TRIGGER shop.r BEFORE INSERT ON shop.m FOR EACH ROW SET NEW.id=1", "trigger shop.r is missing"},
		{"DROP TABLE shop.orders", "", "table shop.orders is missing"},
		{"DROP DATABASE shop", "", "schema shop is missing"},
	}
	for _, c := range cases {
		if is.Flavor == "mariadb" && strings.HasPrefix(c.want, "constraint shop.orders.few") {
			c.want = "" // checks are not read there
		}
		n.mustExec(t, c.do)
		if got := strings.Join(is.Missing(read()), ", "); got != c.want && !strings.HasPrefix(got, c.want+", ") {
			t.Errorf("%s: %q, want %q", c.do, got, c.want)
		}
		if c.undo != "" {
			n.mustExec(t, c.undo)
			if got := is.Missing(read()); len(got) > 0 {
				t.Errorf("%s: %q", c.undo, got)
			}
		}
	}
}

func objectsInSnapshot(s model.SchemaSnapshot) (out []model.SchemaObject) {
	for d := range s.Hashes {
		out = append(out, d)
	}
	return out
}
