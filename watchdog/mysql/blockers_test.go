package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"
)

// startStatements runs statements in one session of db, and leaves the last one running. It returns the session's id,
// and a channel for the last statement's result.
func (n *node) startStatements(t *testing.T, db *sql.DB, statements ...string) (id uint64, ended <-chan error) {
	t.Helper()
	conn, err := db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := conn.QueryRowContext(t.Context(), "SELECT CONNECTION_ID()").Scan(&id); err != nil {
		t.Fatal(err)
	}
	last := len(statements) - 1
	for _, s := range statements[:last] {
		if _, err := conn.ExecContext(t.Context(), s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
	done := make(chan error, 1)
	go func() {
		_, err := conn.ExecContext(context.Background(), statements[last])
		done <- err
	}()
	t.Cleanup(func() {
		_, _ = n.root.Exec(fmt.Sprintf("KILL %d", id)) // it may have been ended
		discard(conn)
	})
	return id, done
}

// waitUntilLongRunning waits until all sleeping statements are old enough to count as blockers.
func (n *node) waitUntilLongRunning(t *testing.T) {
	t.Helper()
	waitFor(t, "the statements to last", func() bool {
		return n.queryValue(t, fmt.Sprintf("SELECT COUNT(*) > 0 AND MIN(PROCESSLIST_TIME) >= %d FROM performance_schema.threads WHERE PROCESSLIST_STATE = 'User sleep'", int(longRunningAge.Seconds()))) == "1"
	})
}

// connectAs opens a connection pool for an account without a password, until the test ends.
func (n *node) connectAs(t *testing.T, account string) *sql.DB {
	t.Helper()
	db, err := n.openAs(account)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// requirePromptSelect fails the test unless a plain SELECT returns within a second.
func (n *node) requirePromptSelect(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	began, rows := time.Now(), 0
	if err := n.root.QueryRowContext(ctx, "SELECT COUNT(*) FROM t.a").Scan(&rows); err != nil {
		t.Errorf("a plain SELECT hangs: %v", err)
	}
	t.Logf("a plain SELECT took %s", time.Since(began))
}

// Blockers leaves out sessions that are short or harmless, and those that offline_mode would disconnect.
func TestBlockersListsLongSessionsThatSurviveOfflineMode(t *testing.T) {
	waitHealthy(t)
	lab.source.mustExec(t, "CREATE USER plain@localhost", "CREATE USER keeper@localhost", "CREATE ROLE keeps", "GRANT CONNECTION_ADMIN ON *.* TO keeps", "GRANT keeps TO keeper@localhost",
		"GRANT SELECT, LOCK TABLES ON t.* TO plain@localhost, keeper@localhost", "GRANT BACKUP_ADMIN ON *.* TO plain@localhost")
	waitHealthy(t)
	t.Run("sessions", testBlockingSessions)
	lab.source.mustExec(t, "DROP USER plain@localhost, keeper@localhost", "DROP ROLE keeps")
	waitHealthy(t)
}

func testBlockingSessions(t *testing.T) {
	n := lab.replica
	plain, keeper := n.connectAs(t, "plain"), n.connectAs(t, "keeper")
	want := map[uint64]string{}
	for _, c := range []struct {
		db         *sql.DB
		statements []string
		want       string
	}{
		{n.root, []string{"SELECT 'hush', SLEEP(60) FROM t.a LIMIT 1"}, "a statement (SELECT)"},
		{keeper, []string{"SELECT SLEEP(60) FROM t.a LIMIT 1"}, "a statement (SELECT)"},
		{n.root, []string{"LOCK TABLES t.a READ", "DO 1"}, "locked tables"},
		{n.root, []string{"HANDLER t.a OPEN", "DO 1"}, "locked tables"},
		{plain, []string{"LOCK INSTANCE FOR BACKUP", "DO 1"}, "a backup lock"},
		{plain, []string{"SELECT SLEEP(60) FROM t.a LIMIT 1"}, ""},
		{plain, []string{"LOCK TABLES t.a READ", "DO 1"}, ""},
		{n.root, []string{"DO SLEEP(60)"}, ""},
		{n.root, []string{"BEGIN", "SELECT * FROM t.a", "DO 1"}, ""},
	} {
		if id, _ := n.startStatements(t, c.db, c.statements...); c.want != "" {
			want[id] = c.want
		}
	}
	n.waitUntilLongRunning(t)
	list, err := n.server.Blockers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range list {
		if want[h.ID] != h.Activity || strings.Contains(h.String(), "hush") {
			t.Errorf("%s; wanted %q", h, want[h.ID])
		}
		delete(want, h.ID)
	}
	if len(want) > 0 {
		t.Errorf("not named: %v", want)
	}
}

// A lock that is held only briefly is not a blocker either.
func TestShortStatementsAreNotBlockers(t *testing.T) {
	waitHealthy(t)
	lab.replica.startStatements(t, lab.replica.root, "SELECT SLEEP(3) FROM t.a LIMIT 1")
	lab.replica.startStatements(t, lab.replica.root, "LOCK TABLES t.a READ", "DO SLEEP(1)", "UNLOCK TABLES")
	if list, err := lab.replica.server.Blockers(t.Context()); err != nil || len(list) > 0 {
		t.Errorf("%v, %v", list, err)
	}
}

// A TakeOffline that gives up leaves no reader waiting for a table flush.
func TestTakeOfflineGivesUpBeforeRequestingTheLock(t *testing.T) {
	waitHealthy(t)
	n := lab.replica
	id, ended := n.startStatements(t, n.root, "SELECT SLEEP(20) FROM t.a LIMIT 1")
	n.waitUntilLongRunning(t)
	before, err := n.server.AccessState(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	c, err := n.server.takeOfflineForSwap(t.Context(), before)
	if err == nil {
		_ = c.Undo(t.Context())
	}
	if err == nil || !strings.Contains(err.Error(), "a statement (SELECT)") || time.Since(began) > 3*time.Second {
		t.Errorf("after %s: %v", time.Since(began), err)
	}
	n.requirePromptSelect(t)
	select {
	case err := <-ended:
		t.Errorf("the statement was ended: %v", err)
	default:
	}
	n.mustExec(t, fmt.Sprintf("KILL %d", id))
	waitHealthy(t)
}

// A statement that begins between the last check for blockers and the lock request is killed, and the lock is granted.
func TestLateBlockersAreKilled(t *testing.T) {
	waitHealthy(t)
	n, ctx := lab.replica, t.Context()
	lock, err := n.server.session(ctx)
	if err != nil {
		t.Fatal(err)
	}
	_, query := n.startStatements(t, n.root, "SELECT SLEEP(30) FROM t.a LIMIT 1")
	n.startStatements(t, n.root, "LOCK TABLES t.a READ", "DO 1")
	waitFor(t, "both to be in the way", func() bool {
		list, err := inSession(ctx, n.server, func(ss *session) ([]Blocker, error) { return ss.version.listBlockers(ctx, ss) })
		return err == nil && len(list) == 2
	})
	c := &OfflineLock{server: n.server, session: lock}
	began := time.Now()
	if err := c.lockKillingBlockers(ctx); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("the lock took %s", took)
	}
	if err := <-query; err != nil && errno(err) != errnoQueryInterrupted { // SLEEP may just end
		t.Errorf("its session was ended, not the statement: %v", err)
	}
	n.requirePromptSelect(t)
	c.Release()
	waitHealthy(t)
}
