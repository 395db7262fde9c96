//go:build proof

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

func TestMySQLDatadirIsMountPoint(t *testing.T) { datadirIsMountPoint(t, lab.MySQL) }

func TestMariaDBDatadirIsMountPoint(t *testing.T) { datadirIsMountPoint(t, lab.MariaDB) }

// datadirIsMountPoint heals a node under load from a donor of the same layout. With a quarantine inside its datadir,
// the node then serves as a donor itself. It also heals when its sidecar is killed during the swap. A server that is
// started manually at that moment does not come up, and the old one returns with all its files. Rollback and wipe are
// tested too.
func datadirIsMountPoint(t *testing.T, engine string) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: engine, Layout: lab.LayoutMount, SidecarConfig: map[string]string{"policy.cooldown": "1s", "policy.systemic_window": "3s", "rebuild.deadlines": "{start: 1m}"}})
	n := c.Node(2)
	stopLoad := startLoad(t, c)
	for i, on := range []*lab.Node{n, c.Node(3)} {
		before := identityOf(t, on)
		injectFault(t, c, on, "row-missing")
		requireEntriesSwapped(t, on, before, awaitHealed(t, on, 1))
		if i == 0 {
			requireStagingAreaIgnored(t, n)
		}
	}

	before := identityOf(t, n)
	restartWithFailpoint(t, n, "swap.moved-out=kill")
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitSidecarExit(t, n)
	requireKeptDown(t, n)
	if data := dataEntries(t, n); len(data) > 0 {
		t.Errorf("%s: %v are in the datadir in the middle of the swap", n.Name, data)
	}
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	requireEntriesSwapped(t, n, before, awaitHealed(t, n, 2))
	stopLoad()
	requireEqualData(t, c)

	rollBackAndForward(t, c, n, 3, func() {})
	checkManualStartDuringSwap(t, c, n)
	checkWipeWithSeveralRenames(t, c, n, 6)
	if !exists(filepath.Join(n.Datadir, "lost+found")) {
		t.Error("lost+found was wiped")
	}
}

// requireEntriesSwapped checks that new entries have replaced the old ones, that those are kept, and that entries that
// belong to no server are still in place.
func requireEntriesSwapped(t *testing.T, n *lab.Node, before identity, r model.Record) {
	t.Helper()
	awaitSettled(t, n)
	before.requirePreserved(t, n)
	requireQuarantined(t, n, before, r.ID)
	if _, err := os.Stat(filepath.Join(n.Datadir, "lost+found")); err != nil {
		t.Error(err)
	}
	if now, err := os.Stat(n.Datadir); err != nil || now.Mode() != before.mode {
		t.Errorf("%s: mode %v, was %v: %v", n.Datadir, now.Mode(), before.mode, err)
	}
}

// requireStagingAreaIgnored checks that the server treats nothing in the staging area as its own.
func requireStagingAreaIgnored(t *testing.T, n *lab.Node) {
	t.Helper()
	rows, err := n.QueryRows(t.Context(), "SHOW DATABASES")
	must(t, err)
	for _, row := range rows {
		if strings.Contains(row["Database"], "resilver") {
			t.Errorf("%s: %v is a schema", n.Name, row)
		}
	}
	if len(rows) < 5 {
		t.Errorf("schemas: %v", rows)
	}
}

// dataEntries returns the top-level entries of a node's datadir that a swap replaces.
func dataEntries(t *testing.T, n *lab.Node) []string {
	t.Helper()
	entries, err := os.ReadDir(n.Datadir)
	must(t, err)
	var out []string
	for _, e := range entries {
		if name := e.Name(); name != "lost+found" && name != ".resilver" && name != "resilver.no-start" {
			out = append(out, name)
		}
	}
	return out
}

// checkManualStartDuringSwap starts mysqld past the start guard. It finds no data and exits. The files that it leaves
// make the swap fail, and all old entries must return.
func checkManualStartDuringSwap(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "swap.moved-out=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "ack")
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, n.ServerCommand()[0], n.ServerCommand()[1:]...)
	out, err := cmd.CombinedOutput()
	if err == nil || ctx.Err() != nil {
		t.Errorf("%s: a server started by hand in the middle of the swap did not give up: %v: %s", n.Name, err, out)
	}
	left := dataEntries(t, n)
	t.Logf("%s: a server started by hand has left %v", n.Name, left)
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, 5, 4*time.Minute)
	if r.Outcome != model.RolledBack {
		t.Fatalf("outcome %s, want rolled-back: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	awaitSettled(t, n)
	before.requireUntouched(t, n)
	if _, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM lab.bulk"); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(n.Datadir, ".resilver", "new")); err == nil {
		t.Error("a staging directory was left behind")
	}
}
