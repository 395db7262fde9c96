//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// repeatableWhenManaged are the incidents with hand-made semi-sync that `make incidents SEMI_SYNC=auto` repeats. The
// others set semi-sync variables or unsafe durability settings, or expect commits to wait for an operator.
var repeatableWhenManaged = []string{
	"primary-dies-semi-sync",
	"priority-decides-promotion",
	"fencing-isolated-with-waiting-commits",
	"fencing-isolated-then-sigterm",
	"fencing-isolated-then-service-stop",
	"fencing-service-stop-is-lossless",
	"fencing-restart-with-waiting-commits",
	"fencing-stop-with-waiting-commits",
	"fencing-replica-attaches-while-commits-wait",
	"promotion-applier-broken",
	"errant-flush",
	"errant-debian-switchover",
	"promotion-read-lock",
	"promotion-backup-lock",
	"promotion-read-lock-in-switchover",
	"writable-primary-restarts-with-default-connect-retry",
	"promotion-moves-scheduled-events",
}

// inManagedMode returns the incidents that apply to one mode and cluster size.
func inManagedMode(all []incident, mode state.SemiSyncMode, nodes int) (selected []incident) {
	for _, c := range all {
		if c.anyMode || slices.Contains(repeatableWhenManaged, c.name) {
			c.semiSync = false
			c.managed = mode
			c.nodes = nodes
			selected = append(selected, c)
		}
	}
	return selected
}

// noStall is the longest pause between commits that a busy machine explains.
const noStall = 3 * time.Second

// managedIncidents test policy.semi_sync.
var managedIncidents = []incident{
	{
		name:    "managed-replica-long-down",
		managed: state.SemiSyncAuto,
		anyMode: true,
		before: func(r *incidentRun) {
			must(r.t, r.db2.StopServer(r.ctx))
			r.awaitAcknowledgers(len(r.Nodes) - 2)
			r.pause(3 * time.Second)
		},
		event: primaryDiesBesideAStoppedReplica,
		want:  outcome{newPrimary: true, downtime: time.Minute},
		after: func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:    "managed-all-replicas-down",
		managed: state.SemiSyncStrict,
		anyMode: true,
		event:   allReplicasStopAndReturn,
		want:    outcome{downtime: time.Minute},
	},
	{
		name:    "managed-all-replicas-down-11.8", // the release of commits depends on the server's internals
		engines: []string{lab.MariaDB},
		series:  "11.8",
		managed: state.SemiSyncStrict,
		event:   allReplicasStopAndReturn,
		want:    outcome{downtime: time.Minute},
	},
	{
		name:    "managed-log-rotation-while-blocked",
		managed: state.SemiSyncStrict,
		event:   logsRotateWhileCommitsWait,
		want:    outcome{downtime: time.Minute},
	},
	{
		name:    "managed-timeout-set-manually",
		managed: state.SemiSyncStrict,
		event:   semiSyncTimesOut,
		want:    outcome{downtime: time.Minute},
	},
	{
		name:    "managed-only-copy-in-relay-log",
		managed: state.SemiSyncAuto,
		before: func(r *incidentRun) {
			r.sql(r.db2, stopApplier)
			r.sql(r.db3, "STOP REPLICA IO_THREAD")
			r.pause(time.Second)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, command: startApplier},
		after: startStoppedReceivers,
	},
	{
		name:    "managed-primary-dies-after-sidecar-restart",
		managed: state.SemiSyncAuto,
		before: func(r *incidentRun) {
			must(r.t, r.db1.StopSidecar(r.ctx))
			must(r.t, r.db1.StartSidecar())
			r.requireProtectedPrimary(r.db1)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) { r.awaitLosslessFailovers(r.db2, 1) },
	},
	{
		name:    "managed-recorded-replica-is-missing",
		managed: state.SemiSyncAuto,
		before: func(r *incidentRun) {
			r.sql(r.db2, "STOP REPLICA IO_THREAD")
			r.pause(time.Second)
		},
		event: func(r *incidentRun) {
			primaryDies(r)
			must(r.t, r.db3.Kill(r.ctx, lab.Supervisor))
			r.requireNoFailover("only on the primary and on db3")
			r.startStoppedPrograms()
		},
		want:  outcome{downtime: 2 * time.Minute},
		after: startStoppedReceivers,
	},
	{
		name:    "managed-unprotected-primary-dies",
		managed: state.SemiSyncAuto,
		before: func(r *incidentRun) {
			r.sql(r.db2, "STOP REPLICA IO_THREAD")
			r.sql(r.db3, "STOP REPLICA IO_THREAD")
			r.awaitSemiSync("unprotected")
			r.awaitCommits(false)
		},
		event: func(r *incidentRun) {
			primaryDies(r)
			r.requireNoFailover("semi-sync did not protect")
		},
		want:  outcome{newPrimary: true, command: "resilver switch --lose", mayLose: true},
		after: startStoppedReceivers,
	},
	{
		name:    "managed-two-of-five-die",
		engines: []string{lab.MySQL},
		managed: state.SemiSyncStrict,
		nodes:   5,
		event: func(r *incidentRun) {
			primaryDies(r)
			must(r.t, r.Node(5).KillAll())
		},
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:    "managed-primary-dies-after-a-released-commit",
		engines: []string{lab.MariaDB},
		managed: state.SemiSyncAuto,
		clients: 1, // with more, the next commit is already logged, and the replicas lack it
		event:   primaryDiesAfterReleasedCommit,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) {
			r.restoreCluster() // only the former primary knows of the release
			r.wantLossless(true)
		},
	},
	{
		name:   "managed-mode-change",
		async:  true,
		mysqld: []string{"sync_binlog=1"},
		event:  changeModesUnderWrites,
		want:   outcome{downtime: noStall},
	},
	{
		name:     "managed-mode-change-from-manual",
		semiSync: true,
		event:    changeFromManualSemiSync,
		want:     outcome{downtime: noStall},
	},
	{
		name:    "managed-foreign-replica",
		managed: state.SemiSyncAuto,
		nodes:   4,
		event:   unrecordedReplicaAcknowledges,
		want:    outcome{downtime: noStall},
	},
}

