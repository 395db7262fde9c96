//go:build proof

package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestTakeOfflineWithBusyApplier takes a replica offline in the middle of a statement, and then returns it to service
// while its source is unreachable. The replica must apply the statement exactly once, from its relay log.
func TestTakeOfflineWithBusyApplier(t *testing.T) {
	const slowOnReplica = "INSERT INTO t.busy SELECT SLEEP(IF(@@read_only = 0 OR n <> 2, 0, 12)) FROM (SELECT 1 n UNION SELECT 2 UNION SELECT 3) d"
	for _, engine := range []string{"InnoDB", "MyISAM"} {
		t.Run(engine, func(t *testing.T) {
			onBothPairs(t, func(t *testing.T, p *pair, _ string) {
				p.source.mustExec(t, "DROP TABLE IF EXISTS t.busy", "CREATE TABLE t.busy (n INT) ENGINE="+engine)
				p.waitHealthy(t)
				p.source.mustExec(t, "SET SESSION binlog_format = STATEMENT", slowOnReplica, "SET SESSION binlog_format = ROW")
				p.awaitApplierIn(t, "STATE = 'User sleep'")

				lock, took := p.takeBusyReplicaOffline(t)
				if waited := took > 8*time.Second; waited != (engine == "MyISAM") {
					t.Errorf("took %s", took)
				}
				if engine == "InnoDB" && p.replica.queryValue(t, "SELECT COUNT(*) FROM t.busy") != "0" {
					t.Error("the transaction was committed")
				}
				freeze(t, p.source, func() {
					p.returnToService(t, lock)
					waitFor(t, "the rows", func() bool { return p.replica.queryValue(t, "SELECT COUNT(*) >= 3 FROM t.busy") == "1" })
				})

				p.waitHealthy(t)
				if rows := p.replica.queryValue(t, "SELECT COUNT(*) FROM t.busy"); rows != "3" {
					t.Errorf("the replica has %s rows, want 3", rows)
				}
				p.source.mustExec(t, "DROP TABLE t.busy")
			})
		})
	}
}

