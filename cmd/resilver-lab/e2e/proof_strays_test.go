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

// TestInvariant9WithoutDataIsSpared: maintenance on a broken replica, before the
// copy and while it is made, does not keep it from healing; history says what it
// was, and no number of these transactions is given again. On MariaDB it is
// maintenance alone that breaks the replica. With a row among it, it is refused.
func TestInvariant9WithoutDataIsSpared(t *testing.T) { onEngines(t, withoutDataIsSpared) }

func withoutDataIsSpared(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	n, ctx := c.Node(2), t.Context()
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "stage.begin=wait:"+gate)
	together(t, c)
	cli(t, n, 0, "pause", "--node", c.Node(1).Name, "--reason", "not to cover errant GTIDs")
	cli(t, n, 0, "pause", "--reason", "to be broken")
	must(t, n.SQL(ctx, onReplica(n, "FLUSH TABLES", "ANALYZE TABLE lab.faults")...))
	stopLoad := underLoad(t, c)
	if engine == lab.MySQL {
		breakIt(t, c, n, "row-missing")
	} else {
		diagnosed(t, n, state.ClassErrant)
	}
	cli(t, n, 0, "resume")
	reached(t, gate)
	must(t, n.SQL(ctx, "FLUSH PRIVILEGES"))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := healed(t, n, 1)
	stopLoad()
	i := slices.IndexFunc(r.Guards, func(g model.Guard) bool { return g.ID == "errant" })
	if g := r.Guards[i]; g.Verdict != model.Pass || !strings.Contains(g.Value, "no data changes (ANALYZE TABLE lab.faults, FLUSH") {
		t.Errorf("the guard does not say what was left behind: %+v", g)
	}
	if r.Archive != nil {
		t.Errorf("an archive of nothing: %+v", r.Archive)
	}
	before.renewed(t, n)
	equal(t, c)

	must(t, n.SQL(ctx, onReplica(n, "CREATE TABLE lab.mine (id INT PRIMARY KEY)", "INSERT INTO lab.mine VALUES (1)", "FLUSH TABLES")...))
	if engine == lab.MySQL {
		breakIt(t, c, n, "row-missing")
	} else {
		must(t, c.Node(1).SQL(ctx, "INSERT INTO lab.faults (note) VALUES ('behind it')"))
	}
	refusesSaying(t, n, "errant", "rows in lab.mine", time.Minute)
}
