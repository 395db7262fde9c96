//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restoreLab is a cluster with a backup, in which shop.orders has backedUpOrders rows.
type restoreLab struct {
	*lab.Cluster
	store  string
	backup string // its ID
}

const backedUpOrders = "3"

// upWithStore starts a cluster with a user's settings, automatic failover and a backup store.
func upWithStore(t *testing.T, o lab.Options, store string, set map[string]string) *restoreLab {
	t.Helper()
	o.SetupDefaults = true
	o.SidecarConfig = map[string]string{"backup.store": store}
	for key, value := range set {
		o.SidecarConfig[key] = value
	}
	c := upWith(t, o)

	must(t, c.WaitRecordedAsPrimary(t.Context(), c.Node(1), 2*time.Minute))
	awaitMembership(t, c)
	return &restoreLab{Cluster: c, store: store}
}

// upWithBackup starts a cluster, and has db2 take a backup.
func upWithBackup(t *testing.T, o lab.Options, set map[string]string) *restoreLab {
	t.Helper()
	c := upWithStore(t, o, t.TempDir(), set)
	must(t, c.Node(1).ExecSQL(t.Context(),
		"CREATE DATABASE shop",
		"CREATE TABLE shop.orders (id INT PRIMARY KEY)",
		"INSERT INTO shop.orders VALUES (1), (2), (3)",
		"CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO SET @a = 1",
		"CREATE EVENT shop.retired ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO SET @a = 1"))
	c.awaitReplicated(t)

	requireExitCode(t, c.Node(2), 0, "backup", "--follow")
	c.backup = awaitRebuildEnd(t, c.Node(2), 1, time.Minute).ID
	return c
}

// awaitReplicated waits until all running nodes have the primary's transactions, and returns those.
func (c *restoreLab) awaitReplicated(t *testing.T) string {
	t.Helper()
	executed, err := c.writablePrimary(t).ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		if n.PID(lab.Mysqld) != 0 {
			must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
		}
	}
	return executed
}

// writablePrimary waits until a status names the node that accepts writes, and a client can commit there.
func (c *restoreLab) writablePrimary(t *testing.T) (primary *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 4*time.Minute, "a writable primary", func(ctx context.Context) (bool, string) {
		var seen string
		for _, n := range c.Nodes {
			status, err := n.Status(ctx)
			seen += fmt.Sprintf("%s: %+v, %v\n", n.Name, status.Writes, err)
			if err == nil && status.Writes.Node == n.Name {
				readOnly, _ := n.QueryValue(ctx, "SELECT @@read_only + 0")
				primary = n
				return readOnly == "0", seen
			}
		}
		return false, seen
	}))
	return primary
}

// dropShop makes the mistake, after a write that the backup lacks. It returns the cluster's GTIDs.
func (c *restoreLab) dropShop(t *testing.T) string {
	t.Helper()
	must(t, c.writablePrimary(t).ExecSQL(t.Context(), "INSERT INTO shop.orders VALUES (4)", "DROP DATABASE shop"))
	return c.awaitReplicated(t)
}

func (c *restoreLab) restoreOn(t *testing.T, n *lab.Node) string {
	t.Helper()
	said, code := c.tryRestoreOn(t, n)
	if code != 0 {
		t.Fatalf("exit code %d", code)
	}
	return said
}

func (c *restoreLab) tryRestoreOn(t *testing.T, n *lab.Node) (said string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	stdout, stderr, code, err := n.RunResilverOutput(ctx, "restore", c.backup, "--cluster", "--yes")
	t.Logf("restore on %s:\n%s%s", n.Name, stdout, stderr)
	must(t, err)
	return stdout + stderr, code
}

func orderCount(t *testing.T, n *lab.Node) string {
	t.Helper()
	tables, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'")
	must(t, err)
	if tables == "0" {
		return "dropped"
	}
	count, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM shop.orders")
	must(t, err)
	return count
}

