//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

const exitRefused = 3

// rebuildFromDB2 requests a rebuild regardless of earlier ones. It repeats the request while db2 is behind the node, as
// happens now and then if both replicate under writes.
func rebuildFromDB2(t *testing.T, n *lab.Node, flags ...string) (code int, output string) {
	t.Helper()
	args := append([]string{"rebuild", "--from", "db2", "--override", "cooldown", "--override", "breaker"}, flags...)
	must(t, lab.WaitFor(t.Context(), 5*time.Minute, "db2 to catch up with "+n.Name, func(context.Context) (bool, string) {
		code, output = runResilver(t, n, args...)
		return code != exitRefused || !strings.Contains(output, "refused by donor, donor-not-backuping\n"), output
	}))
	return code, output
}

func startRebuildFromDB2(t *testing.T, n *lab.Node) {
	t.Helper()
	if code, output := rebuildFromDB2(t, n); code != 0 {
		t.Fatalf("rebuild: exit code %d: %s", code, output)
	}
}

func requireRebuildHeals(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := recordCount(t, c, n)
	startRebuildFromDB2(t, n)
	awaitOutcome(t, n, ended+1, model.Healed)
}

// upEncrypted starts a cluster that encrypts everything at rest, and whose nodes may be rebuilt in quick succession.
func upEncrypted(t *testing.T, o lab.Options) *lab.Cluster {
	t.Helper()
	config := map[string]string{
		"policy.cooldown": "1s",
		// Row repair is on by default. It must give way to a clone if it cannot read the logs. With it, `resilver grants`
		// also includes the SELECT privilege that the test-start needs.
		"repair.max_rows": "1000",
	}
	maps.Copy(config, o.SidecarConfig)
	o.Encrypted, o.SidecarConfig = true, config
	return upWith(t, o)
}

// runStep runs a subtest that later ones depend on, and ends the test if it fails.
func runStep(t *testing.T, name string, step func(*testing.T)) {
	t.Helper()
	if !t.Run(name, step) {
		t.FailNow()
	}
}

// startClientLoad is like startLoad, with an account that cannot write to a read-only server.
func startClientLoad(t *testing.T, c *lab.Cluster) (stop func()) {
	t.Helper()
	load, err := c.StartClientLoad(t.Context(), 50, c.Addresses()...)
	must(t, err)
	return stopLoadAtEnd(t, load)
}

// keepUpdating changes a row of a marker table until stop is called or the test ends.
func keepUpdating(t *testing.T, c *lab.Cluster, table string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		c.WriteRepeatedly(ctx, 20, "UPDATE "+table+" SET note = CONCAT(LEFT(note, 30), RAND()) WHERE id = 1")
	})
	stop = func() {
		cancel()
		writer.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func currentPrimary(t *testing.T, c *lab.Cluster) *lab.Node {
	t.Helper()
	primary, err := c.Primary(t.Context())
	must(t, err)
	return primary
}

func otherThan(c *lab.Cluster, n *lab.Node) *lab.Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(other *lab.Node) bool { return other != n })]
}

// restartAndReadAll checks that a node can read all of its tables with the keys that are on its disk.
func restartAndReadAll(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.RestartInRole(t.Context()))
	requireEqualData(t, c)
}

// recordCount returns how many operations on a node have ended. It asks all sidecars, because one that has just started
// may not know the whole history yet.
func recordCount(t *testing.T, c *lab.Cluster, n *lab.Node) (count int) {
	t.Helper()
	for _, via := range c.Nodes {
		records, err := endedRebuilds(t.Context(), via, n.Name)
		must(t, err)
		count = max(count, len(records))
	}
	return count
}

// requireOperation runs a command that takes the rebuild lease, and checks its outcome and that the node replicates.
func requireOperation(t *testing.T, c *lab.Cluster, n *lab.Node, want model.Result, args ...string) model.Record {
	t.Helper()
	ended := recordCount(t, c, n)
	requireExitCode(t, n, 0, args...)
	return awaitOutcome(t, n, ended+1, want)
}

func awaitOutcome(t *testing.T, n *lab.Node, nth int, want model.Result) model.Record {
	t.Helper()
	r := awaitRebuildEnd(t, n, nth, 3*time.Minute)
	if r.Outcome != want {
		t.Fatalf("%s: outcome %s, want %s: %s", n.Name, r.Outcome, want, r.Error)
	}
	awaitSettled(t, n)
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	awaitHealthyStatus(t, n)
	return r
}

// takeBackup has the node write a backup, and returns its directory.
func takeBackup(t *testing.T, c *lab.Cluster, n *lab.Node) string {
	t.Helper()
	dir := filepath.Join(c.Dir, "backups")
	must(t, os.Mkdir(dir, 0o755))
	must(t, n.SetConfig(map[string]string{"backup.dirs": "[" + dir + "]"}))
	restartSidecarAndRescan(t, n)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	return requireOperation(t, c, n, model.Passed, "backup", "--to", dir).Backup
}

// rebuildWithPauses rebuilds a node, and calls check while the rebuild waits at each of the failpoints.
func rebuildWithPauses(t *testing.T, c *lab.Cluster, n *lab.Node, check func(), points ...string) {
	t.Helper()
	gates := t.TempDir()
	var failpoints []string
	for _, point := range points {
		failpoints = append(failpoints, point+"=wait:"+filepath.Join(gates, point))
	}
	restartWithFailpoint(t, n, strings.Join(failpoints, ","))
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))

	ended := recordCount(t, c, n)
	startRebuildFromDB2(t, n)
	for _, point := range points {
		gate := filepath.Join(gates, point)
		must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the rebuild to reach "+point+" or end", func(ctx context.Context) (bool, string) {
			records, err := endedRebuilds(ctx, n, n.Name)
			return exists(gate+".reached") || len(records) > ended, fmt.Sprint(describeNode(ctx, n), err)
		}))
		if !exists(gate + ".reached") {
			t.Fatalf("the rebuild ended before %s: %s", point, awaitRebuildEnd(t, n, ended+1, time.Second).Error)
		}
		check()
		must(t, os.WriteFile(gate, nil, 0o644))
	}
	awaitOutcome(t, n, ended+1, model.Healed)

	n.SetSidecarEnv()
	restartSidecarAndRescan(t, n)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
}
