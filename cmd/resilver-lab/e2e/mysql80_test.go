//go:build proof

package e2e

import (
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

// TestMySQL80 runs a build that takes the servers for MySQL 8.0 and rejects statements that 8.0 lacks. A replica and
// the first primary both heal automatically, although no drill has run.
func TestMySQL80(t *testing.T) {
	t.Parallel()
	old := filepath.Join(filepath.Dir(binary), "resilver-mysql80")
	build := exec.CommandContext(t.Context(), "go", "build", "-tags", "mysql80", "-o", old, "resilver/cmd/resilver") //nolint:gosec // of this repository
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c := upWith(t, lab.Options{Engine: lab.MySQL, Binary: old, SidecarConfig: map[string]string{
		"policy.cooldown": "1s", "policy.errant": "archive", "policy.errant_confirm": "2s", "repair.max_rows": "1000",
	}})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, c.WaitRecordedAsPrimary(t.Context(), db1, time.Minute))
	if code, said := runResilver(t, db3, "doctor"); code != 0 || !strings.Contains(said, "tests do not cover MySQL 8.0") {
		t.Errorf("doctor: exit code %d: %s", code, said)
	}

	injectFault(t, c, db3, "purged")
	if r := awaitHealed(t, db3, 1); r.Trigger != state.TriggerAuto || r.Bytes == 0 {
		t.Errorf("the replica: %d bytes cloned, trigger %s, want an automatic clone", r.Bytes, r.Trigger)
	}

	for _, n := range []*lab.Node{db2, db3} {
		awaitCaughtUpWith(t, n, db1)
		must(t, n.ExecSQL(t.Context(), "STOP REPLICA"))
	}
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('only on db1')"))
	killAllPrograms(t, db1)
	promoteLikeFailoverTool(t, db2, db3)
	bootHost(t, db1)
	if r := requireRemedy(t, db1, 1, model.MethodFlashback); r.Trigger != state.TriggerAuto {
		t.Errorf("the former primary: trigger %s, want an automatic rollback", r.Trigger)
	}
	requireEqualDataAndGTIDs(t, c)

	for _, n := range c.Nodes {
		log, err := os.ReadFile(n.SidecarLog())
		must(t, err)
		if strings.Contains(string(log), "8.0.42 does not know") {
			t.Errorf("%s sent a statement that MySQL 8.0 lacks; see its log", n.Name)
		}
	}
}
