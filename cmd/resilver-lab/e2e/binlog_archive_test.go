//go:build proof

package e2e

import (
	"context"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// upWithArchive starts a cluster with a user's settings that archives its binary logs every two seconds.
func upWithArchive(t *testing.T, o lab.Options, set map[string]string) *restoreLab {
	t.Helper()
	keys := archiveConfig(t.TempDir(), 2*time.Second)
	maps.Copy(keys, set)
	o.DataMB = 1
	return upWithStore(t, o, keys["backup.store"], keys)
}

// createNotes creates the table shop.notes, once the cluster can be restored.
func (c *restoreLab) createNotes(t *testing.T) {
	t.Helper()
	c.awaitArchived(t)
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE DATABASE shop", "CREATE TABLE shop.notes (id INT PRIMARY KEY, note TEXT)"))
}

const noteIDs = "SELECT COALESCE(GROUP_CONCAT(id ORDER BY id), '') FROM shop.notes"

func (c *restoreLab) awaitArchived(t *testing.T) *admin.ArchiveStatus {
	t.Helper()
	return new(archiveWatcher).awaitRestorable(t, c.writablePrimary(t))
}

// unmountStore makes the store disappear, and returns the function that brings it back.
func (c *restoreLab) unmountStore(t *testing.T) (mount func()) {
	t.Helper()
	must(t, os.Rename(c.store, c.store+".away"))
	awaitArchive(t, c.writablePrimary(t), "the missing store to be reported", hasNotice("resilver doctor"))
	return func() { must(t, os.Rename(c.store+".away", c.store)) }
}

func hasNotice(text string) func(*admin.ArchiveStatus) bool {
	return func(s *admin.ArchiveStatus) bool {
		return slices.ContainsFunc(s.Notices, func(n admin.BackupNotice) bool { return strings.Contains(n.Text, text) })
	}
}

func requireFirstTimeline(t *testing.T, s *admin.ArchiveStatus) {
	t.Helper()
	if s.Timeline != 1 || s.Gap != nil {
		t.Fatalf("timeline %d, gap %+v", s.Timeline, s.Gap)
	}
}

// requireRestoreRefused checks that a restore into a directory fails with this text, and leaves no datadir.
func (c *restoreLab) requireRestoreRefused(t *testing.T, want string, flags ...string) {
	t.Helper()
	n, dir := c.writablePrimary(t), filepath.Join(c.Dir, "refused")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	server, _, _ := c.MysqldBinaryAndOwner()
	_, said, code, err := n.RunResilverOutput(ctx, append([]string{"restore", "--config", n.Config, "--to", dir, "--mysqld", server}, flags...)...)
	t.Log(said)
	if err != nil || code == 0 || !strings.Contains(said, want) || exists(filepath.Join(dir, "mysql")) {
		t.Errorf("restore %v: exit code %d, %v; want a failure with %q", flags, code, err, want)
	}
}

// TestArchiveSpansRoleChanges keeps one timeline through a switchover, a failover, and the promotion of a node whose
// rebuild has erased transactions that were not archived yet.
func TestArchiveSpansRoleChanges(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithArchive(t, lab.Options{Engine: engine}, nil)
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		clients, err := c.StartTransferClients(t.Context(), 8)
		must(t, err)
		defer clients.Stop()
		w := watchArchive(t, c.Cluster, c.store)

		must(t, db1.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
		requireExitCode(t, db2, 0, "switch", "db2")
		must(t, db2.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
		must(t, db2.KillAll())
		primary := c.writablePrimary(t)
		must(t, db2.Start(t.Context()))
		must(t, c.WaitAllHealthy(t.Context(), 4*time.Minute))
		requireFirstTimeline(t, w.awaitRestorable(t, primary))

		next := db3
		if primary == db3 {
			next = db1
		}
		mount := c.unmountStore(t)
		must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE not_archived_before_the_rebuild"))
		c.awaitReplicated(t)
		requireExitCode(t, next, 0, "rebuild", "--follow")
		must(t, primary.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
		requireExitCode(t, next, 0, "switch", next.Name)
		mount()
		requireFirstTimeline(t, w.awaitRestorable(t, next))

		time.Sleep(5 * time.Second) // for snapshots on the last primary
		w.awaitRestorable(t, next)
		t.Logf("clients: %+v", clients.Totals())
		random := rand.New(rand.NewPCG(seedOfRun(), 0))
		w.restoreRandom(t, db1, random, true)
		w.restoreRandom(t, db1, random, false)
		requireOutput(t, db1, "binary logs: restorable from", "status")
	})
}

// TestArchiveOmitsUnacknowledgedCommit lets a commit wait on a primary that has lost its replicas, and then fails over.
func TestArchiveOmitsUnacknowledgedCommit(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithArchive(t, lab.Options{Engine: engine, NetworkNamespaces: true},
			map[string]string{"policy.semi_sync": string(state.SemiSyncStrict), "backup.archive_interval": "1s"})
		db1 := c.Node(1)
		c.createNotes(t)
		must(t, db1.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
		must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (1, 'acknowledged')"))
		c.awaitReplicated(t)

		// The primary is fenced five seconds later, and the archiver runs several times meanwhile.
		must(t, c.Partition(t.Context(), db1, c.Node(2)))
		must(t, c.Partition(t.Context(), db1, c.Node(3)))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if db1.ExecSQL(ctx, "INSERT INTO shop.notes VALUES (2, 'never acknowledged')") == nil {
			t.Fatal("the commit did not wait")
		}
		must(t, db1.KillAll())

		primary := c.writablePrimary(t)
		must(t, primary.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (3, 'after the failover')"))
		requireFirstTimeline(t, c.awaitArchived(t))
		if ids := queryRestored(t, c.Cluster, primary, noteIDs, "--time", "latest"); ids != "1,3" {
			t.Errorf("the restore has the rows %s", ids)
		}
	})
}

// TestArchiveReportsGaps removes and damages segments, and then purges the logs of all nodes while the store is away.
func TestArchiveReportsGaps(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithArchive(t, lab.Options{Engine: engine}, nil)
		db1 := c.Node(1)
		c.createNotes(t)
		must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (1, 'before the gap')"))
		time.Sleep(2 * time.Second) // a target is a whole second, and must follow the commit's
		beforeGap := time.Now().Format(time.RFC3339)
		c.awaitArchived(t)

		segment := largestSegment(t, c.store)
		number := "segment " + strings.TrimLeft(filepath.Base(segment)[:9], "0") + " in "
		intact, err := os.ReadFile(segment)
		must(t, err)
		damaged := slices.Clone(intact)
		damaged[len(damaged)/2] ^= 1
		must(t, os.WriteFile(segment, damaged, 0o600))
		c.requireRestoreRefused(t, number, "--time", beforeGap)
		must(t, os.WriteFile(segment, intact, 0o600))

		mount := c.unmountStore(t)
		must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (2, 'in the gap')"))
		c.awaitReplicated(t)
		inGap := time.Now().Add(time.Second).Format(time.RFC3339)
		for _, n := range c.Nodes {
			must(t, n.ExecSQL(t.Context(), "FLUSH LOCAL BINARY LOGS"))
			must(t, n.PurgeLogs(t.Context(), time.Minute))
		}
		mount()

		awaitArchive(t, db1, "a second timeline", func(s *admin.ArchiveStatus) bool { return s.Timeline == 2 })
		requireOutput(t, c.Node(3), "binary logs: GAP", "status")
		c.awaitArchived(t)
		must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (3, 'after the gap')"))
		second := c.awaitArchived(t)

		c.requireRestoreRefused(t, "cannot reach", "--time", inGap)
		for target, want := range map[string]string{beforeGap: "1", "latest": "1,2,3"} {
			if ids := queryRestored(t, c.Cluster, db1, noteIDs, "--time", target); ids != want {
				t.Errorf("at %s the restore has the rows %s, want %s", target, ids, want)
			}
		}

		// A deleted segment is noticed without a restore, and a new backup makes the timeline restorable again.
		must(t, os.Remove(largestSegment(t, c.store+"/*-0002")))
		c.requireRestoreRefused(t, "is missing", "--time", second.Until.Format(time.RFC3339))
		awaitArchive(t, db1, "the missing segment to be reported", hasNotice("is missing"))
		awaitArchive(t, db1, "a later window", func(s *admin.ArchiveStatus) bool { return s.From.After(second.Until.Time) })
	})
}

