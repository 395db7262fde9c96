package mysql

import (
	"errors"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

func TestRepairSurvivesInterference(t *testing.T) {
	testtier.Integration(t)
	testRepairSurvivesInterference(t, &lab.pair)
}

func TestMariaDBRepairSurvivesInterference(t *testing.T) {
	testRepairSurvivesInterference(t, mariaPair(t))
}

// testRepairSurvivesInterference starts replication while a repair is replacing rows, and then restarts mysqld while
// the replica is catching up to a position.
func testRepairSurvivesInterference(t *testing.T, p *pair) {
	source, replica := openRepairAccounts(t, p)
	table := model.TableName{Schema: "cmp", Table: "d"}
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.d (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.d VALUES (1, 1), (2, 1), (3, 1)")
	p.waitHealthy(t)
	p.divergeReplica(t, "UPDATE cmp.d SET v = 0")
	batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{{TableName: table}}, WithRows: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := replica.ApplyUntil(t.Context(), "", batch.Position, 20*time.Second); err != nil {
		t.Fatal(err)
	}

	release := p.replica.lockRows(t, "SELECT * FROM cmp.d WHERE id = 1 FOR UPDATE")
	ended := make(chan error, 1)
	checkStillRunning := func() {
		t.Helper()
		select {
		case err := <-ended:
			t.Fatalf("it has ended already: %v", err)
		default:
		}
	}
	go func() {
		_, err := replica.RepairRows(t.Context(), batch.Position, batch.Chunks, RemoveExtra, func(RepairCounts, string) error { return nil })
		ended <- err
	}()
	waitFor(t, "rows to be waited for", func() bool {
		checkStillRunning()
		return p.replica.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'DELETE FROM `cmp`%'") == "1"
	})
	p.source.mustExec(t, "UPDATE cmp.d SET v = 7 WHERE id = 3")
	if err := replica.StartReplica(t.Context()); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "a newer row", func() bool { return p.replica.queryValue(t, "SELECT v FROM cmp.d WHERE id = 3") == "7" })
	release()
	if err := <-ended; !errors.Is(err, ErrWrongPosition) {
		t.Errorf("older rows are written over newer ones: %v", err)
	}
	if v := p.replica.queryValue(t, "SELECT v FROM cmp.d WHERE id = 3"); v != "7" {
		t.Errorf("the newer row is %s", v)
	}

	release = p.replica.lockRows(t, "SELECT * FROM cmp.d WHERE id = 1 FOR UPDATE")
	p.source.mustExec(t, "UPDATE cmp.d SET v = 8 WHERE id = 1")
	position, err := source.Position(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	go func() { ended <- replica.ApplyUntil(t.Context(), "", position, 30*time.Second) }()
	waitFor(t, "the applier to wait", func() bool {
		checkStillRunning()
		time.Sleep(150 * time.Millisecond) // InnoDB returns a cached result if it is polled faster
		return p.replica.queryValue(t, "SELECT COUNT(*) FROM information_schema.INNODB_TRX WHERE trx_state = 'LOCK WAIT'") == "1"
	})
	p.replica.killProcess()
	release()
	if err := p.replica.start(map[bool]string{true: "--read-only=ON", false: "--super-read-only=ON"}[p.replica.isMariaDB]); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err != nil && !errors.Is(err, ErrWrongPosition) {
		t.Errorf("after a restart: %v", err)
	}
	if err := replica.StartReplica(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.waitHealthy(t)
	runs := catchUp{server: replica, position: batch.Position, live: true, started: true} // as if an operator had started replication meanwhile
	if err := runs.run(t.Context(), 5*time.Second); !errors.Is(err, ErrWrongPosition) {
		t.Errorf("it is past the position, and runs: %v", err)
	}
	if obs := p.replica.server.Observe(t.Context()); obs.Source().Applier.Running != state.ThreadStopped {
		t.Error("it would stop later on, by itself")
	}
	if err := replica.StartReplica(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// lockRows runs a locking query, and keeps its locks until release is called.
func (n *node) lockRows(t *testing.T, query string) (release func()) {
	t.Helper()
	if !n.isMariaDB {
		n.mustExec(t, "SET GLOBAL super_read_only = OFF")
	}
	tx, err := n.root.Begin()
	if err == nil {
		_, err = tx.Exec(query)
	}
	if err != nil {
		t.Fatal(err)
	}
	if !n.isMariaDB {
		n.mustExec(t, "SET GLOBAL super_read_only = ON")
	}
	release = func() { _ = tx.Rollback() }
	t.Cleanup(release) // later tests would otherwise wait for the forgotten lock
	return release
}