// requireOrders checks that a new write reaches the nodes, and that they have that many orders.
func (c *restoreLab) requireOrders(t *testing.T, want string, nodes ...*lab.Node) {
	t.Helper()
	primary := c.writablePrimary(t)
	must(t, primary.ExecSQL(t.Context(), "DROP DATABASE IF EXISTS probe", "CREATE DATABASE probe"))
	executed, err := primary.ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range nodes {
		must(t, n.WaitExecuted(t.Context(), executed, 2*time.Minute))
		if got := orderCount(t, n); got != want {
			t.Fatalf("%s has %s orders, want %s", n.Name, got, want)
		}
	}
}

// requireNoGTIDReused checks that the transactions since the restore have none of the GTIDs in before.
func (c *restoreLab) requireNoGTIDReused(t *testing.T, before, restored string) {
	t.Helper()
	now, err := c.writablePrimary(t).ExecutedGTIDs(t.Context())
	must(t, err)
	var old, start, current gtidset.Set
	must(t, gtidset.ParseAll(gtidset.Texts{&old: before, &start: restored, &current: now}))

	if c.Engine() == lab.MySQL {
		if reused := current.Subtract(start).Intersect(old); !reused.IsEmpty() {
			t.Errorf("%s was used again", reused)
		}
		return
	}
	last, _ := old.LastInDomain(0)
	if first, _ := start.LastInDomain(0); first < last {
		t.Errorf("the restored server continued from %s, but the cluster had got to %s", restored, before)
	}
}

func enabledEvents(t *testing.T, n *lab.Node) string {
	t.Helper()
	names, err := n.QueryValue(t.Context(), "SELECT COALESCE(GROUP_CONCAT(EVENT_NAME), '') FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'")
	must(t, err)
	return names
}

// keptDatadirs returns the history records that name a datadir from before a restore.
func keptDatadirs(t *testing.T, n *lab.Node) (kept []model.Record) {
	t.Helper()
	history, err := n.RebuildHistory(t.Context())
	must(t, err)
	for _, r := range history {
		if r.KeptDatadir != "" {
			kept = append(kept, r)
		}
	}
	return kept
}

// TestClusterRestore undoes a DROP DATABASE, and then fails over. Its settings would each stop an ordinary rebuild.
func TestClusterRestore(t *testing.T) { onEngines(t, clusterRestore) }

