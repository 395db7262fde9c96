//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// unfitClients are few, because the replica has to apply a minute of their writes afterwards.
const unfitClients = 4

// unfitReplicaIncidents test replicas that could not be promoted, and so must not hold the only other copy of a commit.
var unfitReplicaIncidents = []incident{
	{
		name:    "unfit-blocked-by-a-dump",
		clients: unfitClients,
		event:   failOverBesideADump,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "unfit-applier-broken",
		clients: unfitClients,
		policy:  map[string]string{"policy.broken_for": "70s"},
		event: func(r *incidentRun) {
			injectFault(r.t, r.Cluster, r.db2, "row-missing")
			r.awaitAcknowledgers(1)
			failOverWithoutDB2(r)
		},
		want: outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "unfit-last-resort",
		clients: unfitClients,
		managed: state.SemiSyncStrict,
		event:   stoppedApplierLeavesAndReturns,
		want:    outcome{downtime: failoverDowntime},
	},
	{
		name:     "unfit-disk-full",
		clients:  unfitClients,
		ownDisks: true,
		event: func(r *incidentRun) {
			free := fillDisk(r.t, filepath.Dir(r.db2.StateDir()), 0)
			r.awaitAcknowledgers(1)
			free()
			r.awaitHealthyClusterWithin(recoveryLimit)
			r.awaitProtected()

			defer fillDisk(r.t, filepath.Dir(r.db2.StateDir()), 0)()
			r.awaitAcknowledgers(1)
			failOverWithoutDB2(r)
		},
		want: outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "unfit-still-starting",
		clients: unfitClients,
		event:   failOverBesideAStartingReplica,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// failOverWithoutDB2 lets the last commits reach only db2, and requires a lossless failover to db3.
func failOverWithoutDB2(r *incidentRun) {
	awaitStatusText(r.t, r.db3, "ready, db3 would be promoted without data loss")
	must(r.t, r.Partition(r.ctx, r.db1, r.db3))
	r.pause(2 * time.Second)
	primaryDies(r)

	if promoted := r.awaitCommits(true); promoted != r.db3 {
		r.t.Fatalf("%s was promoted", promoted.Name)
	}
	r.wantLossless(true)
}

// failOverBesideADump holds a transaction open on db2, as mysqldump --single-transaction does.
func failOverBesideADump(r *incidentRun) {
	ctx, cancel := context.WithTimeout(r.ctx, recoveryLimit)
	defer cancel()

	must(r.t, r.db2.WithSession(ctx, func(ctx context.Context, dump *sql.Conn) error {
		must(r.t, execAll(ctx, dump, "START TRANSACTION WITH CONSISTENT SNAPSHOT", "SELECT COUNT(*) FROM lab.faults"))
		r.sql(r.db1, "ALTER TABLE lab.faults ADD COLUMN added INT")
		r.awaitReadiness(func(forecast *state.Readiness) bool { return strings.Contains(forecast.Reason, "had reached only db2") })
		r.awaitAcknowledgers(1)

		failOverWithoutDB2(r)
		awaitStatusText(r.t, r.db3, "each commit waits for db2")
		return execAll(ctx, dump, "SELECT COUNT(*) FROM lab.faults", "COMMIT") // the dump was not disturbed
	}))
}

func stoppedApplierLeavesAndReturns(r *incidentRun) {
	r.sql(r.db2, stopApplier)
	r.awaitAcknowledgers(1)

	must(r.t, r.db3.KillAll())
	r.awaitCommits(false)
	r.requireApplier(r.db2, "No")

	r.startStoppedPrograms()
	awaitStatusText(r.t, r.db1, "each commit waits for db3")
	r.awaitAcknowledgers(1)
	r.requireApplier(r.db2, "No")
	r.sql(r.db2, startApplier)
}

// failOverBesideAStartingReplica reboots db2, and freezes its mysqld after that has locked its files, like a long crash
// recovery. Only then does its sidecar start.
func failOverBesideAStartingReplica(r *incidentRun) {
	must(r.t, r.db2.Kill(r.ctx, lab.Sidecar))
	must(r.t, r.db2.Kill(r.ctx, lab.Supervisor))
	started := make(chan error, 1)
	go func() { started <- r.db2.StartServer(r.ctx) }()

	pid := 0
	must(r.t, lab.Poll(r.ctx, time.Minute, time.Millisecond, "mysqld to open its redo log", func(context.Context) (bool, string) {
		pid = childWithRedoLog(r.db2.PID(lab.Supervisor))
		return pid != 0, ""
	}))
	must(r.t, syscall.Kill(pid, syscall.SIGSTOP))
	must(r.t, r.db2.StartSidecar())
	r.awaitAcknowledgers(1)

	failOverWithoutDB2(r)
	must(r.t, syscall.Kill(pid, syscall.SIGCONT))
	must(r.t, <-started)
}

// childWithRedoLog finds a starting mysqld, which has no pid file yet. It returns 0 if there is none.
func childWithRedoLog(supervisor int) int {
	isRedoLog := func(link string) bool {
		file, _ := os.Readlink(link)
		return strings.Contains(file, "ib_logfile") || strings.Contains(file, "#ib_redo")
	}

	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", supervisor))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			if files, _ := filepath.Glob("/proc/" + child + "/fd/*"); slices.ContainsFunc(files, isRedoLog) {
				pid, _ := strconv.Atoi(child)
				return pid
			}
		}
	}
	return 0
}
