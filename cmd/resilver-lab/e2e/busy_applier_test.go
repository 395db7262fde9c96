//go:build proof

package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestRestoreWhileReplicasApplyLongTransaction undoes a DELETE that the replicas would need many minutes to apply. All
// three datadirs are swapped meanwhile.
func TestRestoreWhileReplicasApplyLongTransaction(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithBackup(t, lab.Options{Engine: engine}, nil)
		db1, db3 := c.Node(1), c.Node(3)
		c.deleteFromKeylessTable(t)

		if _, said := runResilver(t, db1, "doctor"); !strings.Contains(said, "shop.keyless") || strings.Contains(said, "shop.orders") {
			t.Errorf("doctor must name only the table without a key:\n%s", said)
		}
		err := lab.WaitFor(t.Context(), 45*time.Second, "a warning about the long transaction", func(ctx context.Context) (bool, string) {
			status, err := db1.Status(ctx)
			warns := err == nil && status.Failover != nil && strings.Contains(status.Failover.Reason, "long transaction")
			return warns, fmt.Sprintf("%+v, %v", status.Failover, err)
		})
		if err != nil {
			t.Error(err)
		}

		c.restoreOn(t, db3)
		c.requireOrders(t, backedUpOrders, c.Nodes...)
	})
}

// deleteFromKeylessTable commits a transaction for which a replica scans the whole table again and again.
func (c *restoreLab) deleteFromKeylessTable(t *testing.T) {
	t.Helper()
	statements := []string{"CREATE TABLE shop.keyless (id INT, pad CHAR(250))", "INSERT INTO shop.keyless VALUES (0, REPEAT('x', 250))"}
	for rows := 1; rows < 100_000; rows *= 2 {
		statements = append(statements, fmt.Sprintf("INSERT INTO shop.keyless SELECT id + %d, pad FROM shop.keyless", rows))
	}
	must(t, c.Node(1).ExecSQL(t.Context(), statements...))
	c.awaitReplicated(t)
	must(t, c.Node(1).ExecSQL(t.Context(), "DELETE FROM shop.keyless ORDER BY id DESC"))
}

// TestRestoreWaitsForApplierBeforeFencing keeps the restoring replica in a statement that cannot be rolled back. The
// primary must accept writes until that has ended.
func TestRestoreWaitsForApplierBeforeFencing(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithBackup(t, lab.Options{Engine: engine}, nil)
		db1, db3 := c.Node(1), c.Node(3)
		c.insertSlowlyIntoMyISAM(t)

		var watcher sync.WaitGroup
		defer watcher.Wait()
		watcher.Go(func() {
			for range 400 {
				time.Sleep(250 * time.Millisecond)
				readOnly, _ := db1.QueryValue(t.Context(), "SELECT @@read_only + 0")
				applying, _ := db3.QueryValue(t.Context(), "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE STATE = 'User sleep'")
				if readOnly != "0" {
					if applying == "1" {
						t.Error("the primary was fenced while the replica could not be taken offline")
					}
					return
				}
			}
		})

		c.restoreOn(t, db3)
		c.requireOrders(t, backedUpOrders, c.Nodes...)
	})
}

// TestCancelledRestoreRestartsApplier cancels a restore while MySQL's SQL thread is still stopping. The replica must
// go on replicating, and apply the statement exactly once.
func TestCancelledRestoreRestartsApplier(t *testing.T) {
	t.Parallel()
	c := upWithBackup(t, lab.Options{Engine: lab.MySQL}, nil)
	db3 := c.Node(3)
	c.insertSlowlyIntoMyISAM(t)

	var restore sync.WaitGroup
	defer restore.Wait()
	restore.Go(func() { _, _, _, _ = db3.RunResilverOutput(t.Context(), "restore", c.backup, "--cluster", "--yes") })
	must(t, lab.WaitFor(t.Context(), time.Minute, "STOP REPLICA", func(ctx context.Context) (bool, string) {
		stopping, err := db3.QueryValue(ctx, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'STOP REPLICA%'")
		return stopping == "1", fmt.Sprint(err)
	}))
	requireExitCode(t, db3, 0, "cancel")
	restore.Wait()

	c.requireOrders(t, backedUpOrders, c.Nodes...)
	if rows, err := db3.QueryValue(t.Context(), "SELECT COUNT(*) FROM shop.log"); rows != "3" {
		t.Errorf("db3 has %s rows, want 3: %v", rows, err)
	}
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
}

// insertSlowlyIntoMyISAM commits three rows to shop.log, in a statement that takes 45 s on a replica.
func (c *restoreLab) insertSlowlyIntoMyISAM(t *testing.T) {
	t.Helper()
	must(t, c.Node(1).ExecSQL(t.Context(),
		"CREATE TABLE shop.log (n INT) ENGINE=MyISAM",
		"SET SESSION binlog_format = STATEMENT",
		"INSERT INTO shop.log VALUES (1), (SLEEP(IF(@@read_only = 0, 0, 45))), (3)"))
}