// primaryDiesBesideAStoppedReplica requires a prompt promotion. Commits resume with it, unless strict mode has no
// replica left.
func primaryDiesBesideAStoppedReplica(r *incidentRun) {
	primaryDies(r)

	if r.managed == state.SemiSyncStrict && len(r.Nodes) == 3 {
		r.awaitPromotionWithoutAcknowledger(r.db3)
		r.awaitSemiSync("blocked")
	} else {
		r.awaitCommits(true)
		if gap := r.clients.Commits().LongestGap(r.began); gap > promptDowntime {
			r.t.Errorf("the write downtime was %s", gap)
		}
	}
	must(r.t, r.db2.StartServer(r.ctx))
}

// allReplicasStopAndReturn shows the difference between the modes. A restarted replica receives the waiting commits
// before semi-sync is on again, so they need to be released.
func allReplicasStopAndReturn(r *incidentRun) {
	pid := r.db1.PID(lab.Mysqld)
	if r.Engine() == lab.MySQL { // no replica will ever receive this GTID
		r.hold(r.db1, "SET gtid_next = 'aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1'")
	}
	for _, n := range r.Nodes[1:] {
		must(r.t, n.Kill(r.ctx, lab.Supervisor))
	}

	if r.managed == state.SemiSyncAuto {
		r.awaitSemiSync("unprotected")
		r.awaitCommits(false)
		awaitStatusText(r.t, r.db1, "writes are not protected by semi-sync")
		awaitHealthCheck(r.t, r.db1, "/metrics", 200, `resilver_semi_sync_guaranteed_copies{cluster="lab",mode="auto"} 0`)
		r.pause(4 * time.Second) // shorter states are not events
		if events := r.command(r.db1, "events"); !strings.Contains(events, "writes are UNPROTECTED") {
			r.t.Errorf("the events are:\n%s", events)
		}
		r.awaitReadiness(func(f *state.Readiness) bool { return !f.Ready && strings.Contains(f.Reason, "suspended") })
		if gap := r.clients.Commits().LongestGap(r.began); gap > failoverDowntime {
			r.t.Errorf("commits were blocked for %s", gap)
		}
	} else {
		r.awaitSemiSync("blocked")
		r.requireNoCommits(12 * time.Second)
	}

	r.startStoppedPrograms()
	r.awaitProtected()
	r.awaitCommits(false)
	if r.db1.PID(lab.Mysqld) != pid {
		r.t.Error("the primary was restarted")
	}
}

