//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

const (
	stopApplier  = "STOP REPLICA SQL_THREAD"
	startApplier = "START REPLICA SQL_THREAD"
	readLock     = "FLUSH TABLES WITH READ LOCK"
)

// promotionIncidents are failures of a primary whose replicas are stopped, broken or locked. db2 is the
// unwell one, because it would be promoted otherwise.
var promotionIncidents = []incident{
	{
		name:     "promotion-applier-stopped",
		semiSync: true,
		before: func(r *incidentRun) {
			r.sql(r.db2, stopApplier)
			r.awaitReadiness(func(f *state.Readiness) bool { return f.Ready && slices.Equal(f.Candidates, []string{"db3"}) })
		},
		event: primaryStallsAndDies,
		want:  outcome{newPrimary: true, downtime: promptDowntime},
		after: func(r *incidentRun) {
			r.requireApplier(r.db2, "No")
			r.awaitReadiness(func(f *state.Readiness) bool { return !f.Ready && strings.Contains(f.Reason, "no lossless failover") })
			awaitHealthCheck(r.t, r.db3, "/metrics", 200, `resilver_failover_ready{cluster="lab"} 0`)
			r.sql(r.db2, startApplier)
		},
	},
	{
		name:     "promotion-applier-broken",
		semiSync: true,
		policy:   map[string]string{"policy.broken_for": "20s"},
		before:   func(r *incidentRun) { must(r.t, r.InjectFault(r.ctx, r.db2, "row-missing")) },
		event:    primaryStallsAndDies,
		want:     outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "replica-ahead-of-source", // its GTIDs make it look like the most advanced replica
		semiSync: true,
		policy:   map[string]string{"policy.broken_for": "20s"},
		before: func(r *incidentRun) {
			must(r.t, r.InjectFault(r.ctx, r.db2, "ahead-of-source"))
			r.awaitReadiness(func(f *state.Readiness) bool { return !f.Ready && strings.HasPrefix(f.Reason, "db3 would be promoted") })
		},
		event: func(r *incidentRun) {
			primaryStallsAndDies(r)
			r.awaitPromotionWithoutAcknowledger(r.db3)
			r.startStoppedPrograms() // db2 cannot acknowledge, but db1 does once it has rejoined
		},
		want:  outcome{newPrimary: true, downtime: time.Minute},
		after: rejoinReplicaThatWasAhead,
	},
	{
		name:     "replica-ahead-unobserved",
		engines:  []string{lab.MariaDB},
		semiSync: true,
		policy:   map[string]string{"policy.broken_for": "20s"},
		before:   replicaGetsAheadUnobserved,
		event: func(r *incidentRun) {
			primaryStallsAndDies(r)
			must(r.t, r.db2.StartSidecar())
			r.awaitPromotionWithoutAcknowledger(r.db3)
			r.startStoppedPrograms()
		},
		want:  outcome{newPrimary: true, downtime: time.Minute},
		after: rejoinReplicaThatWasAhead,
	},
	{
		name:     "replica-ahead-unobserved-restart", // the primary must not hand its role to that replica
		engines:  []string{lab.MariaDB},
		semiSync: true,
		policy:   slowFailover,
		before:   replicaGetsAheadUnobserved,
		event: func(r *incidentRun) {
			primaryStallsAndDies(r)
			must(r.t, r.db2.StartSidecar())
			must(r.t, lab.WaitFor(r.ctx, time.Minute, "db2's sidecar to see its server", func(ctx context.Context) (bool, string) {
				self, err := r.db2.OwnStatus(ctx)
				if err != nil {
					return false, err.Error()
				}
				return state.State{Conditions: self.Conditions}.Has(state.AheadOfSource), fmt.Sprint(self.Conditions)
			}))
			r.startStoppedPrograms()
		},
		want: outcome{downtime: time.Minute},
		after: func(r *incidentRun) {
			r.requirePrimary(r.db1)
			rejoinReplicaThatWasAhead(r)
		},
	},
	{
		name:     "replica-ahead-has-the-only-copy",
		engines:  []string{lab.MariaDB},
		semiSync: true,
		before:   func(r *incidentRun) { r.stopReceiving(r.db3) },
		event:    func(r *incidentRun) { onlyAcknowledgerSkipsAndPrimaryDies(r, false) },
		want:     outcome{newPrimary: true, downtime: time.Minute},
		after:    startStoppedReceivers,
	},
	{
		name:     "replica-ahead-with-a-local-gtid", // gtid_strict_mode rejects the correct position
		mysqld:   []string{"gtid_strict_mode=ON"},
		engines:  []string{lab.MariaDB},
		semiSync: true,
		before:   func(r *incidentRun) { r.stopReceiving(r.db3) },
		event:    func(r *incidentRun) { onlyAcknowledgerSkipsAndPrimaryDies(r, true) },
		want:     outcome{newPrimary: true, downtime: time.Minute},
		after:    startStoppedReceivers,
	},
	{
		name:     "promotion-only-copy-in-relay-log",
		semiSync: true,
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
		name:     "promotion-candidate-dies",
		semiSync: true,
		before:   func(r *incidentRun) { r.sql(r.db2, stopApplier) },
		event:    newPrimaryDiesToo,
		want:     outcome{newPrimary: true, downtime: 2 * time.Minute},
	},
	{
		name:     "promotion-read-lock",
		semiSync: true,
		event:    primaryDiesBesideLockedReplica(readLock),
		want:     outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "promotion-read-lock-parallel-applier",
		engines:  []string{lab.MariaDB}, // MySQL's is parallel by default
		semiSync: true,
		mysqld:   []string{"slave_parallel_threads=4"},
		event:    primaryDiesBesideLockedReplica(readLock),
		want:     outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "promotion-backup-lock",
		engines:  []string{lab.MySQL},
		semiSync: true,
		event:    primaryDiesBesideLockedReplica("LOCK INSTANCE FOR BACKUP"),
		want:     outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "promotion-table-lock", // only the lack of progress shows it
		semiSync: true,
		event:    primaryDiesBesideLockedReplica("LOCK TABLES lab.writes READ"),
		want:     outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "promotion-read-lock-in-switchover",
		semiSync: true,
		event:    switchoverBesideABackup,
		want:     outcome{newPrimary: true, downtime: 5 * time.Second},
	},
	{
		name:     "promotion-errant-data-override",
		semiSync: true,
		before:   errantDataOnTheOnlyCandidate,
		event:    primaryStallsAndDies,
		want:     outcome{newPrimary: true, command: "resilver switch db2 --override own-transactions"},
		after: func(r *incidentRun) {
			r.command(r.db2, "config", "set", "policy.errant=archive")
			if r.Engine() == lab.MariaDB { // whose replicas go on from a position after the errant write
				r.pause(2 * time.Second)
				for _, n := range []*lab.Node{r.db2, r.db3} {
					must(r.t, n.ExecUnlogged(r.ctx, "DELETE FROM lab.faults WHERE note = 'errant'"))
				}
			}
		},
	},
	{
		name:     "promotion-moves-scheduled-events",
		semiSync: true,
		mysqld:   []string{"event_scheduler=OFF"},
		before: func(r *incidentRun) {
			r.sql(r.db1, "CREATE EVENT lab.tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO lab.faults (note) VALUES (CONCAT('tick ', @@server_id))",
				"SET GLOBAL event_scheduler=ON")
			r.pause(7 * time.Second) // the lease takes them up
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: promptDowntime},
		after: eventsRunOnTheNewPrimary,
	},
	{
		name:     "priority-decides-promotion",
		semiSync: true,
		before: func(r *incidentRun) {
			r.configure(r.db3, "node.priority", "10")
			r.awaitReadiness(func(f *state.Readiness) bool { return f.Lossless && slices.Equal(f.Candidates, []string{"db3"}) })
			awaitHealthCheck(r.t, r.db1, "/metrics", 200, `resilver_failover_candidate{cluster="lab",node="db3"} 1`)
		},
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: promptDowntime},
		after: func(r *incidentRun) { r.requirePrimary(r.db3) },
	},
}

