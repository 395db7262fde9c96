package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fixedLastSeen returns a fixed last known state of the server.
type fixedLastSeen struct{ lastSeen mysqld.LastSeen }

func (r fixedLastSeen) LastSeen() (mysqld.LastSeen, error) { return r.lastSeen, nil }

// emptyCluster is a cluster in which this node sees no other node.
type emptyCluster struct{ model.Cluster }

func (emptyCluster) View() state.View { return state.View{Self: "db1"} }

// emptyLeases is a lease service with no lease and no history.
type emptyLeases struct{ model.Leases }

func (emptyLeases) ReadBarrier(context.Context) error { return nil }

func (emptyLeases) State() model.ConsensusState { return model.ConsensusState{} }

// TestCancelDuringGuardsIsReportedAsACancel checks that the error names the user who cancelled, and not a guard that
// could no longer be evaluated.
func TestCancelDuringGuardsIsReportedAsACancel(t *testing.T) {
	server, err := mysql.Open(mysql.Options{Socket: filepath.Join(t.TempDir(), "none.sock"), User: "resilver", Timeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Disconnect() //nolint:errcheck // it never connected
	o := &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Server: mysqld.LiveServer{Server: server}, LastSeenReader: fixedLastSeen{}}, Policy: testPolicy}, Cluster: emptyCluster{}, Leases: emptyLeases{}}
	ctx, cancel := context.WithCancelCause(t.Context())
	by := fmt.Errorf("%w by root", errCancelled)
	cancel(by)
	err = (&Rebuild{opts: o, checker: &preflight.Checker{Options: o.Options}}).requireGuards(ctx, policy.AtPreflight, allFacts)
	if err != by { //nolint:errorlint // it must be this error, not a wrapper
		t.Errorf("ended with %v, want %v", err, by)
	}
}

// TestWhichOutcomesAreChargedToTheBudget checks that the budget is refunded if a rebuild is cancelled before cloning
// begins, or if the sidecar is asked to shut down. It is never refunded if the sidecar died.
func TestWhichOutcomesAreChargedToTheBudget(t *testing.T) {
	for _, c := range []struct {
		step         state.Step
		err          error
		notAttempted bool
	}{
		{"", errCancelled, true},
		{state.StepPreflight, errCancelled, true},
		{state.StepQuarantine, ErrStopping, true},
		{state.StepRepair, errCancelled, true},
		{state.StepStage, errCancelled, false},
		{state.StepStage, fmt.Errorf("the copy broke off (%w)", ErrShutdownRequested), true},
		{state.StepStage, ErrStopping, false}, // the sidecar stops because of its own error
		{state.StepStage, outcomef(errCancelled, "%w", errClusterChanged), true},
		{state.StepPreflight, errSidecarDied, false},
		{"", errors.New("something else"), false},
	} {
		r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}}, log: slog.New(slog.DiscardHandler), journal: journal.Journal{Step: c.step}}
		r.recordOutcome(c.err)
		if r.journal.Record.NotAttempted != c.notAttempted {
			t.Errorf("%v at step %q: not attempted %t", c.err, c.step, r.journal.Record.NotAttempted)
		}
	}
}

// TestSettleIsReportedLikeAnyOtherStep checks the journal, the status and the metric. The journal also keeps the step
// in which the rebuild ended, even if settle runs twice.
func TestSettleIsReportedLikeAnyOtherStep(t *testing.T) {
	var timed []state.Step
	var seen []*journal.Journal
	o := &Options{}
	r := &Rebuild{opts: o, processCtx: context.Background(), lease: noopLease, log: slog.New(slog.DiscardHandler), journal: journal.Journal{Step: state.StepStage, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r1", Outcome: model.Failed}}}}
	*o = Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}, OnFinished: func(model.Record) {}, OnStep: func(s state.Step, _ time.Duration) { timed = append(timed, s) }, Failpoint: func(point string) {
		if point != "settle.begin" {
			return
		}
		j, err := journal.Load(o.StateDir)
		if err != nil {
			t.Error(err)
		}
		seen = append(seen, j)
		if p := r.Progress(); p.Step != state.StepSettle {
			t.Errorf("status shows step %q", p.Step)
		}
	}}
	r.settle()
	r.settle()
	if len(seen) != 2 || seen[0] == nil || seen[1] == nil {
		t.Fatalf("journals: %v", seen)
	}
	for _, j := range seen {
		if j.Step != state.StepSettle || j.Done || j.EndedIn != state.StepStage {
			t.Errorf("the journal says step %q, done %t, ended in %q", j.Step, j.Done, j.EndedIn)
		}
	}
	if want := []state.Step{state.StepSettle, state.StepSettle}; !slices.Equal(timed, want) {
		t.Errorf("timed %v", timed)
	}
	if left, err := journal.Load(o.StateDir); left != nil || err != nil {
		t.Errorf("the journal is left: %+v, %v", left, err)
	}
}

