//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// skipIncidents leave a gap in the gtid_executed of a MySQL replica whose threads keep running.
var skipIncidents = []incident{
	{
		name:    "lost-transaction-is-healed",
		engines: []string{lab.MySQL},
		clients: 2,
		policy:  map[string]string{"policy.broken_for": "5s"},
		event: func(r *incidentRun) {
			skipTransactions(r)
			if rebuild := awaitHealed(r.t, r.db2, 1); rebuild.Cause.Reason != state.TransactionsSkipped {
				r.t.Errorf("db2 was rebuilt for %+v", rebuild.Cause)
			}
		},
		want: outcome{downtime: failoverDowntime},
	},
	{
		name:    "lost-transaction-is-fetched-out-of-order",
		engines: []string{lab.MySQL},
		clients: 2,
		policy:  map[string]string{"policy.broken_for": "15s"},
		event: func(r *incidentRun) {
			// The I/O thread drops these events, and fetches them when it reconnects to leave semi-sync.
			r.sql(r.db2, "SET GLOBAL server_id=1", "DO SLEEP(1)", "SET GLOBAL server_id=2")
			r.awaitCondition(r.db2, state.TransactionsSkipped)
			awaitHealed(r.t, r.db2, 1)
		},
		want: outcome{downtime: failoverDowntime},
	},
	{
		name:    "lost-transaction-on-an-idle-cluster",
		engines: []string{lab.MySQL},
		clients: 2,
		event: func(r *incidentRun) {
			r.clients.Stop()
			skipTransactions(r)
			r.command(r.db2, "rebuild", "--follow")
			r.startClients(2)
			r.began = time.Now()
		},
		want: outcome{downtime: failoverDowntime},
	},
	{
		name:    "lost-transaction-and-a-failover",
		engines: []string{lab.MySQL},
		clients: 2,
		event: func(r *incidentRun) {
			skipTransactions(r)
			r.awaitAcknowledgers(1)
			failOverWithoutDB2(r)

			// db2 has also applied commits that db3 lacks. Rolling those back would not restore the skipped ones.
			if rebuild := awaitHealed(r.t, r.db2, 1); rebuild.Bytes == 0 {
				r.t.Errorf("db2 was healed without a clone: %+v", rebuild)
			}
		},
		want: outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "lost-transaction-on-the-only-replica",
		engines: []string{lab.MySQL},
		arbiter: true,
		clients: 2,
		event: func(r *incidentRun) {
			skipTransactions(r)
			r.awaitReadiness(func(forecast *state.Readiness) bool {
				return !forecast.Ready && strings.Contains(forecast.Reason, "skipped transactions")
			})

			primaryDies(r)
			awaitStatusText(r.t, r.db2, "automatic failover is blocked: no replica is eligible (db2: replication has skipped transactions")
			r.startStoppedPrograms()
		},
		want: outcome{downtime: time.Minute},
	},
	{
		name:    "lost-transaction-not-suspected-in-a-slow-worker",
		engines: []string{lab.MySQL},
		clients: 2,
		mysqld:  []string{"replica_preserve_commit_order=OFF", "replica_checkpoint_group=100000"},
		policy:  map[string]string{"policy.broken_for": "5s"},
		event:   blockOneWorker,
		want:    outcome{downtime: failoverDowntime},
	},
}

// skipTransactions has db2 apply its relay log with the primary's server_id, and waits until it reports that.
func skipTransactions(r *incidentRun) {
	r.sql(r.db2, stopApplier)
	r.sql(r.db1, "INSERT INTO lab.faults (note) VALUES ('skipped')")
	r.pause(time.Second)
	r.sql(r.db2, "SET GLOBAL server_id=1", startApplier, "DO SLEEP(1)", "SET GLOBAL server_id=2")
	r.awaitCondition(r.db2, state.TransactionsSkipped)
}

// blockOneWorker blocks one of db2's workers, while the others commit later transactions.
func blockOneWorker(r *incidentRun) {
	must(r.t, r.db2.WithSession(r.ctx, func(ctx context.Context, conn *sql.Conn) error {
		must(r.t, execAll(ctx, conn, "LOCK TABLES lab.faults READ"))
		position := insertTestRow(r.t, r.db1, 9000)

		for range 25 {
			r.pause(time.Second)
			self, err := r.db2.OwnStatus(ctx)
			must(r.t, err)
			if (state.State{Conditions: self.Conditions}).Has(state.TransactionsSkipped) {
				r.t.Fatalf("db2 is said to have skipped transactions: %+v", self.Conditions)
			}
		}

		var overtaken bool
		must(r.t, conn.QueryRowContext(ctx, `SELECT NOT GTID_SUBSET(?, @@gtid_executed) AND NOT GTID_SUBSET(@@gtid_executed, ?)`,
			position, position).Scan(&overtaken))
		if !overtaken {
			r.t.Error("no later transaction has overtaken the blocked one")
		}
		return execAll(ctx, conn, "UNLOCK TABLES")
	}))
	r.awaitHealedWithoutClone(r.db2)
}