// primaryStallsAndDies lets the last commits reach both replicas first. If only a replica that does not
// apply them had them, the failover would have to wait, as in promotion-only-copy-in-relay-log.
func primaryStallsAndDies(r *incidentRun) {
	release := r.hold(r.db1, readLock)
	r.pause(300 * time.Millisecond)
	primaryDies(r)
	_ = release() // the session has died with its server
}

// replicaGetsAheadUnobserved has the primary refuse db2 while db2's sidecar is down.
func replicaGetsAheadUnobserved(r *incidentRun) {
	must(r.t, r.db2.StopSidecar(r.ctx))
	must(r.t, r.InjectFault(r.ctx, r.db2, "ahead-of-source"))
	r.pause(5 * time.Second) // the clients commit rows that db2 lacks
}

// onlyAcknowledgerSkipsAndPrimaryDies requires the failover to wait until db2's position is corrected.
func onlyAcknowledgerSkipsAndPrimaryDies(r *incidentRun, withLocalGTID bool) {
	must(r.t, r.db2.StopSidecar(r.ctx))
	release := r.hold(r.db1, readLock)
	position, err := r.db1.QueryValue(r.ctx, "SELECT @@gtid_binlog_pos")
	must(r.t, err)

	r.sql(r.db2, "DO MASTER_GTID_WAIT('"+position+"')")
	fix := "SET GLOBAL gtid_slave_pos = '" + position + "'"
	if withLocalGTID {
		r.sql(r.db2, "FLUSH SLOW LOGS")
		fix = "SET GLOBAL gtid_strict_mode = OFF; " + fix + "; SET GLOBAL gtid_strict_mode = ON"
	}

	r.sql(r.db2, "STOP REPLICA", "SET GLOBAL gtid_slave_pos = '0-1-999999'", "START REPLICA")
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "db1 to refuse db2", func(ctx context.Context) (bool, string) {
		status, err := r.db2.ReplicaStatus(ctx)
		return status["Last_IO_Errno"] == "1236", fmt.Sprint(status, err)
	}))
	primaryDies(r)
	_ = release() // the session has died with its server

	must(r.t, r.db2.StartSidecar())
	r.followAdvice("STOP REPLICA; " + fix + "; START REPLICA")
}

