package lab

import (
	"context"
	"fmt"
	"strings"
)

var threadFaults = []Fault{
	{"threads-stopped", "both replication threads are stopped, as by an operator", "",
		steps(onReplica("STOP REPLICA"), shows("Replica_SQL_Running", "No"))},
	{"receiver-stopped", "the receiver alone is stopped, as by an operator", "",
		steps(onReplica("STOP REPLICA IO_THREAD"), shows("Replica_IO_Running", "No"))},
	{"applier-stopped", "the applier alone is stopped, as by an operator", "",
		steps(onReplica("STOP REPLICA SQL_THREAD"), shows("Replica_SQL_Running", "No"))},
	{"receiver-killed", "the receiver's thread is killed", "",
		steps(kill(func(e *engine) string { return e.receiverThread }), shows("Replica_IO_Running", "No"))},
	{"applier-killed", "the applier's thread is killed", "",
		steps(kill(func(e *engine) string { return e.applierThread }), shows("Replica_SQL_Running", "No"))},
	{"worker-killed", "the thread that applies a transaction is killed in the middle of it", "",
		steps(impatient(30), // it would try again
			blocked(steps(kill(func(*engine) string { return lockWaiter }), shows("Replica_SQL_Running", "No"))))},
	{"lock-wait", "a client of the replica holds a row's lock until the applier gives up", "",
		steps(impatient(1), blocked(applierFails("1205", "1205")))},
	// Each holds a row that the other wants. The server ends the one that has
	// changed less, so the client changes more.
	{"deadlock", "a client of the replica and the applier wait for each other, and the applier has to give way", "",
		steps(newRow, onPrimary("INSERT INTO lab.faults (id, note) VALUES (%d+1, 'new')"), caughtUp, impatient(30),
			client("UPDATE lab.faults SET note='deadlock' WHERE id=%d+1; INSERT INTO lab.faults (note) VALUES ('heavy')"+strings.Repeat(", ('heavy')", 19),
				steps(onPrimary("BEGIN; UPDATE lab.faults SET note='deadlock' WHERE id=%d; UPDATE lab.faults SET note='deadlock' WHERE id=%d+1; COMMIT"), lockAwaited),
				"UPDATE lab.faults SET note='deadlock' WHERE id=%d"),
			applierFails("1213", "1213"))},
}

// kill ends a thread of the replica that a query of the engine's finds.
func kill(query func(*engine) string) step {
	return func(ctx context.Context, i *injection) error {
		id, err := i.thread(ctx, query(i.engine))
		if err != nil {
			return err
		}
		return i.node.SQL(ctx, "KILL "+id)
	}
}

// thread waits until a query finds a thread of the replica.
func (i *injection) thread(ctx context.Context, query string) (id string, err error) {
	err = WaitFor(ctx, showDeadline, "a thread to be there", func(ctx context.Context) (bool, string) {
		id, err = i.node.Value(ctx, query)
		return err == nil && id != "", fmt.Sprint(id, err)
	})
	return id, err
}

// lockWaiter finds the replica's thread that waits for a lock.
const lockWaiter = "SELECT MAX(trx_mysql_thread_id) FROM information_schema.innodb_trx WHERE trx_state='LOCK WAIT'"

func lockAwaited(ctx context.Context, i *injection) error {
	_, err := i.thread(ctx, lockWaiter)
	return err
}

// impatient has the applier try once, and wait for a lock for some seconds.
func impatient(seconds int) step {
	return func(ctx context.Context, i *injection) error {
		return i.node.SQL(ctx, "STOP REPLICA SQL_THREAD", fmt.Sprintf("SET GLOBAL innodb_lock_wait_timeout=%d", seconds),
			"SET GLOBAL "+i.engine.replica+"transaction_retries=0", "START REPLICA SQL_THREAD")
	}
}

// blocked takes a step while a client of the replica holds a lock that the applier wants.
func blocked(s step) step {
	return steps(newRow, client("SELECT * FROM lab.faults WHERE id=%d FOR UPDATE",
		steps(onPrimary("UPDATE lab.faults SET note='locked' WHERE id=%d"), s), ""))
}
