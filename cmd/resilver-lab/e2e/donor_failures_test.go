//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestDonorWithBackupLockIsSkipped lets another backup hold the lock that the donor's tool needs. That donor is avoided
// for a short time, and the next one heals the replica.
func TestDonorWithBackupLockIsSkipped(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"rebuild.stall_timeout": "10s"})
	n, donor := c.Node(2), c.Node(3)
	held, release := context.WithCancel(t.Context())
	defer release()
	locked := make(chan error, 1)
	go func() {
		_ = donor.WithSession(held, func(ctx context.Context, conn *sql.Conn) error {
			_, err := conn.ExecContext(ctx, "BACKUP STAGE START")
			locked <- err
			<-held.Done()
			return nil
		})
	}()
	must(t, <-locked)
	injectFault(t, c, n, "duplicate-key")
	r := awaitRebuildEnd(t, n, 1, 2*time.Minute)
	if r.Outcome != model.Cancelled || r.Donor != donor.Name || !strings.Contains(r.DonorFault, "BACKUP STAGE") || !r.NotAttempted {
		t.Errorf("%s from %s: %s; donor fault %q", r.Outcome, r.Donor, r.Error, r.DonorFault)
	}
	if r := awaitHealed(t, n, 2); r.Donor != "db1" {
		t.Errorf("healed from %s, and not from the next donor", r.Donor)
	}
	requireEqualData(t, c)
}

// TestBackupToolAdviceIsInHistory lets the donor overwrite its redo log faster than the tool copies it.
func TestBackupToolAdviceIsInHistory(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: lab.MariaDB, DataMB: 60, MysqldOptions: []string{"innodb_log_file_size=4M"},
		SidecarConfig: map[string]string{"donor.max_rate": "2MiB", "donor.primary": "never"}})
	n, donor := c.Node(2), c.Node(3)
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE TABLE lab.heavy (id INT PRIMARY KEY AUTO_INCREMENT, b LONGTEXT)"))
	writing, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		for writing.Err() == nil {
			_ = c.Node(1).ExecSQL(writing, "INSERT INTO lab.heavy (b) VALUES (REPEAT('x', 900000))", "DELETE FROM lab.heavy")
		}
	}()
	if code, said := runResilver(t, n, "drill", "--from", donor.Name, "--follow"); code != 1 {
		t.Fatalf("a drill ends with exit code %d: %s", code, said)
	}
	if r := awaitRebuildEnd(t, n, 1, time.Minute); !strings.Contains(r.Error, "innodb_log_file_size") {
		t.Errorf("error %q", r.Error)
	}
}

// TestDonorWithMissingObjectsIsSkipped checks that a donor that lacks a schema, table, routine or index is detected
// before the clone, and that the next donor is used. The difference is also reported while that node replicates.
func TestDonorWithMissingObjectsIsSkipped(t *testing.T) { onEngines(t, donorWithMissingObjects) }

func donorWithMissingObjects(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"verify.census": "0s"})
	primary, n, poor := c.Node(1), c.Node(2), c.Node(3)
	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE ledger", "CREATE TABLE ledger.t (id INT PRIMARY KEY, n INT, KEY by_n (n))",
		"INSERT INTO ledger.t VALUES (1, 1)", "CREATE TABLE ledger.empty (id INT PRIMARY KEY)",
		"CREATE FUNCTION ledger.f() RETURNS INT DETERMINISTIC RETURN 7"))
	awaitReplicasCaughtUp(t, c)
	lose := func(statement string) {
		t.Helper()
		must(t, poor.ExecSQL(t.Context(), onReplica(poor, "SET SESSION sql_log_bin=0", statement)...))
	}
	for i, lack := range []struct{ statement, says string }{
		{"ALTER TABLE ledger.t DROP KEY by_n", "index ledger.t.by_n is missing"},
		{"DROP FUNCTION ledger.f", "function ledger.f is missing"},
		{"DROP TABLE ledger.empty", "table ledger.empty is missing"},
		{"DROP DATABASE ledger", "schema ledger is missing"},
	} {
		lose(lack.statement)
		if code, said := runResilver(t, n, "drill", "--from", poor.Name, "--follow"); code != 1 || !strings.Contains(said, lack.says) {
			t.Errorf("%s: a drill ends with exit code %d: %s", lack.statement, code, said)
		}
		if r := awaitRebuildEnd(t, n, i+1, time.Minute); !strings.Contains(r.DonorFault, lack.says) || r.Bytes > 0 {
			t.Errorf("%s: donor fault %q after %d bytes", lack.statement, r.DonorFault, r.Bytes)
		}
	}
	injectFault(t, c, n, "row-missing")
	if r := awaitHealed(t, n, 5); r.Donor != primary.Name || r.SchemaCheck == nil || r.SchemaCheck.Objects < 5 || r.SchemaCheck.Skipped != "" {
		t.Errorf("healed from %s, held against the primary: %+v", r.Donor, r.SchemaCheck)
	}
	if rows, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM ledger.t"); err != nil || rows != "1" {
		t.Errorf("the healed replica has %s rows of ledger.t, %v", rows, err)
	}

	must(t, poor.SetConfig(map[string]string{"verify.census": "1s"}))
	restartSidecarAndRescan(t, poor)
	awaitReportedReason(t, n, poor, state.ObjectsMissing, "schema ledger is missing")
	if code, said := runResilver(t, poor, "rebuild", "--follow"); code != 0 {
		t.Fatalf("rebuild of the poorer one: exit code %d: %s", code, said)
	}
	awaitHealthyStatus(t, poor)
	requireEqualData(t, c)
}

// awaitReplicasCaughtUp waits until the replicas have applied everything that the primary has.
func awaitReplicasCaughtUp(t *testing.T, c *lab.Cluster) {
	t.Helper()
	gtids, err := c.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range c.Nodes[1:] {
		must(t, n.WaitExecuted(t.Context(), gtids, time.Minute))
	}
}

// awaitReportedReason waits until `status` on one node shows this reason and text for another.
func awaitReportedReason(t *testing.T, via, of *lab.Node, reason state.ID, words string) {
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
