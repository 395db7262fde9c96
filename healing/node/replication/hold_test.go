package replication_test

import (
	"cmp"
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

	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

var (
	onlyApplier  = replication.Set{Applier: true}
	onlyReceiver = replication.Set{Receiver: true}
)

// replica is a MariaDB replica of db1, with its state_dir and its sidecar's reconciler.
type replica struct {
	replicationtest.Unused

	t       *testing.T
	dir     string
	files   *statedir.Dir
	sidecar *replication.Reconciler
	kill    func()

	mu                 sync.Mutex
	running            replication.Set
	received, executed int
	discarded          int // transactions that were lost with a relay log
	blocked            bool
	stopTakes          time.Duration // if set, StopReceiver times out, and takes effect after this time
	stopping           bool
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
		r := &replica{t: t, dir: t.TempDir(), running: replication.Both, received: 1, executed: 1, kill: func() {}}
		r.record = state.PrimaryRecord{Node: "db1", ServerUUID: "server-id:1"}
		r.restartSidecar()
		time.Sleep(time.Second) // it notes that the replica follows the primary
		test(r)
		r.kill()
		r.files.Wait()
	})
}

func (r *replica) restartSidecar() {
	r.kill()
	synctest.Wait()

	r.files = &statedir.Dir{Path: r.dir, Logger: slog.New(slog.DiscardHandler), Disk: r}
	opts := replicationtest.Options(r, r.dir)
	opts.Node, opts.Files = "db2", r.files
	opts.Primary = func() (record *state.PrimaryRecord) {
		r.set(func() { record = new(r.record) })
		return record
	}
	opts.PeerState = func(context.Context, string) (peer model.PeerState, err error) {
		peer.Observation = state.Observation{Reachable: true, Flavor: "mariadb", ServerUUID: "server-id:1", Executed: "0-1-99"}
		r.set(func() {
			err = cmp.Or(r.sourceErr, map[bool]error{true: os.ErrDeadlineExceeded}[r.record.Node != "db1"])
		})
		return peer, err
	}
	sidecar := replication.New(opts)
	ctx, cancel := context.WithCancel(r.t.Context())
	r.sidecar, r.kill = sidecar, cancel
	go func() { _ = sidecar.Run(ctx) }()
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
	obs := replicationtest.Replica(r.running)
	obs.Sources[0].Host, obs.Sources[0].UUID = "db1", "server-id:1"
	obs.Flavor, obs.ReadOnly = "mariadb", !r.writable
	obs.Executed, obs.Sources[0].Retrieved = fmt.Sprint("0-1-", r.executed), fmt.Sprint("0-1-", r.received)
	return obs
}

func (r *replica) start(thread *bool) {
	if r.running == (replication.Set{}) {
		r.discarded += r.received - r.executed
		r.received = r.executed
	}
	*thread = true
}

func (r *replica) StopReceiver(context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.stopTakes == 0 {
		r.running.Receiver = false
		return nil
	}
	r.stopping = true
	time.AfterFunc(r.stopTakes, func() { r.set(func() { r.running.Receiver, r.stopping = false, false }) })
	r.stopTakes = 0
	return mysql.ErrStatementTimeout
}

func (r *replica) IsStoppingThreads(context.Context) (stopping bool, err error) {
	r.set(func() { stopping = r.stopping })
	return stopping, nil
}

