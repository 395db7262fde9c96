//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// guaranteeIncidents lose writes that semi-sync cannot protect. resilver must say so.
var guaranteeIncidents = []incident{
	{
		name:    "guarantee-query-timeout-in-a-partition",
		engines: []string{lab.MariaDB},
		managed: state.SemiSyncAuto,
		event:   timeOutInAPartition,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   requireCorrectedReport,
	},
	{
		name:    "unlogged-schema",
		managed: state.SemiSyncAuto,
		before:  createUnloggedSchema,
		event:   primaryDies,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   requireUnloggedSchemaReported,
	},
	{
		name:    "guarantee-routine-bypasses-read-only",
		engines: []string{lab.MariaDB},
		managed: state.SemiSyncAuto,
		event:   switchWithDefinerRoutines,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

const unloggedSchemas = "unlogged schemas (all but lab, mysql; currently crm)"

func createUnloggedSchema(r *incidentRun) {
	// The filter is added late, so that all of the lab's setup has reached the replicas.
	r.addOptions(r.db1, "binlog_do_db=lab", "binlog_do_db=mysql")
	must(r.t, r.db1.StopServer(r.ctx))
	must(r.t, r.db1.StartServer(r.ctx))
	r.awaitHealthyCluster()
	r.command(r.db2, "switch", "db1")
	r.awaitHealthyCluster()
	r.awaitLease(r.db1)
	r.awaitProtected()

	r.sql(r.db1, "CREATE DATABASE crm", "USE crm", "CREATE TABLE t (id INT PRIMARY KEY)", "INSERT INTO t VALUES (1)", "USE lab")

	r.requireTexts(r.command(r.db1, "switch", "db2", "--plan"), "WARNING: db1 has "+unloggedSchemas)
	r.statusSays(r.db3, "db3, except for writes to "+unloggedSchemas)
	r.statusSays(r.db3, "without data loss, except for writes to "+unloggedSchemas)
	r.doctorSays("db1 has "+unloggedSchemas, "is lost, except for writes to "+unloggedSchemas)
}

func requireUnloggedSchemaReported(r *incidentRun) {
	r.statusSays(r.db2, "no acknowledged write was lost, except for writes to "+unloggedSchemas)

	// The nodes must end with equal data.
	must(r.t, r.db1.StartServer(r.ctx))
	must(r.t, r.db1.ExecUnlogged(r.ctx, "DROP DATABASE crm"))
}

func switchWithDefinerRoutines(r *incidentRun) {
	if out := r.doctorSays(); strings.Contains(out, "routines") {
		r.t.Errorf("doctor warns about a stock server: %s", out)
	}

	const body = " INSERT INTO lab.calls VALUES (1)"
	r.sql(r.db1,
		"CREATE TABLE lab.calls (id INT PRIMARY KEY)",
		"CREATE ROLE privileged, nested",
		"GRANT READ_ONLY ADMIN ON *.* TO privileged",
		"GRANT privileged TO nested",
		"CREATE PROCEDURE lab.by_root()"+body,
		"CREATE DEFINER=nested PROCEDURE lab.by_role()"+body,
		"CREATE DEFINER=lab_client PROCEDURE lab.by_client()"+body,
		"CREATE PROCEDURE lab.as_invoker() SQL SECURITY INVOKER"+body)

	const routines = "lab.by_role, lab.by_root"
	r.requireTexts(r.command(r.db1, "switch", "db2"), "WARNING: read_only does not stop these routines", ": "+routines+".")
	r.doctorSays(": " + routines + ".")
	r.statusSays(r.db3, "routines that bypass read_only ("+routines+")")

	r.sql(r.db2, "ALTER PROCEDURE lab.by_root SQL SECURITY INVOKER")
	r.statusSays(r.db3, "routines that bypass read_only (lab.by_role)")
}

// timeOutInAPartition has MariaDB answer OK to commits that no replica has.
func timeOutInAPartition(r *incidentRun) {
	r.sql(r.db1, "CREATE TABLE lab.impatient (id INT PRIMARY KEY)")
	pool, err := r.OpenAsClient(r.ctx, r.db1)
	must(r.t, err)
	defer pool.Close()

	// Only the first commit of a group waits for the replica, so it must be one that times out.
	var succeeded atomic.Int64
	r.clients.WhileSuspended(func() {
		must(r.t, r.Isolate(r.ctx, r.db1))

		var clients sync.WaitGroup
		for id := range 8 {
			clients.Go(func() {
				if execWithQueryTimeout(r.ctx, pool, fmt.Sprintf("INSERT INTO lab.impatient VALUES (%d)", id)) == nil {
					succeeded.Add(1)
				}
			})
		}
		clients.Wait()
	})

	if succeeded.Load() == 0 {
		r.t.Fatal("no killed commit succeeded")
	}
}

// execWithQueryTimeout cancels a statement from a second connection after 2 s, as drivers do.
func execWithQueryTimeout(ctx context.Context, pool *sql.DB, statement string) error {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	var session int
	if err := conn.QueryRowContext(ctx, "SELECT CONNECTION_ID()").Scan(&session); err != nil {
		return err
	}

	timeout := time.AfterFunc(2*time.Second, func() { _, _ = pool.ExecContext(ctx, fmt.Sprint("KILL QUERY ", session)) })
	defer timeout.Stop()
	_, err = conn.ExecContext(ctx, statement)
	return err
}

func requireCorrectedReport(r *incidentRun) {
	must(r.t, r.RestoreNetwork(r.ctx))
	r.startStoppedPrograms()
	r.statusSays(r.db2, "DATA LOSS: ", "KILL QUERY", "`resilver rejoin` on db1")
	r.wantLossless(false)

	r.pause(10 * time.Second)
	if rows, err := r.db1.QueryValue(r.ctx, "SELECT COUNT(*) FROM lab.impatient"); rows == "0" || err != nil {
		r.t.Fatalf("the rows were rolled back despite policy.errant: %s are left, %v", rows, err)
	}

	_, advice := runResilver(r.t, r.db1, "doctor")
	r.t.Log(advice)
	if strings.Contains(advice, "not empty") {
		r.t.Error("doctor wants the former primary to be empty")
	}

	r.requireTexts(r.command(r.db1, "rejoin", "--follow"), "review it, and replay it")
	r.command(r.db2, "ack", "--data-loss")
}

func (r *incidentRun) requireTexts(output string, texts ...string) {
	r.t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			r.t.Errorf("%q is missing from:\n%s", text, output)
		}
	}
}
