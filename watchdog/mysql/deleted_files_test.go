package mysql

import (
	"os"
	"path/filepath"
	"testing"

	"resilver/watchdog/state"
)

// These tests delete files behind a server's back, as clean-up jobs do.

func startedMariaDB(t *testing.T, name string, lines ...string) *node {
	t.Helper()
	n := mariaNode(t, name, 7, lines...)
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	return n
}

func remove(t *testing.T, path string) {
	t.Helper()
	if err := os.RemoveAll(path); err != nil {
		t.Fatal(err)
	}
}

// probeShows requires a successful probe with this warning, or with none for the empty id.
func probeShows(t *testing.T, server *Server, want state.ID) state.Observation {
	t.Helper()
	obs := server.Observe(t.Context())
	if got := state.FromObservation(obs).MainCondition(); !obs.Reachable || got.ID != want {
		t.Fatalf("the probe shows %+v, want %q", got, want)
	}
	return obs
}

func TestProbeWithDeletedBinaryLogs(t *testing.T) {
	n := startedMariaDB(t, "deleted-logs")
	n.mustExec(t, "RESET MASTER", "CREATE DATABASE one", "FLUSH BINARY LOGS", "CREATE DATABASE two", "FLUSH BINARY LOGS", "CREATE DATABASE three")

	for _, step := range []struct{ deleted, oldest, purged string }{
		{"binlog.000001", "binlog.000002", "0-7-1"},
		{"binlog.000002", "binlog.000003", "0-7-2"},
	} {
		remove(t, filepath.Join(n.datadir, step.deleted))
		obs := probeShows(t, n.server, state.BinlogsDeleted)
		if obs.OldestUsableLog != step.oldest || obs.Purged != step.purged {
			t.Errorf("without %s, the logs begin at %s after %s", step.deleted, obs.OldestUsableLog, obs.Purged)
		}
	}

	remove(t, filepath.Join(n.datadir, "binlog.000003"))
	obs := probeShows(t, n.server, state.ProbeIncomplete)
	if _, err := obs.PurgedBeyond(obs.Executed); err == nil || !obs.Writable() {
		t.Errorf("without any log: %+v", obs)
	}

	n.mustExec(t, "FLUSH BINARY LOGS")
	obs = probeShows(t, n.server, state.BinlogsDeleted)
	waitFor(t, "the warning to end", func() bool {
		// MariaDB keeps a log that was just closed until it has written a checkpoint, in the background.
		n.mustExec(t, "PURGE BINARY LOGS TO '"+obs.OldestUsableLog+"'")
		return n.server.Observe(t.Context()).OldestUsableLog == ""
	})
}

func TestProbeWithoutATemporaryDirectory(t *testing.T) {
	tmpdir, err := os.MkdirTemp(lab.dir, "tmpdir")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(tmpdir, 0o777); err != nil {
		t.Fatal(err)
	}
	n := startedMariaDB(t, "deleted-tmpdir", "tmpdir="+tmpdir)
	remove(t, tmpdir)

	probeShows(t, n.server, state.ProbeIncomplete)
	n.mustExec(t, "SET GLOBAL read_only=ON")
	if obs := n.server.Observe(t.Context()); !obs.MadeReadOnly || len(obs.Unread) != 1 {
		t.Errorf("after an operator has set read_only: %+v", obs)
	}

	n.mustExec(t, "SET GLOBAL read_only=OFF")
	if err := n.server.SetReadOnly(t.Context(), true); err != nil {
		t.Errorf("the server cannot be set read-only: %v", err)
	}
}

func TestNewSessionsAfterTheSocketFileIsDeleted(t *testing.T) {
	n := startedMariaDB(t, "deleted-socket")
	probeShows(t, n.server, "")

	remove(t, n.socket)
	n.server.closeIdleSessions()
	probeShows(t, n.server, state.SocketDeleted)
	if !n.server.ProbeSocket(t.Context()) {
		t.Error("the server does not greet a new connection")
	}

	if err := n.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-n.done
	if obs := n.server.Observe(t.Context()); obs.Failure != state.FailureDown || n.server.socket.kept != nil {
		t.Errorf("the dead server shows as %q, and its socket is kept: %t", obs.Failure, n.server.socket.kept != nil)
	}

	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	probeShows(t, n.server, "")
}
