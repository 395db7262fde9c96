//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// These servers keep their binary and relay logs, system tablespace, redo and undo outside the datadir, in
// directories that they share with foreign files.

func TestMySQLLayout(t *testing.T) { healWithExternalFiles(t, lab.MySQL) }

func TestMariaDBLayout(t *testing.T) { healWithExternalFiles(t, lab.MariaDB) }

// healWithExternalFiles heals a node under load. It also heals when the sidecar is killed right after the old files
// were moved out, or the new ones moved in. If the new server does not start, the old one returns with all its files.
// Rollback and wipe are tested too. Foreign files must stay.
func healWithExternalFiles(t *testing.T, engine string) {
	t.Parallel()
	c := upWithSplitLayout(t, engine, map[string]string{"policy.cooldown": "1s", "rebuild.deadlines": "{start: 1m}"})
	n := c.Node(2)
	foreign := createForeignFiles(t, n)
	dropAll := createConflictingTablespaces(t, n, c.Node(3))
	stopLoad := startLoad(t, c)

	for i, point := range []string{"", "swap.moved-out", "swap.moved-in"} {
		before, old := identityOf(t, n), externalFiles(t, n)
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
		} else {
			requireConflictRefused(t, n, c.Node(3))
			dropAll()
		}
		r := awaitHealed(t, n, i+1)
		requireNoExternalLeftovers(t, n)
		before.requirePreserved(t, n)
		requireQuarantined(t, n, before, r.ID)
		old.requireQuarantined(t, n, r.ID)
		foreign.requireUntouched(t)
		requireBinaryLogInPlace(t, n)
	}
	checkRollbackAfterFailedRestart(t, c, n, foreign)
	checkRollbackWithExternalFiles(t, c, n, foreign)
	checkWipeWithSeveralRenames(t, c, n, 7)
	foreign.requireUntouched(t)
	requireNoExternalLeftovers(t, n)
	stopLoad()
}

// createConflictingTablespaces creates tables with a DATA DIRECTORY on a donor and on the node. On this machine, the
// donor's files occupy the paths that their clones need. It returns a function that drops the donor's tables.
func createConflictingTablespaces(t *testing.T, n, donor *lab.Node) (drop func()) {
	t.Helper()
	for _, on := range []*lab.Node{n, donor} {
		execUnlogged(t, on, "CREATE TABLE lab.far (id INT PRIMARY KEY) DATA DIRECTORY='"+on.TablesDir()+"'")
		if _, err := os.Stat(filepath.Join(on.TablesDir(), "lab", "far.ibd")); err != nil {
			t.Fatal(err)
		}
	}
	restartSidecarAndRescan(t, donor)
	return func() {
		execUnlogged(t, donor, "DROP TABLE lab.far")
		restartSidecarAndRescan(t, donor)
	}
}

// requireConflictRefused checks that nothing is rebuilt while another server's file occupies the path of a cloned
// tablespace.
func requireConflictRefused(t *testing.T, n, donor *lab.Node) {
	t.Helper()
	before := externalFiles(t, n)
	awaitGuardReason(t, n, "staging-place", "external tablespaces of "+donor.Name)
	for name, ino := range before {
		if strings.HasPrefix(name, "ib/") && externalFiles(t, n)[name] != ino {
			t.Errorf("%s: a refusal has touched %s", n.Name, name)
		}
	}
	for _, dir := range []string{n.LogDir(), filepath.Join(n.TablesDir(), "lab"), filepath.Join(donor.TablesDir(), "lab")} {
		if exists(filepath.Join(dir, ".resilver")) {
			t.Errorf("%s: a refusal has made an area in %s", n.Name, dir)
		}
	}
}

// restartSidecarAndRescan restarts a node's sidecar, which then reads the server's contents again.
func restartSidecarAndRescan(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StartSidecar())
}

// execUnlogged runs a statement on a replica without creating an errant transaction.
func execUnlogged(t *testing.T, n *lab.Node, statement string) {
	t.Helper()
	if n.Engine() == lab.MariaDB {
		must(t, n.ExecSQL(t.Context(), "SET sql_log_bin=0", statement))
		return
	}
	must(t, n.ExecSQL(t.Context(), "SET sql_log_bin=0", "SET GLOBAL super_read_only=0", statement, "SET GLOBAL super_read_only=1"))
}

