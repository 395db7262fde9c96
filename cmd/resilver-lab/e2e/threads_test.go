//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
)

// TestThreadOwnerOnRealServers checks what the simulation assumes about UNTIL conditions and relay logs.
func TestThreadOwnerOnRealServers(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithoutSidecars(t, engine, 3)
		interruptedHoldLeavesNoUntil(t, c.Node(1), c.Node(2))
		holdKeepsTheRelayLog(t, c.Node(1), c.Node(3))
	})
}

// insertBehindALock inserts a row that the replica cannot apply until do returns. do gets the primary's position.
func insertBehindALock(t *testing.T, primary, replica *lab.Node, id int, do func(position string)) {
	t.Helper()
	must(t, replica.WithSession(t.Context(), func(ctx context.Context, conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, "LOCK TABLES lab.faults READ")
		must(t, err)
		do(insertTestRow(t, primary, id))
		_, err = conn.ExecContext(ctx, "UNLOCK TABLES")
		return err
	}))
}

func insertTestRow(t *testing.T, primary *lab.Node, id int) (position string) {
	t.Helper()
	must(t, primary.ExecSQL(t.Context(), fmt.Sprintf("INSERT INTO lab.faults (id, note) VALUES (%d, 'held')", id)))
	position, err := primary.ExecutedGTIDs(t.Context())
	must(t, err)
	return position
}

// interruptedHoldLeavesNoUntil ends a hold while the replica is on its way to a position.
func interruptedHoldLeavesNoUntil(t *testing.T, primary, replica *lab.Node) {
	ctx := t.Context()
	owner := replicationtest.Reconciler(mysqld.LiveServer{Server: connectAsRoot(t, replica)}, t.TempDir())
	hold, err := owner.Take(replication.Scan)
	must(t, err)
	must(t, hold.ApplyUntil(ctx, "", insertTestRow(t, primary, 900001), time.Minute))

	released := make(chan error, 1)
	insertBehindALock(t, primary, replica, 900002, func(position string) {
		if hold.ApplyUntil(ctx, "", position, time.Second) == nil {
			t.Error("the position was reached despite the lock")
		}
		go func() { released <- hold.Release(ctx) }()
		time.Sleep(time.Second) // the release finds the SQL thread still running
	})
	if err := <-released; err != nil {
		must(t, hold.Release(ctx)) // as the owner retries
	}

	must(t, replica.WaitExecuted(ctx, insertTestRow(t, primary, 900003), time.Minute))
	must(t, replica.WaitReplicating(ctx, time.Minute))
}

// holdKeepsTheRelayLog pauses a replica whose relay log has the only copy of a row.
func holdKeepsTheRelayLog(t *testing.T, primary, replica *lab.Node) {
	ctx := t.Context()
	hold, err := replicationtest.Reconciler(mysqld.LiveServer{Server: connectAsRoot(t, replica)}, t.TempDir()).Take(replication.Scan)
	must(t, err)

	var last string
	paused := make(chan error, 1)
	insertBehindALock(t, primary, replica, 900004, func(string) {
		last = insertTestRow(t, primary, 900005) // a STOP would still apply the transaction that waits for the lock
		must(t, replica.WaitReceived(ctx, last))
		must(t, primary.KillAll())
		go func() { paused <- hold.ApplyUntil(ctx, "", last, 30*time.Second) }()
		time.Sleep(time.Second) // the pause finds the relay log unapplied
	})

	must(t, errors.Join(<-paused, hold.Release(ctx)))
	must(t, replica.WaitExecuted(ctx, last, time.Minute))
}
