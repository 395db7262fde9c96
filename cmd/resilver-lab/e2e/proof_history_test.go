//go:build proof

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestLostHistory: the primary's logs are reset while no sidecar runs, and it is soon past
// the numbers that it gave before: both threads of its replicas run, and rows are missing.
// Nobody is healthy, nothing is rebuilt, and an operator's word heals them all.
// Then it is restored from yesterday's backup, with the same outcome. The third
// time a replica takes its place, and its data count.
func TestLostHistory(t *testing.T) { onEngines(t, lostHistory) }

func lostHistory(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	primary := c.Node(1)
	must(t, primary.StopServer(t.Context()))
	yesterday := primary.Datadir + ".yesterday"
	must(t, exec.CommandContext(t.Context(), "cp", "-a", primary.Datadir, yesterday).Run())
	must(t, primary.StartServer(t.Context()))
	together(t, c)
	for _, n := range c.Nodes[1:] {
		must(t, n.SQL(t.Context(), "START REPLICA")) // it may have given up meanwhile
		must(t, n.WaitReplicating(t.Context(), time.Minute))
	}
	write(t, primary, 20)
	caughtUp(t, c)

	for _, n := range c.Nodes {
		must(t, n.StopSidecar(t.Context()))
		must(t, os.Remove(filepath.Join(n.StateDir(), "witness.json")))
	}
	must(t, primary.ResetLogs(t.Context()))
	write(t, primary, 300)
	for _, n := range c.Nodes {
		_ = n.SQL(t.Context(), "START REPLICA")
		must(t, n.StartSidecar())
	}
	undecided(t, c, "logs were reset")
	accepted(t, c, 1)

	write(t, primary, 20)
	caughtUp(t, c)
	time.Sleep(2 * setsSeen) // until every sidecar remembers that, which none of them tells
	must(t, primary.StopServer(t.Context()))
	must(t, os.RemoveAll(primary.Datadir))
	must(t, os.Rename(yesterday, primary.Datadir))
	must(t, primary.StartServer(t.Context()))
	write(t, primary, 5)
	undecided(t, c, "")
	accepted(t, c, 2)

	write(t, primary, 20)
	caughtUp(t, c)
	must(t, primary.ResetLogs(t.Context()))
	write(t, primary, 300)
	undecided(t, c, "logs were reset")
	must(t, c.Promote(t.Context(), c.Node(2)))
	says(t, c.Node(3), primary, state.HistoryLost, "`resilver accept db2`")
	cli(t, c.Node(3), 0, "accept", "db2")
	healed(t, primary, 1)
	healed(t, c.Node(3), 3)
	equal(t, c)
}

// setsSeen is how often a witness counts sets.
const setsSeen = 5 * time.Second

// write makes so many transactions, one row each.
func write(t *testing.T, n *lab.Node, rows int) {
	t.Helper()
	statements := make([]string, rows)
	for i := range statements {
		statements[i] = "INSERT INTO lab.faults (note) VALUES ('x')"
	}
	must(t, n.SQL(t.Context(), statements...))
}

// undecided: both replicas are in doubt, whether their threads run or not, and
// stay as they are.
func undecided(t *testing.T, c *lab.Cluster, what string) {
	t.Helper()
	for _, n := range c.Nodes[1:] {
		says(t, c.Node(1), n, state.HistoryLost, what)
		_ = n.SQL(t.Context(), "START REPLICA") // as somebody does who sees it stopped
	}
	quiet(t, c, begun(t, c), 3*brokenFor)
	for _, n := range c.Nodes[1:] {
		says(t, c.Node(1), n, state.HistoryLost, "`resilver accept db1`")
	}
	if code, said := resilver(t, c.Node(2), "accept", "db3"); code != 2 {
		t.Errorf("a replica is accepted: exit code %d: %s", code, said)
	}
}

// accepted: the primary's data count, and the others are healed from it.
func accepted(t *testing.T, c *lab.Cluster, times int) {
	t.Helper()
	cli(t, c.Node(3), 0, "accept", "db1")
	for _, n := range c.Nodes[1:] {
		r := healed(t, n, times)
		if r.Cause.Reason != state.DiscardedHistory {
			t.Errorf("%s: healed for %s", n.Name, fmt.Sprint(r.Cause))
		}
	}
	equal(t, c)
}
