//go:build proof

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// semiSyncNames holds an engine's names for semi-synchronous replication. MySQL has it in plugins.
type semiSyncNames struct {
	lines                   []string // option file lines that make replicas acknowledge
	source, replica, status string   // variables
	waits                   string   // the thread state of a waiting commit
}

var semiSyncs = map[string]semiSyncNames{
	lab.MySQL: {
		lines:  []string{"plugin_load_add=semisync_source.so", "plugin_load_add=semisync_replica.so", "rpl_semi_sync_replica_enabled=ON"},
		source: "rpl_semi_sync_source", replica: "rpl_semi_sync_replica_enabled", status: "Rpl_semi_sync_source_clients",
		waits: "Waiting for semi-sync ACK from replica",
	},
	lab.MariaDB: {
		lines:  []string{"rpl_semi_sync_slave_enabled=ON"},
		source: "rpl_semi_sync_master", replica: "rpl_semi_sync_slave_enabled", status: "Rpl_semi_sync_master_clients",
		waits: "Waiting for semi-sync ACK from slave",
	},
}

// TestLastAcknowledgingReplicaIsNotRebuilt checks that neither policy nor a command rebuilds the only replica that
// acknowledges commits, until another one does.
func TestLastAcknowledgingReplicaIsNotRebuilt(t *testing.T) { onEngines(t, lastAcknowledging) }

func lastAcknowledging(t *testing.T, engine string) {
	is := semiSyncs[engine]
	c := upWith(t, lab.Options{Engine: engine, MysqldOptions: is.lines, SidecarConfig: map[string]string{"policy.cooldown": "1s"}})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	ctx := t.Context()
	// acknowledges takes effect with a new connection to the source.
	acknowledges := func(n *lab.Node, on string) {
		must(t, n.ExecSQL(ctx, fmt.Sprintf("SET GLOBAL %s=%s", is.replica, on), "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"))
	}
	must(t, db1.ExecSQL(ctx, fmt.Sprintf("SET GLOBAL %s_timeout=%d", is.source, (10*time.Minute).Milliseconds()), "SET GLOBAL "+is.source+"_enabled=ON"))
	acknowledges(db3, "OFF")
	acknowledges(db2, "ON")
	awaitSemiSyncClients(t, db1, is, "1")
	before := identityOf(t, db2)

	// Without it a commit waits.
	must(t, db2.ExecSQL(ctx, "STOP REPLICA IO_THREAD"))
	answer := make(chan error, 1)
	go func() { answer <- db1.ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('acknowledged')") }()
	must(t, lab.WaitFor(ctx, time.Minute, "a commit to wait for its acknowledgement", func(ctx context.Context) (bool, string) {
		n, err := db1.QueryValue(ctx, "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE ?", is.waits+"%")
		return err == nil && n == "1", fmt.Sprint(n, err)
	}))
	must(t, lab.WaitFor(ctx, time.Minute, "the commit to be named as what a copy would wait for", func(ctx context.Context) (bool, string) {
		plan, err := db3.Plan(ctx)
		i := slices.IndexFunc(plan.Donors, func(c model.Candidate) bool { return c.Name == "db1" })
		return err == nil && i >= 0 && strings.Contains(strings.Join(plan.Donors[i].Reasons, " "), "for a semi-sync acknowledgement"), fmt.Sprint(plan.Donors, err)
	}))
	must(t, db2.ExecSQL(ctx, "START REPLICA IO_THREAD"))
	must(t, <-answer)

	injectFault(t, c, db2, "row-missing")
	awaitRefusal(t, db2, "semi-sync", time.Minute)
	_, stderr, code, err := db2.RunResilverOutput(ctx, "rebuild")
	must(t, err)
	if code != 3 || !strings.Contains(stderr, "semi-sync") {
		t.Errorf("rebuild: exit code %d, want 3 and guard semi-sync: %s", code, stderr)
	}
	requireNoNewRebuild(t, c, 0, 2*brokenFor)
	before.requireUntouched(t, db2)
	must(t, db1.ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('still acknowledged')"))

	acknowledges(db3, "ON")
	awaitHealed(t, db2, 1)
	before.requirePreserved(t, db2)
	awaitSemiSyncClients(t, db1, is, "2")

	// Nor is it in the way where the primary has gone on alone.
	acknowledges(db2, "OFF")
	acknowledges(db3, "OFF")
	must(t, db1.ExecSQL(ctx, fmt.Sprintf("SET GLOBAL %s_timeout=100", is.source), "INSERT INTO lab.faults (note) VALUES ('alone')"))
	injectFault(t, c, db2, "row-missing")
	awaitHealed(t, db2, 2)
	requireEqualData(t, c)
}

// awaitSemiSyncClients waits until the primary has this many semi-sync replicas.
func awaitSemiSyncClients(t *testing.T, primary *lab.Node, is semiSyncNames, want string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, want+" replicas to acknowledge", func(ctx context.Context) (bool, string) {
		rows, err := primary.QueryRows(ctx, "SHOW GLOBAL STATUS LIKE '"+is.status+"'")
		return err == nil && len(rows) == 1 && rows[0]["Value"] == want, fmt.Sprint(rows, err)
	}))
}
