//go:build proof

package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

func TestMariaDBSchemaCopyIsKept(t *testing.T) { schemaCopyIsKept(t, lab.MariaDB, "") }

func TestMariaDBSchemaCopyInMountPointIsKept(t *testing.T) {
	schemaCopyIsKept(t, lab.MariaDB, lab.LayoutMount)
}

func TestMySQLSchemaCopyIsKept(t *testing.T) { schemaCopyIsKept(t, lab.MySQL, "") }

func TestMySQLSchemaCopyInMountPointIsKept(t *testing.T) {
	schemaCopyIsKept(t, lab.MySQL, lab.LayoutMount)
}

// schemaCopyIsKept copies a schema with cp before each operation that replaces a node's datadir. All copies must
// survive all later operations, and reach no other node.
func schemaCopyIsKept(t *testing.T, engine, layout string) {
	t.Parallel()
	c := upWithBackup(t, lab.Options{Engine: engine, Layout: layout, DataMB: 1}, map[string]string{"policy.cooldown": "1s"})
	n, donor := c.Node(2), c.Node(3)
	copies := schemaCopies{node: n, want: map[string]string{}}
	rebuild := []string{"rebuild", "--override", "cooldown", "--override", "budget-node", "--override", "budget-cluster"}

	// The clone must have other tablespace ids than the copy.
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE VIEW shop.v AS SELECT * FROM shop.orders"))
	c.awaitReplicated(t)
	must(t, donor.ExecUnlogged(t.Context(), "ALTER TABLE shop.orders FORCE"))
	must(t, n.ExecUnlogged(t.Context(), "CREATE DATABASE `Né-1`", "CREATE TABLE `Né-1`.t (id INT) ENGINE=MyISAM",
		"CREATE DATABASE mine", "CREATE TABLE mine.t (id INT PRIMARY KEY)"))

	t.Log("a rebuild whose sidecar is killed in the swap")
	copies.add(t, "shop_bak")
	copies.add(t, "saved/monday/shop")
	if engine == lab.MySQL {
		awaitCommand(t, n, 0, "mv -T "+filepath.Join(n.Datadir, "shop_bak"), "doctor")
	}
	restartWithFailpoint(t, n, "swap.exchanged=kill")
	awaitMembership(t, c.Cluster)
	awaitCommand(t, n, 0, "", append(rebuild, "--from", "db3")...)
	awaitSidecarExit(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	record := awaitOutcome(t, n, 2, model.Healed)
	copies.require(t, record)
	for _, pattern := range []string{"*mine*", "*N@*"} {
		if local, _ := filepath.Glob(filepath.Join(n.Datadir, pattern)); len(local) > 0 {
			t.Errorf("a local schema was carried into the new datadir: %v", local)
		}
	}
	objects, err := os.ReadFile(filepath.Join(record.Archive.Path, "objects.sql"))
	if !strings.Contains(string(objects), "mine") || strings.Contains(string(objects), "shop_bak") {
		t.Errorf("the local objects are %s: %v", objects, err)
	}

	t.Log("a rollback")
	copies.add(t, "shop.old")
	copies.require(t, requireOperation(t, c.Cluster, n, model.RolledBack, "rollback"))
	must(t, n.ExecUnlogged(t.Context(), "SELECT * FROM mine.t", "SELECT * FROM `Né-1`.t", "DROP DATABASE mine", "DROP DATABASE `Né-1`"))
	requireExitCode(t, n, 0, "ack")

	t.Log("--wipe-first")
	copies.add(t, "shop_before_wipe")
	if engine == lab.MySQL {
		copies.add(t, "Shop") // the dictionary has this name only in lower case
	}
	copies.require(t, requireOperation(t, c.Cluster, n, model.Healed, append(rebuild, "--from", "db3", "--wipe-first")...))

	t.Log("the node as a donor")
	requireOperation(t, c.Cluster, donor, model.Healed, append(rebuild, "--from", "db2")...)
	if cloned, _ := filepath.Glob(filepath.Join(donor.Datadir, "*[Ss]hop*")); len(cloned) != 1 {
		t.Errorf("%s has %v", donor.Name, cloned)
	}

	t.Log("a restore")
	copies.add(t, "shop_before_restore")
	ended := recordCount(t, c.Cluster, n)
	c.restoreOn(t, n)
	record = awaitRebuildEnd(t, n, ended+1, time.Minute)
	awaitSettled(t, n)
	copies.require(t, record)
}

// schemaCopies tracks the copies of the schema shop in a node's datadir.
type schemaCopies struct {
	node  *lab.Node
	want  map[string]string // ownersAndChecksums by path within the datadir
	added []string          // the names since the last call of require
}

func (s *schemaCopies) add(t *testing.T, name string) {
	t.Helper()
	runIn(t, s.node.Datadir, "sh", "-c", `mkdir -p "$(dirname "$1")" && cp -a shop "$1"`, "sh", name)
	s.want[name] = ownersAndChecksums(t, filepath.Join(s.node.Datadir, name))
	s.added = append(s.added, name)
	time.Sleep(2500 * time.Millisecond) // a directory that has just changed may belong to running DDL
}

// require checks that every copy is unchanged after the operation that record describes. On MySQL, that operation must
// have hidden the new copies and said so.
func (s *schemaCopies) require(t *testing.T, record model.Record) {
	t.Helper()
	if s.node.Engine() == lab.MySQL {
		_, history := runResilver(t, s.node, "history", record.ID)
		for _, name := range s.added {
			hidden := filepath.Join(filepath.Dir(name), "."+filepath.Base(name)+".before-"+record.ID)
			s.want[hidden] = s.want[name]
			delete(s.want, name)
			if !strings.Contains(history, hidden) {
				t.Errorf("the history does not name %s: %s", hidden, history)
			}
		}
	}
	s.added = nil

	for name, want := range s.want {
		if got := ownersAndChecksums(t, filepath.Join(s.node.Datadir, name)); got != want {
			t.Fatalf("%s is\n%swant\n%s", name, got, want)
		}
	}
	must(t, s.node.ExecSQL(t.Context(), "SELECT * FROM shop.orders"))
}

// ownersAndChecksums lists the owner, mode and checksum of every path in a directory.
func ownersAndChecksums(t *testing.T, root string) string {
	t.Helper()
	var text strings.Builder
	must(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		data, _ := os.ReadFile(path) // a directory has none
		fmt.Fprintf(&text, "%s %d %s %x\n", path[len(root):], info.Sys().(*syscall.Stat_t).Uid, info.Mode(), sha256.Sum256(data))
		return nil
	}))
	return text.String()
}
