package rebuild

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

func TestVerifyIgnoresTimeWhileTheSourceIsUnreachable(t *testing.T) {
	begin := time.Now()
	a := catchUpProgress{stallTimeout: time.Minute, lastApplied: begin, lastProgress: begin}
	for i := range 600 {
		a.resetTimers(begin.Add(time.Duration(i) * time.Second))
	}
	if back := begin.Add(10 * time.Minute); a.stalled(back) || !a.stalled(back.Add(time.Minute+time.Second)) {
		t.Error("the partition counts as a stall, or a later stall does not")
	}
}

// TestVerifyStallsOnlyWithoutProgress checks that verify gives up on a clone that fetches and applies nothing, but not
// on one that applies a long transaction or advances slowly.
func TestVerifyStallsOnlyWithoutProgress(t *testing.T) {
	const stall, pace = time.Minute, 10 * time.Second
	always := func(int) bool { return true }
	never := func(int) bool { return false }
	for name, c := range map[string]struct {
		fetches, applies, runs func(probe int) bool
		end                    time.Duration // approximately; 0 if verify does not stall within two hours
	}{
		"no progress":             {never, never, always, stall},
		"fetches for ever":        {always, never, always, (fetchOnlyStallFactor + 1) * stall},
		"stops fetching":          {func(i int) bool { return i < 30 }, never, always, 30*pace + stall},
		"applies":                 {never, always, always, 0},
		"a long transaction":      {always, func(i int) bool { return i%50 == 49 }, always, 0},
		"applies too rarely":      {never, func(i int) bool { return i%50 == 49 }, always, stall},
		"threads do not run":      {always, always, never, stall},
		"threads fail repeatedly": {always, never, func(i int) bool { return i%3 > 0 }, (fetchOnlyStallFactor + 1) * stall},
	} {
		begin := time.Now()
		a := catchUpProgress{stallTimeout: stall, lastApplied: begin, lastProgress: begin}
		fetched, executed, end := 0, 1, time.Duration(0)
		for i := 0; i < 720 && end == 0; i++ {
			now := begin.Add(time.Duration(i) * pace)
			if c.fetches(i) {
				fetched++
			}
			if c.applies(i) {
				executed++
			}
			is := map[bool]state.Thread{true: state.ThreadRunning, false: state.ThreadStopped}[c.runs(i)]
			a.update(state.Observation{Reachable: true, Executed: fmt.Sprint("u:", executed), Sources: []state.SourceStatus{{
				Retrieved: fmt.Sprint("s:", fetched), Receiver: state.ThreadStatus{Running: is}, Applier: state.ThreadStatus{Running: is}}}}, now)
			if a.stalled(now) {
				end = now.Sub(begin)
			}
		}
		if (end == 0) != (c.end == 0) || (end-c.end).Abs() > 4*pace {
			t.Errorf("%s: stalled after %s, want %s", name, end, c.end)
		}
	}
}

// holdThreadsOf gives the rebuild the hold that its stop step takes.
func holdThreadsOf(t *testing.T, r *Rebuild, server replication.Server) {
	t.Helper()
	r.opts.Replication = replicationtest.Reconciler(server, t.TempDir())
	if err := r.holdThreads(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// reconnecting is a server whose receiver the reconciler can restart.
type reconnecting struct {
	replicationtest.Unused
	reconnect func(context.Context) error
}

func (s reconnecting) Reconnect(ctx context.Context) error { return s.reconnect(ctx) }

// slowLoginServer is a new server whose receiver needs loginTime to log in to its source.
type slowLoginServer struct {
	mysqld.Server
	loginTime   time.Duration
	connectedAt time.Time
	reconnects  int
}

func (s *slowLoginServer) Reconnect(context.Context) error {
	s.connectedAt = time.Now()
	s.reconnects++
	return nil
}

func (s *slowLoginServer) observation() state.Observation {
	receiver := state.ThreadStatus{Running: state.ThreadConnecting}
	if time.Since(s.connectedAt) >= s.loginTime {
		receiver.Running = state.ThreadRunning
	}
	return state.Observation{Reachable: true, Sources: []state.SourceStatus{{Receiver: receiver}}}
}

// TestReceiverGetsTimeToLogIn checks that the receiver is not restarted so often that it never connects, which would
// leave a good clone offline. After a network partition it is restarted at once.
func TestReceiverGetsTimeToLogIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &fakeCluster{}
		r := newRebuildWithLease(t, cluster)
		s := &slowLoginServer{loginTime: 25 * time.Second, connectedAt: time.Now()}
		r.opts.Server = s
		holdThreadsOf(t, r, reconnecting{reconnect: s.Reconnect})
		conn := newSourceConnection(false)
		for range 120 {
			time.Sleep(time.Second)
			r.pollSourceConnection(t.Context(), conn, s.observation())
		}
		if is := s.observation().Sources[0].Receiver.Running; is != state.ThreadRunning {
			t.Errorf("after %d new starts its receiver is %s", s.reconnects, is)
		}
		before := s.reconnects
		cluster.peersUnreachable.Store(true)
		time.Sleep(time.Minute)
		if !r.pollSourceConnection(t.Context(), conn, s.observation()) {
			t.Error("the partition is not detected")
		}
		cluster.peersUnreachable.Store(false)
		time.Sleep(2 * time.Second)
		if r.pollSourceConnection(t.Context(), conn, s.observation()) || s.reconnects != before+1 {
			t.Errorf("after the partition its receiver was started %d times", s.reconnects-before)
		}
	})
}

