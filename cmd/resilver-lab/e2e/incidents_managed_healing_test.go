//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// managedHealingIncidents test rebuilds, repairs and rejoins under policy.semi_sync.
var managedHealingIncidents = []incident{
	{
		name:    "managed-rebuild",
		managed: state.SemiSyncStrict,
		anyMode: true,
		event: func(r *incidentRun) {
			r.command(r.db3, "rebuild", "--follow")
			r.awaitProtected()
		},
		want: outcome{downtime: noStall},
	},
	{
		name:    "managed-rebuild-last-acknowledger",
		managed: state.SemiSyncStrict,
		before:  onlyDB2Acknowledges,
		event: func(r *incidentRun) {
			const fix = "resilver config set policy.semi_sync=auto"
			code, out := runResilver(r.t, r.db2, "rebuild", "--from", "db1", "--override", "semi-sync")
			if code == 0 || !strings.Contains(out, "`"+fix+"`") {
				r.t.Fatalf("rebuild: exit code %d: %s", code, out)
			}

			r.runAdvice(out, fix)
			r.awaitMode(state.SemiSyncAuto)
			r.command(r.db2, "rebuild", "--from", "db1", "--follow")
			r.awaitAcknowledgers(1)
		},
		want: outcome{downtime: noStall},
	},
	{
		name:    "managed-repair-last-acknowledger",
		managed: state.SemiSyncAuto,
		event:   repairTheOnlyAcknowledger,
		want:    outcome{downtime: noStall},
	},
	{
		name:    "managed-replica-cannot-be-repointed",
		managed: state.SemiSyncAuto,
		event:   successorHasPurgedItsLogs,
		want:    outcome{newPrimary: true, downtime: time.Minute},
	},
	{
		name:    "managed-unacknowledged-tail",
		managed: state.SemiSyncAuto,
		anyMode: true,
		event:   isolateAmidGroupCommits,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   func(r *incidentRun) { r.requireUnattendedRejoin(true) },
	},
	{
		name:    "managed-unacknowledged-ddl", // it cannot be rolled back, so the node is cloned
		managed: state.SemiSyncStrict,
		event:   primaryDiesWithWaitingDDL,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   func(r *incidentRun) { r.requireUnattendedRejoin(false) },
	},
	{
		name:    "managed-later-write-on-the-old-primary",
		managed: state.SemiSyncAuto,
		event:   primaryDies,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   writeAfterTheRestart,
	},
	{
		name:    "managed-old-primary-made-writable",
		engines: []string{lab.MySQL}, // fencing kills MariaDB, which is the previous case
		managed: state.SemiSyncAuto,
		event:   isolateAmidGroupCommits,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after:   writeBetweenTwoFencings,
	},
}

func onlyDB2Acknowledges(r *incidentRun) {
	must(r.t, r.db3.StopServer(r.ctx))
	r.awaitAcknowledgers(1)
}

func (r *incidentRun) awaitMode(mode state.SemiSyncMode) {
	r.t.Helper()
	awaitStatusText(r.t, r.db2, "semi-sync: "+string(mode)+";")
}

// repairTheOnlyAcknowledger has a scan repair a row, for which MariaDB stops both replication threads. db3 replicates
// asynchronously, because a repair waits for replicas that it cannot compare.
func repairTheOnlyAcknowledger(r *incidentRun) {
	delay := map[string]string{lab.MySQL: "CHANGE REPLICATION SOURCE TO SOURCE_DELAY=", lab.MariaDB: "CHANGE MASTER TO MASTER_DELAY="}[r.Engine()]
	r.sql(r.db1, "INSERT INTO lab.faults (id, note) VALUES (900000, 'right')")
	r.sql(r.db3, "STOP REPLICA", delay+"1", "START REPLICA")
	r.awaitAcknowledgers(1)

	const query = "SELECT note FROM lab.faults WHERE id = 900000"
	hasRow := func(ctx context.Context) (bool, string) {
		note, err := r.db2.QueryValue(ctx, query)
		return note == "right", fmt.Sprint(note, err)
	}
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "the row", hasRow))
	must(r.t, r.db2.ExecUnlogged(r.ctx, "UPDATE lab.faults SET note = 'wrong' WHERE id = 900000"))

	_, out := runResilver(r.t, r.db2, "scan", "lab.faults")
	r.t.Log(out)
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "the repair", hasRow))
	r.awaitAcknowledgers(1)
	r.sql(r.db3, "STOP REPLICA", delay+"0", "START REPLICA")
}

