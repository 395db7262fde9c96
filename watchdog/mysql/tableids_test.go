package mysql

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

func TestTrackedTablesAreFoundAfterDDL(t *testing.T) {
	testtier.Integration(t)
	testTableTracking(t, &lab.pair)
}

func TestMariaDBTrackedTablesAreFoundAfterDDL(t *testing.T) { testTableTracking(t, mariaPair(t)) }

// testTableTracking checks that a table's rows are found wherever DDL has moved them. If that cannot be determined,
// every table that may have them must be listed.
func testTableTracking(t *testing.T, p *pair) {
	server, _ := openRepairAccounts(t, p)
	for _, c := range []struct{ statements, want string }{
		{"", "cmp.o"},
		{"RENAME TABLE cmp.o TO cmp.old", "cmp.old"},
		{"RENAME TABLE cmp.o TO cmp.old; CREATE TABLE cmp.o LIKE cmp.old", "cmp.old"},
		{"RENAME TABLE cmp.o TO `cmp-ä`.`o €.1/2#p`", "cmp-ä.o €.1/2#p"},
		{"ALTER TABLE cmp.o FORCE", "cmp.o"},
		{"RENAME TABLE cmp.o TO cmp.old; ALTER TABLE cmp.old FORCE; CREATE TABLE cmp.o LIKE cmp.old", "cmp.o cmp.old"},
		{"ALTER TABLE cmp.parts EXCHANGE PARTITION p0 WITH TABLE cmp.o", "cmp.parts"},
		{"CREATE TABLE cmp.o2 LIKE cmp.o; INSERT INTO cmp.o2 SELECT * FROM cmp.o; RENAME TABLE cmp.o TO cmp.o1, cmp.o2 TO cmp.o; DROP TABLE cmp.o1", "cmp.o"},
		{"DROP TABLE cmp.o", ""},
	} {
		p.source.mustExec(t, "DROP DATABASE IF EXISTS cmp", "DROP DATABASE IF EXISTS `cmp-ä`", "CREATE DATABASE cmp", "CREATE DATABASE `cmp-ä`",
			"CREATE TABLE cmp.o (id INT PRIMARY KEY)", "CREATE TABLE cmp.oo (id INT PRIMARY KEY)",
			"CREATE TABLE cmp.parts (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20))")
		traced, err := server.TrackTables(t.Context(), []model.TableName{{Schema: "cmp", Table: "o"}})
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range strings.Split(c.statements, "; ") {
			if text != "" {
				p.source.mustExec(t, text)
			}
		}
		found, newer, err := server.FindTrackedTables(t.Context(), traced)
		var names []string
		for _, n := range append(found, newer...) {
			names = append(names, n.String())
		}
		if got := strings.Join(names, " "); err != nil || got != c.want {
			t.Errorf("%s: %q, want %q; %v", c.statements, got, c.want, err)
		}
	}
	parts := model.TableName{Schema: "cmp", Table: "parts"}
	traced, err := server.TrackTables(t.Context(), []model.TableName{parts})
	if err != nil || len(traced[0].IDs) != 2 {
		t.Fatalf("%+v, %v", traced, err)
	}
	p.source.mustExec(t, "CREATE TABLE cmp.new (id INT PRIMARY KEY)", "ALTER TABLE cmp.parts EXCHANGE PARTITION p1 WITH TABLE cmp.oo")
	if found, _, err := server.FindTrackedTables(t.Context(), traced); err != nil || !slices.Equal(found, []model.TableName{{Schema: "cmp", Table: "oo"}, parts}) {
		t.Errorf("%v, %v", found, err)
	}
	checkTrackingDuringRebuild(t, p, server)
	if !p.source.isMariaDB {
		checkTrackingIntoSharedTablespace(t, p, server)
	}
}

// checkTrackingIntoSharedTablespace checks that MySQL tracks a table by its own tablespace, which opens no tables. The
// table must still be found after it has moved to a shared tablespace, and is then tracked by its table id.
func checkTrackingIntoSharedTablespace(t *testing.T, p *pair, server *Server) {
	p.source.mustExec(t, "CREATE TABLE cmp.own (id INT PRIMARY KEY)")
	table := model.TableName{Schema: "cmp", Table: "own"}
	for i, statement := range []string{"ALTER TABLE cmp.own TABLESPACE innodb_system, RENAME cmp.shared", "RENAME TABLE cmp.shared TO cmp.renamed"} {
		tracked, err := server.TrackTables(t.Context(), []model.TableName{table})
		if err != nil || len(tracked[0].IDs) != 1 || isTrackedByTablespace(tracked[0]) != (i == 0) {
			t.Fatalf("%s is tracked as %+v, %v", table, tracked, err)
		}
		p.source.mustExec(t, statement)
		table.Table = statement[strings.LastIndex(statement, ".")+1:]
		found, newer, err := server.FindTrackedTables(t.Context(), tracked)
		if err != nil || !slices.Equal(append(found, newer...), []model.TableName{table}) {
			t.Errorf("%s: found %v and %v, %v", statement, found, newer, err)
		}
	}
}

// checkTrackingDuringRebuild checks that a table that is tracked during a rebuild is found under its new id.
func checkTrackingDuringRebuild(t *testing.T, p *pair, server *Server) {
	p.source.mustExec(t, "CREATE TABLE cmp.big (id INT AUTO_INCREMENT PRIMARY KEY, v INT)", "INSERT INTO cmp.big (v) VALUES (1), (2), (3), (4), (5), (6), (7), (8)")
	for range 11 {
		p.source.mustExec(t, "INSERT INTO cmp.big (v) SELECT v FROM cmp.big")
	}
	done := make(chan error, 1)
	go func() {
		_, err := p.source.root.ExecContext(t.Context(), "ALTER TABLE cmp.big ADD COLUMN w CHAR(200) NOT NULL DEFAULT 'x', ADD KEY (w, v), ADD KEY (v, w), FORCE, ALGORITHM = INPLACE, LOCK = NONE")
		done <- err
	}()
	var all []model.TrackedTable
	for ended := false; !ended; {
		traced, err := server.TrackTables(t.Context(), []model.TableName{{Schema: "cmp", Table: "big"}})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, traced...)
		select {
		case err := <-done:
			if ended = true; err != nil {
				t.Fatal(err)
			}
		default:
		}
	}
	for i, traced := range all {
		if found, newer, err := server.FindTrackedTables(t.Context(), []model.TrackedTable{traced}); err != nil || !slices.Contains(append(found, newer...), traced.TableName) {
			t.Fatalf("look %d of %d: %+v is not found: %v, %v, %v", i+1, len(all), traced, found, newer, err)
		}
	}
	t.Logf("looked %d times", len(all))
}
