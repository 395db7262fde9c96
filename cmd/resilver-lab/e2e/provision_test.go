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
	"resilver/watchdog/state"
)

// TestProvision makes an empty node a replica. That is refused on the primary, on a replica, and on a server with any
// data. Data that is written right before the stop is kept, as are the read-only settings. The node becomes a replica
// even if the sidecar is killed during the swap.
func TestProvision(t *testing.T) { onEngines(t, provision) }

func provision(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.errant": "archive"})
	n := c.Node(3)
	checkProvisionUsageErrors(t, c)
	stopLoad := startLoad(t, c)
	requireProvisionRefused(t, c.Node(1), "replicate from")
	requireProvisionRefused(t, n, "rebuild a replica without --provision")

	must(t, n.ResetToEmptyServer(t.Context()))
	open := makeWritableIfAllowed(t, n)
	awaitProvisionable(t, n)
	before := identityOf(t, n)
	checkAnyDataBlocksProvision(t, n)
	checkLateWriteCancelsProvision(t, n, "stop.begin", 1, open, func() string {
		createUnloggedOnEmpty(t, n, "CREATE USER ann@'%'")
		return "DROP USER ann@'%'"
	}, "account ann@%")
	checkLateWriteCancelsProvision(t, n, "stop.closing", 2, open, func() string {
		createUnloggedOnEmpty(t, n, "CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)", "INSERT INTO shop.orders VALUES (1)")
		return "DROP DATABASE shop"
	}, "table shop.orders")
	checkLateWriteCancelsProvision(t, n, "stop.closing", 3, open, func() string {
		must(t, n.ExecSQL(t.Context(), emptyServerStatements(n, "SET SESSION sql_log_bin=1", "CREATE DATABASE shop")...))
		return "DROP DATABASE shop"
	}, ownGTIDPrefix(before))
	resetGTIDs(t, n)
	checkProvisionKilledWhileOffline(t, c, n, "stop.closed", 4, open)
	checkProvisionRollback(t, n, 5, open)
	before.requireUntouched(t, n)
	requireNoNewRebuild(t, c, 5, brokenFor+time.Second) // by policy nothing is done to it

	checkProvisionKilledAfterSwap(t, n, before)
	checkUninterruptedProvision(t, c, n)
	stopLoad()
	requireEqualData(t, c)
	if code, said := runResilver(t, n, "plan", "--rollback"); code != 0 || !strings.Contains(said, "is from an empty server with no replication source") {
		t.Errorf("plan --rollback: exit code %d: %s", code, said)
	}
}

// checkProvisionUsageErrors checks that invalid requests get a one-line error.
func checkProvisionUsageErrors(t *testing.T, c *lab.Cluster) {
	t.Helper()
	n := c.Node(2)
	mistakes := [][]string{{"rebuild", "--provision", "--wipe-first"}, {"rebuild", "--provision", "--rollback"}, {"plan", "--provision", "--rollback"}, {"plan", "--provision", "--wipe-first"},
		{"drill", "--provision"}, {"rollback", "--provision"}, {"rebuild", "--provision", "--override", "provision"}}
	for _, args := range mistakes {
		code, said := runResilver(t, n, args...)
		if code != 2 || strings.Count(strings.TrimSpace(said), "\n") > 0 {
			t.Errorf("resilver %v: exit code %d: %s", args, code, said)
		}
		t.Logf("resilver %v: %s", args, said)
	}
}

// makeWritableIfAllowed makes the empty server writable, except on MariaDB. There the option files must set read_only,
// or nothing would make the rebuilt server read-only.
func makeWritableIfAllowed(t *testing.T, n *lab.Node) map[string]string {
	t.Helper()
	if n.Engine() == lab.MariaDB {
		return replicaAccessSettings
	}
	must(t, n.ExecSQL(t.Context(), "SET GLOBAL super_read_only=0", "SET GLOBAL read_only=0"))
	return primaryAccessSettings
}

// emptyServerStatements wraps an operator's statements so that they also work if the empty server is read-only.
func emptyServerStatements(n *lab.Node, statements ...string) []string {
	return slices.Concat([]string{"SET SESSION sql_log_bin=0"}, statements)
}

// createUnloggedOnEmpty creates something on an empty server without binary logging.
func createUnloggedOnEmpty(t *testing.T, n *lab.Node, statements ...string) {
	t.Helper()
	must(t, n.ExecSQL(t.Context(), emptyServerStatements(n, statements...)...))
}

