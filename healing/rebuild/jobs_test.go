package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// TestStepDeadlineIsPausedDuringComparison checks that the time spent comparing a clone does not count towards the
// deadline of the test start, and that the remaining time applies afterwards.
func TestStepDeadlineIsPausedDuringComparison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Rebuild{log: slog.New(slog.DiscardHandler), opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}, Checksum: ChecksumFull, Failpoint: func(string) {}, OnStep: func(state.Step, time.Duration) {}}}
		for _, compared := range []time.Duration{0, 10 * time.Hour} {
			began := time.Now()
			err := r.runStep(t.Context(), step{name: state.StepTestStart, deadline: 30 * time.Minute, run: func(r *Rebuild, ctx context.Context) error {
				time.Sleep(20 * time.Minute)
				r.deadline.pause()
				time.Sleep(compared)
				r.deadline.resume()
				<-ctx.Done()
				return ctx.Err()
			}})
			if took := time.Since(began) - compared; took != 30*time.Minute || err == nil || !strings.Contains(err.Error(), "timed out after 30m0s") {
				t.Errorf("compared for %s: ended after %s more: %v", compared, took, err)
			}
		}
	})
}

// TestRemainingStepsAfterACrash covers crashes in or after step stop.
func TestRemainingStepsAfterACrash(t *testing.T) {
	for _, c := range []struct {
		step state.Step
		done bool
		want string
	}{
		{state.StepStop, true, "swap start attach verify"},
		{state.StepSwap, false, "swap start attach verify"},
		{state.StepSwap, true, "start attach verify"},
		{state.StepStart, false, "start attach verify"},
		{state.StepAttach, true, "verify"},
		{state.StepVerify, false, "verify"},
		{state.StepVerify, true, ""},
	} {
		r := Rebuild{journal: journal.Journal{Step: c.step, Done: c.done}}
		var got []string
		for _, s := range r.remainingSteps() {
			got = append(got, string(s.name))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s, done %t: the remaining steps are %v, want %s", c.step, c.done, got, c.want)
		}
	}
}

// TestRetriesOnlyWhileTheServerIsUnavailable checks that one hung statement does not cost the clone or the new server.
// Any other error is final, and so is a server that stays unavailable.
func TestRetriesOnlyWhileTheServerIsUnavailable(t *testing.T) {
	r := &Rebuild{processCtx: t.Context()}
	hung := fmt.Errorf("read paths: %w", mysql.ErrStatementTimeout)
	other := errors.New("access denied")
	for name, test := range map[string]struct {
		answers  []error
		retryFor time.Duration
		want     error
	}{
		"one timeout":                     {[]error{hung, nil}, time.Minute, nil},
		"unavailable, then another error": {[]error{mysql.ErrDown, hung, other, nil}, time.Minute, other},
		"retry time used up":              {[]error{hung, nil}, -time.Second, mysql.ErrStatementTimeout},
	} {
		asked := 0
		err := r.retryWhileUnavailable(t.Context(), test.retryFor, func() error { asked++; return test.answers[asked-1] })
		if !errors.Is(err, test.want) {
			t.Errorf("%s: %v, want %v", name, err, test.want)
		}
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(other)
	if err := r.retryWhileUnavailable(ctx, time.Minute, func() error { return hung }); !errors.Is(err, other) {
		t.Errorf("after a cancel: %v", err)
	}
}

// fakeManager is a service manager whose Status returns an error that the test sets.
type fakeManager struct {
	service.Service
	mu  sync.Mutex
	err error
}

func (m *fakeManager) Status(context.Context) (service.Status, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return service.Status{}, m.err
}

func (m *fakeManager) setError(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = err
}

// TestWorkOutlivesTheSidecarUntilHostShutdown checks that work which continues after the sidecar was asked to stop is
// cancelled when the host shuts down or the service manager is gone, and not earlier.
func TestWorkOutlivesTheSidecarUntilHostShutdown(t *testing.T) {
	for name, statusErr := range map[string]error{"host shutdown": service.ErrHostShuttingDown, "service manager gone": errors.New("no answer")} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &fakeManager{err: statusErr}
				r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{Service: m}}}}
				var stop context.CancelCauseFunc
				r.processCtx, stop = context.WithCancelCause(t.Context())
				ctx, end := r.untilHostShutdown()
				defer end()
				time.Sleep(time.Minute)
				if ctx.Err() != nil {
					t.Error("cancelled although the sidecar is not stopping")
				}
				m.setError(nil)
				stop(ErrStopping)
				time.Sleep(time.Minute)
				if ctx.Err() != nil || r.hostShuttingDown() {
					t.Error("cancelled although the host is not shutting down")
				}
				m.setError(statusErr)
				time.Sleep(2 * shutdownPollInterval)
				if !errors.Is(context.Cause(ctx), ErrStopping) {
					t.Errorf("after the shutdown the cause is %v", context.Cause(ctx))
				}
			})
		})
	}
}

