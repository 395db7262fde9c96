//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestFutileCloneIsNotStarted checks that obstacles are reported before the clone, with fixes that work: a session that
// blocks taking the server offline, and old data that leaves no space.
func TestFutileCloneIsNotStarted(t *testing.T) { onEngines(t, futileCloneIsNotStarted) }

func futileCloneIsNotStarted(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	disk := mountSmallDisk(t, "2g")
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	moveToDisk(t, n.Datadir, disk)
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
	awaitMembership(t, c)

	ended := startBlockingSession(t, n)
	injectFault(t, c, n, "row-missing")
	awaitRefusal(t, n, "closable", time.Minute)
	requireNoNewRebuild(t, c, 0, 2*brokenFor)
	must(t, <-ended)
	awaitHealed(t, n, 1)

	guard := guardOf(t, n, "disk-space")
	var wanted float64
	if _, err := fmt.Sscanf(guard.Want, "at least %f MiB", &wanted); err != nil {
		t.Fatalf("%q: %v", guard.Want, err)
	}
	free := fillDisk(t, disk, int64(wanted-40)<<20)
	defer free()
	injectFault(t, c, n, "row-missing")
	awaitRefusalReason(t, n, "disk-space", ", kept for ", time.Minute)
	cure := guardOf(t, n, "disk-space").Hint
	dir := regexp.MustCompile("`rm -rf (" + regexp.QuoteMeta(disk) + "/[^ `]+/old/[^ `]+)`").FindStringSubmatch(cure)
	if dir == nil {
		t.Fatalf("no directory is named: %s", cure)
	}
	must(t, os.RemoveAll(dir[1]))
	awaitHealed(t, n, 2)
	requireEqualData(t, c)
}

// startBlockingSession keeps the server from going offline for a while. On MySQL it runs an administrator's statement,
// which offline_mode does not kill, and on MariaDB it takes a backup lock.
func startBlockingSession(t *testing.T, n *lab.Node) <-chan error {
	t.Helper()
	work := map[string][]string{
		lab.MySQL:   {"SELECT SLEEP(30) FROM lab.bulk LIMIT 1"},
		lab.MariaDB: {"BACKUP STAGE START", "DO SLEEP(30)", "BACKUP STAGE END"},
	}[n.Engine()]
	ended := make(chan error, 1)
	go func() { ended <- n.ExecSQL(t.Context(), work...) }()
	// A short one is not in the way.
	must(t, lab.WaitFor(t.Context(), time.Minute, "the session to be in the way for a while", func(ctx context.Context) (bool, string) {
		old, err := n.QueryValue(ctx, "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE '%SLEEP(30)%' AND time BETWEEN 5 AND 1000 AND id <> CONNECTION_ID()")
		return err == nil && old == "1", fmt.Sprint(old, err)
	}))
	return ended
}

// guardOf returns a guard from the node's current plan.
func guardOf(t *testing.T, n *lab.Node, id string) model.Guard {
	t.Helper()
	plan, err := n.Plan(t.Context())
	must(t, err)
	i := slices.IndexFunc(plan.Guards, func(g model.Guard) bool { return g.ID == id })
	if i < 0 {
		t.Fatalf("the plan has no guard %s: %+v", id, plan.Guards)
	}
	return plan.Guards[i]
}