// TestArchiveReportsUnloggedWrite ends a binary log with a LOST_EVENTS incident, on a primary that is otherwise idle.
func TestArchiveReportsUnloggedWrite(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithArchive(t, lab.Options{Engine: engine}, nil)
		db1 := c.Node(1)
		c.createNotes(t)
		must(t, db1.ExecSQL(t.Context(), "CREATE TABLE shop.unlogged (id INT PRIMARY KEY, note TEXT) ENGINE=MyISAM",
			"SET GLOBAL max_binlog_stmt_cache_size = 4096"))
		requireFirstTimeline(t, c.awaitArchived(t))

		// MyISAM cannot roll back the rows that do not fit into the cache.
		if db1.ExecSQL(t.Context(), "INSERT INTO shop.unlogged VALUES (1, REPEAT('x', 60000)), (2, REPEAT('x', 60000))") == nil {
			t.Fatal("the statement was logged")
		}
		must(t, db1.ExecSQL(t.Context(), "SET GLOBAL max_binlog_stmt_cache_size = DEFAULT", "FLUSH BINARY LOGS"))
		inGap := time.Now().Add(time.Second).Format(time.RFC3339)

		if engine == lab.MySQL { // its clones have only InnoDB tables
			must(t, db1.ExecSQL(t.Context(), "ALTER TABLE shop.unlogged ENGINE=InnoDB"))
		}
		for _, replica := range c.Nodes[1:] {
			requireExitCode(t, replica, 0, "rebuild", "--follow", "--override", "not-systemic")
		}
		awaitArchive(t, db1, "the gap to be reported", hasNotice("LOST_EVENTS"))
		c.awaitArchived(t)

		c.requireRestoreRefused(t, "cannot reach", "--time", inGap)
		const count = "SELECT COUNT(*) FROM shop.unlogged"
		want, err := db1.QueryValue(t.Context(), count)
		must(t, err)
		if got := queryRestored(t, c.Cluster, db1, count, "--time", "latest"); got != want || want == "0" {
			t.Errorf("the restore has %s of the %s unlogged rows", got, want)
		}
	})
}

