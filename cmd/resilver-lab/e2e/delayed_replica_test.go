//go:build proof

package e2e

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestRepairIsVerifiedBesideDelayedReplica repairs a row on db2 while db3 is behind by design. The scan that verifies
// the repair must not wait for db3.
func TestRepairIsVerifiedBesideDelayedReplica(t *testing.T) { onEngines(t, repairBesideDelayedReplica) }

func repairBesideDelayedReplica(t *testing.T, engine string) {
	settings := maps.Clone(promptRepairSettings)
	settings["verify.max_lag"] = "3s"
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: settings})
	primary, repaired, delayed := c.Node(1), c.Node(2), c.Node(3)

	delayByAnHour(t, delayed)
	must(t, primary.ExecSQL(t.Context(), "CREATE TABLE lab.people (id INT PRIMARY KEY, name CHAR(1))", "INSERT INTO lab.people VALUES (1, 'a')"))
	awaitCaughtUpWith(t, repaired, primary)
	must(t, lab.WaitFor(t.Context(), time.Minute, delayed.Name+" to be behind", func(ctx context.Context) (bool, string) {
		self, err := delayed.OwnStatus(ctx)
		return err == nil && self.LagSeconds != nil && *self.LagSeconds > 4, describeNode(ctx, delayed)
	}))

	damageReplica(t, repaired, "DELETE FROM lab.people")
	must(t, primary.ExecSQL(t.Context(), "UPDATE lab.people SET name = 'b'"))
	awaitRepair(t, repaired, 1)
	awaitRepairVerified(t, repaired)
}

// TestDelayedReplicaTakesBackup takes a backup on a node that may not be rebuilt. Its delay must not hold up the
// checksum comparison of the clone.
func TestDelayedReplicaTakesBackup(t *testing.T) { onEngines(t, delayedReplicaTakesBackup) }

func delayedReplicaTakesBackup(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 1, SidecarConfig: map[string]string{"verify.checksum": "full"}})
	primary, delayed := c.Node(1), c.Node(3)
	dir := filepath.Join(c.Dir, "backups")
	must(t, os.Mkdir(dir, 0o755))
	must(t, delayed.SetConfig(map[string]string{"node.rebuild": "false", "backup.dirs": "[" + dir + "]"}))
	restartSidecarAndRescan(t, delayed)
	awaitMembership(t, c)

	delayByAnHour(t, delayed)
	must(t, primary.ExecSQL(t.Context(), "CREATE TABLE lab.people (id INT PRIMARY KEY)"))

	awaitCommand(t, delayed, 0, "", "backup", "--to", dir)
	if r := awaitRebuildEnd(t, delayed, 1, 3*time.Minute); r.Outcome != model.Passed || r.Backup == "" {
		t.Errorf("backup: %s: %s", r.Outcome, r.Error)
	}
}

func delayByAnHour(t *testing.T, n *lab.Node) {
	t.Helper()
	setDelay := "CHANGE REPLICATION SOURCE TO SOURCE_DELAY=3600"
	if n.Engine() == lab.MariaDB {
		setDelay = "CHANGE MASTER TO MASTER_DELAY=3600"
	}
	must(t, n.ExecSQL(t.Context(), "STOP REPLICA", setDelay, "START REPLICA"))
}