// awaitProvisionable waits until the node's plan allows provisioning.
func awaitProvisionable(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to be ready to be provisioned", func(ctx context.Context) (bool, string) {
		var plan admin.Plan
		if err := n.RunResilverJSON(ctx, &plan, "plan", "--provision"); err != nil {
			return false, err.Error()
		}
		return plan.WouldAct, fmt.Sprint(model.Failing(plan.Guards))
	}))
}

// provisionArgs request provisioning regardless of the rate limits.
var provisionArgs = []string{"rebuild", "--provision", "--override", "cooldown", "--override", "breaker", "--override", "budget-node", "--override", "budget-cluster"}

// requireProvisionRefused checks that provisioning is refused for this reason, and that nothing was touched.
func requireProvisionRefused(t *testing.T, n *lab.Node, why string) {
	t.Helper()
	dir, pid := datadirIdentity(t, n), n.PID(lab.Mysqld)
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to refuse for "+why, func(context.Context) (bool, string) {
		code, said := runResilver(t, n, provisionArgs...)
		return code == 3 && strings.Contains(said, "provision") && strings.Contains(said, why), said
	}))
	if now := datadirIdentity(t, n); now != dir || n.PID(lab.Mysqld) != pid {
		t.Fatalf("%s: refused for %s, and its data were touched", n.Name, why)
	}
}

// checkAnyDataBlocksProvision checks that every kind of object on the server blocks provisioning.
func checkAnyDataBlocksProvision(t *testing.T, n *lab.Node) {
	t.Helper()
	for _, made := range []struct{ make, why, drop string }{
		{"CREATE DATABASE shop", "schema shop", "DROP DATABASE shop"},
		{"CREATE TABLE mysql.mine (id INT PRIMARY KEY)", "table mysql.mine", "DROP TABLE mysql.mine"},
		{"CREATE USER ann@localhost", "account ann@localhost", "DROP USER ann@localhost"},
		{"CREATE USER resilver@'%'", "account resilver@%", "DROP USER resilver@'%'"},
	} {
		createUnloggedOnEmpty(t, n, made.make)
		requireProvisionRefused(t, n, made.why)
		createUnloggedOnEmpty(t, n, made.drop)
	}
	must(t, n.ExecSQL(t.Context(), "CREATE DATABASE shop", "DROP DATABASE shop"))
	requireProvisionRefused(t, n, "errant transactions (if they are not needed")
	resetGTIDs(t, n)
	awaitProvisionable(t, n)
}

// resetGTIDs discards the empty server's transactions.
func resetGTIDs(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.ResetLogs(t.Context()))
}

// checkLateWriteCancelsProvision creates something just before the rebuild takes the server offline. The rebuild must
// be cancelled with a reason, and change nothing.
func checkLateWriteCancelsProvision(t *testing.T, n *lab.Node, point string, rebuilds int, open map[string]string, make func() (undo string), why string) {
	t.Helper()
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, point+"=wait:"+gate)
	awaitProvisionable(t, n)
	requireExitCode(t, n, 0, provisionArgs...)
	awaitGateReached(t, gate)
	undo := make()
	must(t, os.WriteFile(gate, nil, 0o644))
	cancelWaitingClone(t, n, rebuilds, why)
	r := awaitRebuildEnd(t, n, rebuilds, time.Minute)
	requireStillEmptyServer(t, n, before, pid, open)
	if strings.Contains(undo, "shop") {
		rows, err := n.QueryRows(t.Context(), "SHOW DATABASES LIKE 'shop'")
		must(t, err)
		if len(rows) != 1 {
			t.Fatalf("%s: what was made meanwhile is gone", n.Name)
		}
	}
	if r.Archive != nil || exists(filepath.Join(stagingArea(t, n), "new")) {
		t.Errorf("%s: left behind: archive %v, or a copy", n.Name, r.Archive)
	}
	createUnloggedOnEmpty(t, n, undo)
}

// requireStillEmptyServer checks that the same process runs on its own data, without a source and with its former
// read-only settings.
func requireStillEmptyServer(t *testing.T, n *lab.Node, before identity, pid int, open map[string]string) {
	t.Helper()
	awaitSettled(t, n)
	before.requireUntouched(t, n)
	requireAccessSettings(t, n, open)
	requireReleasedToManager(t, n)
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	status, err := n.ReplicaStatus(t.Context())
	must(t, err)
	if status != nil {
		t.Errorf("%s: it has a source: %v", n.Name, status)
	}
}

