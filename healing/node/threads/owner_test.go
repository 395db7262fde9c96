package threads_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/threads"
	"resilver/healing/node/threads/threadstest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

var (
	onlyApplier  = threads.Set{Applier: true}
	onlyReceiver = threads.Set{Receiver: true}
)

// replica is a MariaDB replica of db1, with its state_dir and its sidecar's owner.
type replica struct {
	threadstest.Unused

	t     *testing.T
	dir   string
	files *statedir.Dir
	owner *threads.Owner
	kill  func()

	mu                 sync.Mutex
	running            threads.Set
	received, executed int
	discarded          int // transactions that were lost with a relay log
	blocked            bool
	until              bool
	writable           bool
	record             state.PrimaryRecord
	sourceErr          error
	diskErr            error
	diskDelay          time.Duration
}

func withReplica(t *testing.T, test func(*replica)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &replica{t: t, dir: t.TempDir(), running: threads.Both, received: 1, executed: 1, kill: func() {}}
		r.record = state.PrimaryRecord{Node: "db1", ServerUUID: "server-id:1"}
		r.restartSidecar()
		test(r)
		r.kill()
		r.files.Wait()
	})
}

func (r *replica) restartSidecar() {
	r.kill()
	synctest.Wait()

	r.files = &statedir.Dir{Path: r.dir, Logger: slog.New(slog.DiscardHandler), Disk: r}
	owner := threads.New(threads.Options{
		Server: r,
		Files:  r.files,
		Primary: func() (record *state.PrimaryRecord) {
			r.set(func() { record = new(r.record) })
			return record
		},
		CheckReleased: func(context.Context) error { return nil },
		CheckRefetch: func(context.Context) (err error) {
			r.set(func() { err = r.sourceErr })
			return err
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(r.t.Context())
	r.owner, r.kill = owner, cancel
	go func() { _ = owner.Run(ctx) }()
}

func (r *replica) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func (r *replica) Read(path string) ([]byte, error) { return os.ReadFile(path) }

func (r *replica) Write(path string, data []byte) (err error) {
	var delay time.Duration
	r.set(func() { delay, err = r.diskDelay, r.diskErr })
	time.Sleep(delay)
	if err != nil {
		return err
	}
	if data == nil {
		return statedir.Remove(path)
	}
	return statedir.Save(path, data)
}

// Observe also lets a running applier apply one transaction.
func (r *replica) Observe(context.Context) state.Observation {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.running.Applier && !r.blocked {
		r.executed = min(r.received, r.executed+1)
	}
	obs := threadstest.Replica(r.running)
	obs.Sources[0].UUID = "server-id:1"
	obs.Flavor, obs.ReadOnly = "mariadb", !r.writable
	obs.Executed, obs.Sources[0].Retrieved = fmt.Sprint("0-1-", r.executed), fmt.Sprint("0-1-", r.received)
	return obs
}

func (r *replica) start(thread *bool) {
	if r.running == (threads.Set{}) {
		r.discarded += r.received - r.executed
		r.received = r.executed
	}
	*thread = true
}

func (r *replica) StopReceiver(context.Context) error {
	r.set(func() { r.running.Receiver = false })
	return nil
}

func (r *replica) StopReplica(context.Context) error {
	r.set(func() { r.running, r.until = threads.Set{}, false })
	return nil
}

func (r *replica) Reconnect(context.Context) error {
	r.set(func() { r.running.Receiver = false; r.start(&r.running.Receiver) })
	return nil
}

func (r *replica) StartApplier(context.Context) error {
	r.set(func() { r.start(&r.running.Applier) })
	return nil
}

// ApplyUntil reaches any position at once, except "never".
func (r *replica) ApplyUntil(ctx context.Context, _, position string, _ time.Duration) error {
	r.set(func() {
		r.running = threads.Set{}
		r.start(&r.running.Applier)
		r.running, r.until = threads.Both, true
	})
	if position != "never" {
		return r.StopReplica(ctx)
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

func (r *replica) beginFailover() {
	r.set(func() { r.record.RoleChange = &state.RoleChange{Stage: state.StageLeaseExpiring} })
}

func (r *replica) take(holder threads.Holder) *threads.Hold {
	r.t.Helper()
	hold, err := r.owner.Take(holder)
	r.wantError(err, nil)
	return hold
}

func (r *replica) pause(hold *threads.Hold) error {
	return hold.ApplyUntil(r.t.Context(), "", "0-1-1", time.Minute)
}

func (r *replica) wantError(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got %v, want %v", err, want)
	}
}

// wantEventuallyRunning gives the owner time to act, and checks which threads run and that no relay log was lost.
func (r *replica) wantEventuallyRunning(want threads.Set) {
	r.t.Helper()
	time.Sleep(10 * time.Second)

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running != want || r.discarded > 0 || r.until {
		r.t.Fatalf("running %+v, want %+v; %d transactions discarded; UNTIL: %t", r.running, want, r.discarded, r.until)
	}
}

func (r *replica) wantNoHolds() {
	r.t.Helper()
	files, err := os.ReadDir(r.dir)
	if held := r.owner.Holders().Describe(); held != "" || len(files) > 0 || err != nil {
		r.t.Fatalf("left: %q, %v, %v", held, files, err)
	}
}

func TestHoldSurvivesACrashOnlyToStartItsThreads(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.wantError(r.pause(r.take(threads.Scan)), nil)
		r.wantEventuallyRunning(threads.Set{})
		if held := r.owner.Holders().Describe(); held != "replication threads held for a scan" || !r.owner.IsBrieflyStoppingThreads() {
			t.Errorf("held: %q, busy: %t", held, r.owner.IsBrieflyStoppingThreads())
		}
		_, err := r.owner.Take(threads.Restart)
		r.wantError(err, threads.ErrHeld)

		r.restartSidecar()
		r.wantEventuallyRunning(threads.Both)
		r.wantNoHolds()

		r.set(func() { r.running = onlyReceiver }) // an operator
		r.restartSidecar()
		r.wantEventuallyRunning(onlyReceiver)
	})
}

func TestOperatorsStopIsRespected(t *testing.T) {
	for _, running := range []threads.Set{onlyApplier, onlyReceiver, {}} {
		withReplica(t, func(r *replica) {
			r.set(func() { r.running = running })
			hold := r.take(threads.Scan)
			r.wantError(r.pause(hold), threads.ErrStoppedByOperator)
			r.wantError(hold.Release(r.t.Context()), nil)
			r.wantError(r.owner.RestartReceiver(r.t.Context(), threads.Reconnect, nil), nil)

			stopAndFail := func(ctx context.Context) error { return errors.Join(r.StopReplica(ctx), os.ErrClosed) }
			r.wantError(r.owner.StopAndRestart(r.t.Context(), threads.Password, stopAndFail), os.ErrClosed)
			r.wantEventuallyRunning(running)
			r.wantNoHolds()
		})
	}
}

func TestPromotedServerStaysStopped(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.wantError(r.pause(r.take(threads.Repair)), nil)
		r.set(func() { r.writable = true })
		r.restartSidecar()
		r.wantEventuallyRunning(threads.Set{})
		r.wantNoHolds()
	})
}

