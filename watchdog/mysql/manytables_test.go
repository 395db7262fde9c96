package mysql

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// MariaDB opens every table to answer some queries on information_schema. With 20,000 tables such a query takes
// half a minute, and fails with a timeout.
func TestMariaDBQueriesDoNotOpenEveryTable(t *testing.T) {
	testtier.Integration(t)
	const tables = 200
	n := startEmptyMariaDB(t)
	statements := []string{"CREATE DATABASE many", "CREATE TABLE many.other (v CHAR(200)) ENGINE=MyISAM"}
	for i := range tables {
		statements = append(statements, fmt.Sprintf("CREATE TABLE many.t%d (id INT PRIMARY KEY) ENGINE=InnoDB", i))
	}
	n.mustExec(t, statements...)

	ctx, one := t.Context(), model.TableName{Schema: "many", Table: "t0"}
	for name, query := range map[string]func() error{
		"Contents":     func() error { _, err := n.server.Contents(ctx); return err },
		"DataBytes":    func() error { _, err := n.server.DataBytes(ctx); return err },
		"MemoryTables": func() error { _, err := n.server.MemoryTables(ctx); return err },
		"Objects":      func() error { _, err := n.server.Objects(ctx); return err },
		"Structure":    func() error { _, err := n.server.SchemaSnapshot(ctx); return err },
		"UndoBlocker":  func() error { _, err := n.server.UndoBlocker(ctx, []ChangedTable{{TableName: one}}); return err },
		"FindTrackedTables": func() error {
			_, _, err := n.server.FindTrackedTables(ctx, []model.TrackedTable{{TableName: one}})
			return err
		},
	} {
		n.mustExec(t, "FLUSH LOCAL TABLES")
		before := n.openedTables(t)
		if err := query(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if opened := n.openedTables(t) - before; opened >= tables {
			t.Errorf("%s opened %d tables", name, opened)
		}
	}

	// Tables of other engines still count.
	empty, err := n.server.DataBytes(ctx)
	if err != nil {
		t.Fatal(err)
	}
	n.mustExec(t, "INSERT INTO many.other SELECT 'x' FROM many.seq_1_to_10000")
	if filled, err := n.server.DataBytes(ctx); err != nil || filled-empty < 10000*200 {
		t.Errorf("%d bytes before the insert, %d after it; %v", empty, filled, err)
	}
}

func (n *node) openedTables(t *testing.T) int {
	t.Helper()
	count, err := strconv.Atoi(n.queryValue(t, "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'OPENED_TABLES'"))
	if err != nil {
		t.Fatal(err)
	}
	return count
}

// InnoDB's dictionary encodes names as file names, and the rules as bits.
func TestMariaDBFindsCascadingForeignKeys(t *testing.T) {
	testtier.Integration(t)
	n := startEmptyMariaDB(t)
	cascading := []string{"ON DELETE CASCADE", "ON DELETE SET NULL", "ON UPDATE CASCADE", "ON UPDATE SET NULL"}
	n.mustExec(t, "CREATE DATABASE `fk-ä`", "CREATE DATABASE children")
	for i, rule := range slices.Concat(cascading, []string{"", "ON DELETE NO ACTION ON UPDATE NO ACTION", "ON DELETE RESTRICT"}) {
		parent := model.TableName{Schema: "fk-ä", Table: fmt.Sprintf("P €.#/%d", i)}
		quoted := "`" + parent.Schema + "`.`" + parent.Table + "`"
		n.mustExec(t, "CREATE TABLE "+quoted+" (id INT PRIMARY KEY)",
			fmt.Sprintf("CREATE TABLE children.c%d (p INT, FOREIGN KEY (p) REFERENCES %s (id) %s)", i, quoted, rule))
		why, err := n.server.UndoBlocker(t.Context(), []ChangedTable{{TableName: parent}})
		if err != nil || (why != "") != slices.Contains(cascading, rule) {
			t.Errorf("%q: %q, %v", rule, why, err)
		}
	}
}

func TestProbeDoesNotWaitForBusySessions(t *testing.T) {
	testtier.Integration(t)
	s := openServer(t, lab.source.server.opts)
	for range maxSessions {
		ss, err := s.session(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer ss.release()
	}

	if obs := s.Observe(t.Context()); !obs.Reachable {
		t.Errorf("the probe failed while background work held all sessions: %+v", obs)
	}
}
