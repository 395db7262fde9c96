//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestChecksumRejectsDivergedClone checks that a rebuild under writes compares all tables with the primary and
// succeeds. A row that silently differs on the donor fails a drill, and also a rebuild that fully compares only the
// broken table. The live data is untouched, and the history locates the row.
func TestChecksumRejectsDivergedClone(t *testing.T) { onEngines(t, checksumRejectsDivergedClone) }

func checksumRejectsDivergedClone(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"verify.checksum": "full", "verify.sample": "2s", "policy.cooldown": "1h", "donor.primary": "never"})
	n, donor := c.Node(2), c.Node(3)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	injectFault(t, c, n, "row-missing")
	r := awaitHealed(t, n, 1)
	before.requirePreserved(t, n)
	if r.Checksum == nil || r.Checksum.Mode != "full" || r.Checksum.Primary != c.Node(1).Name || r.Checksum.Tables < 3 || r.Checksum.Rows < 1000 || r.Checksum.SkippedCount != 0 {
		t.Errorf("compared: %+v", r.Checksum)
	}
	t.Logf("compared: %s", r.Checksum)
	stopLoad()
	requireEqualData(t, c)

	// As a bug, or somebody past the binary log, leaves it.
	must(t, donor.ExecSQL(t.Context(), onReplica(donor, "SET SESSION sql_log_bin=0", "INSERT INTO lab.faults (id, note) VALUES (5000, 'of the donor alone')")...))
	where := "differs from the primary " + c.Node(1).Name + " in table lab.faults, "
	live := identityOf(t, n)
	requireDrillFails(t, n, donor, where)
	must(t, n.SetConfig(map[string]string{"verify.checksum": "sample"}))
	restartSidecarAndRescan(t, n)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	if code, said := runResilver(t, n, "rebuild", "--from", donor.Name, "--override", "cooldown", "--follow"); code != 1 {
		t.Errorf("rebuild: exit code %d: %s", code, said)
	}
	r = awaitRebuildEnd(t, n, 3, time.Minute)
	if r.Outcome != model.Cancelled || !strings.Contains(r.DonorFault, where) || r.OutageSeconds != nil {
		t.Errorf("%s: %s", r.Outcome, r.Error)
	}
	live.requireUntouched(t, n)
	awaitCloneRemoved(t, n)
	if rows, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM lab.faults WHERE id = 5000"); err != nil || rows != "0" {
		t.Errorf("the old data hold %s rows of the donor's: %v", rows, err)
	}
	if s, err := n.Status(t.Context()); err != nil || s.Breaker.Open {
		t.Errorf("breaker: %+v, %v", s.Breaker, err)
	}
}

// awaitCloneRemoved waits until a finished rebuild's clone has been deleted.
func awaitCloneRemoved(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 30*time.Second, "the copy to be removed", func(context.Context) (bool, string) {
		_, err := os.Stat(filepath.Join(stagingArea(t, n), "new"))
		return errors.Is(err, fs.ErrNotExist), fmt.Sprint(err)
	}))
	requireNoOrphans(t, n)
}

func requireDrillFails(t *testing.T, n, donor *lab.Node, why string) {
	t.Helper()
	if code, said := runResilver(t, n, "drill", "--from", donor.Name, "--follow"); code != 1 {
		t.Errorf("drill: exit code %d: %s", code, said)
	}
	r := awaitRebuildEnd(t, n, 2, time.Minute)
	if r.Outcome != model.Failed || !strings.Contains(r.Error, why) || !strings.Contains(r.Error, "keys after (") && !strings.Contains(r.Error, "all rows") {
		t.Errorf("%s: %s", r.Outcome, r.Error)
	}
	t.Logf("drill: %s", r.Error)
	awaitCloneRemoved(t, n)
}
