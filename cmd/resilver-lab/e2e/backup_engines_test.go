//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/clone/method/xtrabackuptest"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

const convertSearchIndex = "ALTER TABLE `wiki`.`searchindex` ENGINE=InnoDB;"

// createOtherEngines creates tables that are not InnoDB, and waits until the replicas have them.
func (c *restoreLab) createOtherEngines(t *testing.T) {
	t.Helper()
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE DATABASE wiki",
		"CREATE TABLE wiki.searchindex (id INT PRIMARY KEY) ENGINE=MyISAM", "INSERT INTO wiki.searchindex VALUES (1), (2), (3)",
		"CREATE TABLE wiki.export (id INT NOT NULL) ENGINE=CSV", "INSERT INTO wiki.export VALUES (1)",
		"CREATE TABLE wiki.sessions (id INT PRIMARY KEY) ENGINE=MEMORY", "INSERT INTO wiki.sessions VALUES (1)"))
	c.awaitReplicated(t)
}

// requireSays runs a command, and checks whether it succeeds and that its output contains each of the texts.
func requireSays(t *testing.T, n *lab.Node, succeeds bool, args []string, texts ...string) string {
	t.Helper()
	code, said := runResilver(t, n, args...)
	t.Logf("resilver %s on %s:\n%s", strings.Join(args, " "), n.Name, said)
	if (code == 0) != succeeds {
		t.Fatalf("exit code %d", code)
	}
	for _, text := range texts {
		if !strings.Contains(said, text) {
			t.Errorf("the output lacks %q", text)
		}
	}
	return said
}

// requireRestoredRows restores into a directory, and checks the row counts of searchindex and sessions.
func (c *restoreLab) requireRestoredRows(t *testing.T, want string, args ...string) (output string) {
	t.Helper()
	dir := filepath.Join(c.Dir, "restored")
	output, stop := serveRestored(t, c.Cluster, c.Node(3), append(args, "--to", dir)...)
	const query = "SELECT CONCAT((SELECT COUNT(*) FROM wiki.searchindex), \"/\", (SELECT COUNT(*) FROM wiki.sessions))"
	said := runPrinted(t, c.Cluster, t.TempDir(), output, "Browse the data:", "client.cnf", "client.cnf -N -e '"+query+"'")
	stop()
	must(t, os.RemoveAll(dir))
	if !strings.Contains(said, want) {
		t.Errorf("restore %v has %q rows, want %s", args, said, want)
	}
	return output
}

// TestBackupWithOtherEnginesIsIncomplete creates tables that CLONE leaves empty, after a backup has passed its safety checks.
func TestBackupWithOtherEnginesIsIncomplete(t *testing.T) {
	c := upWithArchive(t, lab.Options{Engine: lab.MySQL, DataMB: 1}, nil)
	primary, n := c.Node(1), c.Node(2)
	c.awaitArchived(t)

	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitMembership(t, c.Cluster)
	awaitCommand(t, n, 0, "", "backup")
	awaitGateReached(t, gate)
	c.createOtherEngines(t)
	must(t, os.WriteFile(gate, nil, 0o644))

	var r model.StoredBackup
	awaitBackupStatus(t, c.Cluster, "an incomplete backup", func(s *admin.BackupStatus) bool {
		if s.IsIncomplete() {
			r = *s.Newest
		}
		return s.IsIncomplete()
	})
	requireOutput(t, primary, convertSearchIndex, "status")
	requireOutput(t, n, "incomplete", "backup", "list", "--config", n.Config)
	if manifest := readFileOrError(r.Location + "/manifest.json"); !strings.Contains(manifest, convertSearchIndex) {
		t.Errorf("the manifest: %s", manifest)
	}

	// The incomplete backup lacks the row that this changes.
	must(t, primary.ExecSQL(t.Context(), "UPDATE wiki.searchindex SET id = 4 WHERE id = 3"))
	c.awaitArchived(t)
	if output := c.requireRestoredRows(t, "3/0", "--time", "latest"); strings.Contains(output, "INCOMPLETE") {
		t.Error("the restore from the complete backup is called incomplete")
	}
	output := c.requireRestoredRows(t, "0/0", r.ID, "--time", "latest")
	if !strings.Contains(output, convertSearchIndex) || !strings.Contains(output, "wiki.export (CSV)") {
		t.Error("the restore does not name the tables whose rows are missing")
	}

	requireSays(t, n, false, []string{"drill"}, "engines")
	requireSays(t, n, true, []string{"backup", "--follow"}, convertSearchIndex)
	requireSays(t, n, false, []string{"restore", r.ID, "--cluster", "--yes"}, convertSearchIndex, "--override engines")
	requireSays(t, n, true, []string{"restore", r.ID, "--cluster", "--plan", "--override", "engines"}, convertSearchIndex)
}

// TestBackupWithOtherEnginesIsComplete relies on mariadb-backup, which copies all but MEMORY tables under its lock.
func TestBackupWithOtherEnginesIsComplete(t *testing.T) {
	c := upWithStore(t, lab.Options{Engine: lab.MariaDB, DataMB: 1}, t.TempDir(), nil)
	n := c.Node(2)
	c.createOtherEngines(t)

	if said := requireSays(t, n, true, []string{"backup", "--follow"}); strings.Contains(said, "INCOMPLETE") {
		t.Error("the backup is called incomplete")
	}
	id := awaitRebuildEnd(t, n, 1, time.Minute).ID
	if output := c.requireRestoredRows(t, "3/0", id); !strings.Contains(output, "wiki.sessions (MEMORY)") {
		t.Error("the restore does not name the MEMORY table")
	}

	// The restore leaves the rebuilds to the operator, as its plan says.
	requireSays(t, n, false, []string{"restore", id, "--cluster", "--yes"},
		"wiki.sessions (MEMORY)", "resilver rebuild --override engines", "has the backup's data")
	for _, other := range []*lab.Node{c.Node(1), c.Node(3)} {
		awaitCommand(t, other, 0, "", "rebuild", "--override", "engines", "--follow")
	}
}

// TestXtrabackupWithoutItsLockIsIncomplete checks only how the backup is marked: the stand-in copies no MyISAM rows.
func TestXtrabackupWithoutItsLockIsIncomplete(t *testing.T) {
	c := upWithStore(t, lab.Options{Engine: lab.MySQL, DataMB: 1}, t.TempDir(), map[string]string{"rebuild.methods": "[xtrabackup]"})
	primary, n := c.Node(1), c.Node(2)
	dir := installFakeXtrabackup(t, c.Cluster)
	for _, replica := range []*lab.Node{n, c.Node(3)} {
		must(t, replica.StopSidecar(t.Context()))
		replica.SetSidecarEnv("PATH=" + dir + ":" + os.Getenv("PATH"))
		must(t, replica.StartSidecar())
	}
	awaitMembership(t, c.Cluster)
	account := ownerName(t, n.Datadir)
	must(t, primary.ExecSQL(t.Context(), xtrabackuptest.AccountStatements(t, account)...))
	c.createOtherEngines(t)

	awaitCommand(t, n, 0, "", "backup", "--follow")
	if r := awaitRebuildEnd(t, n, 1, time.Minute); r.Error != "" {
		t.Errorf("with the manual's privileges: %s", r.Error)
	}

	must(t, primary.ExecSQL(t.Context(), "REVOKE REFERENCES ON *.* FROM '"+account+"'@'localhost'"))
	c.awaitReplicated(t)
	awaitCommand(t, n, 0, convertSearchIndex, "backup", "--follow")
}
