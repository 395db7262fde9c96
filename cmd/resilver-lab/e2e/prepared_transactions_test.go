//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// preparedRollbackMessage is logged before the sidecar restarts a clone to roll back its prepared transactions.
const preparedRollbackMessage = "rolling back prepared transactions in the clone"

// TestCloneWithPreparedTransactionsHeals lets MariaDB's replicas apply in parallel while many clients write. One
// transaction waits for a lock on the donor, and the prepared ones behind it end up in the clone, which then does not
// start. The replica must heal and lack nothing. Clones without the lock are tested before and after.
func TestCloneWithPreparedTransactionsHeals(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: lab.MariaDB, SidecarConfig: map[string]string{"policy.cooldown": "1s", "donor.primary": "never"},
		MysqldOptions: []string{"slave_parallel_threads=4", "slave_parallel_mode=optimistic", "innodb_lock_wait_timeout=600"}})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE lab.held (id INT NOT NULL PRIMARY KEY, n INT NOT NULL)", "INSERT INTO lab.held VALUES (1, 0)"))
	stop := startWriters(t, db1, 4)
	for i := 1; i <= 3; i++ {
		before, seen := identityOf(t, db2), preparedRollbackCount(t, db2)
		begin, end := filepath.Join(t.TempDir(), "go-on"), filepath.Join(t.TempDir(), "go-on")
		if i == 2 {
			restartWithFailpoint(t, db2, "stage.begin=wait:"+begin+",stage.end=wait:"+end)
			awaitMembership(t, c)
		}
		injectFault(t, c, db2, "row-missing")
		if i == 2 {
			awaitGateReached(t, begin)
			release := blockOneTransaction(t, db1, db3)
			must(t, os.WriteFile(begin, nil, 0o644))
			awaitGateReached(t, end)
			release()
			must(t, os.WriteFile(end, nil, 0o644))
		}
		r := awaitHealed(t, db2, i)
		before.requirePreserved(t, db2)
		requireQuarantined(t, db2, before, r.ID)
		if now := preparedRollbackCount(t, db2); i == 2 && now == seen {
			t.Error("the copy had no prepared transactions: this proves nothing")
		}
	}
	stop()
	requireEqualData(t, c)
}

// preparedRollbackCount returns how often the sidecar has rolled back prepared transactions.
func preparedRollbackCount(t *testing.T, n *lab.Node) int {
	t.Helper()
	log, err := os.ReadFile(n.SidecarLog())
	must(t, err)
	return strings.Count(string(log), preparedRollbackMessage)
}

// blockOneTransaction makes one of the primary's transactions wait for a lock on the replica, and returns once others
// are prepared and waiting behind it.
func blockOneTransaction(t *testing.T, primary, n *lab.Node) (release func()) {
	t.Helper()
	held, over, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		done <- n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
			tx, err := conn.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			var id int
			if err := tx.QueryRowContext(ctx, "SELECT id FROM lab.held WHERE id=1 FOR UPDATE").Scan(&id); err != nil {
				return err
			}
			close(held)
			<-over
			return tx.Rollback()
		})
	}()
	select {
	case <-held:
	case err := <-done:
		t.Fatal(err)
	}
	release = sync.OnceFunc(func() {
		close(over)
		must(t, <-done)
	})
	t.Cleanup(release)
	must(t, primary.ExecSQL(t.Context(), "UPDATE lab.held SET n=n+1 WHERE id=1"))
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+"'s workers to wait for each other", func(ctx context.Context) (bool, string) {
		waiting, err := n.QueryValue(ctx, "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for prior transaction to commit%'")
		return err == nil && waiting != "0", fmt.Sprint(waiting, err)
	}))
	return release
}

// startWriters commits single rows on one connection per writer, until stop is called.
func startWriters(t *testing.T, primary *lab.Node, writers int) (stop func()) {
	t.Helper()
	must(t, primary.ExecSQL(t.Context(), "CREATE TABLE lab.many (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, writer INT NOT NULL, body CHAR(200) NOT NULL)"))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i := range writers {
		running.Go(func() {
			insert := fmt.Sprintf("INSERT INTO lab.many (writer, body) VALUES (%d, REPEAT('x', 200))", i)
			commits, err := primary.TimeCommits(ctx, time.Minute, func(int) string { return insert })
			t.Logf("writer %d: %d commits", i, len(commits))
			if err != nil {
				t.Errorf("writer %d: %v", i, err)
			}
		})
	}
	stop = sync.OnceFunc(func() { cancel(); running.Wait() })
	t.Cleanup(stop)
	return stop
}