func (r *replica) StopReplica(context.Context) error {
	r.set(func() { r.running, r.until = replication.Set{}, false })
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

// SetSourcePassword fails after it has stopped the threads.
func (r *replica) SetSourcePassword(ctx context.Context, _ mysql.SourceConfig) error {
	return errors.Join(r.StopReplica(ctx), os.ErrClosed)
}

// ApplyUntil reaches any position at once, except "never".
func (r *replica) ApplyUntil(ctx context.Context, _, position string, _ time.Duration) error {
	r.set(func() {
		r.running = replication.Set{}
		r.start(&r.running.Applier)
		r.running, r.until = replication.Both, true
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

func (r *replica) promote() error {
	ctx := r.t.Context()
	return r.sidecar.WithSeizedHold(ctx, replication.RoleChange, func(h *replication.Hold) error { return h.StopForPromotion(ctx) })
}

// replacePrimary makes db3 the primary, which this replica cannot reach.
func (r *replica) replacePrimary() {
	r.set(func() { r.record = state.PrimaryRecord{Node: "db3", ServerUUID: "server-id:3"} })
}

func (r *replica) take(holder replication.Holder) *replication.Hold {
	r.t.Helper()
	hold, err := r.sidecar.Take(holder)
	r.wantError(err, nil)
	return hold
}

func (r *replica) pause(hold *replication.Hold) error {
	return hold.ApplyUntil(r.t.Context(), "", "0-1-1", time.Minute)
}

func (r *replica) wantError(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got %v, want %v", err, want)
	}
}

// wantEventuallyRunning gives the reconciler time to act, and checks which threads run and that no relay log was lost.
func (r *replica) wantEventuallyRunning(want replication.Set) {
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
	files, err := filepath.Glob(filepath.Join(r.dir, "[ft]*.json")) // all but source.json
	if held := r.sidecar.Holders().Describe(); held != "" || len(files) > 0 || err != nil {
		r.t.Fatalf("left: %q, %v, %v", held, files, err)
	}
}

func TestHoldSurvivesACrashOnlyToStartItsThreads(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.wantError(r.pause(r.take(replication.Scan)), nil)
		r.wantEventuallyRunning(replication.Set{})
		if held := r.sidecar.Holders().Describe(); held != "replication threads held for a scan" || !r.sidecar.Busy() {
			t.Errorf("held: %q, busy: %t", held, r.sidecar.Busy())
		}
		_, err := r.sidecar.Take(replication.Restart)
		r.wantError(err, replication.ErrHeld)

		r.restartSidecar()
		r.wantEventuallyRunning(replication.Both)
		r.wantNoHolds()

		r.set(func() { r.running = onlyReceiver }) // an operator
		r.restartSidecar()
		r.wantEventuallyRunning(onlyReceiver)
	})
}

func TestStopThatTakesEffectLateIsNotTakenForTheOperators(t *testing.T) {
	for _, sidecarRestarts := range []bool{false, true} {
		withReplica(t, func(r *replica) {
			r.set(func() { r.stopTakes = time.Minute })
			hold := r.take(replication.Restart)
			r.wantError(hold.StopReceiver(r.t.Context()), mysql.ErrStatementTimeout)
			r.wantError(hold.Release(r.t.Context()), nil)
			if sidecarRestarts {
				r.restartSidecar()
			}

			time.Sleep(time.Minute)
			r.wantEventuallyRunning(replication.Both)
			r.wantNoHolds()
		})
	}
}

func TestOperatorsStopIsRespected(t *testing.T) {
	for _, running := range []replication.Set{onlyApplier, onlyReceiver, {}} {
		withReplica(t, func(r *replica) {
			r.set(func() { r.running = running })
			hold := r.take(replication.Scan)
			r.wantError(r.pause(hold), replication.ErrStoppedByOperator)
			r.wantError(hold.Release(r.t.Context()), nil)
			r.wantError(r.sidecar.SetPassword(r.t.Context(), mysql.SourceConfig{}), os.ErrClosed)
			r.wantEventuallyRunning(running)
			r.wantNoHolds()
		})
	}
}

func TestPromotedServerStaysStopped(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.wantError(r.pause(r.take(replication.Repair)), nil)
		r.set(func() { r.writable = true })
		r.restartSidecar()
		r.wantEventuallyRunning(replication.Set{})
		r.wantNoHolds()
	})
}

func TestRelayLogIsAppliedBeforeBothThreadsStop(t *testing.T) {
	for blocked, want := range map[bool]error{false: nil, true: replication.ErrRelayLog} {
		withReplica(t, func(r *replica) {
			r.set(func() { r.received, r.blocked = 50, blocked })
			hold := r.take(replication.Scan)
			r.wantError(r.pause(hold), want)
			r.wantError(hold.Release(r.t.Context()), nil)
			r.wantEventuallyRunning(replication.Both)
		})
	}
}

