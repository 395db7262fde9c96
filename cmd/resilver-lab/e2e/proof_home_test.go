//go:build proof

package e2e

import (
	"errors"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestOldPrimaryComesHome: primaries die one after the other, and each comes back as a replica
// of the present one. Nobody is asked but for one that has rows of its own, and nothing is
// copied but for one whose logs the primary has purged.
func TestOldPrimaryComesHome(t *testing.T) { onEngines(t, comesHome) }

func comesHome(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "repair.max_rows": "1000"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	before := identityOf(t, db1)
	must(t, db1.SQL(t.Context(), rowsOfBoth...))
	must(t, c.WaitRecorded(t.Context(), db1, time.Minute)) // nobody was the primary before

	// The other replica is forgotten below the dead server.
	stopLoad := succeeds(t, c, db1, db2)
	by(t, db3, 1, string(state.RemedyRepoint))
	comesBack(t, db1)
	by(t, db1, 1, string(state.RemedyRepoint))
	before.untouched(t, db1)
	stopLoad()
	alike(t, c)

	stopLoad = succeeds(t, c, db2, db3, db1)
	comesBack(t, db2)
	by(t, db2, 1, string(state.RemedyRepoint))
	stopLoad()
	alike(t, c)

	withRowsOfItsOwn(t, c, db3, db2, db1)

	stopLoad = succeeds(t, c, db2, db1, db3)
	must(t, db1.SQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('not on db2')", "FLUSH BINARY LOGS"))
	must(t, db1.PurgeLogs(t.Context(), time.Minute))
	comesBack(t, db2)
	r := healedAlone(t, db2, 1)[0]
	if r.Bytes == 0 || r.Trigger != state.TriggerAuto {
		t.Errorf("%d bytes were copied by %s, %s: want a copy by itself", r.Bytes, r.Method, r.Trigger)
	}
	stopLoad()
	alike(t, c)
}

// succeeds: a primary's machine dies, and has nothing of its own. Another node is
// promoted by an operator's statements, and written to.
func succeeds(t *testing.T, c *lab.Cluster, old, next *lab.Node, others ...*lab.Node) (stopLoad func()) {
	t.Helper()
	for _, n := range c.Nodes {
		if n != old {
			follows(t, n, old)
		}
	}
	hostDies(t, old)
	takeOver(t, next, others...)
	t.Logf("%s is dead, and %s the primary", old.Name, next.Name)
	return underLoad(t, c)
}

// comesBack starts a machine again, as it was.
func comesBack(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, errors.Join(n.StartServer(t.Context()), n.StartSidecar()))
	t.Logf("%s is back", n.Name)
}

// by: the k-th cure of a node was this one, and helped.
func by(t *testing.T, n *lab.Node, k int, method string) model.Record {
	t.Helper()
	r := ended(t, n, k, time.Minute)
	if r.Method != method || r.Outcome != model.Healed {
		t.Fatalf("%s: %s by %s for %s, want %s: %s", n.Name, r.Outcome, r.Method, r.Cause.Reason, method, r.Error)
	}
	t.Logf("%s: %s for %s, %.1f s", n.Name, r.Method, r.Cause.Reason, r.Ended.Sub(r.Cause.Since.Time).Seconds())
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	wellAgain(t, n)
	return r
}

// alike: all nodes hold the same, and have executed the same.
func alike(t *testing.T, c *lab.Cluster) {
	t.Helper()
	equal(t, c)
	primary, err := c.Primary(t.Context())
	must(t, err)
	want, err := primary.Executed(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		has, err := n.Executed(t.Context())
		if must(t, err); has != want {
			t.Errorf("%s has executed %s, and %s %s", n.Name, has, primary.Name, want)
		}
	}
}