func clusterRestore(t *testing.T, engine string) {
	c := upWithBackup(t, lab.Options{Engine: engine}, map[string]string{
		"policy.budget.node_per_day":     "1",
		"policy.budget.cluster_per_hour": "1",
		"policy.keep_serving":            "2",
		"donor.primary":                  "never",
	})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	requireExitCode(t, db3, 0, "rebuild", "--follow") // uses up both budgets
	before := c.dropShop(t)

	requireOutput(t, db1, "--cluster` on a replica: db2, db3", "restore", c.backup, "--cluster", "--yes")
	requireOutput(t, db3, "add --yes", "restore", c.backup, "--cluster")
	requireOutput(t, db3, "discards 2 transactions", "restore", c.backup, "--cluster", "--plan")
	damagedBackupChangesNothing(t, c, db3)

	c.restoreOn(t, db3)
	for _, n := range c.Nodes { // as soon as the command has returned
		if got := orderCount(t, n); got != backedUpOrders {
			t.Fatalf("%s has %s orders", n.Name, got)
		}
	}
	restored, err := db3.ExecutedGTIDs(t.Context())
	must(t, err)
	if got := enabledEvents(t, db3) + "/" + enabledEvents(t, db1); got != "nightly/" {
		t.Errorf("the enabled events of the primary and a replica are %s", got)
	}
	kept := keptDatadirs(t, db2)
	if len(kept) != 1 || kept[0].Node != db1.Name || !exists(filepath.Join(kept[0].KeptDatadir, "mysql")) {
		t.Errorf("kept: %+v", kept)
	}
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	requireOutput(t, db2, "restored", "history")
	requireOutput(t, db2, "restored from backup "+c.backup, "events")

	// The former primary writes again, with the server_id or server_uuid that it had.
	requireExitCode(t, db1, 0, "switch", db1.Name)
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	must(t, db1.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
	must(t, db1.KillAll())
	c.requireOrders(t, backedUpOrders, db2, db3)
	c.requireNoGTIDReused(t, before, restored)
}

func damagedBackupChangesNothing(t *testing.T, c *restoreLab, n *lab.Node) {
	t.Helper()
	archive := filepath.Join(c.store, c.backup, "data.tar.zst")
	intact, err := os.ReadFile(archive)
	must(t, err)
	damaged := append([]byte{}, intact...)
	damaged[len(damaged)/2] ^= 1
	must(t, os.WriteFile(archive, damaged, 0o600))

	if code, said := runResilver(t, n, "restore", c.backup, "--cluster", "--yes"); code != 1 || !strings.Contains(said, "damaged") {
		t.Errorf("exit code %d: %s", code, said)
	}
	if primary := c.writablePrimary(t); primary != c.Node(1) {
		t.Errorf("the primary is %s", primary.Name)
	}
	c.requireOrders(t, "dropped", c.Nodes...)
	must(t, os.WriteFile(archive, intact, 0o600))
}

// TestClusterRestoreStrictWithAbsentNode restores under strict semi-sync, while clients write and db3 is down. db3 returns
// with the data from before, and must not be promoted although it is the only replica left.
func TestClusterRestoreStrictWithAbsentNode(t *testing.T) { onEngines(t, clusterRestoreStrict) }

func clusterRestoreStrict(t *testing.T, engine string) {
	c := upWithBackup(t, lab.Options{Engine: engine}, map[string]string{"policy.semi_sync": string(state.SemiSyncStrict)})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db1.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
	c.dropShop(t)
	must(t, db3.KillAll())
	requireExitCode(t, db1, 0, "pause", "--node", db3.Name, "--reason", "so that it keeps its data")

	clients, err := c.StartClients(t.Context(), 4)
	must(t, err)
	said := c.restoreOn(t, db2)
	c.requireOrders(t, backedUpOrders, db1, db2)
	clients.Stop()
	if !strings.Contains(said, "writes resume only once one replica is rebuilt") || !strings.Contains(said, "because they are down: db3") {
		t.Error("the output mentions neither semi-sync nor db3")
	}

	must(t, db3.Start(t.Context()))
	must(t, lab.WaitFor(t.Context(), time.Minute, "status to explain db3", func(context.Context) (bool, string) {
		_, said := runResilver(t, db2, "status")
		return strings.Contains(said, "db3: its data is from before the restore"), said
	}))
	requireExitCode(t, db2, 3, "switch", db3.Name)

	must(t, db1.StopServer(t.Context()))
	must(t, db2.KillAll())
	time.Sleep(25 * time.Second) // policy.failover_after is 10 s
	requireExitCode(t, db3, 3, "switch", db3.Name, "--lose")
	requireOutput(t, db3, "undo the restore", "accept", "--role-only", db3.Name)
	if readOnly, err := db3.QueryValue(t.Context(), "SELECT @@read_only + 0"); err != nil || readOnly != "1" {
		t.Fatalf("read_only on db3 is %s, %v", readOnly, err)
	}

	must(t, db2.Start(t.Context()))
	must(t, db1.StartServer(t.Context()))
	c.writablePrimary(t)
	requireExitCode(t, db1, 0, "resume", "--node", db3.Name)
	awaitHealed(t, db3, 1)
	c.requireOrders(t, backedUpOrders, c.Nodes...)
}

// TestClusterRestoreOntoNewMachines restores a backup into another cluster, whose accounts have other passwords.
func TestClusterRestoreOntoNewMachines(t *testing.T) { onEngines(t, clusterRestoreOntoNewMachines) }

func clusterRestoreOntoNewMachines(t *testing.T, engine string) {
	lost := upWithBackup(t, lab.Options{Engine: engine}, nil)
	must(t, lost.Stop(t.Context()))

	c := upWithStore(t, lab.Options{Engine: engine}, lost.store, map[string]string{"policy.mode": "observe"})
	c.backup = lost.backup
	c.restoreOn(t, c.Node(3))
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
}

// TestClusterRestoreEncrypted restores a backup of encrypted tables. MySQL needs the node that made the backup.
func TestClusterRestoreEncrypted(t *testing.T) { onEngines(t, clusterRestoreEncrypted) }

func clusterRestoreEncrypted(t *testing.T, engine string) {
	c := upWithBackup(t, lab.Options{Engine: engine, Encrypted: true}, nil)
	c.dropShop(t)
	if engine == lab.MySQL {
		requireOutput(t, c.Node(3), "the keyring of db2", "restore", c.backup, "--cluster", "--yes")
	}
	c.restoreOn(t, c.Node(2))
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
}

// TestClusterRestoreWithoutWritablePrimary restores after an operator has stopped the writes: first by setting the primary
// read-only, and then by stopping its mysqld. The cluster has the operator's own semi-sync, and its files in several
// directories.
func TestClusterRestoreWithoutWritablePrimary(t *testing.T) {
	onEngines(t, clusterRestoreWithoutWritablePrimary)
}

func clusterRestoreWithoutWritablePrimary(t *testing.T, engine string) {
	semiSync := semiSyncs[engine]
	c := upWithBackup(t, lab.Options{Engine: engine, Layout: lab.LayoutSplit, MysqldOptions: semiSync.lines},
		map[string]string{"policy.failover": "never", "policy.semi_sync": "manual", "policy.switchover_on_shutdown": "false"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db1.ExecSQL(t.Context(), "SET GLOBAL "+semiSync.source+"_timeout = 600000", "SET GLOBAL "+semiSync.source+"_enabled = ON"))
	c.dropShop(t)

	must(t, db1.ExecSQL(t.Context(), "SET GLOBAL read_only = ON"))
	requireExitCode(t, db1, 0, "pause", "--node", db1.Name, "--reason", "so that the command has to give up on it")
	if said, code := c.tryRestoreOn(t, db2); code != 1 || !strings.Contains(said, "not complete: db1") {
		t.Errorf("exit code %d", code)
	}
	c.requireOrders(t, backedUpOrders, db2, db3)
	if on, err := db2.QueryValue(t.Context(), "SELECT @@"+semiSync.source+"_enabled + 0"); err != nil || on != "1" {
		t.Errorf("semi-sync on the restored primary is %s, %v", on, err)
	}
	requireExitCode(t, db1, 0, "resume", "--node", db1.Name)
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute)) // db1's rebuild needs the primary until it has ended

	c.dropShop(t)
	must(t, db2.StopServer(t.Context()))
	must(t, lab.WaitFor(t.Context(), time.Minute, "db3 to see that db2 is down", func(context.Context) (bool, string) {
		_, said := runResilver(t, db3, "restore", c.backup, "--cluster", "--plan")
		return strings.Contains(said, "db3 keeps its present datadir"), said
	}))
	c.restoreOn(t, db3)
	must(t, db2.StartServer(t.Context()))
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	if kept := keptDatadirs(t, db3); len(kept) != 2 || kept[0].Node != db3.Name || kept[1].Node != db1.Name {
		t.Errorf("kept: %+v", kept)
	}
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
}