// slowReconnectServer is a new server that hangs in a dead connection. Reconnecting takes reconnectTime, and from then
// on it applies one transaction a second.
type slowReconnectServer struct {
	mysqld.Server
	reconnectTime time.Duration
	reconnectedAt time.Time
}

func (s *slowReconnectServer) Reconnect(context.Context) error {
	time.Sleep(s.reconnectTime)
	s.reconnectedAt = time.Now()
	return nil
}

func (s *slowReconnectServer) Observe(context.Context) state.Observation {
	executed := 0
	if !s.reconnectedAt.IsZero() {
		executed = int(time.Since(s.reconnectedAt).Seconds())
	}
	runs := state.ThreadStatus{Running: state.ThreadRunning}
	return state.Observation{Reachable: true, ReadOnly: true, Executed: modeltest.Position(executed), Sources: []state.SourceStatus{{Receiver: runs, Applier: runs}}}
}

// TestSlowReconnectIsNotAStall checks that a good clone is not left offline because its receiver takes longer than
// verify.stall to reconnect.
func TestSlowReconnectIsNotAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRebuildWithLease(t, &fakeCluster{primaryTransactions: 1000})
		s := &slowReconnectServer{reconnectTime: 12 * time.Second}
		r.opts.VerifyStall, r.opts.Server = 10*time.Second, s
		holdThreadsOf(t, r, reconnecting{reconnect: s.Reconnect})
		r.lastPartition.Store(new(time.Now()))
		if err := r.awaitReplication(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// scriptedServer is a replica whose state depends on the time since it started.
type scriptedServer struct {
	mysqld.Server
	started time.Time
	stateAt func(elapsed time.Duration) (executed, errno int)
}

func (s *scriptedServer) Observe(context.Context) state.Observation {
	executed, errno := s.stateAt(time.Since(s.started))
	running := state.ThreadStatus{Running: state.ThreadRunning}
	src := state.SourceStatus{Receiver: running, Applier: running}
	if errno != 0 {
		src.Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: errno, Message: fmt.Sprint("error ", errno)}
	}
	return state.Observation{Reachable: true, ReadOnly: true, Executed: modeltest.Position(executed), Sources: []state.SourceStatus{src}}
}