// The applier finishes a statement on a table without transactions, so a STOP outlasts its timeout and the KILL.
func TestStopThatHasTimedOutIsReported(t *testing.T) {
	const slowOnReplica = "INSERT INTO t.slow SELECT SLEEP(IF(@@read_only = 0 OR n <> 2, 0, 12)) FROM (SELECT 1 n UNION SELECT 2) d"
	onBothPairs(t, func(t *testing.T, p *pair, _ string) {
		replica := p.replica.server
		isStopping := func() bool {
			stopping, err := replica.IsStoppingThreads(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return stopping
		}
		p.source.mustExec(t, "CREATE TABLE t.slow (n INT) ENGINE=MyISAM")
		p.source.mustExec(t, "SET SESSION binlog_format = STATEMENT", slowOnReplica, "SET SESSION binlog_format = ROW")
		p.awaitApplierIn(t, "STATE = 'User sleep'")

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := replica.StopApplier(ctx); err == nil || !isStopping() {
			t.Errorf("the STOP has returned %v, and is not reported", err)
		}
		waitFor(t, "the end of the STOP", func() bool { return !isStopping() })
		if obs := replica.Observe(t.Context()); obs.Source().Applier.Running != state.ThreadStopped {
			t.Errorf("the applier is %s", obs.Source().Applier.Running)
		}

		if err := replica.StartApplier(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.source.mustExec(t, "DROP TABLE t.slow")
		p.waitHealthy(t)
	})
}

// TestTakeOfflineDuringAlterTable uses rows that only the replica has to make the ALTER TABLE slow there.
func TestTakeOfflineDuringAlterTable(t *testing.T) {
	onBothPairs(t, func(t *testing.T, p *pair, _ string) {
		p.source.mustExec(t, "CREATE TABLE t.altered (n INT)")
		p.waitHealthy(t)
		p.replica.execUnlogged(t, "INSERT INTO t.altered VALUES (1)")
		for range 9 {
			p.replica.execUnlogged(t, "INSERT INTO t.altered SELECT n FROM t.altered")
		}
		p.source.mustExec(t, "ALTER TABLE t.altered ADD digest CHAR(128) AS (SHA2(REPEAT(n, 2000000), 512)) STORED, ALGORITHM = COPY")
		p.awaitApplierIn(t, "STATE = 'copy to tmp table'")

		lock, took := p.takeBusyReplicaOffline(t)
		altered := p.replica.server.Observe(t.Context()).Executed == p.source.server.Observe(t.Context()).Executed
		if took > 8*time.Second || altered {
			t.Errorf("took %s; altered: %v", took, altered)
		}
		p.returnToService(t, lock)

		p.source.mustExec(t, "DROP TABLE t.altered")
		for deadline := time.Now().Add(3 * time.Minute); p.replica.server.isApplying(t.Context()) && time.Now().Before(deadline); {
			time.Sleep(time.Second)
		}
		p.waitHealthy(t)
	})
}

// TestNoWriteSucceedsWhileOffline tries to lose data: a write that succeeded after the last check of an offline server
// would be discarded with its datadir. MariaDB's administrators bypass read_only, so only the lock stops them.
func TestNoWriteSucceedsWhileOffline(t *testing.T) {
	const errnoDuringCommit = 1180

	n := mariaNode(t, "locked", 3, "read_only=ON", "skip_networking=ON")
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	n.mustExec(t, "CREATE DATABASE w")
	var writes []string
	for _, engine := range []string{"InnoDB", "MyISAM", "Aria"} {
		n.mustExec(t, fmt.Sprintf("CREATE TABLE w.in_%[1]s (n INT) ENGINE=%[1]s", engine))
		writes = append(writes, "INSERT INTO w.in_"+engine+" VALUES (1)", "TRUNCATE w.in_"+engine, "ALTER TABLE w.in_"+engine+" COMMENT 'late'")
	}
	writes = append(writes, "CREATE TABLE w.late (n INT)", "DROP DATABASE w", "CREATE OR REPLACE USER late")

	lock, err := takeOfflineNow(t.Context(), n.server)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Release()
	for _, logged := range []string{"0", "1"} {
		for _, write := range writes {
			_, err := n.root.ExecContext(t.Context(), "SET STATEMENT lock_wait_timeout = 0, sql_log_bin = "+logged+" FOR "+write)
			if errno(err) != errnoLockWaitTimeout && errno(err) != errnoDuringCommit {
				t.Errorf("%s, with sql_log_bin=%s: %v", write, logged, err)
			}
		}
	}
}

func TestKeylessTables(t *testing.T) {
	onBothPairs(t, func(t *testing.T, p *pair, _ string) {
		p.source.mustExec(t, "CREATE DATABASE k",
			"CREATE TABLE k.none (n INT, KEY (n))",
			"CREATE TABLE k.nullable (n INT UNIQUE)",
			"CREATE TABLE k.uniq (n INT NOT NULL UNIQUE)",
			"CREATE TABLE k.pk (n INT PRIMARY KEY)",
			"CREATE VIEW k.v AS SELECT 1")
		defer p.source.mustExec(t, "DROP DATABASE k")

		tables, err := p.source.server.KeylessTables(t.Context())
		if err != nil || !slices.Equal(tables, []string{"k.none", "k.nullable"}) {
			t.Errorf("%v, %v", tables, err)
		}
	})
}

func (p *pair) awaitApplierIn(t *testing.T, condition string) {
	t.Helper()
	waitFor(t, "a busy applier", func() bool {
		return p.replica.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE "+condition) == "1"
	})
}

func (p *pair) takeBusyReplicaOffline(t *testing.T) (*swapLock, time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	started := time.Now()
	if err := p.replica.server.QuiesceApplier(ctx, func() error { return nil }); err != nil {
		t.Fatal(err)
	}
	_, lock := p.takeReplicaOffline(t)
	return lock, time.Since(started)
}

func (p *pair) returnToService(t *testing.T, lock *swapLock) {
	t.Helper()
	if err := lock.Undo(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.replica.server.StartApplier(t.Context()); err != nil {
		t.Fatal(err)
	}
}
