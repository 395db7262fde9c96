//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// TestInvariant2OneAtATime checks that manual and automatic rebuilds are refused while another replica clones, and that
// a donor that is BACKUPING or being rebuilt is not used. Cancelling the clone leaves the node untouched.
func TestInvariant2OneAtATime(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	db2, db3 := c.Node(2), c.Node(3)
	before := identityOf(t, db2)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db2, "stage.begin=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, db2, "row-missing")
	awaitGateReached(t, gate)

	var s admin.Status
	must(t, lab.WaitFor(t.Context(), 10*time.Second, "db3 to see the lease", func(ctx context.Context) (bool, string) {
		var err error
		s, err = db3.Status(ctx)
		return err == nil && s.Lease != nil, fmt.Sprint(err)
	}))
	if s.Lease.Holder != "db2" || s.Lease.Donor != "db3" || s.Lease.Phase != model.PhaseCopying {
		t.Errorf("the lease is %+v", s.Lease)
	}
	for _, n := range s.Nodes {
		want := "NONE"
		if n.Name == "db3" {
			want = "BACKUPING"
		}
		if string(n.DonorState) != want {
			t.Errorf("%s is %s, want %s", n.Name, n.DonorState, want)
		}
	}
	for _, r := range []struct {
		args []string
		code int
	}{
		{[]string{"rebuild"}, 3},
		{[]string{"rebuild", "--from", "db2"}, 3},
		{[]string{"rebuild", "--from", "db1", "--override", "lease"}, 2},
	} {
		_, stderr, code, err := db3.RunResilverOutput(t.Context(), r.args...)
		must(t, err)
		if code != r.code || !strings.Contains(stderr, "lease") {
			t.Errorf("%v: exit code %d, want %d and guard lease: %s", r.args, code, r.code, stderr)
		}
	}
	injectFault(t, c, db3, "purged")
	awaitRefusal(t, db3, "lease", time.Minute)

	requireExitCode(t, db2, 0, "pause", "--reason", "let me look first")
	requireExitCode(t, db2, 0, "cancel")
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, db2, 1, time.Minute)
	if r.Outcome != model.Cancelled || !strings.Contains(r.Error, "cancelled by") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	before.requireUntouched(t, db2)
	if _, err := os.Stat(db2.Datadir + ".resilver/new"); err == nil {
		t.Error("the copy was left behind")
	}
	db2.SetSidecarEnv()
	must(t, db2.StopSidecar(t.Context()))
	must(t, db2.StartSidecar())
	awaitMembership(t, c)
	requireExitCode(t, db3, 0, "resume")
	awaitHealed(t, db2, 2)
	awaitHealed(t, db3, 1)
	requireEqualData(t, c)
}

// TestInvariant9ErrantIsRefused checks that a transaction that exists only on the broken replica is never destroyed
// silently, and that one that exists only on the donor is never copied, even if it is written during the clone. While
// the plan confirms either for the default time, it must still show the other guards correctly.
func TestInvariant9ErrantIsRefused(t *testing.T) { onEngines(t, errantIsRefused) }

func errantIsRefused(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.errant_confirm": "10s"})
	n, donor := c.Node(3), c.Node(2)
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	requireExitCode(t, n, 0, "pause", "--reason", "until it is broken")
	injectFault(t, c, n, "table-missing")
	for i, made := range []struct {
		on  *lab.Node
		why string
	}{
		{donor, map[string]string{
			lab.MySQL:   "the clone has transactions that the primary lacks: ",
			lab.MariaDB: "the clone may contain errant transactions from the donor: ",
		}[engine]},
		{n, "safety check errant: "},
	} {
		gate := filepath.Join(t.TempDir(), "go-on")
		restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
		awaitMembership(t, c)
		requireExitCode(t, n, 0, "resume")
		awaitGateReached(t, gate)
		requireExitCode(t, n, 0, "pause", "--reason", "one rebuild at a time")
		must(t, made.on.ExecSQL(t.Context(), onReplica(made.on, fmt.Sprintf("CREATE TABLE lab.only_here_%d (id INT PRIMARY KEY)", i))...))
		must(t, os.WriteFile(gate, nil, 0o644))
		if made.on == n { // which somebody may yet archive
			cancelWaitingClone(t, n, i+1, made.why)
			made.why = "cancelled by"
		}
		r := awaitRebuildEnd(t, n, i+1, 3*time.Minute)
		t.Logf("made on %s, copied from %s: %s at %s: %s", made.on.Name, r.Donor, r.Outcome, r.Steps[len(r.Steps)-1].Name, r.Error)
		if r.Outcome != model.Cancelled || !strings.Contains(r.Error, made.why) {
			t.Errorf("outcome %s, want cancelled and %q: %s", r.Outcome, made.why, r.Error)
		}
		before.requireUntouched(t, n)
		requireAccessSettings(t, n, replicaAccessSettings)
		if now := n.PID(lab.Mysqld); now != pid {
			t.Errorf("%s: mysqld is process %d, it was %d: it was ended", n.Name, now, pid)
		}
	}
	rebuilds := startedRebuilds(t, c)
	requireExitCode(t, n, 0, "resume")
	awaitRefusal(t, n, "errant", time.Minute)
	plan, err := n.Plan(t.Context())
	must(t, err)
	own := []string{"staging-place", "starts-read-only", "service", "source-account", "disk-space", "versions"}
	for _, g := range plan.Guards {
		if g.ID == "errant" && (g.Verdict != model.Fail || !strings.Contains(g.Reason, ownGTIDPrefix(before))) {
			t.Errorf("the guard does not name the transaction: %+v", g)
		}
		if slices.Contains(own, g.ID) && g.Verdict != model.Pass {
			t.Errorf("guard %s of a node that only has a transaction of its own: %s: %s", g.ID, g.Verdict, g.Reason)
		}
	}
	for _, d := range plan.Donors {
		if why := strings.Join(d.Reasons, "; "); d.Name == donor.Name && !strings.Contains(why, "has errant transactions") {
			t.Errorf("donor %s: %s", d.Name, why)
		}
	}
	requireNoNewRebuild(t, c, rebuilds, 5*brokenFor)
	before.requireUntouched(t, n)
}
