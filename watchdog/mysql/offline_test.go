package mysql

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

func TestTakeOfflineAndUndo(t *testing.T) {
	testtier.Integration(t)
	lab.takeOfflineAndUndo(t, func() {
		if obs := lab.replica.server.Observe(t.Context()); !obs.OfflineMode {
			t.Errorf("closed, but: %+v", obs)
		}
		if _, err := lab.replica.server.ExecutedGTIDs(t.Context()); err != nil {
			t.Errorf("we ourselves are shut out: %v", err)
		}
	})
}

// takeOfflineAndUndo takes the replica offline, calls whileOffline, and checks that Undo restores the previous state.
func (p *pair) takeOfflineAndUndo(t *testing.T, whileOffline func()) {
	p.waitHealthy(t)
	s, ctx := p.replica.server, t.Context()
	before, c := p.takeReplicaOffline(t)
	if err := c.Check(ctx); err != nil {
		t.Error(err)
	}
	p.source.mustExec(t, "REPLACE INTO t.a VALUES (2000,'while closed')")
	if obs := s.Observe(ctx); !obs.Reachable || !obs.ReadOnly || obs.Sources[0].Receiver.Running != state.ThreadStopped {
		t.Errorf("closed, but: %+v", obs)
	}
	whileOffline()
	if err := c.Undo(ctx); err != nil {
		t.Fatal(err)
	}
	if after, err := s.AccessState(ctx); err != nil || after != before {
		t.Errorf("%+v, wanted %+v, %v", after, before, err)
	}
	p.waitHealthy(t)
}

// TestPromotionWhileOfflineCannotWrite lets a fully privileged user make an offline server writable. That user's write
// must still wait, and Undo must leave the server writable.
func TestPromotionWhileOfflineCannotWrite(t *testing.T) {
	testtier.Integration(t)
	lab.testPromotionWhileOffline(t)
	lab.replica.mustExec(t, "START REPLICA")
	waitHealthy(t)
}

// testPromotionWhileOffline leaves the replica writable, with its threads stopped.
func (p *pair) testPromotionWhileOffline(t *testing.T) {
	p.waitHealthy(t)
	s, ctx := p.replica.server, t.Context()
	_, c := p.takeReplicaOffline(t)
	promoter := promoteAndWrite(t, p.replica)
	if err := c.Check(ctx); err == nil {
		t.Error("a server that was opened again counts as closed")
	}
	select {
	case err := <-promoter:
		t.Errorf("a write got through: %v", err)
	case <-time.After(300 * time.Millisecond):
	}
	if err := c.Undo(ctx); err != nil {
		t.Fatal(err)
	}
	if err := <-promoter; err != nil {
		t.Errorf("the promoter's write: %v", err)
	}
	if after, err := s.AccessState(ctx); err != nil || after != (AccessState{}) {
		t.Errorf("%+v, %v; wanted it open and its receiver left alone", after, err)
	}
	p.replica.execUnlogged(t, "DELETE FROM t.a WHERE id=3000")
}

// TestTakeOfflineLeavesPromotedServerWritable checks that a server that was promoted after its state was read stays
// writable, both in TakeOffline and in BringOnline.
func TestTakeOfflineLeavesPromotedServerWritable(t *testing.T) {
	testtier.Integration(t)
	lab.testPromotionBeforeOffline(t)
	lab.replica.mustExec(t, "SET GLOBAL super_read_only=ON", "START REPLICA")
	waitHealthy(t)
}

func (p *pair) testPromotionBeforeOffline(t *testing.T) {
	p.waitHealthy(t)
	s, ctx := p.replica.server, t.Context()
	before, err := s.AccessState(ctx)
	if err != nil {
		t.Fatal(err)
	}
	p.replica.mustExec(t, "SET GLOBAL read_only=OFF")
	if _, err := s.takeOfflineForSwap(ctx, before); err == nil {
		t.Error("it was closed")
	}
	if err := s.BringOnline(ctx, Persisted{}, false); err == nil {
		t.Error("it was taken for a replica")
	}
	if after, err := s.AccessState(ctx); err != nil || after != (AccessState{}) {
		t.Errorf("%+v, %v; wanted it open and its receiver left alone", after, err)
	}
}

func (p *pair) takeReplicaOffline(t *testing.T) (AccessState, *swapLock) {
	t.Helper()
	before, err := p.replica.server.AccessState(t.Context())
	if err != nil || !before.ReadOnly || !before.SuperReadOnly && !p.replica.isMariaDB || before.OfflineMode || !before.ReceiverRunning {
		t.Fatalf("%+v, %v", before, err)
	}
	c, err := p.replica.server.takeOfflineForSwap(t.Context(), before)
	if err != nil {
		t.Fatal(err)
	}
	return before, c
}

