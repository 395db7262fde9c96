package mysql

import (
	"errors"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestMariaDBDemoteKeepsEventsAndBlocksPrivilegedWrites checks that events keep their definers, including a role, when
// they are disabled and enabled. It also checks that an account that bypasses read_only cannot write after the final
// position.
func TestMariaDBDemoteKeepsEventsAndBlocksPrivilegedWrites(t *testing.T) {
	n, ctx := mariaNode(t, "resigns", 8), t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(errors.Join(n.initMariaDBDatadir(), n.start()))
	n.mustExec(t, "CREATE DATABASE t", "CREATE TABLE t.a (id INT PRIMARY KEY)", "CREATE ROLE jobs", "CREATE USER app@localhost", "GRANT ALL ON *.* TO app@localhost",
		"CREATE DEFINER=jobs EVENT t.of_role ON SCHEDULE EVERY 1 DAY DO SELECT 1", "CREATE DEFINER=app@localhost EVENT t.of_app ON SCHEDULE EVERY 1 DAY DO SELECT 1",
		"CREATE EVENT t.off ON SCHEDULE EVERY 1 DAY DISABLE DO SELECT 1")
	const events = "SELECT GROUP_CONCAT(name, ' ', definer, ' ', status, ' ', character_set_client, ' ', @@gtid_binlog_pos ORDER BY name) FROM mysql.event"
	before := n.queryValue(t, events)
	duties, err := n.server.PrimarySettings(ctx)
	if err != nil || duties.MissingGrant != "" || !slices.Equal(duties.Events, []state.Event{{Schema: "t", Name: "of_app"}, {Schema: "t", Name: "of_role"}}) {
		t.Fatalf("%+v, %v", duties, err)
	}
	check(n.server.SetEventsEnabled(ctx, duties.Events, false))
	if now, err := n.server.PrimarySettings(ctx); err != nil || len(now.Events) > 0 {
		t.Errorf("%+v, %v", now, err)
	}
	check(n.server.SetEventsEnabled(ctx, duties.Events, true))
	if after := n.queryValue(t, events); after != before {
		t.Errorf("they were %s, and are %s", before, after)
	}

	closed, err := n.server.Demote(ctx)
	check(err)
	position, err := closed.Position(ctx)
	check(err)
	app, err := n.connectAs(t, "app").Conn(ctx)
	check(err)
	defer app.Close()
	wrote := make(chan error, 1)
	go func() { _, err := app.ExecContext(ctx, "INSERT INTO t.a VALUES (1)"); wrote <- err }()
	waitFor(t, "the write to be blocked", func() bool {
		return n.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'app' AND STATE LIKE 'Waiting for %'") == "1"
	})
	closed.Release(ctx)
	if err := <-wrote; err == nil {
		t.Error("a row was acknowledged")
	}
	if now, err := n.server.Position(ctx); now != position || err != nil || !n.server.Observe(ctx).MadeReadOnly {
		t.Errorf("it was at %s, and is at %s, %v", position, now, err)
	}
	check(n.server.WaitForPosition(ctx, position, time.Second))
	if n.server.WaitForPosition(ctx, "0-8-1000", 0) == nil {
		t.Error("it has what nobody wrote")
	}
}
