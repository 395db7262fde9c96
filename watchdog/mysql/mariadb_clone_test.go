package mysql

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// mariaClone copies the stopped replica as mariadb-backup would, without its binary logs and replication settings.
func mariaClone(t *testing.T, p *pair, lines ...string) *node {
	t.Helper()
	p.waitHealthy(t)
	n := mariaNode(t, "copy", 4, lines...)
	p.replica.stop()
	err := copyTree(p.replica.datadir, n.datadir)
	if err := p.replica.start(); err != nil {
		t.Fatal(err)
	}
	p.replica.mustExec(t, "SET GLOBAL read_only=ON")
	if err != nil {
		t.Fatal(err)
	}
	for _, pattern := range []string{"binlog.*", "*-relay-bin.*", "relay-log.info", "master.info", "multi-master.info"} {
		names, err := filepath.Glob(filepath.Join(n.datadir, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if err := os.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	return n
}

// This follows the steps of a rebuild. A temporary mysqld prepares the clone, which then starts and replicates. Finally
// it serves a replica that is exactly at the position at which it was cloned.
func TestMariaDBCloneIsTestStartedAndAttached(t *testing.T) {
	p := mariaPair(t)
	ctx := t.Context()
	// Another server has written before this one. Only the source's gtid_binlog_state still records that.
	p.source.mustExec(t, "SET SESSION server_id=9", "INSERT INTO t.a VALUES (9000, 'by another')", "SET SESSION server_id=1", "INSERT INTO t.a VALUES (9001, 'x')")
	createMariaEvents(t, p)
	n := mariaClone(t, p, "read_only=ON")
	position, history := p.source.queryValue(t, "SELECT @@gtid_binlog_pos"), p.source.server.Observe(ctx).Executed
	if !strings.Contains(history, "0-9-") || strings.Contains(position, ",") {
		t.Fatal(position, history)
	}
	want := testStartMariaClone(t, n, position, history)
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	s := openServer(t, Options{Socket: n.socket, User: "resilver", Password: pw(sidecarPassword)})
	if got, err := s.ExecutedGTIDs(ctx); err != nil || got != want {
		t.Errorf("executed %s, wanted %s, %v", got, want, err)
	}
	if obs := s.Observe(ctx); !obs.ReadOnly || obs.Purged != position || len(obs.Sources) != 0 || obs.Replicated != position || obs.ServerUUID != "server-id:4" {
		t.Errorf("%+v", obs)
	}
	c, err := p.replica.server.SourceConfig(ctx)
	if err != nil {
		t.Fatal(err)
	}
	c.Password = pw(replPassword)
	if err := s.Attach(ctx, c); err != nil {
		t.Fatal(err)
	}
	checkMariaCloneReplicates(t, p, n, s)
	checkMariaCloneServesReplica(t, n, want)
}

// checkMariaCloneReplicates writes a row on the source, and checks that the clone applies it and is healthy.
func checkMariaCloneReplicates(t *testing.T, p *pair, n *node, s *Server) {
	t.Helper()
	id := time.Now().UnixMilli()
	p.source.mustExec(t, fmt.Sprintf("INSERT INTO t.a VALUES (%d,'after the copy')", id))
	waitFor(t, "the copy to replicate", func() bool { return n.queryValue(t, fmt.Sprintf("SELECT COUNT(*) FROM t.a WHERE id=%d", id)) == "1" })
	obs, primary := s.Observe(t.Context()), p.source.server.Observe(t.Context())
	if d := state.FromObservation(obs).Cause(); d.Class != state.ClassHealthy {
		t.Errorf("%+v", d)
	}
	if rest, err := state.ErrantGTIDs(obs.Executed, obs.ServerID, primary); err != nil || rest != "" || obs.Executed != primary.Executed {
		t.Errorf("the copy has %s, the source %s: beyond it %s, %v", obs.Executed, primary.Executed, rest, err)
	}
	if !strings.HasPrefix(obs.Sources[0].UUID, "server-id:1") {
		t.Errorf("%+v", obs.Sources[0])
	}
}

// checkMariaCloneServesReplica connects a new replica to the clone, at the position at which it was cloned.
func checkMariaCloneServesReplica(t *testing.T, n *node, at string) {
	t.Helper()
	below := mariaNode(t, "below", 5)
	if err := below.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := below.start(); err != nil {
		t.Fatal(err)
	}
	g, err := parseMariaDBGTIDs(at)
	if err != nil {
		t.Fatal(err)
	}
	below.mustExec(t, "RESET MASTER", "CREATE DATABASE t", "CREATE TABLE t.a (id BIGINT PRIMARY KEY, v VARCHAR(100))", "RESET MASTER",
		"SET GLOBAL gtid_slave_pos="+quote.Literal(g.Position().String()), mariaChangeMasterSQL(n), "START SLAVE")
	waitFor(t, "the copy to feed a replica", func() bool {
		src := sourceOf(t, below.server)
		if src.Receiver.Errno != 0 {
			t.Fatalf("%+v", src.Receiver)
		}
		return src.Receiver.Running == state.ThreadRunning && below.queryValue(t, "SELECT COUNT(*) FROM t.a") == "1"
	})
	if obs := n.server.Observe(t.Context()); len(obs.Attached) != 1 || obs.Attached[0] != "server-id:5" {
		t.Errorf("attached: %v", obs.Attached)
	}
}

func testStartMariaClone(t *testing.T, n *node, position, history string) string {
	t.Helper()
	if err := n.start("--skip-networking", "--skip-slave-start", "--event-scheduler=OFF"); err != nil {
		t.Fatal(err)
	}
	defer n.stop()
	s, ctx := openServer(t, Options{Socket: n.socket, User: "resilver", Password: pw(sidecarPassword)}), t.Context()
	if err := s.ResetSource(ctx); err != nil {
		t.Error(err)
	}
	// The clone's gtid_slave_pos table does not record the other writer.
	if got, err := s.ExecutedGTIDs(ctx); err != nil || got != position {
		t.Errorf("booted with %s, wanted %s, %v", got, position, err)
	}
	want, err := gtidset.AtClonePosition(history, position)
	if err != nil || want != history {
		t.Errorf("past %s, wanted %s, %v", want, history, err)
	}
	for _, set := range []string{"0-1-3,0-7-9,2-2-2", position, want} {
		if err := s.SetGTIDExecuted(ctx, set); err != nil {
			t.Fatal(err)
		}
		if got, err := s.ExecutedGTIDs(ctx); err != nil || got != set {
			t.Errorf("restored %s, got %s, %v", set, got, err)
		}
	}
	if err := s.SetGTIDExecuted(ctx, "0-1-"); err == nil {
		t.Error("half a set was restored")
	}
	described := n.queryValue(t, describeMariaEvents)
	if count, err := s.DisableEvents(ctx); err != nil || count != 3 {
		t.Errorf("disabled %d events, wanted 3: %v", count, err)
	}
	if count, err := s.DisableEvents(ctx); err != nil || count != 0 {
		t.Errorf("disabled %d events the second time: %v", count, err)
	}
	if now := n.queryValue(t, describeMariaEvents); now != described {
		t.Errorf("the events were\n%s and are\n%s", described, now)
	}
	if got := n.queryValue(t, "SELECT GROUP_CONCAT(STATUS ORDER BY EVENT_NAME) FROM information_schema.EVENTS"); got != "SLAVESIDE_DISABLED,SLAVESIDE_DISABLED,SLAVESIDE_DISABLED,DISABLED" {
		t.Errorf("events: %s", got)
	}
	if before, err := s.PersistOfflineMode(ctx); err != nil || len(before) != 0 {
		t.Errorf("persisted: %v, %v", before, err)
	}
	if why, err := s.WhyNotReadOnlyAtStart(ctx); err != nil || why != "" {
		t.Errorf("starts read-only: %q, %v", why, err)
	}
	if err := s.Clone(ctx, CloneRequest{Host: "127.0.0.1", Port: 1, User: "x", Dir: "/nowhere"}); !errors.Is(err, ErrVersion) {
		t.Errorf("cloned: %v", err)
	}
	if got, err := s.ExecutedGTIDs(ctx); err != nil || got != want {
		t.Errorf("the rehearsal made transactions: %s, was %s, %v", got, want, err)
	}
	return want
}

// createMariaEvents creates events with several definers and session settings. It enables them on the replica, as they
// are in a clone of the primary.
func createMariaEvents(t *testing.T, p *pair) {
	t.Helper()
	p.source.mustExec(t, "CREATE DATABASE IF NOT EXISTS ev", "CREATE USER plain@'%', gone@'%'",
		"CREATE EVENT ev.a ON SCHEDULE EVERY 1 DAY DO INSERT INTO t.a VALUES (9000, 'an event ran')",
		"SET NAMES latin1", "SET SESSION time_zone='+05:00', sql_mode='ANSI_QUOTES'",
		"CREATE DEFINER=plain@'%' EVENT ev.b ON SCHEDULE EVERY 1 HOUR STARTS '2030-01-01 00:00:00' COMMENT 'th\xe9' DO INSERT INTO t.a VALUES (9001, 'caf\xe9')",
		"SET NAMES utf8mb4", "SET SESSION time_zone=DEFAULT, sql_mode=DEFAULT",
		"CREATE DEFINER=gone@'%' EVENT ev.`c``d` ON SCHEDULE AT '2035-01-01 00:00:00' ON COMPLETION PRESERVE DO SELECT 2",
		"CREATE EVENT ev.off ON SCHEDULE EVERY 1 DAY DISABLE DO SELECT 4", "DROP USER gone@'%'")
	p.waitHealthy(t)
	p.replica.execUnlogged(t, "UPDATE mysql.event SET status=IF(name='off','DISABLED','ENABLED')")
	t.Cleanup(func() {
		if err := execAll(p.source.root, "DROP DATABASE ev", "DROP USER plain@'%'"); err != nil {
			t.Error(err)
		}
	})
}

const describeMariaEvents = `SELECT GROUP_CONCAT(CONCAT_WS('|', EVENT_SCHEMA, EVENT_NAME, DEFINER, TIME_ZONE, SQL_MODE, EVENT_DEFINITION,
	STARTS, ENDS, INTERVAL_VALUE, INTERVAL_FIELD, EXECUTE_AT, ON_COMPLETION, CHARACTER_SET_CLIENT, COLLATION_CONNECTION, DATABASE_COLLATION,
	ORIGINATOR, LAST_ALTERED, EVENT_COMMENT) ORDER BY EVENT_NAME SEPARATOR '\n') FROM information_schema.EVENTS`

// A server without a binary log keeps only the position of the set.
func TestMariaDBSetGTIDExecutedWithoutBinaryLog(t *testing.T) {
	n := mariaNode(t, "nolog", 3, "skip_log_bin", "skip_networking=ON")
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	if err := n.server.SetGTIDExecuted(ctx, "0-9-4,0-1-7,2-2-2"); err != nil {
		t.Fatal(err)
	}
	obs := n.server.Observe(ctx)
	if obs.Executed != "0-1-7,2-2-2" || obs.Purged != obs.Executed || obs.Replicated != obs.Executed || obs.LogBin {
		t.Errorf("%+v", obs)
	}
}

func TestMariaDBGTIDSetsOfServers(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	ctx := t.Context()
	executed, err := p.source.server.ExecutedGTIDs(ctx)
	if err != nil || executed == "" {
		t.Fatal(executed, err)
	}
	if got := sourceOf(t, p.replica.server).Retrieved; got == "" || !p.isGTIDSubset(t, got, executed) {
		t.Error(got)
	}
	// On a server that others can reach, nothing is reset.
	if err := p.replica.server.SetGTIDExecuted(ctx, executed); err == nil || !strings.Contains(err.Error(), "not a temporary mysqld") {
		t.Error(err)
	}
	if err := p.replica.server.SetGTIDExecuted(ctx, " \n"); err == nil {
		t.Error("an empty set was restored")
	}
	if _, err := p.replica.server.DisableEvents(ctx); !errors.Is(err, ErrNotSandbox) {
		t.Error(err)
	}
	// An errant write is still found after the next replicated transaction has replaced it in the server's position.
	p.replica.mustExec(t, "SET GLOBAL gtid_strict_mode=OFF", "INSERT INTO t.a VALUES (7000,'stray')")
	p.source.mustExec(t, "INSERT INTO t.a VALUES (7001,'x'),(7002,'x')", "INSERT INTO t.a VALUES (7003,'x')")
	obs := p.waitHealthy(t)
	primary := p.source.server.Observe(ctx)
	rest, err := state.ErrantGTIDs(obs.Executed, obs.ServerID, primary)
	if err != nil || !strings.HasPrefix(rest, "0-2-") || strings.Contains(rest, ",") {
		t.Errorf("beyond the primary: %q, %v", rest, err)
	}
	if minus, err := gtidset.Subtract(obs.Executed, primary.Executed); err != nil || minus != rest {
		t.Errorf("subtracted: %q, %v", minus, err)
	}
	// Remove the errant write without a trace.
	p.removeErrantRow(t, "7000", primary.Executed)
	p.replica.mustExec(t, "SET GLOBAL gtid_strict_mode=ON")
	if obs := p.waitHealthy(t); obs.Executed != primary.Executed {
		t.Errorf("executed %s, the primary %s", obs.Executed, primary.Executed)
	}
}
