//go:build proof

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestPoorerDonor: a donor that lacks a schema which the primary has is found
// out before anything is copied, and the next one serves; so are one that lacks
// a table, a routine or an index. While it replicates it is seen, too.
func TestPoorerDonor(t *testing.T) { onEngines(t, poorerDonor) }

func poorerDonor(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"verify.census": "0s"})
	primary, n, poor := c.Node(1), c.Node(2), c.Node(3)
	must(t, primary.SQL(t.Context(), "CREATE DATABASE ledger", "CREATE TABLE ledger.t (id INT PRIMARY KEY, n INT, KEY by_n (n))",
		"INSERT INTO ledger.t VALUES (1, 1)", "CREATE TABLE ledger.empty (id INT PRIMARY KEY)",
		"CREATE FUNCTION ledger.f() RETURNS INT DETERMINISTIC RETURN 7"))
	caughtUp(t, c)
	lose := func(statement string) {
		t.Helper()
		must(t, poor.SQL(t.Context(), onReplica(poor, "SET SESSION sql_log_bin=0", statement)...))
	}
	for i, lack := range []struct{ statement, says string }{
		{"ALTER TABLE ledger.t DROP KEY by_n", "index ledger.t.by_n is missing"},
		{"DROP FUNCTION ledger.f", "function ledger.f is missing"},
		{"DROP TABLE ledger.empty", "table ledger.empty is missing"},
		{"DROP DATABASE ledger", "schema ledger is missing"},
	} {
		lose(lack.statement)
		if code, said := resilver(t, n, "drill", "--from", poor.Name, "--follow"); code != 1 || !strings.Contains(said, lack.says) {
			t.Errorf("%s: a drill ends with exit code %d: %s", lack.statement, code, said)
		}
		if r := ended(t, n, i+1, time.Minute); !strings.Contains(r.DonorFault, lack.says) || r.Bytes > 0 {
			t.Errorf("%s: donor fault %q after %d bytes", lack.statement, r.DonorFault, r.Bytes)
		}
	}
	breakIt(t, c, n, "row-missing")
	if r := healed(t, n, 5); r.Donor != primary.Name || r.SchemaCheck == nil || r.SchemaCheck.Objects < 5 || r.SchemaCheck.Skipped != "" {
		t.Errorf("healed from %s, held against the primary: %+v", r.Donor, r.SchemaCheck)
	}
	if rows, err := n.Value(t.Context(), "SELECT COUNT(*) FROM ledger.t"); err != nil || rows != "1" {
		t.Errorf("the healed replica has %s rows of ledger.t, %v", rows, err)
	}

	must(t, poor.Set(map[string]string{"verify.census": "1s"}))
	sidecarAnew(t, poor)
	says(t, n, poor, state.ObjectsMissing, "schema ledger is missing")
	if code, said := resilver(t, poor, "rebuild", "--follow"); code != 0 {
		t.Fatalf("rebuild of the poorer one: exit code %d: %s", code, said)
	}
	wellAgain(t, poor)
	equal(t, c)
}

// caughtUp waits until the replicas have all that the primary has.
func caughtUp(t *testing.T, c *lab.Cluster) {
	t.Helper()
	gtids, err := c.Node(1).Executed(t.Context())
	must(t, err)
	for _, n := range c.Nodes[1:] {
		must(t, n.WaitExecuted(t.Context(), gtids, time.Minute))
	}
}

// says waits until status, as a node shows it, has that reason and those words
// of another one.
func says(t *testing.T, via, of *lab.Node, reason state.ID, words string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, via.Name+" to say of "+of.Name+": "+string(reason), func(ctx context.Context) (bool, string) {
		s, err := via.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, n := range s.Nodes {
			if n.Name == of.Name {
				return n.Reason == reason && strings.Contains(n.Detail+" -> "+n.Hint, words), string(n.Health) + " " + string(n.Reason) + ": " + n.Detail
			}
		}
		return false, "it is not there"
	}))
}
