//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
)

// TestFinishedCopyGoesOn: the sidecar is killed, and then the power is cut while the copy waits. That
// very copy heals the replica, as one rebuild, on a budget of one.
func TestFinishedCopyGoesOn(t *testing.T) { onEngines(t, finishedCopyGoesOn) }

func finishedCopyGoesOn(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 5, Set: map[string]string{"policy.budget.node_per_day": "1"}})
	n, gate := c.Node(2), filepath.Join(t.TempDir(), "go-on")
	onOwnDisk(t, n)
	before := identityOf(t, n)
	stopLoad := underLoad(t, c)
	restartWith(t, n, "stop.begin=wait:"+gate)
	together(t, c)
	breakIt(t, c, n, "row-missing")
	reached(t, gate)
	copied := identityOfDir(t, filepath.Join(areaOf(t, n), "new", "mysql"))
	cli(t, n, 0, "pause", "--reason", "so that it waits")
	must(t, n.Kill(t.Context(), lab.Sidecar))
	n.Env()
	must(t, n.StartSidecar())
	waited := waits(t, n, "the sidecar exited")
	refuses(t, n, "paused", time.Minute)
	must(t, lab.WaitFor(t.Context(), time.Minute, "another node to tell of it", func(context.Context) (bool, string) {
		_, said := resilver(t, c.Node(1), "status")
		return strings.Contains(said, "its clone is ready, but the swap is blocked by safety check paused") && strings.Contains(said, "resilver cancel"), said
	}))
	if code, said := resilver(t, n, "rebuild", "--wipe-first"); code != 3 || !strings.Contains(said, "resilver cancel") {
		t.Errorf("another rebuild beside it: exit code %d: %s", code, said)
	}
	asBefore(t, n, before)

	must(t, n.PowerCut(t.Context()))
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
	together(t, c)
	refuses(t, n, "paused", time.Minute)
	cli(t, n, 0, "resume")
	r := healed(t, n, 1)
	stopLoad()
	if now := dataOf(t, n); r.ID != waited.ID || begun(t, c) != 1 || now != copied {
		t.Errorf("healed by %s, of %d rebuilds, on directory %d; %s had copied to %d", r.ID, begun(t, c), now, waited.ID, copied)
	}
	before.unchanged(t, n)
	quarantined(t, n, before, r.ID)
	equal(t, c)
}

// TestOperatorPlacesAWaitingCopy: a guard that refuses when the copy is ready costs no copy, ends
// --follow, and may be overridden.
func TestOperatorPlacesAWaitingCopy(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"policy.mode": "observe", "policy.keep_serving": "2"})
	n, gate := c.Node(2), filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "rehearse.end=wait:"+gate)
	together(t, c)
	end := rebuilding(t, n)
	reached(t, gate)
	breakIt(t, c, c.Node(3), "row-missing")
	refuses(t, n, "keep-serving", time.Minute)
	must(t, os.WriteFile(gate, nil, 0o644))
	if code, said := end(); code != 1 || !strings.Contains(said, "keep-serving") || !strings.Contains(said, "resilver cancel") {
		t.Errorf("exit code %d: %s", code, said)
	}
	waited := waits(t, n, "keep-serving")
	cli(t, n, 3, "rebuild")
	cli(t, n, 0, "rebuild", "--override", "keep-serving", "--follow")
	if r := healed(t, n, 1); r.ID != waited.ID {
		t.Errorf("healed by %s, and the copy of %s waited", r.ID, waited.ID)
	}
}

// waits returns the rebuild of a node once its copy does, for that reason.
func waits(t *testing.T, n *lab.Node, why string) (r model.Record) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 90*time.Second, "the copy of "+n.Name+" to wait", func(ctx context.Context) (bool, string) {
		all, err := n.History(ctx)
		for _, r = range all {
			if r.Node == n.Name && r.CopyPending {
				return exists(journal.PendingPath(n.StateDir())), "its job has not ended"
			}
		}
		return false, fmt.Sprint(err, all)
	}))
	t.Logf("%s: %s", n.Name, r.Error)
	if !strings.Contains(r.Error, why) {
		t.Errorf("it waits for %q, want %q", r.Error, why)
	}
	return r
}

// waitsInVain has an operator give up the copy that waits for that reason: the nth rebuild has ended
// then, and left nothing. It returns the rebuild as it waited.
func waitsInVain(t *testing.T, n *lab.Node, nth int, why string) model.Record {
	t.Helper()
	waited := waits(t, n, why)
	must(t, lab.WaitFor(t.Context(), time.Minute, "the copy to be given up", func(context.Context) (bool, string) {
		code, said := resilver(t, n, "cancel")
		return code == 0, said
	}))
	if r := ended(t, n, nth, time.Minute); r.ID != waited.ID || r.Outcome != model.Cancelled || !strings.Contains(r.Error, "cancelled by") {
		t.Errorf("%s waited, and %s ended as %s: %s", waited.ID, r.ID, r.Outcome, r.Error)
	}
	settled(t, n)
	if exists(journal.PendingPath(n.StateDir())) || exists(filepath.Join(n.Datadir+".resilver", "new")) {
		t.Errorf("%s: its copy is left", n.Name)
	}
	return waited
}
