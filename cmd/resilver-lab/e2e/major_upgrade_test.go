//go:build proof

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

const oldSeries, newSeries = "10.11", "11.8"

// TestMajorUpgrade takes a cluster from MariaDB 10.11 to 11.8 under writes, as docs/upgrade.md does. On the way it skips
// mariadb-upgrade, goes back in both ways, and loses the primary once on each series.
func TestMajorUpgrade(t *testing.T) {
	ctx := t.Context()
	options := lab.Options{Engine: lab.MariaDB, Series: oldSeries, DataMB: 1, PoolMB: 32, SidecarConfig: unattendedPolicy()}
	options.SidecarConfig["policy.semi_sync"] = "auto"
	options.SidecarConfig["scan.every"] = "1h"
	options.SidecarConfig["rebuild.preserve"] = "[mysql_upgrade_info, mariadb_upgrade_info]" // as earlier releases suggested
	c := upWith(t, options)
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, c.WaitRecordedAsPrimary(ctx, db1, time.Minute))
	requireExitCode(t, db1, 0, "config", "set", "policy.failover=auto")
	load, err := c.StartClientLoad(ctx, 20, c.Addresses()...)
	must(t, err)
	t.Cleanup(func() { _, _ = load.Stop() })

	install := func(n *lab.Node, series string) {
		t.Helper()
		must(t, n.InstallSeries(ctx, series))
		must(t, n.Start(ctx))
	}
	finishUpgrade := func(n *lab.Node, args ...string) {
		t.Helper()
		awaitStatusText(t, n, n.Name+": mysqld was upgraded from MariaDB 10.11, but mariadb-upgrade has not run")
		_, err := n.RunUpgradeTool(ctx, args...)
		must(t, err)
		awaitStatusText(t, n, "HEALTHY")
	}
	failOver := func(from, to *lab.Node) {
		t.Helper()
		must(t, from.WaitReadyForLosslessFailover(ctx, time.Minute))
		awaitSuccessors(t, from, to.Name)
		must(t, from.KillAll())
		must(t, c.WaitRecordedAsPrimary(ctx, to, 3*time.Minute))
		must(t, from.Start(ctx))
		must(t, c.WaitAllHealthy(ctx, 3*time.Minute))
		awaitStatusText(t, to, "HEALTHY")
	}

	t.Log("the first replica, without mariadb-upgrade")
	install(db2, newSeries)
	awaitStatusText(t, db1, "upgrade: MariaDB 11.8 runs on db2; not upgraded yet: db1 (10.11), db3 (10.11)")
	awaitStatusText(t, db1, "Next: run `mariadb-upgrade --force` on db2; then upgrade mysqld on db3")
	finishUpgrade(db2, "--force")
	awaitStatusText(t, db1, "Way back: on db2, install MariaDB 10.11 again")

	requireResult(t, db2, 0, nil, "scan")

	t.Log("a failover stays on the old series")
	failOver(db1, db3)

	t.Log("the way back, on the upgraded datadir")
	install(db2, oldSeries)
	awaitStatusText(t, db3, "db2: mysqld runs on data that a newer release series (MariaDB 11.8) has upgraded")
	awaitCommand(t, db2, 0, "", "plan")
	requireResult(t, db2, 0, nil, "rebuild", "--follow")
	requireBackOnOldSeries(t, db2)

	t.Log("the second attempt is not skipped")
	install(db2, newSeries)
	finishUpgrade(db2)

	t.Log("the way back, with an empty datadir")
	must(t, db2.InstallSeries(ctx, oldSeries))
	must(t, db2.ResetToEmptyServer(ctx))
	must(t, db2.StartSidecar())
	awaitCommand(t, db2, 0, "", "plan", "--provision")
	requireResult(t, db2, 0, nil, "rebuild", "--provision", "--follow")
	requireBackOnOldSeries(t, db2)

	t.Log("both replicas, and the switchover")
	for _, n := range []*lab.Node{db2, db1} {
		install(n, newSeries)
		finishUpgrade(n)
	}
	awaitStatusText(t, db3, "Next: run `resilver switch --override series` on any data node, then upgrade mysqld on db3")
	requireResult(t, db3, 0, nil, "switch", "--override", "series")
	awaitStatusText(t, db3, "Way back: none except a restore")
	awaitStatusText(t, db3, "Next: upgrade mysqld on db3 to MariaDB 11.8 now")
	must(t, c.WaitAllHealthy(ctx, time.Minute))
	requireResult(t, db3, 0, nil, "scan")

	t.Log("a failover and a switchover stay on the new series")
	primary, err := c.Primary(ctx)
	must(t, err)
	other := map[*lab.Node]*lab.Node{db1: db2, db2: db1}[primary]
	failOver(primary, other)
	requireResult(t, db3, 0, nil, "switch")
	must(t, c.WaitRecordedAsPrimary(ctx, primary, time.Minute))

	t.Log("the former primary")
	install(db3, newSeries)
	finishUpgrade(db3)
	requireNoUpgradeInStatus(t, db3)
	_, err = load.Stop()
	must(t, err)
	requireEqualData(t, c)

	history, err := db3.RebuildHistory(ctx)
	must(t, err)
	for _, record := range history {
		// A killed primary may have a commit that no replica has acknowledged.
		if record.Trigger == state.TriggerAuto && record.Cause.Reason != state.FormerPrimary {
			t.Errorf("%s was rebuilt needlessly, for %+v", record.Node, record.Cause)
		}
	}
}

// awaitSuccessors waits until the primary names exactly these replicas as the candidates of a failover.
func awaitSuccessors(t *testing.T, primary *lab.Node, want ...string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, "the successors "+strings.Join(want, ", "), func(ctx context.Context) (bool, string) {
		status, err := primary.Status(ctx)
		return err == nil && status.Failover != nil && slices.Equal(status.Failover.Candidates, want), fmt.Sprint(status.Failover, err)
	}))
}

// requireBackOnOldSeries checks that the upgrade has left no trace on a rebuilt node.
func requireBackOnOldSeries(t *testing.T, n *lab.Node) {
	t.Helper()
	awaitSettled(t, n)
	awaitStatusText(t, n, "HEALTHY")
	requireNoUpgradeInStatus(t, n)
	if exists(filepath.Join(n.Datadir, "mariadb_upgrade_info")) {
		t.Errorf("%s has kept the file of the upgraded data", n.Name)
	}
	if text := readFileOrError(filepath.Join(n.Datadir, "mysql_upgrade_info")); !strings.HasPrefix(text, oldSeries+".") {
		t.Errorf("the clone's mysql_upgrade_info says %q", text)
	}
}

func requireNoUpgradeInStatus(t *testing.T, n *lab.Node) {
	t.Helper()
	status, err := n.Status(t.Context())
	must(t, err)
	if status.Upgrade != nil {
		t.Errorf("all nodes run one series, but the status says %+v", status.Upgrade)
	}
}