func TestUnappliedRelayLogWaitsForItsSource(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.set(func() { r.running, r.received, r.sourceErr = replication.Set{}, 50, os.ErrDeadlineExceeded })
		r.sidecar.RecordStopped(replication.Password, replication.Both)
		r.wantEventuallyRunning(replication.Set{})

		r.set(func() { r.sourceErr, r.discarded = nil, -49 }) // the source sends those again
		r.wantEventuallyRunning(replication.Both)
	})
}

func TestFailoverTakesTheReceiver(t *testing.T) {
	for holder, preempted := range map[replication.Holder]error{replication.Scan: replication.ErrHeld, replication.Repair: nil} {
		withReplica(t, func(r *replica) {
			ctx := r.t.Context()
			hold := r.take(holder)
			waited := make(chan error, 1)
			go func() { waited <- hold.ApplyUntil(ctx, "", "never", time.Hour) }()
			time.Sleep(time.Second)

			r.beginFailover()
			r.wantError(r.sidecar.Sync(ctx), nil)
			r.wantError(<-waited, replication.ErrHeld)
			r.wantError(hold.Err(), preempted)
			r.wantError(hold.Reconnect(ctx), replication.ErrHeld)
			if preempted == nil {
				r.wantError(r.promote(), replication.ErrHeld)
			}
			r.wantError(hold.Release(ctx), nil)
			r.wantEventuallyRunning(onlyApplier)

			// The receiver stays reserved until the server is repointed.
			r.replacePrimary()
			r.restartSidecar()
			_, err := r.sidecar.Take(replication.Remedy)
			r.wantError(err, replication.ErrHeld)
			r.wantEventuallyRunning(onlyApplier)
		})
	}
}

func TestHoldThatMissedAFailoverLeavesTheReceiverToIt(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.wantError(r.take(replication.Restart).StopReceiver(r.t.Context()), nil)
		r.replacePrimary()
		r.restartSidecar()
		r.wantEventuallyRunning(onlyApplier)
		if !r.sidecar.WouldRepoint(new(r.Observe(r.t.Context()))) {
			t.Error("nobody will repoint the server")
		}
	})
}

func TestRepairContinuesAfterAnAbortedFailover(t *testing.T) {
	withReplica(t, func(r *replica) {
		hold := r.take(replication.Repair)
		r.beginFailover()
		r.wantError(r.sidecar.Sync(r.t.Context()), nil)

		r.set(func() { r.record.RoleChange = &state.RoleChange{Stage: state.StageDone, AbortReason: "db1 is back"} })
		r.wantEventuallyRunning(replication.Both)
		r.wantError(r.pause(hold), nil)
		r.wantError(hold.Release(r.t.Context()), nil)
		r.wantNoHolds()
	})
}

func TestFailoverNeedsNoDisk(t *testing.T) {
	for _, delay := range []time.Duration{0, time.Minute} {
		withReplica(t, func(r *replica) {
			ctx := r.t.Context()
			r.wantError(r.pause(r.take(replication.Scan)), nil)
			r.set(func() { r.diskErr, r.diskDelay = syscall.ENOSPC, delay })
			began := time.Now()

			r.beginFailover()
			r.wantError(r.sidecar.Sync(ctx), nil)
			r.wantError(r.promote(), nil)
			if took := time.Since(began); took > 7*time.Second {
				t.Errorf("it took %s", took)
			}

			r.set(func() { r.diskErr, r.diskDelay = nil, 0 })
			time.Sleep(2 * time.Minute)
			r.restartSidecar()
			if !r.sidecar.Stopped().Receiver {
				t.Error("the hold was not saved when the disk returned")
			}
		})
	}
}

func TestScanStopsNothingWithoutItsRecord(t *testing.T) {
	withReplica(t, func(r *replica) {
		r.set(func() { r.diskErr = syscall.ENOSPC })
		r.wantError(r.pause(r.take(replication.Scan)), syscall.ENOSPC)
		r.wantEventuallyRunning(replication.Both)
	})
}