// promoteAndWrite turns read_only off and inserts a row in the background. It bypasses the binary log, so that the
// server gets no errant transaction. The channel receives the result of the insert.
func promoteAndWrite(t *testing.T, n *node) <-chan error {
	done := make(chan error, 1)
	conn, err := n.root.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, q := range []string{"SET sql_log_bin=0", "SET SESSION lock_wait_timeout=20", "SET GLOBAL read_only=OFF"} {
		if _, err := conn.ExecContext(t.Context(), q); err != nil {
			// The lock may block this statement too, which equally prevents the write.
			t.Logf("%s: %v", q, err)
		}
	}
	go func() {
		_, err := conn.ExecContext(context.WithoutCancel(t.Context()), "INSERT INTO t.a VALUES (3000,'promoted')")
		_ = conn.Close()
		done <- err
	}()
	return done
}

// TestBlockedTakeOfflineRestoresAccess checks that TakeOffline gives up if a lock blocks it, and leaves the server as
// it was.
func TestBlockedTakeOfflineRestoresAccess(t *testing.T) {
	waitHealthy(t)
	s := lab.replica.server
	for name, hold := range map[string][]string{
		"table lock":       {"LOCK TABLES t.a WRITE"},
		"global read lock": {"FLUSH TABLES WITH READ LOCK"},
	} {
		t.Run(name, func(t *testing.T) {
			lab.replica.mustExec(t, "SET GLOBAL super_read_only=OFF", "SET GLOBAL read_only=OFF")
			conn, err := lab.replica.root.Conn(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, q := range hold {
				if _, err := conn.ExecContext(t.Context(), q); err != nil {
					t.Fatal(err)
				}
			}
			before, err := s.AccessState(t.Context())
			if err != nil || before.ReadOnly {
				t.Fatal(before, err)
			}
			lab.checkTakeOfflineTimesOut(t, conn, before)
			if n := lab.replica.queryValue(t, `SELECT GROUP_CONCAT(CONCAT_WS('|', PROCESSLIST_ID, PROCESSLIST_TIME, PROCESSLIST_STATE, PROCESSLIST_INFO)) FROM performance_schema.threads
				WHERE NAME='thread/sql/one_connection' AND PROCESSLIST_USER='resilver' AND PROCESSLIST_COMMAND='Query'
				AND IFNULL(PROCESSLIST_STATE, '') NOT IN ('freeing items', 'cleaning up')`); n != "" { // these states follow the response
				t.Errorf("statements of ours are still running: %s", n)
			}
			lab.replica.mustExec(t, "SET GLOBAL super_read_only=ON", "START REPLICA")
			waitHealthy(t)
		})
	}
}

// checkTakeOfflineTimesOut tries to take the replica offline while conn blocks that, and then closes conn.
func (p *pair) checkTakeOfflineTimesOut(t *testing.T, conn *sql.Conn, before AccessState) {
	t.Helper()
	s := p.replica.server
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	start := time.Now()
	if c, err := s.takeOfflineForSwap(ctx, before); !errors.Is(err, ErrStatementTimeout) {
		if err == nil {
			_ = c.Undo(t.Context())
		}
		t.Errorf("error: %v", err)
	}
	if took := time.Since(start); took > 8*time.Second {
		t.Errorf("took %s", took)
	}
	discard(conn)
	after, err := s.AccessState(t.Context())
	want := before
	want.ReceiverRunning = after.ReceiverRunning // left alone where the server is writable
	if err != nil || after != want {
		t.Errorf("%+v, wanted %+v, %v", after, want, err)
	}
}

// TestTakeOfflineTimesOutOnFrozenServer checks that the error comes in time, and that RestoreAccess leaves no change
// behind once the server runs again.
func TestTakeOfflineTimesOutOnFrozenServer(t *testing.T) {
	waitHealthy(t)
	s := lab.replica.server
	before, err := s.AccessState(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	freeze(t, lab.replica, func() {
		if _, err := s.TakeOffline(ctx, before); !errors.Is(err, ErrStatementTimeout) {
			t.Errorf("error: %v", err)
		}
	})
	if err := s.RestoreAccess(t.Context(), before); err != nil {
		t.Error(err)
	}
	after, err := s.AccessState(t.Context())
	if err != nil || after != before {
		t.Errorf("%+v, wanted %+v, %v", after, before, err)
	}
	waitHealthy(t)
}

// swapLock is an OfflineLock with what a swap does to the I/O thread.
type swapLock struct{ *OfflineLock }

func (s *Server) takeOfflineForSwap(ctx context.Context, before AccessState) (*swapLock, error) {
	if err := s.StopReceiver(ctx); err != nil {
		return nil, err
	}
	lock, err := s.TakeOffline(ctx, before)
	if err != nil {
		return nil, errors.Join(err, s.resumeAfterSwap(context.WithoutCancel(ctx), before))
	}
	return &swapLock{lock}, nil
}

func (l *swapLock) Undo(ctx context.Context) error {
	return errors.Join(l.OfflineLock.Undo(ctx), l.server.resumeAfterSwap(ctx, l.before))
}

func (s *Server) resumeAfterSwap(ctx context.Context, before AccessState) error {
	now, err := s.AccessState(ctx)
	if err != nil || !now.ReadOnly || !before.ReceiverRunning {
		return err
	}
	return s.Reconnect(ctx)
}