// checkProvisionKilledWhileOffline kills the sidecar while the server is offline. The next one must bring it online
// again.
func checkProvisionKilledWhileOffline(t *testing.T, c *lab.Cluster, n *lab.Node, point string, rebuilds int, open map[string]string) {
	t.Helper()
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	restartWithFailpoint(t, n, point+"=kill")
	awaitProvisionable(t, n)
	requireExitCode(t, n, 0, provisionArgs...)
	awaitSidecarExit(t, n)
	requireExitCode(t, c.Node(1), 0, "pause", "--reason", "so that its copy waits")
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	cancelWaitingClone(t, n, rebuilds, "the sidecar exited")
	requireExitCode(t, n, 0, "resume")
	requireStillEmptyServer(t, n, before, pid, open)
}

// checkProvisionRollback lets the clone fail to start after the swap. The empty server must return with its former
// read-only settings, regardless of the option files.
func checkProvisionRollback(t *testing.T, n *lab.Node, rebuilds int, open map[string]string) {
	t.Helper()
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "swap.exchanged=wait:"+gate)
	awaitProvisionable(t, n)
	requireExitCode(t, n, 0, provisionArgs...)
	awaitGateReached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, fileNeededToStart[n.Engine()]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, rebuilds, 3*time.Minute)
	if r.Outcome != model.RolledBack {
		t.Fatalf("spoilt copy: outcome %s: %s", r.Outcome, r.Error)
	}
	requireStillEmptyServer(t, n, before, n.PID(lab.Mysqld), open)
	requireExitCode(t, n, 0, "ack")
}

// checkProvisionKilledAfterSwap kills the sidecar right after the swap.
func checkProvisionKilledAfterSwap(t *testing.T, n *lab.Node, before identity) {
	t.Helper()
	restartWithFailpoint(t, n, "swap.exchanged=kill")
	awaitProvisionable(t, n)
	requireExitCode(t, n, 0, provisionArgs...)
	awaitSidecarExit(t, n)
	requireKeptDown(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	r := awaitHealed(t, n, 6)
	awaitSettled(t, n)
	requireProvisionedReplica(t, n, before)
	requireQuarantined(t, n, before, r.ID)
}

// requireProvisionedReplica checks that the node has kept its identity, and replicates from the primary with the
// configured account.
func requireProvisionedReplica(t *testing.T, n *lab.Node, before identity) {
	t.Helper()
	now := identityOf(t, n)
	if now.data == before.data || now.uuid != before.uuid || now.serverID != before.serverID {
		t.Errorf("%s: it was %+v, it is %+v", n.Name, before, now)
	}
	requireOwner(t, n.Datadir, before.uid, before.gid)
	requireAccessSettings(t, n, replicaAccessSettings)
	status, err := n.ReplicaStatus(t.Context())
	must(t, err)
	if status["Source_User"] != "repl" || status["Auto_Position"] != "1" && status["Using_Gtid"] != "Slave_Pos" {
		t.Errorf("%s: its source is %v", n.Name, status)
	}
	if tls := map[string]string{lab.MySQL: "Yes", lab.MariaDB: "No"}[n.Engine()]; status["Source_SSL_Allowed"] != tls { // the lab's MariaDB offers none
		t.Errorf("%s: TLS %s, want %s", n.Name, status["Source_SSL_Allowed"], tls)
	}
}

// checkUninterruptedProvision provisions a server that was never writable.
func checkUninterruptedProvision(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.ResetToEmptyServer(t.Context()))
	awaitProvisionable(t, n)
	before := identityOf(t, n)
	closed := watchNeverWritable(t, n)
	if code, said := runResilver(t, n, slices.Concat(provisionArgs, []string{"--follow"})...); code != 0 {
		t.Errorf("rebuild --provision --follow: exit code %d: %s", code, said)
	}
	r := awaitHealed(t, n, 7)
	awaitSettled(t, n)
	closed()
	requireProvisionedReplica(t, n, before)
	if r.By == "" || r.Trigger != state.TriggerManual {
		t.Errorf("by %q, trigger %s", r.By, r.Trigger)
	}
	awaitMembership(t, c)
	requireProvisionRefused(t, n, "rebuild a replica without --provision")
}
