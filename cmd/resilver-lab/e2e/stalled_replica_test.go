//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestStalledReplicaIsExplained fills a replica's disk, lets it crash on that, and lets it exit at every start.
// `status` and `plan` must give the cause and the fix, and so must `doctor` while the server hangs. Nothing is rebuilt,
// and replication resumes once the cause is gone.
func TestStalledReplicaIsExplained(t *testing.T) { onEngines(t, stalledReplicaIsExplained) }

func stalledReplicaIsExplained(t *testing.T, engine string) {
	if os.Geteuid() != 0 {
		t.Fatal("only root can mount a small file system to fill")
	}
	disk := mountSmallDisk(t, "1g")
	c := upOn(t, engine, nil)
	n := c.Node(2)
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	moveToDisk(t, n.Datadir, disk)
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	awaitServerFactsSaved(t, n)
	before := startedRebuilds(t, c)
	stopLoad := startLoad(t, c)

	free := fillDisk(t, disk, 0)
	awaitExplanation(t, n, state.DiskFull, "is full: ", "enlarge the file system", "doctor")
	must(t, n.Kill(t.Context(), lab.Mysqld))
	awaitExplanation(t, n, state.DiskFull, "is full: ", "enlarge the file system")
	free()
	must(t, n.WaitReplicating(t.Context(), 3*time.Minute))

	options, err := os.ReadFile(n.OptionFile())
	must(t, err)
	must(t, os.WriteFile(n.OptionFile(), append(options, "\nno_such_option=1\n"...), 0o644))
	must(t, n.Kill(t.Context(), lab.Mysqld))
	awaitExplanation(t, n, state.ServerCrashed, "no_such_option", "check mysqld's error log on "+n.Name+", fix the cause")
	must(t, os.WriteFile(n.OptionFile(), options, 0o644))
	must(t, n.WaitReplicating(t.Context(), 3*time.Minute))
	stopLoad()
	if now := startedRebuilds(t, c); now != before {
		t.Errorf("%d rebuilds, want none", now-before)
	}
	requireEqualData(t, c)
}

// awaitExplanation waits until a node's state has this reason, and checks its detail and fix.
func awaitExplanation(t *testing.T, n *lab.Node, reason state.ID, detail, cure string, also ...string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to be "+string(reason), func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		return err == nil && self.Reason == reason && strings.Contains(self.Detail, detail), describeNode(ctx, n)
	}))
	// A server that its manager starts again and again is another for moments.
	for _, command := range append([]string{"status", "plan"}, also...) {
		must(t, lab.WaitFor(t.Context(), 30*time.Second, fmt.Sprintf("%s to say %q and %q", command, detail, cure), func(ctx context.Context) (bool, string) {
			out, errs, code, err := n.RunResilverOutput(ctx, command)
			t.Logf("%s, exit code %d:\n%s%s", command, code, out, errs)
			text := strings.Join(strings.Fields(out), " ")
			return err == nil && strings.Contains(text, detail) && strings.Contains(text, cure), out
		}))
	}
}