// awaitGuardReason waits until a guard fails with a reason that contains text.
func awaitGuardReason(t *testing.T, n *lab.Node, guard, text string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to refuse by "+guard+" for "+text, func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, g := range plan.Guards {
			if g.ID == guard && g.Verdict == model.Fail && strings.Contains(g.Reason+g.Value, text) {
				t.Logf("%s refuses: %s: %s %s", n.Name, g.ID, g.Value, g.Reason)
				return !plan.WouldAct, "it would act"
			}
		}
		return false, "no such reason"
	}))
}

// checkRollbackAfterFailedRestart lets the new server run and create files, and then fail to restart.
func checkRollbackAfterFailedRestart(t *testing.T, c *lab.Cluster, n *lab.Node, foreign fileContents) {
	t.Helper()
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "swap.moved-in=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	old := lastQuarantinedFiles(t, n)
	must(t, os.Truncate(filepath.Join(n.InnoDBDir(), "ibdata1"), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, 4, 4*time.Minute)
	if r.Outcome != model.RolledBack {
		t.Fatalf("outcome %s, want rolled-back: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	before.requireUntouched(t, n)
	old.requireRestored(t, n)
	foreign.requireUntouched(t)
	rows, err := n.QueryRows(t.Context(), "SHOW BINARY LOGS")
	must(t, err)
	if len(rows) == 0 {
		t.Error("the old server has no binary log")
	}
	requireNoExternalLeftovers(t, n)
}

// checkRollbackWithExternalFiles rolls back to the data that the last successful rebuild quarantined, and forward
// again. The sidecar is killed while neither set of files is in place.
func checkRollbackWithExternalFiles(t *testing.T, c *lab.Cluster, n *lab.Node, foreign fileContents) {
	t.Helper()
	before, here := identityOf(t, n), externalFiles(t, n)
	killSidecarDuringRollback(t, c, n, "swap.moved-out", true)
	back := awaitRollback(t, n, 5)
	before.requirePreserved(t, n)
	requireQuarantined(t, n, before, back.ID)
	here.requireQuarantined(t, n, back.ID)
	foreign.requireUntouched(t)
	requireNoExternalLeftovers(t, n)
	there := externalFiles(t, n)

	killSidecarDuringRollback(t, c, n, "swap.moved-in", true)
	forward := awaitRollback(t, n, 6)
	before.requireUntouched(t, n)
	here.requireRestored(t, n)
	there.requireQuarantined(t, n, forward.ID)
	foreign.requireUntouched(t)
	requireNoExternalLeftovers(t, n)
	requireBinaryLogInPlace(t, n)
}

// upWithSplitLayout starts a cluster with LayoutSplit.
func upWithSplitLayout(t *testing.T, engine string, set map[string]string) *lab.Cluster {
	t.Helper()
	return upWith(t, lab.Options{Engine: engine, Layout: lab.LayoutSplit, SidecarConfig: set})
}

// fileContents maps paths to the text of their files.
type fileContents map[string]string

// createForeignFiles puts files with names similar to the server's, and a link to one of them, beside the server's
// files.
func createForeignFiles(t *testing.T, n *lab.Node) fileContents {
	t.Helper()
	all := fileContents{filepath.Join(n.InnoDBDir(), "undo_notes.txt"): ""}
	for _, name := range []string{"log/binlog.000001.gz", "log/binlog.old.000002", "log/binlog2.index", "log/relay", "ib/ib_logfile.bak", "ib/ibdata1.bak", "ib/ibdata2", "ib/xundo_001", "ib/#ib_16384.dblwr"} {
		path := filepath.Join(filepath.Dir(n.Datadir), name)
		must(t, os.WriteFile(path, []byte(name), 0o644))
		all[path] = ""
	}
	must(t, os.Symlink(filepath.Join(n.InnoDBDir(), "undo_notes.txt"), filepath.Join(n.LogDir(), "binlog.link")))
	for path := range all {
		b, err := os.ReadFile(path)
		must(t, err)
		all[path] = string(b)
	}
	return all
}

func (c fileContents) requireUntouched(t *testing.T) {
	t.Helper()
	for path, text := range c {
		if b, err := os.ReadFile(path); err != nil || string(b) != text {
			t.Errorf("%s is %q, it was %q: %v", path, b, text, err)
		}
	}
}

// inodes maps the server's files outside its datadir, by path below the node's directory, to their inodes.
type inodes map[string]uint64

var serverFilePattern = regexp.MustCompile(`^(log/(binlog|relay)(\.\d{6}|\.index|\.state)|ib/(#innodb_redo|ib_logfile0|undo_?00\d|ibdata1|ib_buffer_pool|#ib_16384_\d+\.dblwr|aria_log_control|aria_log\.\d{8}))$`)

func externalFiles(t *testing.T, n *lab.Node) inodes {
	t.Helper()
	return serverFilesBelow(t, n, "")
}

// lastQuarantinedFiles returns the external files that the last rebuild moved out.
func lastQuarantinedFiles(t *testing.T, n *lab.Node) inodes {
	t.Helper()
	shelves, err := filepath.Glob(filepath.Join(n.LogDir(), ".resilver", "old", "*"))
	must(t, err)
	return serverFilesBelow(t, n, filepath.Join(".resilver", "old", filepath.Base(shelves[len(shelves)-1])))
}

func serverFilesBelow(t *testing.T, n *lab.Node, below string) inodes {
	t.Helper()
	home, out := filepath.Dir(n.Datadir), inodes{}
	for _, dir := range []string{"log", "ib"} {
		entries, err := os.ReadDir(filepath.Join(home, dir, below))
		must(t, err)
		for _, e := range entries {
			if name := filepath.Join(dir, e.Name()); serverFilePattern.MatchString(name) {
				out[name] = identityOfDir(t, filepath.Join(home, dir, below, e.Name()))
			}
		}
	}
	if out["log/binlog.index"] == 0 || out["log/relay.index"] == 0 {
		t.Fatalf("no logs below %s: %v", below, out)
	}
	return out
}

// requireQuarantined checks that the files that the old server cannot have replaced were quarantined with its datadir,
// and are gone from their old place.
func (old inodes) requireQuarantined(t *testing.T, n *lab.Node, rebuild string) {
	t.Helper()
	now, kept := externalFiles(t, n), serverFilesBelow(t, n, filepath.Join(".resilver", "old", rebuild))
	for name, ino := range old {
		if now[name] == ino {
			t.Errorf("%s: the old %s lies beside the new data", n.Name, name)
		}
		if strings.HasPrefix(name, "ib/") && kept[name] != ino {
			t.Errorf("%s: the old %s was not kept: %v", n.Name, name, kept)
		}
	}
	t.Logf("%s: %d entries kept, %d new ones", n.Name, len(kept), len(now))
	home := filepath.Dir(n.Datadir)
	for _, dir := range []string{"log", "ib"} {
		id := identityOf(t, n)
		for name := range now {
			if strings.HasPrefix(name, dir+"/") {
				requireOwner(t, filepath.Join(home, name), id.uid, id.gid)
			}
		}
	}
}

// requireRestored checks that every file is in its original place.
func (old inodes) requireRestored(t *testing.T, n *lab.Node) {
	t.Helper()
	now := externalFiles(t, n)
	for name, ino := range old {
		// The old server purges its relay logs, and makes a .state file, as it likes.
		if strings.HasPrefix(name, "ib/") || name == "log/binlog.000001" {
			if now[name] != ino {
				t.Errorf("%s: %s is inode %d, it was %d", n.Name, name, now[name], ino)
			}
		}
	}
}

// awaitSettled waits for the end of the settle step. A rebuild's outcome is visible before that.
func awaitSettled(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to settle its rebuild", func(context.Context) (bool, string) {
		return !exists(filepath.Join(n.StateDir(), "journal.json")), "its journal is there"
	}))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// requireNoExternalLeftovers checks that no part of a clone is left outside the datadir.
func requireNoExternalLeftovers(t *testing.T, n *lab.Node) {
	t.Helper()
	awaitSettled(t, n)
	for _, dir := range []string{n.LogDir(), n.InnoDBDir()} {
		entries, err := os.ReadDir(filepath.Join(dir, ".resilver", "new"))
		must(t, err)
		if len(entries) > 0 {
			t.Errorf("%s: %d entries are left in %s/.resilver/new", n.Name, len(entries), dir)
		}
	}
}

// requireBinaryLogInPlace checks that the rebuilt server writes its binary log to the old location, and on MariaDB that
// the log has the clone's GTID state.
func requireBinaryLogInPlace(t *testing.T, n *lab.Node) {
	t.Helper()
	rows, err := n.QueryRows(t.Context(), "SHOW BINARY LOGS")
	must(t, err)
	if len(rows) == 0 || externalFiles(t, n)["log/"+rows[0]["Log_name"]] == 0 {
		t.Errorf("%s: binary logs %v", n.Name, rows)
	}
	if n.Engine() == lab.MariaDB {
		state, err := n.QueryValue(t.Context(), "SELECT @@gtid_binlog_state")
		must(t, err)
		if !strings.Contains(state, "0-1-") {
			t.Errorf("%s: gtid_binlog_state is %q", n.Name, state)
		}
	}
}
