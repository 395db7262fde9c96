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

// TestNoCopyForNothing: what would make a copy come to nothing is seen before it is
// begun, and named with its way out, which works: a session that keeps the server
// from being closed, and old data that leave no room.
func TestNoCopyForNothing(t *testing.T) { onEngines(t, noCopyForNothing) }

func noCopyForNothing(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	disk := smallDisk(t, "2g")
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	moveTo(t, n.Datadir, disk)
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
	together(t, c)

	ended := inTheWay(t, n)
	breakIt(t, c, n, "row-missing")
	refuses(t, n, "closable", time.Minute)
	quiet(t, c, 0, 2*brokenFor)
	must(t, <-ended)
	healed(t, n, 1)

	guard := guardOf(t, n, "disk-space")
	var wanted float64
	if _, err := fmt.Sscanf(guard.Want, "at least %f MiB", &wanted); err != nil {
		t.Fatalf("%q: %v", guard.Want, err)
	}
	free := fill(t, disk, int64(wanted-40)<<20)
	defer free()
	breakIt(t, c, n, "row-missing")
	refusesSaying(t, n, "disk-space", ", kept for ", time.Minute)
	cure := guardOf(t, n, "disk-space").Hint
	dir := regexp.MustCompile("`rm -rf (" + regexp.QuoteMeta(disk) + "/[^ `]+/old/[^ `]+)`").FindStringSubmatch(cure)
	if dir == nil {
		t.Fatalf("no directory is named: %s", cure)
	}
	must(t, os.RemoveAll(dir[1]))
	healed(t, n, 2)
	equal(t, c)
}

// inTheWay is a session that keeps the server from being closed for a while: on
// MySQL an administrator's statement, which offline_mode does not end, on MariaDB
// a backup.
func inTheWay(t *testing.T, n *lab.Node) <-chan error {
	t.Helper()
	work := map[string][]string{
		lab.MySQL:   {"SELECT SLEEP(30) FROM lab.bulk LIMIT 1"},
		lab.MariaDB: {"BACKUP STAGE START", "DO SLEEP(30)", "BACKUP STAGE END"},
	}[n.Engine()]
	ended := make(chan error, 1)
	go func() { ended <- n.SQL(t.Context(), work...) }()
	// A short one is not in the way.
	must(t, lab.WaitFor(t.Context(), time.Minute, "the session to be in the way for a while", func(ctx context.Context) (bool, string) {
		old, err := n.Value(ctx, "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE '%SLEEP(30)%' AND time BETWEEN 5 AND 1000 AND id <> CONNECTION_ID()")
		return err == nil && old == "1", fmt.Sprint(old, err)
	}))
	return ended
}

// guardOf is a guard as the node's plan shows it now.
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