func rejoinReplicaThatWasAhead(r *incidentRun) {
	if r.Engine() == lab.MariaDB { // its position names no transaction that could be archived
		primary := r.awaitCommits(false)
		r.sql(r.db2, "STOP REPLICA", "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos", "CHANGE MASTER TO MASTER_HOST='"+primary.Address+"'", "START REPLICA")
		return
	}
	r.command(r.db2, "rejoin", "--follow")
}

// hold runs a statement that takes a lock, in a session that lasts until release. That fails if the
// session was ended meanwhile.
func (r *incidentRun) hold(n *lab.Node, statement string) (release func() error) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, 10*time.Minute)
	held, released, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		defer cancel()
		ended <- n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
			if _, err := conn.ExecContext(ctx, statement); err != nil {
				return err
			}
			close(held)
			<-released
			_, err := conn.ExecContext(ctx, map[bool]string{true: "UNLOCK INSTANCE", false: "UNLOCK TABLES"}[strings.HasPrefix(statement, "LOCK INSTANCE")])
			return err
		})
	}()
	select {
	case <-held:
	case err := <-ended:
		r.t.Fatalf("%s: %v", statement, err)
	}
	release = sync.OnceValue(func() error { close(released); return <-ended })
	r.t.Cleanup(func() { _ = release() })
	return release
}

// primaryDiesBesideLockedReplica requires commits on db3 while the lock is held, and that its holder survives.
func primaryDiesBesideLockedReplica(lock string) func(*incidentRun) {
	return func(r *incidentRun) {
		release := r.hold(r.db2, lock)
		r.pause(2 * time.Second)
		primaryStallsAndDies(r)
		r.awaitCommits(true)
		r.requirePrimary(r.db3)
		must(r.t, release())
	}
}

func switchoverBesideABackup(r *incidentRun) {
	release := r.hold(r.db2, map[string]string{lab.MySQL: "LOCK INSTANCE FOR BACKUP", lab.MariaDB: readLock}[r.Engine()])
	awaitHealthCheck(r.t, r.db2, "/candidate?lag=5m", 503, "holds a lock")
	if code, out := runResilver(r.t, r.db3, "switch", "db2"); code == 0 || !strings.Contains(out, "holds a lock") {
		r.t.Fatalf("switch db2: exit code %d: %s", code, out)
	}
	if gap := r.clients.Commits().LongestGap(r.began); gap > 2*time.Second {
		r.t.Errorf("the refused switchover has stopped writes for %s", gap)
	}

	r.t.Log(r.command(r.db3, "switch"))
	r.requirePrimary(r.db3)
	must(r.t, lab.WaitFor(r.ctx, 10*time.Second, "db2 to replicate from db3", func(ctx context.Context) (bool, string) {
		status, err := r.db2.ReplicaStatus(ctx)
		return err == nil && status["Source_Host"] == r.db3.Address && status["Replica_IO_Running"] == "Yes", fmt.Sprint(status, err)
	}))
	must(r.t, release())
}

