//go:build proof

package e2e

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// TestExternalTablespaces heals a node whose tables have their own directories, at the same paths on every node, even
// if its sidecar is killed during the swap. The old files are quarantined with the datadir, foreign files stay, and
// replication can create and drop such tables afterwards. Rollback and wipe are tested too.
func TestExternalTablespaces(t *testing.T) { onEngines(t, externalTablespaces) }

func externalTablespaces(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, Layout: lab.LayoutScattered, SidecarConfig: map[string]string{"policy.cooldown": "1s"}})
	n, ext := c.Node(2), c.SharedTablesPath()
	createExternalTables(t, c, ext)
	requireEqualData(t, c)
	for _, donor := range []*lab.Node{c.Node(1), c.Node(3)} {
		restartSidecar(t, c, donor) // so that it lists its server's tablespaces again
	}
	// One that only this node has, and in its schema's directory a file of
	// somebody else's.
	execUnlogged(t, n, "CREATE TABLE lab.mine (id INT PRIMARY KEY) DATA DIRECTORY='"+ext+"'")
	foreign := fileContents{filepath.Join(n.TablesDir(), "lab", "farther.ibd"): "somebody else's", filepath.Join(n.TablesDir(), "notes.ibd"): "notes"}
	for path, text := range foreign {
		must(t, os.WriteFile(path, []byte(text), 0o600))
	}
	stopLoad := startLoad(t, c)
	for i, point := range []string{"", "swap.moved-in"} {
		before, old := identityOf(t, n), externalTableInodes(t, n, "")
		if point != "" {
			restartWithFailpoint(t, n, point+"=kill")
			awaitMembership(t, c)
		}
		injectFault(t, c, n, "row-missing")
		if point != "" {
			awaitSidecarExit(t, n)
			requireKeptDown(t, n)
			n.SetSidecarEnv()
			must(t, n.StartSidecar())
		}
		r := awaitHealed(t, n, i+1)
		awaitSettled(t, n)
		before.requirePreserved(t, n)
		requireQuarantined(t, n, before, r.ID)
		now, kept := externalTableInodes(t, n, ""), externalTableInodes(t, n, r.ID)
		for path, ino := range old {
			if kept[path] != ino {
				t.Errorf("%s: the old %s was not kept: %v", n.Name, path, kept)
			}
			if now[path] == ino {
				t.Errorf("%s: the old %s is still in its place", n.Name, path)
			}
		}
		for path := range externalTableInodes(t, c.Node(1), "") {
			if now[path] == 0 {
				t.Errorf("%s: %s is not in its place: %v", n.Name, path, now)
			} else {
				requireOwner(t, filepath.Join(n.TablesDir(), path), before.uid, before.gid)
			}
			if left := filepath.Join(n.TablesDir(), filepath.Dir(path), ".resilver", "new", filepath.Base(path)); exists(left) {
				t.Errorf("%s is left", left)
			}
		}
		if now["lab/mine.ibd"] != 0 {
			t.Errorf("%s: a table that the copy has not is there", n.Name)
		}
		foreign.requireUntouched(t)
		for _, table := range []string{"far", "parts"} {
			rows, err := n.QueryRows(t.Context(), "SHOW CREATE TABLE lab."+table)
			must(t, err)
			if !strings.Contains(rows[0]["Create Table"], ext) {
				t.Errorf("%s: %v", n.Name, rows)
			}
		}
	}
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE TABLE lab.mine (id INT PRIMARY KEY) DATA DIRECTORY='"+ext+"'", "INSERT INTO lab.mine VALUES (1)"))
	requireEqualData(t, c)
	now := externalTableInodes(t, n, "")
	rollBackAndForward(t, c, n, 3, func() { // it was broken then, and stays without the later table
		if then := externalTableInodes(t, n, ""); then["lab/far.ibd"] == 0 || then["lab/mine.ibd"] != 0 {
			t.Errorf("%s: rolled back to %v", n.Name, then)
		}
		if _, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM lab.far"); err != nil {
			t.Error(err)
		}
	})
	if again := externalTableInodes(t, n, ""); !maps.Equal(again, now) || now["lab/mine.ibd"] == 0 {
		t.Errorf("%s: forward again to %v, from %v", n.Name, again, now)
	}
	must(t, c.Node(1).ExecSQL(t.Context(), "DROP TABLE lab.far", "CREATE TABLE lab.far2 (id INT PRIMARY KEY) DATA DIRECTORY='"+ext+"'"))
	requireEqualData(t, c)
	if now := externalTableInodes(t, n, ""); now["lab/far.ibd"] != 0 || now["lab/far2.ibd"] == 0 {
		t.Errorf("%s: after replication %v", n.Name, now)
	}
	for _, donor := range []*lab.Node{c.Node(1), c.Node(3)} {
		restartSidecar(t, c, donor)
	}
	checkWipeWithSeveralRenames(t, c, n, 5)
	foreign.requireUntouched(t)
	stopLoad()
}

// createExternalTables creates tables with their own directories on every node.
func createExternalTables(t *testing.T, c *lab.Cluster, ext string) {
	t.Helper()
	statements := []string{
		"CREATE TABLE lab.far (id INT PRIMARY KEY, body VARCHAR(200)) DATA DIRECTORY='" + ext + "'",
		"INSERT INTO lab.far VALUES (1, REPEAT('a', 200)), (2, REPEAT('b', 200))",
		"CREATE TABLE lab.parts (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10) DATA DIRECTORY='" + ext +
			"', PARTITION p1 VALUES LESS THAN (20))",
		"INSERT INTO lab.parts VALUES (1), (11)",
	}
	if c.Engine() == lab.MySQL {
		statements = append(statements, "CREATE TABLESPACE general ADD DATAFILE '"+ext+"/general.ibd'",
			"CREATE TABLE lab.ingeneral (id INT PRIMARY KEY) TABLESPACE general", "INSERT INTO lab.ingeneral VALUES (7)")
	}
	must(t, c.Node(1).ExecSQL(t.Context(), statements...))
}

// externalTableInodes returns the inodes of a node's external tables, or of those that the rebuild quarantined. It
// ignores foreign files.
func externalTableInodes(t *testing.T, n *lab.Node, rebuild string) inodes {
	t.Helper()
	out := inodes{}
	for _, dir := range []string{"", "lab"} {
		at := filepath.Join(n.TablesDir(), dir)
		if rebuild != "" {
			at = filepath.Join(at, ".resilver", "old", rebuild)
		}
		found, err := filepath.Glob(filepath.Join(at, "*.ibd"))
		must(t, err)
		for _, path := range found {
			if name := filepath.Base(path); name != "farther.ibd" && name != "notes.ibd" {
				out[filepath.Join(dir, name)] = identityOfDir(t, path)
			}
		}
	}
	return out
}
