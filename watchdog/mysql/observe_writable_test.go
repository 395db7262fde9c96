package mysql

import (
	"errors"
	"path/filepath"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestObserveDetectsManualSetWritable checks that a probe can tell a server that is being promoted from an old primary
// that was merely restarted.
func TestObserveDetectsManualSetWritable(t *testing.T) {
	testtier.Integration(t)
	n := startOwnMySQL(t, "opened")
	n.checkWritable(t, "since its start", true, false)
	n.mustExec(t, "SET GLOBAL super_read_only=ON")
	n.checkWritable(t, "closed", false, false)
	n.mustExec(t, "SET GLOBAL super_read_only=OFF")
	n.checkWritable(t, "half open", false, false)
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.checkWritable(t, "by a statement", true, true)
	n.mustExec(t, "SET PERSIST read_only=OFF")
	n.restartWith(t)
	n.checkWritable(t, "persisted, and started again", true, false)
	n.restartWith(t, "--read-only=ON")
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.checkWritable(t, "against its options", true, true)
}

func TestMariaDBObserveDetectsManualSetWritable(t *testing.T) {
	n := mariaNode(t, "opened", 7)
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	n.checkWritable(t, "since its start", true, false)
	n.mustExec(t, "SET GLOBAL read_only=ON")
	n.checkWritable(t, "closed", false, false)
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.checkWritable(t, "by a statement", true, true)
	n.restartWith(t)
	n.checkWritable(t, "started again", true, false)
	n.restartWith(t, "--read-only=ON")
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.checkWritable(t, "against its options", true, true)
}

// restartWith restarts the server with additional options.
func (n *node) restartWith(t *testing.T, extra ...string) {
	t.Helper()
	n.stop()
	if err := n.start(extra...); err != nil {
		t.Fatal(err)
	}
}

// checkWritable checks whether a probe reports the server as writable, and as made writable with SQL.
func (n *node) checkWritable(t *testing.T, when string, writable, madeWritable bool) {
	t.Helper()
	var obs state.Observation
	waitFor(t, "an answer", func() bool { obs = n.server.Observe(t.Context()); return obs.Reachable })
	if obs.Writable() != writable || obs.MadeWritable != madeWritable {
		t.Errorf("%s: writable %t, opened %t", when, obs.Writable(), obs.MadeWritable)
	}
}

// startOwnMySQL starts a MySQL server for this test alone, without resilver's accounts.
func startOwnMySQL(t *testing.T, name string) *node {
	t.Helper()
	n, err := newNode(name, 7)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(n.server.Disconnect(), n.root.Close()); err != nil {
		t.Fatal(err)
	}
	if err := n.open(Options{User: "root"}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.killAndDisconnect)
	if err := copyTree(filepath.Join(lab.dir, "template"), n.datadir); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	return n
}
