//go:build proof

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// foreignFiles are in directories that are not schemas. Those in lost+found, .ssh and backups belong to root.
var foreignFiles = []string{"lost+found/#12", ".ssh/id", "backups/all.sql", ".snapshot/hourly/lab/t.frm", ".cache/a/b", "lab.old/notes"}

// addForeignDirs creates foreignFiles and a dangling link in a datadir, and a directory that no other node has.
func addForeignDirs(t *testing.T, n *lab.Node) {
	t.Helper()
	info, err := os.Stat(n.Datadir)
	must(t, err)
	script := `set -e; mkdir -p -m 700 lost+found .ssh backups; mkdir -p .snapshot/hourly/lab .cache/a lab.old "dumps_$2"
		echo x > "dumps_$2/all.sql"; chown -R "$1" .cache lab.old "dumps_$2"; ln -s /nonexistent dangling`
	owner := "--reference=" + n.Datadir
	if info.Sys().(*syscall.Stat_t).Uid == 0 {
		t.Fatal("mysqld runs as root, so it can read every directory")
	}
	runIn(t, n.Datadir, "sh", "-c", script, "sh", owner, n.Name)
	for _, file := range foreignFiles {
		must(t, os.WriteFile(filepath.Join(n.Datadir, file), []byte(n.Name), 0o600))
	}
}

func runIn(t *testing.T, dir string, argv ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Dir = dir
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", argv, err, said)
	}
}

func requireForeignDirs(t *testing.T, n *lab.Node) {
	t.Helper()
	for _, file := range foreignFiles {
		if text, err := os.ReadFile(filepath.Join(n.Datadir, file)); string(text) != n.Name {
			t.Errorf("%s: %s has %q: %v", n.Name, file, text, err)
		}
	}
	info, err := os.Stat(filepath.Join(n.Datadir, "backups"))
	if err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 || !exists(filepath.Join(n.Datadir, "dumps_"+n.Name, "all.sql")) {
		t.Errorf("%s: backups has changed its owner, or the dumps are gone: %v", n.Name, err)
	}
}

func TestMariaDBForeignDirsStopNothing(t *testing.T) { foreignDirsStopNothing(t, lab.MariaDB, "") }

func TestMariaDBForeignDirsInMountPointStopNothing(t *testing.T) {
	foreignDirsStopNothing(t, lab.MariaDB, lab.LayoutMount)
}

func TestMySQLForeignDirsStopNothing(t *testing.T) { foreignDirsStopNothing(t, lab.MySQL, "") }

// foreignDirsStopNothing gives every node directories that are not schemas, and then rebuilds one and takes a backup.
func foreignDirsStopNothing(t *testing.T, engine, layout string) {
	t.Parallel()
	c := upWithArchive(t, lab.Options{Engine: engine, Layout: layout}, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	for _, node := range c.Nodes {
		addForeignDirs(t, node)
	}
	c.awaitArchived(t)

	awaitCommand(t, n, 0, "", "rebuild", "--from", "db3", "--follow")
	awaitSettled(t, n)
	requireEqualData(t, c.Cluster)
	requireForeignDirs(t, n)

	awaitCommand(t, n, 0, "", "backup", "--from", "db3", "--follow")
	for _, node := range c.Nodes {
		requireForeignDirs(t, node)
	}
}

// TestMariaDBCopiedSchemaIsSkippedOrNamed copies schemas with cp. A copy of InnoDB tables is skipped. A copy with a
// readable table is not, and status and doctor say so.
func TestMariaDBCopiedSchemaIsSkippedOrNamed(t *testing.T) {
	t.Parallel()
	c := upWithArchive(t, lab.Options{Engine: lab.MariaDB}, nil)
	primary, n, donor := c.Node(1), c.Node(2), c.Node(3)
	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE `né-1`", "CREATE TABLE `né-1`.t (id INT PRIMARY KEY)",
		"CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)", "CREATE VIEW shop.v AS SELECT * FROM shop.t",
		"CREATE DATABASE wiki", "CREATE TABLE wiki.page (id INT PRIMARY KEY)", "CREATE TABLE wiki.search (id INT) ENGINE=Aria"))
	c.awaitReplicated(t)
	c.awaitArchived(t)
	runIn(t, primary.Datadir, "cp", "-a", "shop", "shop_of_primary")
	runIn(t, donor.Datadir, "sh", "-c", "cp -a shop shop_bak && cp -a shop shop.old && cp -a wiki wiki_bak")

	awaitCommand(t, donor, 0, `wiki_bak" has copied InnoDB files`, "doctor")
	awaitCommand(t, n, 0, `wiki_bak" has copied InnoDB files`, "status")

	runIn(t, donor.Datadir, "mv", "wiki_bak", "..")
	awaitCommand(t, n, 0, "", "rebuild", "--from", "db3", "--follow")
	awaitSettled(t, n)
	must(t, n.ExecSQL(t.Context(), "SELECT * FROM shop.v", "SELECT * FROM `né-1`.t", "SELECT * FROM wiki.search"))
	if exists(filepath.Join(n.Datadir, "shop_bak")) || !exists(filepath.Join(donor.Datadir, "shop_bak", "t.ibd")) {
		t.Error("shop_bak was cloned or removed")
	}
}
