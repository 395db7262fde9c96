//go:build proof

package e2e

import (
	"context"
	"maps"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestRepairIsVerifiedBesideDelayedReplica repairs a row on db2 while db3 is behind by design. The scan that verifies
// the repair must not wait for db3.
func TestRepairIsVerifiedBesideDelayedReplica(t *testing.T) { onEngines(t, repairBesideDelayedReplica) }

func repairBesideDelayedReplica(t *testing.T, engine string) {
	settings := maps.Clone(promptRepairSettings)
	settings["verify.max_lag"] = "3s"
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: settings})
	primary, repaired, delayed := c.Node(1), c.Node(2), c.Node(3)

	setDelay := "CHANGE REPLICATION SOURCE TO SOURCE_DELAY=3600"
	if engine == "mariadb" {
		setDelay = "CHANGE MASTER TO MASTER_DELAY=3600"
	}
	must(t, delayed.ExecSQL(t.Context(), "STOP REPLICA", setDelay, "START REPLICA"))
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
