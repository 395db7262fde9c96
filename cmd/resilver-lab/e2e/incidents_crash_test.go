//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

var (
	// noFlushing loses up to a second of commits from the tables when mysqld is killed.
	noFlushing = []string{"innodb_flush_log_at_trx_commit=0", "sync_binlog=0"}
	noFailover = map[string]string{"policy.failover": "never"}
	// slowFailover lets the primary come back before it is failed over, however busy the machine is. It does not delay
	// the fast failover after a crash of mysqld.
	slowFailover = map[string]string{"policy.failover_after": "1m"}
	// awaitsRestart also turns the fast failover off, for the cases that are about the restart of a crashed primary.
	awaitsRestart = map[string]string{"policy.failover_after": "1m", "policy.failover_after_crash": lab.Omitted}
)

// restartDowntime is a crash recovery and the check that follows it, on a busy machine.
const restartDowntime = 40 * time.Second

// crashIncidents are about servers that crash and come back.
var crashIncidents = []incident{
	{
		name:     "crash-primary-killed-unflushed",
		semiSync: true,
		mysqld:   noFlushing,
		policy:   awaitsRestart,
		event:    primaryIsKilled,
		want:     outcome{newPrimary: true, downtime: restartDowntime},
	},
	{
		name:     "crash-primary-power-cut",
		semiSync: true,
		mysqld:   []string{"sync_binlog=0"},
		policy:   slowFailover,
		ownDisks: true,
		event:    func(r *incidentRun) { r.powerCut(r.db1) },
		want:     outcome{newPrimary: true, downtime: restartDowntime},
	},
	{
		name:     "crash-primary-power-cut-no-failover",
		semiSync: true,
		// MySQL recovers GTIDs from InnoDB, so only unsynced tables leave it behind.
		mysqld:   []string{"sync_binlog=0", "innodb_flush_log_at_trx_commit=2", "innodb_flush_log_at_timeout=30"},
		policy:   noFailover,
		ownDisks: true,
		before:   func(r *incidentRun) { r.stopReceiving(r.db3) }, // so that db2 has the most
		event: func(r *incidentRun) {
			primaryFallsBehindInPowerCut(r)
			if code, out := runResilver(r.t, r.db1, "open"); code == 0 {
				r.t.Fatalf("resilver open discards what db2 has received: %s", out)
			}
			r.sql(r.db3, "START REPLICA IO_THREAD")
		},
		want: outcome{newPrimary: true, command: "resilver switch db2"},
	},
	{
		name:     "crash-new-primary-power-cut",
		semiSync: true,
		mysqld:   []string{"sync_binlog=0", "innodb_flush_log_at_trx_commit=2", "innodb_flush_log_at_timeout=30"},
		policy:   slowFailover,
		ownDisks: true,
		event:    newPrimaryLosesPowerInPromotion,
		want:     outcome{downtime: restartDowntime},
	},
	{
		name:     "crash-primary-truncates-its-log",
		engines:  []string{lab.MariaDB},
		semiSync: true,
		mysqld:   []string{"init_rpl_role=SLAVE"},
		policy:   awaitsRestart,
		event:    primaryIsKilled,
		want:     outcome{downtime: restartDowntime},
	},
	{
		name:   "crash-possible-loss-without-failover",
		async:  true,
		mysqld: append([]string{"innodb_flush_log_at_timeout=30"}, noFlushing...),
		policy: noFailover,
		event:  primaryLosesRowsInCrash,
		want:   outcome{downtime: restartDowntime, mayLose: true},
		after:  intactReplicaKeepsItsRows,
	},
	{
		name:   "crash-possible-loss-but-nothing-lost",
		async:  true,
		mysqld: noFlushing,
		policy: noFailover,
		event: func(r *incidentRun) {
			must(r.t, r.db1.WithSession(r.ctx, func(ctx context.Context, conn *sql.Conn) error {
				_, err := conn.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK")
				r.pause(3 * time.Second) // InnoDB writes its log once a second
				primaryIsKilled(r)
				return err
			}))
		},
		want: outcome{downtime: restartDowntime},
		after: func(r *incidentRun) {
			r.awaitVerified()
			self, err := r.db1.OwnStatus(r.ctx)
			must(r.t, err)
			if self.Role != state.RolePrimary || self.Reason != "" {
				r.t.Errorf("a replica has confirmed the primary's rows, and it says %+v", self)
			}
		},
	},
	{
		name:     "crash-all-power-cut-defaults",
		async:    true,
		ownDisks: true,
		event:    func(r *incidentRun) { r.powerCut(r.Nodes...) },
		want:     outcome{downtime: 2 * restartDowntime, mayLose: true},
	},
	{
		name:   "crash-with-durable-settings",
		async:  true,
		policy: slowFailover,
		event:  primaryIsKilled,
		want:   outcome{downtime: restartDowntime},
		after: func(r *incidentRun) {
			self, err := r.db1.OwnStatus(r.ctx)
			must(r.t, err)
			if self.Role != state.RolePrimary || (state.State{Conditions: self.Conditions}).Has(state.CrashUnverified) {
				r.t.Errorf("a harmless crash has changed something: %+v", self)
			}
		},
	},
	{
		name:   "crash-of-a-replica-with-durable-settings",
		before: replicaLosesRowInCrash,
		event:  primaryDies,
		want:   outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:   "crash-of-a-replica-then-switchover",
		async:  true,
		mysqld: noFlushing,
		before: func(r *incidentRun) { r.crashAndRestart(r.db3) },
		event: func(r *incidentRun) {
			must(r.t, lab.Poll(r.ctx, recoveryLimit, time.Second, "the switchover to db3", func(context.Context) (bool, string) {
				code, out := runResilver(r.t, r.db2, "switch", "db3")
				return code == 0, out
			}))
		},
		want: outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:     "crash-of-a-replica-then-failover",
		engines:  []string{lab.MySQL}, // MariaDB's applier stops after such a crash, so it is no candidate anyway
		semiSync: true,
		mysqld:   noFlushing,
		before: func(r *incidentRun) {
			r.command(r.db1, "pause", "--node", "db2", "--reason", "its repair must not come first")
			r.crashAndRestart(r.db2)
			r.pause(5 * time.Second)
		},
		event: func(r *incidentRun) {
			primaryDies(r)
			r.command(r.db3, "resume", "--node", "db2")
		},
		want: outcome{newPrimary: true, downtime: restartDowntime},
	},
}