// Invariant 12: running threads are not enough. The clone has 10 transactions in every case.
func TestVerifyNeedsReplicaPastTheFault(t *testing.T) {
	const tick = 100 * time.Millisecond
	for name, c := range map[string]struct {
		target     int
		failedGTID string
		class      state.Class
		at         func(time.Duration) (executed, errno int)
		wantErr    string
		within     time.Duration
	}{
		"idle": {
			target: 10, within: idleWatchTime + tick,
			at: func(time.Duration) (int, int) { return 10, 0 },
		},
		"idle, and healthy before": {
			target: 10, class: state.ClassHealthy, within: tick,
			at: func(time.Duration) (int, int) { return 10, 0 },
		},
		"idle, and the error returns": {
			target: 10, wantErr: "error 1590",
			at: func(d time.Duration) (int, int) { return 10, 1590 * min(int(d/tick), 1) },
		},
		"caught up by replicating": {
			target: 11, within: tick,
			at: func(time.Duration) (int, int) { return 11, 0 },
		},
		"advances, then stops at the same transaction": {
			target: 1000, failedGTID: "0-1-20", wantErr: "error 1032",
			at: func(d time.Duration) (int, int) { return min(10+int(d/tick), 19), 1032 * min(int(d/time.Second), 1) },
		},
		"advances past that transaction": {
			target: 1000, failedGTID: "0-1-20", within: 11 * tick,
			at: func(d time.Duration) (int, int) { return 10 + int(d/tick), 0 },
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRebuildWithLease(t, &fakeCluster{primaryTransactions: c.target})
				server := &scriptedServer{started: time.Now(), stateAt: c.at}
				r.opts.Server, r.opts.VerifyStall = server, 10*time.Second
				r.journal.Executed, r.journal.Record.Cause = "0-1-10", state.Cause{Class: c.class, GTID: c.failedGTID}

				err := r.awaitReplication(t.Context())

				took := time.Since(server.started)
				if c.wantErr == "" && (err != nil || took > c.within) {
					t.Errorf("returned %v after %s, want success within %s", err, took, c.within)
				}
				if c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr)) {
					t.Errorf("returned %v, want %q", err, c.wantErr)
				}
			})
		})
	}
}

// failingApplier is a new server whose SQL thread has stopped on an error, and runs once it is started again.
type failingApplier struct {
	scriptedServer
	starts int
}

// failingThreads is that server as the reconciler sees it.
type failingThreads struct {
	replicationtest.Unused
	server *failingApplier
}

func (s failingThreads) Observe(ctx context.Context) state.Observation { return s.server.Observe(ctx) }

func (s failingThreads) StartApplier(context.Context) error {
	s.server.starts++
	return nil
}

func (s *failingApplier) Observe(ctx context.Context) state.Observation {
	obs := s.scriptedServer.Observe(ctx)
	healthy := modeltest.Server("db2", "db1", obs.Executed).Observation
	if s.starts == 0 {
		healthy.Sources[0].Applier = obs.Sources[0].Applier
	}
	return healthy
}

// A good clone must not be rolled back because the disk was full for a moment. Errors in the data are not retried.
func TestVerifyRestartsTheSQLThreadAfterATemporaryError(t *testing.T) {
	for errno, wantStarts := range map[int]int{13121: 1, 1205: 1, 1032: 0, 1062: 0} {
		synctest.Test(t, func(t *testing.T) {
			r := newRebuildWithLease(t, &fakeCluster{primaryTransactions: 10})
			server := &failingApplier{scriptedServer: scriptedServer{stateAt: func(time.Duration) (int, int) { return 10, errno }}}
			r.opts.Server, r.opts.VerifyStall, r.journal.Executed = server, time.Minute, "0-1-10"
			holdThreadsOf(t, r, failingThreads{server: server})

			err := r.awaitReplication(t.Context())

			if server.starts != wantStarts || (err == nil) != (wantStarts > 0) {
				t.Errorf("error %d: %d starts, want %d; returned %v", errno, server.starts, wantStarts, err)
			}
		})
	}
}

func (*slowReconnectServer) ApplierWork(context.Context) (mysql.ApplierWork, error) {
	return mysql.ApplierWork{}, nil
}

func (*scriptedServer) ApplierWork(context.Context) (mysql.ApplierWork, error) {
	return mysql.ApplierWork{}, nil
}

// bulkApplier is a replica whose SQL thread changes rows in one transaction until it has done so for a given time.
type bulkApplier struct {
	mysqld.Server
	began time.Time
	lasts time.Duration
}

func (b bulkApplier) ApplierWork(context.Context) (mysql.ApplierWork, error) {
	return mysql.ApplierWork{RowsModified: uint64(min(time.Since(b.began), b.lasts).Seconds())}, nil
}

func TestLongTransactionIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRebuildWithLease(t, &fakeCluster{})
		r.opts.VerifyStall = 5 * time.Minute
		r.opts.Server = bulkApplier{began: time.Now(), lasts: time.Hour}
		advanced, stop := r.watchLongTransaction(t.Context())
		defer stop()

		for minute := 1; minute <= 70; minute++ {
			time.Sleep(time.Minute)
			if got, want := advanced("0-1-5"), minute > 1 && minute <= 60; got != want {
				t.Fatalf("minute %d: advanced is %t", minute, got)
			}
		}
	})
}
