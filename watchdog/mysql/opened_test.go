package mysql

import (
	"errors"
	"path/filepath"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// Who opened a server tells one that is being promoted from an old primary that was
// merely started again.
func TestWhoOpenedTheServer(t *testing.T) {
	testtier.Integration(t)
	n := ownServer(t, "opened")
	n.opened(t, "since its start", true, false)
	n.mustExec(t, "SET GLOBAL super_read_only=ON")
	n.opened(t, "closed", false, false)
	n.mustExec(t, "SET GLOBAL super_read_only=OFF")
	n.opened(t, "half open", false, false)
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.opened(t, "by a statement", true, true)
	n.mustExec(t, "SET PERSIST read_only=OFF")
	n.again(t)
	n.opened(t, "persisted, and started again", true, false)
	n.again(t, "--read-only=ON")
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.opened(t, "against its options", true, true)
}

func TestWhoOpenedMariaDB(t *testing.T) {
	n := mariaNode(t, "opened", 7)
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	n.opened(t, "since its start", true, false)
	n.mustExec(t, "SET GLOBAL read_only=ON")
	n.opened(t, "closed", false, false)
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.opened(t, "by a statement", true, true)
	n.again(t)
	n.opened(t, "started again", true, false)
	n.again(t, "--read-only=ON")
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	n.opened(t, "against its options", true, true)
}

// again stops the server and starts it with more options.
func (n *node) again(t *testing.T, extra ...string) {
	t.Helper()
	n.stop()
	if err := n.start(extra...); err != nil {
		t.Fatal(err)
	}
}

func (n *node) opened(t *testing.T, when string, writable, opened bool) {
	t.Helper()
	var obs state.Observation
	waitFor(t, "an answer", func() bool { obs = n.server.Observe(t.Context()); return obs.Reachable })
	if obs.Writable() != writable || obs.MadeWritable != opened {
		t.Errorf("%s: writable %t, opened %t", when, obs.Writable(), obs.MadeWritable)
	}
}

// ownServer is a MySQL of this test alone, without accounts of ours.
func ownServer(t *testing.T, name string) *node {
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