// TestSettleRemovesOnlyItsOwnCopy covers a staging directory "new" that the journal does not record yet. If the rebuild
// ended in step stage, it created the directory. Before that step the directory may hold old data, and must stay.
func TestSettleRemovesOnlyItsOwnCopy(t *testing.T) {
	for step, removed := range map[state.Step]bool{state.StepPreflight: false, state.StepQuarantine: false, state.StepStage: true} {
		f := journaltest.New(t, step, false)
		f.Journal.Staged, f.Journal.Record.Outcome = datadir.Ref{}, model.Cancelled
		staging, err := datadir.StagingAreaFor(f.Journal.Live.Path, "")
		f.Must(t, err)
		o := &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: f.StateDir, Logger: slog.New(slog.DiscardHandler)}}, OnFinished: func(model.Record) {}, OnStep: func(state.Step, time.Duration) {}, Failpoint: func(string) {}}
		r := &Rebuild{opts: o, processCtx: context.Background(), lease: noopLease, staging: staging, log: o.Logger, journal: *f.Journal}
		r.settle()
		_, err = os.Stat(filepath.Join(staging.Root, datadir.NameNew))
		if gone := errors.Is(err, fs.ErrNotExist); gone != removed {
			t.Errorf("ended in %s: gone %t, want %t", step, gone, removed)
		}
	}
}

// hookedLease is a lease that calls onRelease when it is released.
type hookedLease struct {
	model.Lease
	onRelease func() error
}

func (l hookedLease) Release(context.Context, model.Record) error { return l.onRelease() }

var noopLease = hookedLease{onRelease: func() error { return nil }}

// TestDrillReleasesTheLeaseBeforeCleanup checks that other nodes need not wait for the lease while a drill's clone is
// removed. The journal keeps this node busy until the clone is gone, even if the sidecar restarts after the release.
func TestDrillReleasesTheLeaseBeforeCleanup(t *testing.T) {
	for trigger, first := range map[string]bool{state.TriggerDrill: true, state.TriggerBackup: true, state.TriggerAuto: false} {
		f := journaltest.New(t, state.StepTestStart, true)
		f.Journal.Record.Trigger, f.Journal.Record.Outcome = trigger, model.Cancelled
		staging, err := datadir.StagingAreaFor(f.Journal.Live.Path, "")
		f.Must(t, err)
		processCtx, stopProcess := context.WithCancel(t.Context())
		o := &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: f.StateDir, Logger: slog.New(slog.DiscardHandler)}}, OnFinished: func(model.Record) {}, OnStep: func(state.Step, time.Duration) {}, Failpoint: func(string) {}}
		r := &Rebuild{opts: o, processCtx: processCtx, staging: staging, log: o.Logger, journal: *f.Journal}
		r.lease = hookedLease{onRelease: func() error {
			if _, err := os.Stat(f.Journal.Staged.Path); (err == nil) != first {
				t.Errorf("%s: released with the copy: %v", trigger, err)
			}
			if f.Load(t) == nil {
				t.Errorf("%s: released without a journal", trigger)
			}
			if first {
				stopProcess()
				return errors.New("the process ends")
			}
			return nil
		}}
		r.settle()
		if first { // the next process finds the lease released
			if left := f.Load(t); left == nil || left.Step != state.StepSettle {
				t.Fatalf("%s: the journal is %+v", trigger, left)
			}
			r = &Rebuild{opts: o, processCtx: t.Context(), lease: noopLease, staging: staging, log: o.Logger, journal: *f.Load(t)}
			r.settle()
		}
		if _, err := os.Stat(f.Journal.Staged.Path); !errors.Is(err, fs.ErrNotExist) || f.Load(t) != nil {
			t.Errorf("%s: not cleaned up: %v", trigger, err)
		}
		stopProcess()
	}
}

// TestOriginalAccessIgnoresOfflineModeOfAFailedRebuild checks that a clone that an earlier rebuild left offline gets
// the access state from before that rebuild. If an operator has brought it online since, it stays online.
func TestOriginalAccessIgnoresOfflineModeOfAFailedRebuild(t *testing.T) {
	on := "ON"
	persistedOffline := mysql.Persisted{"offline_mode": &on}
	notPersisted := mysql.Persisted{"offline_mode": nil}
	failed := journal.Journal{Step: state.StepSettle, EndedIn: state.StepVerify, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r1", Outcome: model.Failed}, Persisted: notPersisted, Staged: datadir.Ref{Path: "/d.resilver/new", Dev: 1, Ino: 3}, OldServer: journal.OldServer{Live: datadir.Ref{Path: "/d", Dev: 1, Ino: 2}}}, SwapState: journal.SwapState{PreviousAccess: &mysql.AccessState{}}}
	for name, test := range map[string]struct {
		ino       uint64
		persisted mysql.Persisted
		offline   bool
		want      bool
	}{
		"unchanged since the failed rebuild": {3, persistedOffline, true, false},
		"brought online by an operator":      {3, notPersisted, false, false},
		"offline, but not persisted":         {3, notPersisted, true, false},
		"another datadir, online":            {4, notPersisted, false, false},
		"another datadir, offline":           {4, persistedOffline, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			first := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: dir}}}, journal: failed}
			if err := first.writeOfflineMarker(t.Context()); err != nil {
				t.Fatal(err)
			}
			next := &Rebuild{opts: first.opts, journal: journal.Journal{CopyInfo: journal.CopyInfo{Persisted: test.persisted, OldServer: journal.OldServer{Live: datadir.Ref{Path: "/d", Dev: 1, Ino: test.ino}}}, SwapState: journal.SwapState{PreviousAccess: &mysql.AccessState{OfflineMode: test.offline}}}}
			persisted, offline, err := next.originalAccess()
			if err != nil || offline != test.want || allOn(persisted) != test.want {
				t.Errorf("persisted %v, offline %t, %v", persisted, offline, err)
			}
		})
	}
}