// primaryIsKilled leaves the restart to mysqld's supervisor.
func primaryIsKilled(r *incidentRun) { must(r.t, r.db1.Kill(r.ctx, lab.Mysqld)) }

// primaryLosesRowsInCrash kills the primary until it lacks acknowledged rows. A kill right after InnoDB has written its
// log loses none.
func primaryLosesRowsInCrash(r *incidentRun) {
	for range 5 {
		primaryIsKilled(r)
		r.awaitCommits(false)
		missing, err := r.db1.MissingRows(r.ctx, r.clients.Commits())
		must(r.t, err)
		r.t.Logf("the crash has lost %d rows", len(missing))
		if len(missing) > 0 {
			return
		}
		r.awaitVerified()
	}
	r.t.Fatal("no crash has lost a row")
}

// primaryFallsBehindInPowerCut cuts the primary's power until it returns without transactions that a replica has. A cut
// right after InnoDB has synced its log loses none, and the primary then rightly becomes writable.
func primaryFallsBehindInPowerCut(r *incidentRun) {
	for range 5 {
		r.powerCut(r.db1)
		var behind bool
		must(r.t, lab.WaitFor(r.ctx, 90*time.Second, "db1 to be behind or writable", func(ctx context.Context) (bool, string) {
			self, err := r.db1.OwnStatus(ctx)
			behind = err == nil && state.State{Conditions: self.Conditions}.Has(state.PrimaryBehind)
			writable, _ := r.db1.QueryValue(ctx, "SELECT @@read_only = 0")
			return behind || writable == "1", statusText(ctx, r.Cluster)
		}))
		if behind {
			return
		}
		r.checkRows(r.awaitCommits(false), outcome{})
	}
	r.t.Fatal("no power cut has lost a transaction")
}

