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
	"resilver/watchdog/model"
)

// TestInvariant9ErrantIsArchived checks that policy.errant lets a broken replica with errant transactions heal, and
// that replaying the archive restores their rows. A transaction that is written during the clone is found in the stop
// step. The rebuilt server never reuses the archived GTIDs.
func TestInvariant9ErrantIsArchived(t *testing.T) { onEngines(t, errantIsArchived) }

func errantIsArchived(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.errant": "archive"})
	n, ctx := c.Node(2), t.Context()
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "pause", "--reason", "to be broken twice")
	injectFault(t, c, n, "row-missing")
	rotate := []string{"FLUSH BINARY LOGS"}
	if engine == lab.MariaDB { // in which the primary never numbers as far by itself
		rotate = append(rotate, "SET gtid_domain_id=99")
	}
	must(t, n.ExecSQL(ctx, onReplica(n, slices.Concat([]string{"CREATE TABLE lab.only_here (id INT PRIMARY KEY, note VARCHAR(40))",
		"INSERT INTO lab.only_here VALUES (1, 'nobody else'), (2, 'has these')"}, rotate, []string{"UPDATE lab.only_here SET note='has this' WHERE id=2"})...)...))
	must(t, n.ExecSQL(ctx, onReplica(n, "SET sql_log_bin=0", "CREATE TABLE lab.made_here (id INT PRIMARY KEY)", "CREATE USER walter@'10.%' IDENTIFIED BY 'white'", "SET sql_log_bin=1")...))
	if engine == lab.MariaDB {
		runAdvisedStatements(t, n, "errant", "SET gtid_domain_id=99", c.Node(1))
		must(t, n.ExecSQL(ctx, "SET GLOBAL server_id=12"))
		runAdvisedStatements(t, n, "server-id", "SET GLOBAL", n)
	} else {
		must(t, n.ExecSQL(ctx, "SET PERSIST_ONLY server_id=1"))
		runAdvisedStatements(t, n, "server-id", "SET PERSIST", n)
	}
	requireExitCode(t, n, 0, "resume")
	awaitGateReached(t, gate)
	must(t, n.ExecSQL(ctx, onReplica(n, "INSERT INTO lab.only_here VALUES (3, 'made while the copy is')")...))
	want, err := n.QueryRows(ctx, "SELECT * FROM lab.only_here ORDER BY id")
	must(t, err)
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitHealed(t, n, 1)
	stopLoad()
	if r.Archive == nil || r.Archive.Transactions != 4 || filepath.Base(r.Archive.Path) != r.ID+".archive" {
		t.Fatalf("the history does not name the archive: %+v", r.Archive)
	}
	for _, g := range r.Guards {
		if g.ID == "local-objects" && (g.Verdict != model.Pass || g.Value != "account walter@10.%, table lab.made_here (InnoDB), table lab.only_here (InnoDB)") {
			t.Errorf("the guard does not name what was made here: %+v", g)
		}
		if g.ID == "errant" && (g.Verdict != model.Pass || !strings.Contains(g.Value, strings.TrimSuffix(ownGTIDPrefix(before), "1"))) {
			t.Errorf("the guard does not name the transactions: %+v", g)
		}
	}
	requireLocalObjectsArchived(t, n, r)
	requireQuarantined(t, n, before, r.ID)
	before.requireNewServerUUID(t, n)
	requireEqualData(t, c)

	scratch := upWithoutSidecars(t, engine, 1).Node(1)
	replayArchive(t, r.Archive.Path, scratch, 0)
	have, err := scratch.QueryRows(ctx, "SELECT * FROM lab.only_here ORDER BY id")
	must(t, err)
	if len(have) != 3 || fmt.Sprint(have) != fmt.Sprint(want) {
		t.Errorf("replayed it is %v, want %v", have, want)
	}
}

// runAdvisedStatements waits until a guard on n fails and advises statements with the given prefix, and runs them on a
// server exactly as printed.
func runAdvisedStatements(t *testing.T, n *lab.Node, guard, begins string, at *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, "the cure of guard "+guard, func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, g := range plan.Guards {
			if _, rest, found := strings.Cut(g.Hint, "`"+begins); found && g.ID == guard {
				rest, _, _ = strings.Cut(rest, "`")
				must(t, at.ExecSQL(ctx, strings.Split(begins+rest, "; ")...))
				return true, ""
			}
		}
		return false, fmt.Sprint(plan.Guards)
	}))
}

// requireNewServerUUID checks that the rebuilt node has kept its identity, except for the server_uuid, which the
// archived transactions use.
func (id identity) requireNewServerUUID(t *testing.T, n *lab.Node) {
	t.Helper()
	if n.Engine() == lab.MySQL {
		uuid, err := n.QueryValue(t.Context(), "SELECT @@server_uuid")
		must(t, err)
		if uuid == id.uuid {
			t.Errorf("%s has the server_uuid of the archived transactions", n.Name)
		}
		id.uuid = uuid
	}
	id.requirePreserved(t, n)
}

// requireLocalObjectsArchived checks that objects created without binary logging are listed and their definitions kept,
// and that the account's password is in no log.
func requireLocalObjectsArchived(t *testing.T, n *lab.Node, r model.Record) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(r.Archive.Path, "objects.sql"))
	must(t, err)
	for _, part := range []string{"`made_here` (", "walter", "IDENTIFIED"} {
		if !strings.Contains(string(text), part) {
			t.Errorf("objects.sql has no %s: %s", part, text)
		}
	}
	log, err := os.ReadFile(n.SidecarLog())
	must(t, err)
	if strings.Contains(string(log), "IDENTIFIED") || !strings.Contains(string(log), "lab.made_here") {
		t.Error("the log shows an account's definition, or does not name the table")
	}
}