// TestClusterRestoreWithArbiter restores twice in a row on two data nodes, so that each of them receives the backup once.
func TestClusterRestoreWithArbiter(t *testing.T) { onEngines(t, clusterRestoreWithArbiter) }

func clusterRestoreWithArbiter(t *testing.T, engine string) {
	c := upWithBackup(t, lab.Options{Engine: engine, Nodes: 2, Arbiter: true, Layout: lab.LayoutMount}, nil)
	for _, target := range []*lab.Node{c.Node(2), c.Node(1)} {
		c.dropShop(t)
		c.restoreOn(t, target)
		c.requireOrders(t, backedUpOrders, c.Nodes...)
	}
	must(t, c.Node(1).WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
	must(t, c.Node(1).KillAll())
	c.requireOrders(t, backedUpOrders, c.Node(2))
}

// TestClusterRestoreEncryptedOntoNewMachines restores an encrypted MySQL backup into another cluster, in which one replica
// has the keys of the node that made the backup.
func TestClusterRestoreEncryptedOntoNewMachines(t *testing.T) {
	t.Parallel()
	lost := upWithBackup(t, lab.Options{Engine: lab.MySQL, Encrypted: true}, nil)
	must(t, lost.Stop(t.Context()))

	c := upWithStore(t, lab.Options{Engine: lab.MySQL, Encrypted: true}, lost.store, nil)
	c.backup = lost.backup
	target := c.Node(3)
	must(t, target.StopServer(t.Context()))
	addKeys(t, target.KeyFile(), lost.Node(2).KeyFile())
	must(t, target.StartServer(t.Context()))
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))

	c.restoreOn(t, target)
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	must(t, target.ExecSQL(t.Context(), "ALTER INSTANCE ROTATE INNODB MASTER KEY"))
	requireExitCode(t, c.Node(1), 0, "switch", "db1")
	requireExitCode(t, target, 0, "rebuild", "--follow")
	c.requireOrders(t, backedUpOrders, c.Nodes...)
}