func TestRelayLogIsAppliedBeforeBothThreadsStop(t *testing.T) {
	for blocked, want := range map[bool]error{false: nil, true: threads.ErrRelayLog} {
		withReplica(t, func(r *replica) {
			r.set(func() { r.received, r.blocked = 50, blocked })
			hold := r.take(threads.Scan)
			r.wantError(r.pause(hold), want)
			r.wantError(hold.Release(r.t.Context()), nil)
			r.wantEventuallyRunning(threads.Both)
		})
	}
}

func TestUnappliedRelayLogWaitsForItsSource(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.set(func() { r.running, r.received, r.sourceErr = onlyReceiver, 50, os.ErrDeadlineExceeded })
		r.wantError(r.owner.RestartReceiver(r.t.Context(), threads.Reconnect, nil), threads.ErrRelayLog)
		r.wantEventuallyRunning(onlyReceiver)

		r.set(func() { r.running = threads.Set{} })
		r.owner.RecordStopped(threads.Password, threads.Both)
		r.wantEventuallyRunning(threads.Set{})

		r.set(func() { r.sourceErr, r.discarded = nil, -49 }) // the source sends those again
		r.wantEventuallyRunning(threads.Both)
	})
}

func TestFailoverTakesTheReceiver(t *testing.T) {
	for holder, preempted := range map[threads.Holder]error{threads.Scan: threads.ErrHeld, threads.Repair: nil} {
		withReplica(t, func(r *replica) {
			ctx := r.t.Context()
			hold := r.take(holder)
			waited := make(chan error, 1)
			go func() { waited <- hold.ApplyUntil(ctx, "", "never", time.Hour) }()
			time.Sleep(time.Second)

			r.beginFailover()
			r.wantError(r.owner.StopForFailover(ctx), nil)
			r.wantError(<-waited, threads.ErrHeld)
			r.wantError(hold.Err(), preempted)
			r.wantError(hold.Do(ctx, r.Reconnect), threads.ErrHeld)
			r.wantError(r.owner.RestartReceiver(ctx, threads.SemiSync, nil), threads.ErrHeld)
			if preempted == nil {
				r.wantError(r.owner.StopForPromotion(ctx), threads.ErrHeld)
			}
			r.wantError(hold.Release(ctx), nil)
			r.wantEventuallyRunning(onlyApplier)

			// The receiver stays reserved until the server is repointed.
			r.set(func() { r.record = state.PrimaryRecord{Node: "db3"} })
			r.restartSidecar()
			_, err := r.owner.Take(threads.Remedy)
			r.wantError(err, threads.ErrHeld)
			r.wantEventuallyRunning(onlyApplier)
		})
	}
}