// newPrimaryLosesPowerInPromotion cuts the power of a new primary that has taken writes, but whose switchover is not
// recorded as done yet.
func newPrimaryLosesPowerInPromotion(r *incidentRun) {
	gate := r.gateAt(r.db2, "switch-opened")
	var switchover sync.WaitGroup
	defer switchover.Wait()
	switchover.Go(func() { r.t.Logf("the switchover ends with: %v", r.db1.RunResilver(r.ctx, "switch", "db2")) })

	awaitGateReached(r.t, gate)
	r.awaitCommits(true)
	r.powerCut(r.db2)
	if primary := r.awaitCommits(false); primary == r.db2 {
		r.t.Error("db2 takes writes again, although sound replicas have all that it had")
	}
}

func (r *incidentRun) crashAndRestart(n *lab.Node) {
	must(r.t, n.Kill(r.ctx, lab.Mysqld))
	must(r.t, lab.WaitFor(r.ctx, time.Minute, n.Name+" to restart", func(ctx context.Context) (bool, string) {
		return n.ExecSQL(ctx, "DO 1") == nil, "it does not answer"
	}))
}

// replicaLosesRowInCrash imitates a faulty crash recovery, or storage that drops a synced write. db3 has just been
// scanned, and replication does not touch the row again. So only a scan that the crash makes due can find the loss.
func replicaLosesRowInCrash(r *incidentRun) {
	r.sql(r.db1, "INSERT INTO lab.faults (note) VALUES ('lost in a crash')")
	awaitCaughtUpWith(r.t, r.db3, r.db1)
	r.command(r.db3, "scan")

	must(r.t, r.db3.ExecUnlogged(r.ctx, "DELETE FROM lab.faults WHERE note = 'lost in a crash'"))
	r.crashAndRestart(r.db3)

	must(r.t, lab.WaitFor(r.ctx, recoveryLimit, "db3 to get the row back", func(ctx context.Context) (bool, string) {
		count, err := r.db3.QueryValue(ctx, "SELECT COUNT(*) FROM lab.faults WHERE note = 'lost in a crash'")
		return err == nil && count == "1", statusText(ctx, r.Cluster)
	}))
	r.awaitHealthyCluster()
	r.awaitFullProtection()
}

func (r *incidentRun) stopReceiving(n *lab.Node) {
	r.sql(n, "STOP REPLICA IO_THREAD")
	r.pause(time.Second)
}

// powerCut takes the power from these nodes at once, and boots them again.
func (r *incidentRun) powerCut(nodes ...*lab.Node) {
	for _, step := range []func(*lab.Node) error{
		func(n *lab.Node) error { return n.PowerCut(r.ctx) },
		func(n *lab.Node) error { return n.StartSidecar() },
		func(n *lab.Node) error { return n.StartServer(r.ctx) },
	} {
		errs := make([]error, len(nodes))
		var all sync.WaitGroup
		for i, n := range nodes {
			all.Go(func() { errs[i] = step(n) })
		}
		all.Wait()
		for _, err := range errs {
			must(r.t, err)
		}
	}
}

// awaitCondition waits until a node reports the condition itself.
func (r *incidentRun) awaitCondition(n *lab.Node, id state.ID) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 90*time.Second, n.Name+" to report "+string(id), func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		return err == nil && state.State{Conditions: self.Conditions}.Has(id), statusText(ctx, r.Cluster)
	}))
}

// intactReplicaKeepsItsRows checks that the crashed primary serves with a warning, that the rows that it lost stay on
// the replicas, and that the command in `status` restores them.
func intactReplicaKeepsItsRows(r *incidentRun) {
	r.awaitCondition(r.db1, state.CrashPossibleLoss)
	r.awaitCondition(r.db2, state.CrashDispute)

	self, err := r.db2.OwnStatus(r.ctx)
	must(r.t, err)
	if !strings.Contains(self.Hint, "`resilver switch db2`") {
		r.t.Fatalf("db2 says %+v", self.Description)
	}
	r.command(r.db2, "switch", "db2")
	r.checkRows(r.db2, outcome{})
}