// addKeys makes a MySQL keyring what it would be if its server had been initialised with a copy of the keyring from.
func addKeys(t *testing.T, keyring, from string) {
	t.Helper()
	var merged struct {
		Version  string            `json:"version"`
		Elements []json.RawMessage `json:"elements"`
	}
	var all []json.RawMessage
	for _, path := range []string{from, keyring} {
		content, err := os.ReadFile(path)
		must(t, err)
		merged.Elements = nil
		must(t, json.Unmarshal(content, &merged))
		all = append(all, merged.Elements...)
	}
	merged.Elements = all
	content, err := json.Marshal(merged)
	must(t, err)
	must(t, os.WriteFile(keyring, content, 0o600))
}

// TestClusterRestoreStrictWithoutReplica checks the advice for a restored primary whose first replica does not come. The
// primary is then lost, so the operator goes back to the old data and restores again.
func TestClusterRestoreStrictWithoutReplica(t *testing.T) {
	t.Parallel()
	c := upWithBackup(t, lab.Options{Engine: lab.MariaDB}, map[string]string{"policy.semi_sync": string(state.SemiSyncStrict)})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db1.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
	c.dropShop(t)
	for _, n := range []*lab.Node{db1, db3} {
		requireExitCode(t, n, 0, "pause", "--node", n.Name, "--reason", "so that it keeps its data")
	}

	c.startRestore(t, db2)
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "status to explain the wait", func(context.Context) (bool, string) {
		_, said := runResilver(t, db3, "status")
		return strings.Contains(said, "`resilver config set policy.semi_sync=auto`"), said
	}))
	requireExitCode(t, db3, 0, "config", "set", "policy.semi_sync=auto")
	c.requireOrders(t, backedUpOrders, db2)

	must(t, db2.KillAll())
	must(t, db1.ExecSQL(t.Context(), "SET GLOBAL read_only = OFF"))
	must(t, lab.WaitFor(t.Context(), time.Minute, "the old primary to be accepted", func(context.Context) (bool, string) {
		code, said := runResilver(t, db1, "accept", db1.Name)
		return code == 0, said
	}))
	for _, n := range []*lab.Node{db1, db3} {
		requireExitCode(t, n, 0, "resume", "--node", n.Name)
	}
	c.requireOrders(t, "dropped", db1, db3)

	c.restoreOn(t, db3)
	must(t, db2.Start(t.Context()))
	c.requireOrders(t, backedUpOrders, c.Nodes...)
}