// newPrimaryDiesToo kills the new primary while only a replica with a stopped applier acknowledges its
// commits, which are then nowhere but in that replica's relay log.
func newPrimaryDiesToo(r *incidentRun) {
	primaryStallsAndDies(r)
	r.awaitCommits(true)
	r.requirePrimary(r.db3)
	r.pause(3 * time.Second)
	must(r.t, r.db3.Kill(r.ctx, lab.Supervisor))

	// A second failover is not automatic, and db1 cannot show that it has acknowledged nothing.
	var fix string
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "status to name the stopped applier", func(ctx context.Context) (bool, string) {
		said := r.writesStatus(ctx)
		code, out := runResilver(r.t, r.db2, "switch", "--plan")
		fix = out
		return code == 0 && strings.Contains(said.fix, "`resilver switch`") && strings.Contains(out, "`"+startApplier+"` on db2"), fmt.Sprint(said, out)
	}))
	r.runAdvice(fix, startApplier)
	r.t.Log(r.command(r.db2, "switch", "--lose"))
	r.requirePrimary(r.db2)
	r.checkRows(r.db2, outcome{})

	r.startStoppedPrograms() // for an acknowledger
}

func errantDataOnTheOnlyCandidate(r *incidentRun) {
	r.configure(r.db3, "node.candidate", "never")
	must(r.t, r.db2.ExecUnlogged(r.ctx, "SET SESSION sql_log_bin=1", "INSERT INTO lab.faults (id, note) VALUES (900000, 'errant')"))
	r.awaitReadiness(func(f *state.Readiness) bool { return !f.Ready && strings.Contains(f.Reason, "errant") })
}

func eventsRunOnTheNewPrimary(r *incidentRun) {
	primary := r.awaitCommits(true)
	must(r.t, lab.WaitFor(r.ctx, 10*time.Second, "the event to run on "+primary.Name, func(ctx context.Context) (bool, string) {
		ticks, err := primary.QueryValue(ctx, "SELECT COUNT(*) FROM lab.faults WHERE note = CONCAT('tick ', @@server_id)")
		return err == nil && ticks != "0", fmt.Sprint(ticks, err)
	}))
	r.sql(primary, "DROP EVENT lab.tick") // so that the tables can be compared
}

// configure sets a key of one node's sidecar, and restarts that.
func (r *incidentRun) configure(n *lab.Node, key, value string) {
	r.t.Helper()
	must(r.t, n.SetConfig(map[string]string{key: value}))
	must(r.t, n.StopSidecar(r.ctx))
	must(r.t, n.StartSidecar())
}

// awaitReadiness waits for the primary's forecast, as `status` on db2 shows it.
func (r *incidentRun) awaitReadiness(is func(*state.Readiness) bool) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "the forecast of a failover", func(ctx context.Context) (bool, string) {
		status, err := r.db2.Status(ctx)
		if err == nil && status.Failover != nil && is(status.Failover) {
			r.t.Logf("failover: %s -> %s", status.Failover.Summary(status.Exceptions), status.Failover.Fix)
			return true, ""
		}
		return false, fmt.Sprintf("%+v, %v", status.Failover, err)
	}))
}

// awaitPromotionWithoutAcknowledger waits until a node is writable, although no commit can finish on it.
func (r *incidentRun) awaitPromotionWithoutAcknowledger(n *lab.Node) {
	r.t.Helper()
	// Before it becomes writable, a new primary waits this long for a semi-sync replica to connect.
	const acknowledgerWait = 5 * time.Second

	began := time.Now()
	must(r.t, lab.WaitFor(r.ctx, failoverDowntime+acknowledgerWait, n.Name+" to be promoted", func(ctx context.Context) (bool, string) {
		return isWritable(ctx, n), fmt.Sprintf("status says %+v", r.writesStatus(ctx))
	}))
	r.t.Logf("%s was promoted after %.1f s", n.Name, time.Since(began).Seconds())
}

func (r *incidentRun) requirePrimary(n *lab.Node) {
	r.t.Helper()
	if !isWritable(r.ctx, n) {
		r.t.Fatalf("%s is not writable: %s", n.Name, statusText(r.ctx, r.Cluster))
	}
}

func (r *incidentRun) requireApplier(n *lab.Node, running string) {
	r.t.Helper()
	if status, err := n.ReplicaStatus(r.ctx); err != nil || status["Replica_SQL_Running"] != running {
		r.t.Fatalf("the applier of %s runs: %q, want %q; %v", n.Name, status["Replica_SQL_Running"], running, err)
	}
}
