package mysql

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"resilver/watchdog/state"
)

// RESET SLAVE ALL deletes the relay logs, master.info and relay-log.info, in that order. A server that was
// killed between two of these steps must still become a replica.
func TestMariaDBReplicatesAfterInterruptedReset(t *testing.T) {
	source := mariaNode(t, "reset-source", 31)
	replica := mariaNode(t, "reset-replica", 32, "read_only=ON")
	for _, n := range []*node{source, replica} {
		if err := n.initMariaDBDatadir(); err != nil {
			t.Fatal(err)
		}
		if err := n.start(); err != nil {
			t.Fatal(err)
		}
	}
	source.mustExec(t, "CREATE USER reset@'127.0.0.1' IDENTIFIED BY 'reset'", "GRANT REPLICATION SLAVE ON *.* TO reset@'127.0.0.1'",
		"CREATE DATABASE reset_test", "CREATE TABLE reset_test.a (id SERIAL)")
	server := openServer(t, Options{Socket: replica.socket, User: "root"})

	replicate := func(t *testing.T, channel string) {
		t.Helper()
		source.mustExec(t, "INSERT INTO reset_test.a VALUES ()")
		config := SourceConfig{Channel: channel, Host: "127.0.0.1", Port: source.port, User: "reset", Password: pw("reset"), ConnectRetry: 1}
		if err := server.ReplicateFrom(t.Context(), config); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "the replica to catch up", func() bool {
			return sourceOf(t, server).Applier.Running == state.ThreadRunning &&
				replica.queryValue(t, "SELECT @@gtid_slave_pos") == source.queryValue(t, "SELECT @@gtid_binlog_pos")
		})
		const rows = "SELECT GROUP_CONCAT(id ORDER BY id) FROM reset_test.a"
		if got, want := replica.queryValue(t, rows), source.queryValue(t, rows); got != want {
			t.Errorf("the replica has rows %s, want %s", got, want)
		}
	}

	for _, tc := range []struct {
		name, channel string
		remaining     []string
	}{
		{"relay logs deleted", "", []string{"master.info", "relay-log.info"}},
		{"master.info deleted", "", []string{"relay-log.info"}},
		// MariaDB does not start with the stale files of a named connection. docs/limits.md says to remove them.
		{"named connection, both files deleted", "c", []string{"multi-master.info"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			replicate(t, tc.channel)
			interruptReset(t, replica, server, tc.remaining)
			replicate(t, tc.channel)
		})
	}
}

// interruptReset restarts a replica as if it had been killed before RESET SLAVE ALL deleted these files.
func interruptReset(t *testing.T, n *node, server *Server, remaining []string) {
	t.Helper()
	n.mustExec(t, "STOP ALL SLAVES")
	for _, name := range remaining {
		path := filepath.Join(n.datadir, name)
		if out, err := exec.CommandContext(t.Context(), "cp", "-p", path, path+".saved").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	if err := server.ResetSource(t.Context()); err != nil {
		t.Fatal(err)
	}

	n.stop()
	for _, name := range remaining {
		path := filepath.Join(n.datadir, name)
		if err := os.Rename(path+".saved", path); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the server to be reachable", func() bool { return server.Observe(t.Context()).Reachable })
}