// logsRotateWhileCommitsWait keeps any further commit out of the binary log, so none can release the waiting ones.
func logsRotateWhileCommitsWait(r *incidentRun) {
	must(r.t, r.db2.Kill(r.ctx, lab.Supervisor))
	must(r.t, r.db3.Kill(r.ctx, lab.Supervisor))
	r.awaitSemiSync("blocked")

	rotated := make(chan error, 1)
	go func() { rotated <- r.db1.ExecSQL(r.ctx, "FLUSH BINARY LOGS") }()
	r.pause(time.Second)

	r.startStoppedPrograms()
	r.awaitCommits(false)
	r.t.Logf("FLUSH BINARY LOGS: %v", <-rotated) // fencing may have disconnected it
}

// semiSyncTimesOut lets the server fall back to asynchronous commits, which strict mode must end.
func semiSyncTimesOut(r *incidentRun) {
	must(r.t, r.db1.StopSidecar(r.ctx))
	r.sql(r.db1, "SET GLOBAL "+r.sourceVariable("timeout")+"=100")
	r.sql(r.db2, "STOP REPLICA IO_THREAD")
	r.sql(r.db3, "STOP REPLICA IO_THREAD")
	r.awaitCommits(false)

	must(r.t, r.db1.StartSidecar())
	r.awaitSemiSync("blocked")
	r.requireNoCommits(2 * time.Second)
	startStoppedReceivers(r)
}

// changeModesUnderWrites goes from asynchronous replication through both modes and back.
func changeModesUnderWrites(r *incidentRun) {
	for _, mode := range []string{"strict", "auto"} {
		r.command(r.db2, "config", "set", "policy.semi_sync="+mode)
		r.awaitProtected()
	}
	for _, n := range r.Nodes[1:] {
		self, err := n.QueryValue(r.ctx, map[string]string{lab.MySQL: "SELECT @@server_uuid", lab.MariaDB: "SELECT CONCAT('-', @@server_id, '-')"}[r.Engine()])
		must(r.t, err)
		if executed, err := n.ExecutedGTIDs(r.ctx); err != nil || strings.Contains(executed, self) {
			r.t.Errorf("%s has created a GTID: %s, %v", n.Name, executed, err)
		}
	}

	enabled := r.sourceVariable("enabled")
	r.sql(r.db1, "SET GLOBAL "+enabled+"=OFF")
	r.awaitVariable(r.db1, enabled, "1")
	r.awaitProtected()

	r.command(r.db2, "config", "set", "policy.semi_sync=manual")
	r.awaitVariable(r.db1, enabled, "0")
	r.awaitVariable(r.db2, semiSyncs[r.Engine()].replica, "0")
}

// changeFromManualSemiSync follows doctor's advice. No commit may go without a replica meanwhile.
func changeFromManualSemiSync(r *incidentRun) {
	option := semiSyncs[r.Engine()].replica
	r.command(r.db2, "config", "set", "policy.semi_sync=auto")
	r.awaitReadiness(func(f *state.Readiness) bool { return strings.Contains(f.Reason, "not in effect") })

	_, advice := runResilver(r.t, r.db2, "doctor")
	for _, n := range r.Nodes {
		if !strings.Contains(advice, n.OptionFile()) {
			r.t.Errorf("doctor does not name %s:\n%s", n.OptionFile(), advice)
		}
		text, err := os.ReadFile(n.OptionFile())
		must(r.t, err)
		lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return strings.Contains(line, option) })
		must(r.t, os.WriteFile(n.OptionFile(), []byte(strings.Join(lines, "\n")), 0o644))
	}

	r.awaitProtected()
	rows, err := r.db1.QueryRows(r.ctx, "SHOW GLOBAL STATUS LIKE '"+r.sourceVariable("no_times")+"'")
	if err != nil || len(rows) != 1 || rows[0]["Value"] != "0" {
		r.t.Errorf("semi-sync was off during the change: %v, %v", rows, err)
	}
}

