package mysql

import (
	"testing"
)

// An operator who attaches an external source to a primary overwrites gtid_slave_pos. If that primary has written
// nothing since its promotion, only its binary log still has the position in the cluster's domain.
func TestMariaDBFormerPrimaryDoesNotReplayItsHistory(t *testing.T) {
	next := mariaNode(t, "history-next", 41)
	former := mariaNode(t, "history-former", 42, "read_only=ON")
	for _, n := range []*node{next, former} {
		if err := n.initMariaDBDatadir(); err != nil {
			t.Fatal(err)
		}
		mustStart(t, n)
	}
	next.mustExec(t, "CREATE USER history@'127.0.0.1' IDENTIFIED BY 'history'", "GRANT REPLICATION SLAVE ON *.* TO history@'127.0.0.1'",
		"CREATE DATABASE history", "CREATE TABLE history.a (id SERIAL)")

	server := openServer(t, Options{Socket: former.socket, User: "root"})
	source := SourceConfig{Host: "127.0.0.1", Port: next.port, User: "history", Password: pw("history"), ConnectRetry: 1}
	requireReplication := func(t *testing.T, attached error) {
		t.Helper()
		if attached != nil {
			t.Fatal(attached)
		}
		next.mustExec(t, "INSERT INTO history.a VALUES ()")
		waitFor(t, "the former primary to catch up", func() bool {
			if applier := sourceOf(t, server).Applier; applier.Errno != 0 {
				t.Fatalf("the SQL thread has failed: %+v", applier)
			}
			const rows = "SELECT COUNT(*) FROM history.a"
			return former.queryValue(t, "SELECT @@gtid_binlog_pos") == next.queryValue(t, "SELECT @@gtid_binlog_pos") &&
				former.queryValue(t, rows) == next.queryValue(t, rows)
		})
	}
	requireReplication(t, server.ReplicateFrom(t.Context(), source))

	for name, attach := range map[string]func() error{
		"ReplicateFrom": func() error { return server.ReplicateFrom(t.Context(), source) },
		"Repoint":       func() error { return server.Repoint(t.Context(), source, RepointOptions{}) },
	} {
		t.Run(name, func(t *testing.T) {
			former.mustExec(t, "STOP SLAVE", "RESET SLAVE ALL", "SET GLOBAL gtid_slave_pos = '9-99-5'")
			requireReplication(t, attach())
		})
	}

	t.Run("the statement of docs/external-source.md", func(t *testing.T) {
		former.mustExec(t, "STOP SLAVE", "SET GLOBAL gtid_slave_pos = CONCAT_WS(',', NULLIF(@@gtid_binlog_pos, ''), '9-99-500')")
		if got, want := former.queryValue(t, "SELECT @@gtid_slave_pos"), next.queryValue(t, "SELECT @@gtid_binlog_pos")+",9-99-500"; got != want {
			t.Errorf("gtid_slave_pos is %s, want %s", got, want)
		}
	})
}

func TestResumePosition(t *testing.T) {
	for _, c := range []struct{ current, logged, want string }{
		{"9-99-5", "0-1-20,9-99-5", "0-1-20,9-99-5"},
		{"", "0-1-20", "0-1-20"},
		{"0-1-20", "", "0-1-20"},
		// InnoDB has lost two logged transactions in a crash, and the replica must fetch them again.
		{"0-1-18", "0-1-20", "0-1-18"},
	} {
		current, errCurrent := parseMariaDBGTIDs(c.current)
		logged, errLogged := parseMariaDBGTIDs(c.logged)
		if errCurrent != nil || errLogged != nil {
			t.Fatal(errCurrent, errLogged)
		}
		if got := resumePosition(current, logged).String(); got != c.want {
			t.Errorf("gtid_current_pos %q and gtid_binlog_pos %q give %q, want %q", c.current, c.logged, got, c.want)
		}
	}
}
