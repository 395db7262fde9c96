//go:build proof

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

var noSwitchoverOnShutdown = map[string]string{"policy.switchover_on_shutdown": "false"}

// fencingIncidents are about a primary that is fenced or shut down while commits wait for a replica.
var fencingIncidents = []incident{
	{
		name:     "fencing-isolated-with-waiting-commits",
		semiSync: true,
		clients:  32,
		event:    isolateAmidGroupCommits,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:     "fencing-isolated-then-sigterm",
		semiSync: true,
		event:    isolateThenTerminate(lab.Mysqld),
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    startOldPrimary,
	},
	{
		name:     "fencing-isolated-then-service-stop",
		semiSync: true,
		event:    isolateThenTerminate(lab.Supervisor),
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    startOldPrimary,
	},
	{
		name:     "fencing-sigterm-is-not-reported-lossless",
		semiSync: true,
		event:    func(r *incidentRun) { must(r.t, r.db1.Signal(lab.Mysqld, syscall.SIGTERM)) },
		want:     outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
		after:    func(r *incidentRun) { r.wantLossless(false); startOldPrimary(r) },
	},
	{
		name:     "fencing-service-stop-is-lossless",
		policy:   noSwitchoverOnShutdown,
		engines:  []string{lab.MySQL},
		semiSync: true,
		event:    func(r *incidentRun) { must(r.t, r.db1.Signal(lab.Supervisor, syscall.SIGTERM)) },
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    func(r *incidentRun) { r.wantLossless(true); startOldPrimary(r) },
	},
	{
		name:     "fencing-restart-with-waiting-commits",
		engines:  []string{lab.MySQL}, // MariaDB is killed
		semiSync: true,
		policy:   map[string]string{"policy.failover_after": "1m", "policy.switchover_on_shutdown": "false"},
		event:    restartWhileCommitsWait,
		want:     outcome{downtime: restartDowntime},
		after:    func(r *incidentRun) { r.requirePrimary(r.db1); r.requireSemiSyncSource(r.db1) },
	},
	{
		name:     "fencing-stop-with-waiting-commits",
		policy:   noSwitchoverOnShutdown,
		engines:  []string{lab.MySQL},
		semiSync: true,
		event:    stopWhileCommitsWait,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:     "fencing-replica-attaches-while-commits-wait",
		engines:  []string{lab.MariaDB},
		semiSync: true,
		event:    replicasDetachAndReturn,
		want:     outcome{downtime: time.Minute},
	},
}

// isolateAmidGroupCommits leaves whole groups of commits waiting, of which only the leader waits for the ACK.
func isolateAmidGroupCommits(r *incidentRun) {
	r.clients.SetFullSpeed(true)
	r.pause(500 * time.Millisecond)
	primaryIsIsolated(r)
	r.clients.SetFullSpeed(false)
}

// isolateThenTerminate sends SIGTERM to a program on the primary once its commits are waiting.
func isolateThenTerminate(p lab.Program) func(*incidentRun) {
	return func(r *incidentRun) {
		primaryIsIsolated(r)
		r.pause(time.Second)
		must(r.t, r.db1.Signal(p, syscall.SIGTERM))
	}
}

// stopWhileCommitsWait requires a clean shutdown of db1, with commits that no replica has received.
func stopWhileCommitsWait(r *incidentRun) {
	for _, n := range r.Nodes[1:] {
		r.sql(n, "STOP REPLICA IO_THREAD")
	}
	r.pause(time.Second)

	must(r.t, r.db1.Signal(lab.Supervisor, syscall.SIGTERM))
	must(r.t, lab.WaitFor(r.ctx, 5*time.Second, "db1 to refuse connections", func(ctx context.Context) (bool, string) {
		return r.db1.ExecSQL(ctx, "DO 1") != nil, "it answers"
	}))
	for _, n := range r.Nodes[1:] {
		r.sql(n, "START REPLICA IO_THREAD")
	}

	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "the shutdown", func(context.Context) (bool, string) {
		return r.db1.PID(lab.Supervisor) == 0, "mysqld is still running"
	}))
	log, err := os.ReadFile(r.db1.ErrorLog)
	must(r.t, err)
	if !bytes.Contains(log, []byte("Shutdown complete")) {
		r.t.Error("the shutdown did not finish")
	}
}

func restartWhileCommitsWait(r *incidentRun) {
	stopWhileCommitsWait(r)
	must(r.t, r.db1.StartServer(r.ctx))
}

func (r *incidentRun) requireSemiSyncSource(n *lab.Node) {
	r.t.Helper()
	r.awaitVariable(n, r.sourceVariable("enabled"), "1")
}

// startOldPrimary waits for the shutdown on db1 to finish, and starts its server again.
func startOldPrimary(r *incidentRun) {
	must(r.t, r.db1.StopServer(r.ctx))
	must(r.t, r.db1.StartServer(r.ctx))
}

// replicasDetachAndReturn leaves commits waiting for several probes, during which the primary must stay reachable.
func replicasDetachAndReturn(r *incidentRun) {
	r.sql(r.db2, "STOP REPLICA IO_THREAD")
	r.sql(r.db3, "STOP REPLICA IO_THREAD")
	r.pause(10 * time.Second)
	self, err := r.db1.OwnStatus(r.ctx)
	must(r.t, err)
	if (state.State{Conditions: self.Conditions}).Has(state.ProbeTimedOut) {
		r.t.Fatalf("the primary counts as unreachable while commits wait: %+v", self)
	}
	r.sql(r.db2, "START REPLICA IO_THREAD")
	r.sql(r.db3, "START REPLICA IO_THREAD")
}

// wantLossless checks what the history says of the failover.
func (r *incidentRun) wantLossless(want bool) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "the failover in the history", func(ctx context.Context) (bool, string) {
		records, err := r.db2.RebuildHistory(ctx)
		for _, record := range records {
			if f := record.Failover; f != nil {
				if f.Lossless != want {
					r.t.Errorf("lossless is %t, want %t: %s; %s", f.Lossless, want, f.CauseMessage, f.DataLossMessage)
				}
				return true, ""
			}
		}
		return false, fmt.Sprint(err)
	}))
}
