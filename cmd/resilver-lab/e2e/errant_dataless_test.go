//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestInvariant9DatalessErrantDoesNotBlockRebuild runs maintenance statements on a broken replica before and during the
// clone. The history lists them, and their GTIDs are never reused. On MariaDB they alone break the replica. If one
// changes a row, the rebuild is refused.
func TestInvariant9DatalessErrantDoesNotBlockRebuild(t *testing.T) {
	onEngines(t, datalessErrantDoesNotBlockRebuild)
}

func datalessErrantDoesNotBlockRebuild(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	n, ctx := c.Node(2), t.Context()
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "pause", "--node", c.Node(1).Name, "--reason", "not to cover errant GTIDs")
	requireExitCode(t, n, 0, "pause", "--reason", "to be broken")
	must(t, n.ExecSQL(ctx, onReplica(n, "FLUSH TABLES", "ANALYZE TABLE lab.faults")...))
	stopLoad := startLoad(t, c)
	if engine == lab.MySQL {
		injectFault(t, c, n, "row-missing")
	} else {
		awaitClass(t, n, state.ClassErrant)
	}
	requireExitCode(t, n, 0, "resume")
	awaitGateReached(t, gate)
	must(t, n.ExecSQL(ctx, "FLUSH PRIVILEGES"))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitHealed(t, n, 1)
	stopLoad()
	i := slices.IndexFunc(r.Guards, func(g model.Guard) bool { return g.ID == "errant" })
	if g := r.Guards[i]; g.Verdict != model.Pass || !strings.Contains(g.Value, "no data changes (ANALYZE TABLE lab.faults, FLUSH") {
		t.Errorf("the guard does not say what was left behind: %+v", g)
	}
	if r.Archive != nil {
		t.Errorf("an archive of nothing: %+v", r.Archive)
	}
	before.requireNewServerUUID(t, n)
	requireEqualData(t, c)

	must(t, n.ExecSQL(ctx, onReplica(n, "CREATE TABLE lab.mine (id INT PRIMARY KEY)", "INSERT INTO lab.mine VALUES (1)", "FLUSH TABLES")...))
	if engine == lab.MySQL {
		injectFault(t, c, n, "row-missing")
	} else {
		must(t, c.Node(1).ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('behind it')"))
	}
	awaitRefusalReason(t, n, "errant", "rows in lab.mine", time.Minute)
}