// recordingLease is a lease whose context the test controls. It stores the record that it is released with.
type recordingLease struct {
	model.Lease
	ctx      context.Context
	released *model.Record
}

func (recordingLease) Token() uint64 { return 7 }

func (recordingLease) ClusterID() string { return "c" }

func (g recordingLease) Context() context.Context { return g.ctx }

func (g recordingLease) Release(_ context.Context, rec model.Record) error {
	*g.released = rec
	return model.ErrLeaseLost
}

// endlessMethod is a clone method that never finishes. It calls onStarted once it has written some data.
type endlessMethod struct {
	method.Method
	name      string
	onStarted func()
}

func (m endlessMethod) Name() string { return m.name }

func (m endlessMethod) Eligible(context.Context, method.Facts) (bool, string) { return true, "" }

func (m endlessMethod) Stage(ctx context.Context, job method.Job, report func(done, total int64)) (method.Copy, error) {
	if err := os.Mkdir(job.CloneDir, 0o700); err != nil {
		return method.Copy{}, err
	}
	if err := os.WriteFile(filepath.Join(job.CloneDir, "ibdata1"), []byte("half"), 0o600); err != nil {
		return method.Copy{}, err
	}
	report(4, 8)
	m.onStarted()
	select {
	case <-ctx.Done():
		return method.Copy{}, ctx.Err()
	case <-time.After(20 * time.Second):
		return method.Copy{}, errors.New("nobody has stopped the copy")
	}
}

// TestLostLeaseStopsTheCopy checks that losing the lease cancels the step with that cause. No other method is tried,
// the partial clone is removed, and the live data is untouched. The rebuild is not a failure and uses no budget.
func TestLostLeaseStopsTheCopy(t *testing.T) {
	staging := journaltest.New(t, "", false).StagingArea(t)
	if err := os.RemoveAll(staging.Path(datadir.NameNew)); err != nil {
		t.Fatal(err)
	}
	var recorded model.Record
	ctx, lose := context.WithCancelCause(t.Context())
	o := &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}, MinFree: func(int64) int64 { return 0 }, Methods: []method.Method{
		endlessMethod{name: "first", onStarted: func() { lose(model.ErrLeaseLost) }},
		endlessMethod{name: "second", onStarted: func() { t.Error("another method was tried without a lease") }},
	}, Policy: testPolicy}, Cluster: &fakeCluster{}, Leases: &fakeCluster{}, Failpoint: func(string) {}, OnStep: func(state.Step, time.Duration) {}, OnBytesCopied: func(int64) {}}
	r := &Rebuild{opts: o, staging: staging}
	r.journal.Record = model.Record{ID: "r1", Node: "db2", Method: "first"}
	r.journal.Live, r.journal.DatadirInfo = staging.Live.Ref, staging.Live
	r.BindContext(t.Context())
	r.setLease(recordingLease{ctx: ctx, released: &recorded})
	err := r.runSteps(r.ctx, cancellableJob.from(state.StepStage))
	if !errors.Is(err, model.ErrLeaseLost) || !r.journal.At(state.StepStage) || r.journal.Done {
		t.Errorf("ended in %s (done: %t) with %v, want stage and %v", r.journal.Step, r.journal.Done, err, model.ErrLeaseLost)
	}
	if _, err := os.Stat(staging.Path(datadir.NameNew)); err != nil {
		t.Fatalf("there is nothing to be removed: %v", err)
	}
	if !r.finish(err) {
		t.Error("it is left to the next process")
	}
	if recorded.Outcome != model.Cancelled || !recorded.NotAttempted || recorded.DonorFault != "" || !strings.Contains(recorded.Error, model.ErrLeaseLost.Error()) {
		t.Errorf("recorded %s, untouched %t: %s", recorded.Outcome, recorded.NotAttempted, recorded.Error)
	}
	if _, err := os.Stat(staging.Path(datadir.NameNew)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("what was copied is left: %v", err)
	}
	if live, err := os.ReadFile(filepath.Join(staging.Live.Path, "which")); string(live) != "old" {
		t.Errorf("the live data are %q: %v", live, err)
	}
	if left, err := journal.Load(o.StateDir); left != nil || err != nil {
		t.Errorf("the journal is left: %+v, %v", left, err)
	}
}
