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

// TestLostHistory resets the primary's binary logs while no sidecar runs, and lets it reuse its GTIDs. The replicas
// keep running but lack rows. No node may be healthy or rebuilt until `resilver accept` heals them all. The primary is
// then restored from an old backup, with the same result. The third time, a replica is accepted as the primary instead.
func TestLostHistory(t *testing.T) { onEngines(t, lostHistory) }

func lostHistory(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	primary := c.Node(1)
	must(t, primary.StopServer(t.Context()))
	yesterday := primary.Datadir + ".yesterday"
	must(t, exec.CommandContext(t.Context(), "cp", "-a", primary.Datadir, yesterday).Run())
	must(t, primary.StartServer(t.Context()))
	awaitMembership(t, c)
	for _, n := range c.Nodes[1:] {
		must(t, n.ExecSQL(t.Context(), "START REPLICA")) // it may have given up meanwhile
		must(t, n.WaitReplicating(t.Context(), time.Minute))
	}
	insertRows(t, primary, 20)
	awaitReplicasCaughtUp(t, c)

	for _, n := range c.Nodes {
		must(t, n.StopSidecar(t.Context()))
		must(t, os.Remove(filepath.Join(n.StateDir(), "witness.json")))
	}
	must(t, primary.ResetLogs(t.Context()))
	insertRows(t, primary, 300)
	for _, n := range c.Nodes {
		_ = n.ExecSQL(t.Context(), "START REPLICA")
		must(t, n.StartSidecar())
	}
	requireReplicasInDoubt(t, c, "logs were reset")
	acceptPrimary(t, c, 1)

	insertRows(t, primary, 20)
	awaitReplicasCaughtUp(t, c)
	time.Sleep(2 * gtidSampleInterval) // until every sidecar remembers that, which none of them tells
	must(t, primary.StopServer(t.Context()))
	must(t, os.RemoveAll(primary.Datadir))
	must(t, os.Rename(yesterday, primary.Datadir))
	must(t, primary.StartServer(t.Context()))
	insertRows(t, primary, 5)
	requireReplicasInDoubt(t, c, "")
	acceptPrimary(t, c, 2)

	insertRows(t, primary, 20)
	awaitReplicasCaughtUp(t, c)
	must(t, primary.ResetLogs(t.Context()))
	insertRows(t, primary, 300)
	requireReplicasInDoubt(t, c, "logs were reset")
	must(t, c.PromoteWithSQL(t.Context(), c.Node(2)))
	awaitReportedReason(t, c.Node(3), primary, state.HistoryLost, "`resilver accept db2`")
	requireExitCode(t, c.Node(3), 0, "accept", "db2")
	awaitHealed(t, primary, 1)
	awaitHealed(t, c.Node(3), 3)
	requireEqualData(t, c)
}

// gtidSampleInterval is how often a sidecar samples the GTID sets to detect lost history.
const gtidSampleInterval = 5 * time.Second

// insertRows commits one transaction per row.
func insertRows(t *testing.T, n *lab.Node, rows int) {
	t.Helper()
	statements := make([]string, rows)
	for i := range statements {
		statements[i] = "INSERT INTO lab.faults (note) VALUES ('x')"
	}
	must(t, n.ExecSQL(t.Context(), statements...))
}

// requireReplicasInDoubt checks that both replicas are reported as in doubt and left alone, whether or not their
// threads run.
func requireReplicasInDoubt(t *testing.T, c *lab.Cluster, what string) {
	t.Helper()
	for _, n := range c.Nodes[1:] {
		awaitReportedReason(t, c.Node(1), n, state.HistoryLost, what)
		_ = n.ExecSQL(t.Context(), "START REPLICA") // as somebody does who sees it stopped
	}
	requireNoNewRebuild(t, c, startedRebuilds(t, c), 3*brokenFor)
	for _, n := range c.Nodes[1:] {
		awaitReportedReason(t, c.Node(1), n, state.HistoryLost, "`resilver accept db1`")
	}
	if code, said := runResilver(t, c.Node(2), "accept", "db3"); code != 2 {
		t.Errorf("a replica is accepted: exit code %d: %s", code, said)
	}
}

// acceptPrimary declares the primary authoritative, and checks that the other nodes are healed from it.
func acceptPrimary(t *testing.T, c *lab.Cluster, times int) {
	t.Helper()
	requireExitCode(t, c.Node(3), 0, "accept", "db1")
	for _, n := range c.Nodes[1:] {
		r := awaitHealed(t, n, times)
		if r.Cause.Reason != state.DiscardedHistory {
			t.Errorf("%s: healed for %s", n.Name, fmt.Sprint(r.Cause))
		}
	}
	requireEqualData(t, c)
}