// primaryDiesWithWaitingDDL stops the clients first, because MariaDB would not log the statement behind their commits.
func primaryDiesWithWaitingDDL(r *incidentRun) {
	release := r.hold(r.db1, "LOCK TABLES lab.writes READ")
	r.pause(300 * time.Millisecond)
	primaryIsIsolated(r)

	result := make(chan error, 1)
	go func() { result <- r.db1.ExecSQL(r.ctx, "CREATE TABLE lab.waiting (id INT PRIMARY KEY)") }()
	r.pause(time.Second)
	primaryDies(r)

	_ = release() // the session has died with its server
	if <-result == nil {
		r.t.Fatal("the statement was acknowledged without a replica")
	}
}

// requireUnattendedRejoin brings db1 back, and checks that its waiting commits are reported and kept.
func (r *incidentRun) requireUnattendedRejoin(byFlashback bool) {
	must(r.t, r.RestoreNetwork(r.ctx))
	r.startStoppedPrograms()
	r.awaitHealthyClusterWithin(recoveryLimit)

	history, err := r.db1.RebuildHistory(r.ctx)
	must(r.t, err)
	i := slices.IndexFunc(history, func(record model.Record) bool { return record.Node == "db1" && record.Archive != nil })
	if i < 0 {
		r.t.Fatalf("db1 has archived nothing: %+v", history)
	}

	archive := history[i].Archive
	if !archive.Unacknowledged || archive.Transactions == 0 || (history[i].Method == model.MethodFlashback) != byFlashback {
		r.t.Errorf("db1 rejoined by %s, with the archive %+v", history[i].Method, archive)
	}
	if _, err := os.Stat(filepath.Join(archive.Path, "KEEP")); err != nil {
		r.t.Errorf("the archive would expire: %v", err)
	}
	if events := r.command(r.db1, "events"); !strings.Contains(events, archive.Path) {
		r.t.Errorf("the events do not name the archive:\n%s", events)
	}
}

const laterInsert = "INSERT INTO lab.faults (id, note) VALUES (900000, 'later')"

func writeAfterTheRestart(r *incidentRun) {
	must(r.t, r.db1.StartServer(r.ctx))
	must(r.t, r.db1.ExecUnlogged(r.ctx, "SET SESSION sql_log_bin=1", laterInsert))
	must(r.t, r.db1.StartSidecar())
	r.requireRejoinByAnOperator()
}

// writeBetweenTwoFencings makes db1 writable during the partition. The first fencing has turned its semi-sync off.
func writeBetweenTwoFencings(r *incidentRun) {
	r.pause(2 * time.Second) // db1's sidecar completes the first fencing

	// The clients keep trying every server, and db1 would acknowledge their writes too.
	r.clients.WhileSuspended(func() {
		r.sql(r.db1, "SET GLOBAL read_only=OFF", laterInsert)
		r.awaitVariable(r.db1, "super_read_only", "1")
	})

	must(r.t, r.RestoreNetwork(r.ctx))
	r.requireRejoinByAnOperator()
}

// requireRejoinByAnOperator checks that db1 keeps the row of laterInsert, whose commit did succeed.
func (r *incidentRun) requireRejoinByAnOperator() {
	awaitStatusText(r.t, r.db2, "`resilver rejoin` on db1")
	r.pause(10 * time.Second)
	if note, err := r.db1.QueryValue(r.ctx, "SELECT note FROM lab.faults WHERE id = 900000"); note != "later" {
		r.t.Fatalf("the row was rolled back without an operator: %q, %v", note, err)
	}

	if out := r.command(r.db1, "rejoin", "--follow"); !strings.Contains(out, "review it, and replay it") {
		r.t.Errorf("rejoin does not ask for a replay:\n%s", out)
	}
}

// successorHasPurgedItsLogs leaves db3 with the failed primary as its source. It must not acknowledge that server's commits.
func successorHasPurgedItsLogs(r *incidentRun) {
	must(r.t, r.Isolate(r.ctx, r.db3))
	// The row exceeds the socket buffer, which db1's kernel still delivers once the network is back.
	r.sql(r.db1, "CREATE DATABASE missed", "CREATE TABLE missed.t (id INT PRIMARY KEY, data LONGBLOB)",
		"INSERT INTO missed.t VALUES (1, REPEAT('x', 8 << 20))")
	executed, err := r.db1.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	must(r.t, r.db2.WaitExecuted(r.ctx, executed, time.Minute))
	purgeBinaryLogs(r.t, r.db2)
	primaryDies(r)
	must(r.t, r.RestoreNetwork(r.ctx))
	r.awaitCommits(true)

	enabled := semiSyncs[r.Engine()].replica
	r.awaitVariable(r.db3, enabled, "0")
	r.pause(3 * time.Second) // several rounds of the primary's semi-sync controller
	r.awaitVariable(r.db3, enabled, "0")

	awaitStatusText(r.t, r.db3, "the primary is db2") // until a probe has shown that, db3 has no role
	r.command(r.db3, "rebuild", "--from", "db2", "--follow")
	r.awaitVariable(r.db3, enabled, "1")
}