func TestHoldThatMissedAFailoverLeavesTheReceiverToIt(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.wantError(r.take(threads.Restart).StopReceiver(r.t.Context()), nil)
		r.set(func() { r.record.Node = "db3" })
		r.restartSidecar()
		r.wantEventuallyRunning(onlyApplier)
		if !r.owner.HeldForRoleChange() {
			t.Error("nobody will repoint the server")
		}
	})
}

func TestRepairContinuesAfterAnAbortedFailover(t *testing.T) {
	withReplica(t, func(r *replica) {
		hold := r.take(threads.Repair)
		r.beginFailover()
		r.wantError(r.owner.StopForFailover(r.t.Context()), nil)

		r.set(func() { r.record.RoleChange = &state.RoleChange{Stage: state.StageDone, AbortReason: "db1 is back"} })
		r.wantEventuallyRunning(threads.Both)
		r.wantError(r.pause(hold), nil)
		r.wantError(hold.Release(r.t.Context()), nil)
		r.wantNoHolds()
	})
}

func TestFailoverNeedsNoDisk(t *testing.T) {
	for _, delay := range []time.Duration{0, time.Minute} {
		withReplica(t, func(r *replica) {
			ctx := r.t.Context()
			r.wantError(r.pause(r.take(threads.Scan)), nil)
			r.set(func() { r.diskErr, r.diskDelay = syscall.ENOSPC, delay })
			began := time.Now()

			r.beginFailover()
			r.wantError(r.owner.StopForFailover(ctx), nil)
			hold, err := r.owner.Seize(ctx, threads.Repoint)
			r.wantError(err, nil)
			r.wantError(errors.Join(hold.WillChangeSource(threads.SourceChange{Primary: "db3"}), hold.Release(ctx)), nil)
			r.wantError(r.owner.StopForPromotion(ctx), nil)
			if took := time.Since(began); took > 4*time.Second {
				t.Errorf("it took %s", took)
			}

			r.set(func() { r.diskErr, r.diskDelay = nil, 0 })
			time.Sleep(2 * time.Minute)
			r.restartSidecar()
			if !r.owner.HeldForRoleChange() {
				t.Error("the hold was not saved when the disk returned")
			}
		})
	}
}

func TestScanStopsNothingWithoutItsRecord(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.set(func() { r.diskErr = syscall.ENOSPC })
		r.wantError(r.pause(r.take(threads.Scan)), syscall.ENOSPC)
		r.wantEventuallyRunning(threads.Both)
	})
}

func TestFilesOfEarlierReleasesAreImported(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.set(func() { r.running = threads.Set{} })
		for name, text := range map[string]string{
			"threads-stopped.json": "false\n",
			"follow.json":          `{"primary": "db3", "repoint": {"leave_applier_stopped": true}}`,
			"threads.json":         `{"scan": {"stop`, // damaged
		} {
			r.wantError(os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600), nil)
		}
		r.restartSidecar()
		r.wantEventuallyRunning(onlyReceiver)

		r.restartSidecar()
		record, _ := r.owner.Record(threads.Repoint)
		if change := record.SourceChange; change.Primary != "db3" || !change.Repoint.LeaveApplierStopped {
			t.Errorf("the source change is %+v", change)
		}
		r.owner.Forget(threads.Repoint)
		r.wantNoHolds()
	})
}
