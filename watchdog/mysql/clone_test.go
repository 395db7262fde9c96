package mysql

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// rootNode prepares a MySQL server for this test alone, whose Server logs in as root.
func rootNode(t *testing.T, name string, id int) *node {
	t.Helper()
	n, err := newNode(fmt.Sprintf("%s-%d", name, time.Now().UnixNano()), id)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.server.Disconnect(); err != nil {
		t.Fatal(err)
	}
	if n.server, err = Open(Options{Socket: n.socket, User: "root", Timeout: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.killAndDisconnect)
	return n
}

// startScratchServer starts an empty temporary mysqld, like the one that runs CLONE in a rebuild.
func startScratchServer(t *testing.T, name string, extra ...string) *node {
	t.Helper()
	n := rootNode(t, name, 3)
	if err := copyTree(filepath.Join(lab.dir, "template"), n.datadir); err != nil {
		t.Fatal(err)
	}
	if err := n.start(append(extra, "--skip-networking", "--persisted-globals-load=OFF")...); err != nil {
		t.Fatal(err)
	}
	return n
}

// This follows the steps of a rebuild, with the accounts of Grants: clone through a relay to the donor's socket,
// test-start the clone, start it offline, attach it, and bring it online. The donor is the source, so that the clone
// has enabled events.
func TestCloneIsTestStartedAndAttached(t *testing.T) {
	waitHealthy(t)
	ctx := t.Context()
	createEvents(t)
	empty := startScratchServer(t, "scratch")
	copied := rootNode(t, "copy", 4)
	order := CloneRequest{Host: "127.0.0.1", Port: forwardTCPToSocket(t, lab.source.socket), User: "resilver_clone", Dir: copied.datadir}
	if err := empty.server.Clone(ctx, order); err != nil {
		t.Fatal(err)
	}
	if done, total, err := empty.server.CloneProgress(ctx); err != nil || done < 10<<20 || total < done {
		t.Errorf("progress %d of %d, %v", done, total, err)
	}
	if err := empty.server.Clone(ctx, order); err == nil || errno(err) != 1007 {
		t.Errorf("cloned into a directory that exists: %v", err)
	}
	before := testStartClone(t, copied)
	startOffline(t, copied)
	open := attachClone(t, copied)
	if err := open.BringOnline(ctx, before, false); err != nil {
		t.Fatal(err)
	}
	if now, err := open.AccessState(ctx); err != nil || !now.SuperReadOnly || now.OfflineMode {
		t.Errorf("opened: %+v, %v", now, err)
	}
	got := copied.queryValue(t, `SELECT GROUP_CONCAT(CONCAT(VARIABLE_NAME, '=', VARIABLE_VALUE) ORDER BY 1) FROM performance_schema.persisted_variables`)
	if got != "max_connections=77,read_only=OFF" {
		t.Errorf("persisted afterwards: %s", got)
	}
}

// createEvents creates events whose definers are privileged, unprivileged or dropped. Some have their own time zone,
// sql_mode or character set.
func createEvents(t *testing.T) {
	lab.source.mustExec(t, "DROP DATABASE IF EXISTS ev", "DROP DATABASE IF EXISTS `ev – ж`", "CREATE DATABASE `ev – ж`", "DROP USER IF EXISTS plain@'%', gone@'%'", "CREATE DATABASE ev", "CREATE USER plain@'%'", "GRANT ALL ON ev.* TO plain@'%'", "CREATE USER gone@'%'",
		"CREATE EVENT ev.a ON SCHEDULE EVERY 1 DAY DO INSERT INTO t.a VALUES (9000, 'an event ran')",
		"SET SESSION time_zone='+05:00', sql_mode='ANSI_QUOTES'",
		"CREATE DEFINER=plain@'%' EVENT ev.b ON SCHEDULE EVERY 1 HOUR STARTS '2030-01-01 00:00:00' COMMENT 'x' DO SELECT 1",
		"SET SESSION time_zone=DEFAULT, sql_mode=DEFAULT",
		"SET NAMES latin1", "CREATE EVENT ev.latin ON SCHEDULE EVERY 1 DAY COMMENT 'th\xe9' DO INSERT INTO t.a VALUES (9001, 'caf\xe9')",
		"SET NAMES utf8mb4", "USE `ev – ж`", "SET NAMES sjis", "CREATE EVENT kanji ON SCHEDULE EVERY 1 DAY DO INSERT INTO t.a VALUES (9002, '\x95\x5c')", "SET NAMES utf8mb4",
		"CREATE DEFINER=gone@'%' EVENT ev.`c``d` ON SCHEDULE AT '2035-01-01 00:00:00' ON COMPLETION PRESERVE DO SELECT 2",
		"CREATE DEFINER='o''b@c'@localhost EVENT ev.e ON SCHEDULE EVERY 1 DAY DO SELECT 3",
		"CREATE EVENT ev.off ON SCHEDULE EVERY 1 DAY DISABLE DO SELECT 4", "DROP USER gone@'%'")
	waitHealthy(t)
}

func testStartClone(t *testing.T, n *node) Persisted {
	t.Helper()
	if err := n.start("--skip-networking", "--skip-replica-start", "--persisted-globals-load=OFF", "--event-scheduler=OFF"); err != nil {
		t.Fatal(err)
	}
	defer n.stop()
	n.mustExec(t, "SET PERSIST_ONLY max_connections=77", "SET PERSIST_ONLY read_only=OFF")
	s, ctx := openServer(t, Options{Socket: n.socket, User: "resilver"}), t.Context()
	if err := s.ResetSource(ctx); err != nil {
		t.Error(err)
	}
	want, err := s.ExecutedGTIDs(ctx)
	if err != nil || want == "" {
		t.Fatal(want, err)
	}
	for _, set := range []string{want + "," + foreignGTIDs(), want} {
		if err := s.SetGTIDExecuted(ctx, set); err != nil {
			t.Fatal(err)
		}
		got, err := s.ExecutedGTIDs(ctx)
		if err != nil || !isGTIDSubset(t, got, set) || !isGTIDSubset(t, set, got) {
			t.Errorf("restored %s, got %s, %v", set, got, err)
		}
	}
	described := n.queryValue(t, describeEvents)
	if count, err := s.DisableEvents(ctx); err != nil || count != 6 {
		t.Errorf("disabled %d events, wanted 6: %v", count, err)
	}
	if count, err := s.DisableEvents(ctx); err != nil || count != 0 {
		t.Errorf("disabled %d events the second time: %v", count, err)
	}
	if now := n.queryValue(t, describeEvents); now != described {
		t.Errorf("the events were\n%s and are\n%s", described, now)
	}
	before, err := s.PersistOfflineMode(ctx)
	if err != nil {
		t.Fatal(err)
	}
	off := "OFF"
	if !reflect.DeepEqual(before, Persisted{"read_only": &off, "super_read_only": nil, "offline_mode": nil}) {
		t.Errorf("persisted before: %v", before)
	}
	if got, err := s.ExecutedGTIDs(ctx); err != nil || !isGTIDSubset(t, got, want) {
		t.Errorf("the rehearsal made transactions: %s, was %s, %v", got, want, err)
	}
	return before
}

const describeEvents = `SELECT GROUP_CONCAT(CONCAT_WS('|', EVENT_SCHEMA, EVENT_NAME, DEFINER, TIME_ZONE, SQL_MODE, EVENT_DEFINITION,
	STARTS, ENDS, INTERVAL_VALUE, INTERVAL_FIELD, EXECUTE_AT, ON_COMPLETION, CHARACTER_SET_CLIENT, COLLATION_CONNECTION, DATABASE_COLLATION, ORIGINATOR, EVENT_COMMENT) ORDER BY EVENT_NAME SEPARATOR '\n')
	FROM information_schema.EVENTS`

// startOffline starts the clone as the live server. It must refuse every account except resilver's.
func startOffline(t *testing.T, n *node) {
	t.Helper()
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	s := openServer(t, Options{Socket: n.socket, User: "resilver"})
	obs := s.Observe(t.Context())
	if !obs.SuperReadOnly || !obs.OfflineMode || len(obs.Sources) != 0 {
		t.Errorf("started: %+v", obs)
	}
	if p, err := readReadOnlySetting(t.Context(), s); err != nil || p.Source != "PERSISTED" || !strings.HasSuffix(p.Path, "mysqld-auto.cnf") || p.ByOptionFile() {
		t.Errorf("%+v, %v", p, err)
	}
	client := openServer(t, Options{Socket: n.socket, User: "plain"})
	if _, err := client.ExecutedGTIDs(t.Context()); errno(err) != 3032 && !errors.Is(err, ErrDenied) {
		t.Errorf("a client came in: %v", err)
	}
	if n := n.queryValue(t, "SELECT @@max_connections"); n != "77" {
		t.Errorf("other persisted settings are lost: max_connections %s", n)
	}
}

func attachClone(t *testing.T, n *node) *Server {
	t.Helper()
	s, ctx := openServer(t, Options{Socket: n.socket, User: "resilver"}), t.Context()
	c, err := lab.replica.server.SourceConfig(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Attach(ctx, c); err != nil {
		t.Fatal(err)
	}
	id := time.Now().UnixMilli() % 1e9
	lab.source.mustExec(t, fmt.Sprintf("INSERT INTO t.a VALUES (%d,'after the copy')", id))
	waitFor(t, "the copy to replicate", func() bool { return n.queryValue(t, fmt.Sprintf("SELECT COUNT(*) FROM t.a WHERE id=%d", id)) == "1" })
	obs := s.Observe(ctx)
	if d := state.FromObservation(obs).Cause(); d.Class != state.ClassHealthy {
		t.Errorf("%+v", d)
	}
	want, err := lab.source.server.ExecutedGTIDs(ctx)
	if err != nil || !isGTIDSubset(t, obs.Executed, want) {
		t.Errorf("the copy has transactions of its own: %s, source %s, %v", obs.Executed, want, err)
	}
	return s
}

// A clone whose connection has stalled returns soon after its context is cancelled.
func TestCloneStopsWhenCancelled(t *testing.T) {
	testtier.Integration(t)
	empty := startScratchServer(t, "scratch2")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	accepted := make(chan net.Conn, 1)
	go func() {
		if c, err := l.Accept(); err == nil {
			accepted <- c // the donor never answers
		}
	}()
	lost := errors.New("lease lost")
	ctx, cancel := context.WithCancelCause(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- empty.server.Clone(ctx, CloneRequest{Host: "127.0.0.1", Port: l.Addr().(*net.TCPAddr).Port, User: "resilver_clone", Dir: filepath.Join(empty.dir, "new")})
	}()
	defer func() { _ = (<-accepted).Close() }()
	waitFor(t, "the clone to begin", func() bool {
		return len(accepted) == 1
	})
	cancel(lost)
	start := time.Now()
	if err := <-ended; !errors.Is(err, lost) {
		t.Errorf("ended with %v", err)
	}
	if took := time.Since(start); took > 6*time.Second {
		t.Errorf("took %s", took)
	}
}

func TestContentsAndMissingForDonor(t *testing.T) {
	waitHealthy(t)
	s, ctx := lab.replica.server, t.Context()
	c, err := s.Contents(ctx)
	if err != nil || len(c.Encrypted) != 0 || len(c.UnclonableTables) != 0 {
		t.Errorf("%+v, %v", c, err)
	}
	lab.source.mustExec(t, "CREATE TABLE t.my (id INT PRIMARY KEY) ENGINE=MyISAM")
	waitHealthy(t)
	if c, err = s.Contents(ctx); err != nil || len(c.UnclonableTables) != 1 || c.UnclonableTables[0] != "t.my (MyISAM)" {
		t.Errorf("%+v, %v", c, err)
	}
	lab.source.mustExec(t, "DROP TABLE t.my")
	if missing, err := s.MissingForDonor(ctx, "resilver_clone"); err != nil || len(missing) != 0 {
		t.Errorf("%v, %v", missing, err)
	}
	for account, want := range map[string]string{"nobody": "does not exist", "resilver": "lacks BACKUP_ADMIN"} {
		if missing, err := s.MissingForDonor(ctx, account); err != nil || len(missing) != 1 || !strings.Contains(missing[0], want) {
			t.Errorf("%s: %v, %v", account, missing, err)
		}
	}
	// An account that cannot see the tables must not find that there are none.
	lab.source.mustExec(t, "CREATE USER blind@localhost", "GRANT SYSTEM_VARIABLES_ADMIN, PROCESS ON *.* TO blind@localhost")
	waitHealthy(t)
	blind := openServer(t, Options{Socket: lab.replica.socket, User: "blind"})
	if _, err := blind.Contents(ctx); !errors.Is(err, ErrDenied) {
		t.Errorf("blind, but: %v", err)
	}
	lab.source.mustExec(t, "DROP USER blind@localhost")
}

func TestPathsAndReadOnlySetting(t *testing.T) {
	testtier.Integration(t)
	s, ctx := lab.replica.server, t.Context()
	paths, err := s.PathVariables(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"datadir": lab.replica.datadir + "/", "socket": lab.replica.socket, "tmpdir": lab.replica.dir,
		"log_bin_basename": lab.replica.datadir + "/binlog", "relay_log_index": lab.replica.datadir + "/relay.index",
		"innodb_undo_directory": "./", "innodb_data_home_dir": "", "init_file": "", "log_error": filepath.Join(lab.replica.dir, "error.log")} {
		if got, ok := paths[name]; !ok || got != want {
			t.Errorf("%s: %q, wanted %q", name, got, want)
		}
	}
	requireAllPathVariables(t, lab.replica, paths)
	p, err := readReadOnlySetting(ctx, s)
	if err != nil || !p.On || p.Source != "DYNAMIC" || p.ByOptionFile() {
		t.Errorf("set at run time: %+v, %v", p, err)
	}
	for _, want := range []bool{true, false} {
		if got := (ReadOnlySetting{On: want, Source: "GLOBAL", Path: "/etc/mysql/my.cnf"}).ByOptionFile(); got != want {
			t.Errorf("by an option file that says %v: %v", want, got)
		}
	}
}

// requireAllPathVariables fails the test if paths lacks a global variable whose value is a path.
func requireAllPathVariables(t *testing.T, n *node, paths map[string]string) {
	t.Helper()
	rows, err := n.root.QueryContext(t.Context(), "SHOW GLOBAL VARIABLES")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var name, value string
		if err := rows.Scan(&name, &value); err != nil {
			t.Fatal(err)
		}
		if _, ok := paths[name]; !ok && (strings.HasPrefix(value, "/") || strings.Contains(value, lab.dir)) {
			t.Errorf("%s = %s is not among the paths", name, value)
		}
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
}