// unrecordedReplicaAcknowledges enables semi-sync on a server that is neither recorded nor watched by a sidecar.
func unrecordedReplicaAcknowledges(r *incidentRun) {
	db4 := r.Node(4)
	must(r.t, db4.StopServer(r.ctx))
	r.awaitAcknowledgers(2)
	must(r.t, db4.StopSidecar(r.ctx))
	must(r.t, db4.StartServer(r.ctx))
	must(r.t, db4.WaitReplicating(r.ctx, time.Minute))

	r.sql(db4, "STOP REPLICA IO_THREAD", "SET GLOBAL "+semiSyncs[r.Engine()].replica+"=ON", "START REPLICA IO_THREAD")
	r.awaitReadiness(func(f *state.Readiness) bool { return !f.Ready && strings.Contains(f.Reason, "does not manage") })
	r.awaitSemiSync("unprotected")
}

// requireNoFailover waits until `status` gives this reason for a blocked failover, and checks that it stays blocked.
func (r *incidentRun) requireNoFailover(reason string) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "status to say: "+reason, func(ctx context.Context) (bool, string) {
		said := r.writesStatus(ctx)
		return strings.Contains(said.reason, reason), said.reason
	}))

	r.pause(6 * time.Second)
	if slices.ContainsFunc(r.Nodes[1:], func(n *lab.Node) bool { return isWritable(r.ctx, n) }) {
		r.t.Fatal("a replica was promoted")
	}
}

func (r *incidentRun) requireNoCommits(duration time.Duration) {
	r.t.Helper()
	before := len(r.clients.Commits())
	r.pause(duration)
	if more := len(r.clients.Commits()) - before; more > 0 {
		r.t.Fatalf("%d commits have succeeded", more)
	}
}

func (r *incidentRun) awaitVariable(n *lab.Node, name, want string) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, name+"="+want+" on "+n.Name, func(ctx context.Context) (bool, string) {
		value, err := n.QueryValue(ctx, "SELECT @@GLOBAL."+name+" + 0")
		return value == want, fmt.Sprint(value, err)
	}))
}

// awaitSemiSync waits until `status` on db2 shows this state of managed semi-sync.
func (f *failoverLab) awaitSemiSync(want string) {
	f.t.Helper()
	must(f.t, lab.WaitFor(f.t.Context(), time.Minute, "semi-sync to be "+want, func(ctx context.Context) (bool, string) {
		status, err := f.Node(2).Status(ctx)
		return status.SemiSync != nil && string(status.SemiSync.State) == want, fmt.Sprintf("%+v, %v", status.SemiSync, err)
	}))
}

// awaitProtected waits until all replicas acknowledge.
func (f *failoverLab) awaitProtected() {
	f.t.Helper()
	f.awaitAcknowledgers(len(f.Nodes) - 1)
}

// awaitAcknowledgers waits until this many replicas are recorded, and commits have as many copies as they can.
func (f *failoverLab) awaitAcknowledgers(count int) {
	f.t.Helper()
	copies := 1
	if f.Engine() == lab.MySQL {
		copies = min(count, (len(f.Members())-1)/2)
	}

	must(f.t, lab.WaitFor(f.t.Context(), time.Minute, fmt.Sprint(count, " semi-sync replicas"), func(ctx context.Context) (bool, string) {
		status, err := f.Node(2).Status(ctx)
		s := status.SemiSync
		settled := s != nil && len(s.Replicas) == count && len(s.Leaving) == 0
		return settled && s.Guaranteed == copies, fmt.Sprintf("%+v, %v", s, err)
	}))
}

// primaryDiesAfterReleasedCommit drops the replicas' acknowledgements. They still receive one commit, which resilver
// releases, but not the next. MariaDB counts the released commit as unacknowledged. That must not turn into a report of
// data loss when the primary returns.
func primaryDiesAfterReleasedCommit(r *incidentRun) {
	before := r.unprotectedCommits(r.db1)
	must(r.t, r.BlockSQLPortForNodes(r.ctx, r.db1))
	must(r.t, lab.WaitFor(r.ctx, 5*time.Second, "resilver to release a commit", func(context.Context) (bool, string) {
		return r.unprotectedCommits(r.db1) != before, "the commit still waits"
	}))

	r.pause(4 * time.Second)
	primaryDies(r)
}
