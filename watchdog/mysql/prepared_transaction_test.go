package mysql

import (
	"fmt"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestMissingPreparedTransactionIsDivergence rolls back a prepared XA transaction on the replica, and checks the
// diagnosis when the source commits it.
func TestMissingPreparedTransactionIsDivergence(t *testing.T) {
	testtier.Integration(t)
	lab.testMissingPreparedTransaction(t)
}

func TestMariaDBMissingPreparedTransactionIsDivergence(t *testing.T) {
	mariaPair(t).testMissingPreparedTransaction(t)
}

// execUnloggedAndDisconnect runs statements without the binary log, in a session that disconnects without ending its
// transaction.
func (n *node) execUnloggedAndDisconnect(t *testing.T, statements ...string) {
	if !n.isMariaDB {
		n.execUnlogged(t, statements...)
		return
	}
	conn, err := n.root.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var session int
	if err := conn.QueryRowContext(t.Context(), "SELECT CONNECTION_ID()").Scan(&session); err != nil {
		t.Fatal(err)
	}
	defer waitFor(t, "the session to end, which holds what it has prepared", func() bool {
		return n.queryValue(t, fmt.Sprintf("SELECT COUNT(*) FROM information_schema.processlist WHERE id=%d", session)) == "0"
	})
	defer discard(conn)
	for _, s := range append([]string{"SET SESSION sql_log_bin=0"}, statements...) {
		if _, err := conn.ExecContext(t.Context(), s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

func (p *pair) testMissingPreparedTransaction(t *testing.T) {
	p.source.mustExec(t, "DROP TABLE IF EXISTS t.xa", "CREATE TABLE t.xa (id INT PRIMARY KEY)")
	prepare := []string{"XA START 'gone'", "INSERT INTO t.xa VALUES (1)", "XA END 'gone'", "XA PREPARE 'gone'"}
	p.source.mustExec(t, prepare...)
	p.waitHealthy(t)
	p.replica.execUnlogged(t, "XA ROLLBACK 'gone'")
	p.source.mustExec(t, "XA COMMIT 'gone'")
	if d := p.waitForDiagnosis(t, state.ClassDivergent, state.ResultMismatch); d.Errno != 1397 {
		t.Errorf("%+v", d)
	}
	p.replica.execUnloggedAndDisconnect(t, prepare...)
	p.replica.mustExec(t, "START REPLICA")
	p.waitHealthy(t)
}
