//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// writableIncidents are about a second writable server, and a primary that is restarted.
var writableIncidents = []incident{
	{
		name:    "writable-persisted-read-only-off",
		async:   true,
		engines: []string{lab.MySQL},
		event:   persistWritableAndDie,
		want:    outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
		after:   oldPrimaryStartsReadOnly,
	},
	{
		name:  "writable-replica",
		async: true,
		event: replicaIsMadeWritable,
		want:  outcome{downtime: 10 * time.Second},
	},
	{
		name:  "writable-status-on-isolated-primary",
		async: true,
		event: isolateAndWatchStatus,
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
	},
	{
		name:     "writable-primary-restarts-with-default-connect-retry",
		semiSync: true,
		policy:   map[string]string{"policy.failover_after": "40s", "policy.switchover_on_shutdown": "false"}, // no failover, even on a busy machine
		before:   useDefaultConnectRetry,
		event:    primaryRestarts,
		want:     outcome{downtime: 30 * time.Second},
	},
}

// persistWritableAndDie persists the setting twice: for the sidecar to reset it, and too late for that.
func persistWritableAndDie(r *incidentRun) {
	const persisted = "SELECT COUNT(*) FROM performance_schema.persisted_variables WHERE VARIABLE_NAME LIKE '%read_only'"
	persist := []string{"SET PERSIST super_read_only=OFF", "SET PERSIST read_only=OFF"}
	r.sql(r.db1, append(persist, "SET PERSIST max_connect_errors=12345")...)
	if err := lab.WaitFor(r.ctx, 10*time.Second, "RESET PERSIST", func(ctx context.Context) (bool, string) {
		count, err := r.db1.QueryValue(ctx, persisted)
		return count == "0", fmt.Sprint(count, err)
	}); err != nil {
		r.t.Error(err)
	}
	must(r.t, r.db1.Kill(r.ctx, lab.Sidecar))
	r.sql(r.db1, persist...)
	primaryDies(r)
}

// oldPrimaryStartsReadOnly starts mysqld without its sidecar, which would hide a writable start.
func oldPrimaryStartsReadOnly(r *incidentRun) {
	must(r.t, r.db1.StartServer(r.ctx))
	got, err := r.db1.QueryValue(r.ctx, "SELECT CONCAT(@@read_only, ' ', @@max_connect_errors)")
	if err != nil || got != "1 12345" {
		r.t.Fatalf("read_only and another persisted setting are %q, want 1 and 12345: %v", got, err)
	}
	if log, _ := os.ReadFile(r.db1.SuperviseLog()); !strings.Contains(string(log), "removed persisted settings") {
		r.t.Error("the supervisor has not logged that it removed the setting")
	}
}

// replicaIsMadeWritable checks detection, the advice, a pause and the automatic fix. Clients are
// stopped meanwhile: rows that they wrote on the replica would never reach the primary.
func replicaIsMadeWritable(r *incidentRun) {
	isReadOnly := func(ctx context.Context) (bool, string) {
		value, err := r.db2.QueryValue(ctx, "SELECT @@read_only")
		return value == "1" || value == "ON", fmt.Sprint(value, err)
	}
	r.clients.Stop()
	r.command(r.db1, "pause", "--reason", "manual promotion")
	r.sql(r.db2, "SET GLOBAL read_only=0")
	var fix string
	must(r.t, lab.WaitFor(r.ctx, 5*time.Second, "db1 to report the writable replica", func(ctx context.Context) (bool, string) {
		status, err := r.db1.Status(ctx)
		for _, n := range status.Nodes {
			if n.Name == r.db2.Name && n.Health != state.HealthHealthy && n.Reason == state.WritableReplica {
				fix = n.Hint
			}
		}
		return fix != "", fmt.Sprintf("%+v, %v", status.Nodes, err)
	}))
	awaitStatusText(r.t, r.db1, "it is a replica, but it is writable")
	r.pause(4 * time.Second)
	if is, _ := isReadOnly(r.ctx); is {
		r.t.Fatal("db2 was set read-only during a pause")
	}
	r.sql(r.db2, advisedCommandPattern.FindStringSubmatch(fix)[1])
	must(r.t, lab.WaitFor(r.ctx, time.Second, "the advised command to work", isReadOnly))

	r.command(r.db1, "resume")
	r.sql(r.db2, "SET GLOBAL read_only=0")
	opened := time.Now()
	must(r.t, lab.WaitFor(r.ctx, 5*time.Second, "db2 to be set read-only", isReadOnly))
	r.t.Logf("db2 was writable for %.1f s", time.Since(opened).Seconds())

	r.startClients(defaultClients)
	r.began = time.Now()
}

// isolateAndWatchStatus reads status and plan on db1 from the partition until well after the failover,
// and again after mysqld was restarted there.
func isolateAndWatchStatus(r *incidentRun) {
	watch := func(d time.Duration) (status string) {
		for end := time.Now().Add(d); time.Now().Before(end); r.pause(300 * time.Millisecond) {
			_, status = runResilver(r.t, r.db1, "status")
			_, plan := runResilver(r.t, r.db1, "plan")
			if said := status + plan; strings.Contains(said, "read_only=OFF") || strings.Contains(said, "NO NODE TAKES WRITES") {
				r.t.Fatalf("the isolated primary says:\n%s", said)
			}
		}
		if !strings.Contains(status, "db1 is fenced (read-only) because it cannot reach a quorum") || !strings.Contains(status, "another node may be the primary") {
			r.t.Fatalf("the isolated primary says:\n%s", status)
		}
		return status
	}
	primaryIsIsolated(r)
	r.t.Log(watch(15 * time.Second))
	must(r.t, r.db1.StopServer(r.ctx))
	must(r.t, r.db1.StartServer(r.ctx))
	r.t.Log(watch(5 * time.Second))
}

func useDefaultConnectRetry(r *incidentRun) {
	for _, n := range []*lab.Node{r.db2, r.db3} {
		change := "CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY=60"
		if r.Engine() == lab.MariaDB {
			change = "CHANGE MASTER TO MASTER_CONNECT_RETRY=60"
		}
		r.sql(n, "STOP REPLICA", change, "START REPLICA")
		r.awaitHealthyCluster()
	}
}

func primaryRestarts(r *incidentRun) {
	must(r.t, r.db1.StopServer(r.ctx))
	must(r.t, r.db1.StartServer(r.ctx))
	r.t.Logf("mysqld was back after %.1f s", time.Since(r.began).Seconds())
}
