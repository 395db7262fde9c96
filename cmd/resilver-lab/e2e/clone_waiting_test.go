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

// TestFinishedCloneSurvivesCrashes kills the sidecar and then cuts the power while a clone waits. The same clone must
// heal the replica as one rebuild, within a budget of one.
func TestFinishedCloneSurvivesCrashes(t *testing.T) { onEngines(t, finishedCloneSurvivesCrashes) }

func finishedCloneSurvivesCrashes(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 5, SidecarConfig: map[string]string{"policy.budget.node_per_day": "1"}})
	n, gate := c.Node(2), filepath.Join(t.TempDir(), "go-on")
	moveToOwnDisk(t, n)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	restartWithFailpoint(t, n, "stop.begin=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	copied := identityOfDir(t, filepath.Join(stagingArea(t, n), "new", "mysql"))
	requireExitCode(t, n, 0, "pause", "--reason", "so that it waits")
	must(t, n.Kill(t.Context(), lab.Sidecar))
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	waited := awaitWaitingClone(t, n, "the sidecar exited")
	awaitRefusal(t, n, "paused", time.Minute)
	must(t, lab.WaitFor(t.Context(), time.Minute, "another node to tell of it", func(context.Context) (bool, string) {
		_, said := runResilver(t, c.Node(1), "status")
		return strings.Contains(said, "its clone is ready, but the swap is blocked by safety check paused") && strings.Contains(said, "resilver cancel"), said
	}))
	if code, said := runResilver(t, n, "rebuild", "--wipe-first"); code != 3 || !strings.Contains(said, "resilver cancel") {
		t.Errorf("another rebuild beside it: exit code %d: %s", code, said)
	}
	requireServingAsBefore(t, n, before)

	must(t, n.PowerCut(t.Context()))
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	awaitRefusal(t, n, "paused", time.Minute)
	requireExitCode(t, n, 0, "resume")
	r := awaitHealed(t, n, 1)
	stopLoad()
	if now := dataIdentity(t, n); r.ID != waited.ID || startedRebuilds(t, c) != 1 || now != copied {
		t.Errorf("healed by %s, of %d rebuilds, on directory %d; %s had copied to %d", r.ID, startedRebuilds(t, c), now, waited.ID, copied)
	}
	before.requirePreserved(t, n)
	requireQuarantined(t, n, before, r.ID)
	requireEqualData(t, c)
}

// TestOperatorSwapsInWaitingClone checks that a guard that fails when the clone is ready keeps the clone, ends
// --follow, and can be overridden.
func TestOperatorSwapsInWaitingClone(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"policy.mode": "observe", "policy.keep_serving": "2"})
	n, gate := c.Node(2), filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "rehearse.end=wait:"+gate)
	awaitMembership(t, c)
	end := startManualRebuild(t, n)
	awaitGateReached(t, gate)
	injectFault(t, c, c.Node(3), "row-missing")
	awaitRefusal(t, n, "keep-serving", time.Minute)
	must(t, os.WriteFile(gate, nil, 0o644))
	if code, said := end(); code != 1 || !strings.Contains(said, "keep-serving") || !strings.Contains(said, "resilver cancel") {
		t.Errorf("exit code %d: %s", code, said)
	}
	waited := awaitWaitingClone(t, n, "keep-serving")
	requireExitCode(t, n, 3, "rebuild")
	requireExitCode(t, n, 0, "rebuild", "--override", "keep-serving", "--follow")
	if r := awaitHealed(t, n, 1); r.ID != waited.ID {
		t.Errorf("healed by %s, and the copy of %s waited", r.ID, waited.ID)
	}
}

// awaitWaitingClone returns the node's rebuild once its clone is waiting for the given reason.
func awaitWaitingClone(t *testing.T, n *lab.Node, why string) (r model.Record) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 90*time.Second, "the copy of "+n.Name+" to wait", func(ctx context.Context) (bool, string) {
		all, err := n.RebuildHistory(ctx)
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

// cancelWaitingClone cancels the clone that waits for the given reason, and checks that the nth rebuild has ended and
// left nothing. It returns the record from before the cancellation.
func cancelWaitingClone(t *testing.T, n *lab.Node, nth int, why string) model.Record {
	t.Helper()
	waited := awaitWaitingClone(t, n, why)
	must(t, lab.WaitFor(t.Context(), time.Minute, "the copy to be given up", func(context.Context) (bool, string) {
		code, said := runResilver(t, n, "cancel")
		return code == 0, said
	}))
	if r := awaitRebuildEnd(t, n, nth, time.Minute); r.ID != waited.ID || r.Outcome != model.Cancelled || !strings.Contains(r.Error, "cancelled by") {
		t.Errorf("%s waited, and %s ended as %s: %s", waited.ID, r.ID, r.Outcome, r.Error)
	}
	awaitSettled(t, n)
	if exists(journal.PendingPath(n.StateDir())) || exists(filepath.Join(n.Datadir+".resilver", "new")) {
		t.Errorf("%s: its copy is left", n.Name)
	}
	return waited
}