// largestSegment returns the largest object with transactions in or below the directories that match pattern.
func largestSegment(t *testing.T, pattern string) string {
	t.Helper()
	direct, err := filepath.Glob(pattern + "/*.binlog.zst")
	must(t, err)
	nested, err := filepath.Glob(pattern + "/*/*.binlog.zst")
	must(t, err)
	return slices.MaxFunc(append(direct, nested...), func(a, b string) int { return len(readFileOrError(a)) - len(readFileOrError(b)) })
}

// TestArchiveOfEncryptedCluster archives encrypted and compressed logs, with XA, into S3. It needs age for that.
func TestArchiveOfEncryptedCluster(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		objects := t.TempDir()
		s3 := storetest.Start(t, storetest.Options{Dir: objects}).Config(s3Prefix)
		compress := "binlog_transaction_compression=ON"
		if engine == lab.MariaDB {
			compress = "log_bin_compress=ON\nlog_bin_compress_min_len=10"
		}
		c := upWithArchive(t, lab.Options{Engine: engine, Encrypted: true, MysqldOptions: []string{compress}}, map[string]string{
			"backup.store":                     s3.Store,
			"backup.s3.endpoint":               s3.S3.Endpoint,
			"backup.s3.access_key_id":          s3.S3.AccessKeyID,
			"backup.s3.secret_access_key_file": s3.S3.SecretAccessKeyFile,
		})
		db1 := c.Node(1)
		awaitArchive(t, db1, "the refusal to archive", hasNotice("backup.age.recipients"))
		if stored, _ := filepath.Glob(objects + "/*/" + s3Prefix + "/binlogs-*"); len(stored) > 0 {
			t.Fatalf("stored without age: %v", stored)
		}

		identity, err := age.GenerateHybridIdentity()
		must(t, err)
		identityFile := filepath.Join(t.TempDir(), "backup.key")
		must(t, os.WriteFile(identityFile, []byte(identity.String()+"\n"), 0o600))
		for _, n := range c.Nodes {
			must(t, n.SetConfig(map[string]string{"backup.age.recipients": "[" + identity.Recipient().String() + "]"}))
			must(t, n.Signal(lab.Sidecar, syscall.SIGHUP))
		}

		c.createNotes(t)
		must(t, db1.ExecSQL(t.Context(),
			"INSERT INTO shop.notes VALUES (1, REPEAT('secret', 1000))",
			"XA START 'a'", "INSERT INTO shop.notes VALUES (2, 'xa')", "XA END 'a'", "XA PREPARE 'a'", "XA COMMIT 'a'",
			"XA START 'b'", "INSERT INTO shop.notes VALUES (3, 'xa')", "XA END 'b'", "XA PREPARE 'b'", "XA ROLLBACK 'b'"))
		must(t, c.RotateKeys(t.Context()))
		must(t, db1.ExecSQL(t.Context(), "FLUSH BINARY LOGS", "INSERT INTO shop.notes VALUES (4, 'rotated')"))
		requireFirstTimeline(t, c.awaitArchived(t))

		status, err := db1.Status(t.Context())
		must(t, err)
		owner, err := c.NodeNamed(status.Backups.Newest.Node)
		must(t, err)
		c.requireRestoreRefused(t, "--identity", "--time", "latest")
		if ids := queryRestored(t, c.Cluster, owner, noteIDs, "--time", "latest", "--identity", identityFile); ids != "1,2,4" {
			t.Errorf("the restore has the rows %s", ids)
		}
	})
}

