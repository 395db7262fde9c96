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
	"resilver/watchdog/state"
)

// TestMySQL80: servers that are taken for MySQL 8.0 are asked in its words alone. No copy
// heals one by itself before a drill has passed there, or an operator has asked for one.
func TestMySQL80(t *testing.T) {
	t.Parallel()
	old := filepath.Join(filepath.Dir(binary), "resilver-mysql80")
	build := exec.CommandContext(t.Context(), "go", "build", "-tags", "mysql80", "-o", old, "resilver/cmd/resilver") //nolint:gosec // of this repository
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c := upWith(t, lab.Options{Engine: lab.MySQL, Binary: old, Set: map[string]string{"policy.cooldown": "1s", "policy.systemic_window": "3s"}})
	db2, db3 := c.Node(2), c.Node(3)
	stopLoad := underLoad(t, c)
	for _, n := range []*lab.Node{db2, db3} {
		if code, said := resilver(t, n, "doctor"); code != 0 || !strings.Contains(said, "rebuilds are untested on MySQL 8.0") {
			t.Errorf("doctor of %s: exit code %d: %s", n.Name, code, said)
		}
	}

	breakIt(t, c, db2, "row-missing")
	must(t, lab.WaitFor(t.Context(), time.Minute, "the refusal", func(ctx context.Context) (bool, string) {
		s, err := db3.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, n := range s.Nodes {
			if n.Name == db2.Name {
				return strings.Contains(n.Detail, "rebuilds are untested on MySQL 8.0") && strings.Contains(n.Hint, "resilver rebuild"), n.Detail
			}
		}
		return false, "no such node"
	}))
	if got, err := records(t.Context(), db2, db2.Name); err != nil || len(got) > 0 {
		t.Fatalf("a copy was begun: %+v, %v", got, err)
	}
	cli(t, db2, 0, "rebuild")
	healed(t, db2, 1)

	cli(t, db3, 0, "drill")
	if r := ended(t, db3, 1, 3*time.Minute); r.Outcome != model.Passed {
		t.Fatalf("drill: %s: %s", r.Outcome, r.Error)
	}
	for _, n := range []*lab.Node{db2, db3} {
		sidecarAnew(t, n) // which has kept it
	}
	together(t, c)
	for i, n := range []*lab.Node{db2, db3} {
		breakIt(t, c, n, "row-missing")
		if r := healed(t, n, 2); r.Trigger != state.TriggerAuto {
			t.Errorf("node %d: %s", i, r.Trigger)
		}
	}
	stopLoad()
	equal(t, c)
	said, err := os.ReadFile(db2.SidecarLog())
	must(t, err)
	if strings.Contains(string(said), "8.0.42 does not know") {
		t.Error("an 8.0 was asked in words that it does not know; see the log")
	}
}