// TestArchiveOfStatements restores statement-based logs by time. Their own timestamps are misleading.
func TestArchiveOfStatements(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithArchive(t, lab.Options{Engine: engine}, nil)
		db1 := c.Node(1)
		c.createNotes(t)
		must(t, db1.ExecSQL(t.Context(), "SET SESSION binlog_format = STATEMENT",
			"SET timestamp = 2000000000", "INSERT INTO shop.notes VALUES (1, 'from the future')", "SET timestamp = DEFAULT",
			"CREATE TEMPORARY TABLE shop.staging (id INT)", "INSERT INTO shop.staging VALUES (2)",
			"INSERT INTO shop.notes SELECT id, 'staged' FROM shop.staging"))

		// The mistake begins before the target, and commits after it.
		target := time.Now().Add(3 * time.Second).Format(time.RFC3339)
		must(t, db1.ExecSQL(t.Context(), "DELETE FROM shop.notes WHERE id = 1 AND SLEEP(5) = 0"))
		c.awaitArchived(t)

		requireOutput(t, db1, "temporary tables", "status")
		for target, want := range map[string]string{target: "1,2", "latest": "2"} {
			if ids := queryRestored(t, c.Cluster, db1, noteIDs, "--time", target); ids != want {
				t.Errorf("at %s the restore has the rows %s, want %s", target, ids, want)
			}
		}
	})
}

// TestArchiveReplaysWithClusterSettings restores DDL that depends on the option files, which `restore --to` does not read.
func TestArchiveReplaysWithClusterSettings(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		options := []string{"innodb_default_row_format=compact", "character_set_server=latin2\ncollation_server=latin2_bin", "partial_revokes=ON"}
		accounts := []string{"CREATE USER app", "GRANT SELECT ON *.* TO app", "REVOKE SELECT ON mysql.* FROM app"}
		if engine == lab.MariaDB {
			options = append(options[:2], "old_mode=''", "plugin_load_add=auth_ed25519")
			accounts = []string{"CREATE USER app IDENTIFIED VIA ed25519 USING PASSWORD('secret')"}
		}
		c := upWithArchive(t, lab.Options{Engine: engine, MysqldOptions: options}, nil)
		db1 := c.Node(1)
		c.createNotes(t)
		must(t, db1.ExecSQL(t.Context(), append(accounts, "CREATE TABLE shop.aliased (v TEXT) CHARSET utf8")...))
		c.awaitArchived(t)

		const definitions = "SELECT GROUP_CONCAT(CONCAT_WS(' ', TABLE_NAME, ROW_FORMAT, TABLE_COLLATION) ORDER BY TABLE_NAME) " +
			"FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'"
		want, err := db1.QueryValue(t.Context(), definitions)
		must(t, err)
		if got := queryRestored(t, c.Cluster, db1, definitions, "--time", "latest"); got != want {
			t.Errorf("the restore has the tables %s, want %s", got, want)
		}
	})
}
