package healing

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// TestBeginIsRefusedWhileAnotherRebuildExists checks that the refusal names a running rebuild, and refers to the
// journal only for one that an earlier process left. A refused rebuild does not count as running.
func TestBeginIsRefusedWhileAnotherRebuildExists(t *testing.T) {
	h := &Healer{Current: &Current{}, opts: rebuild.Options{Options: preflight.Options{Node: "db2", Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}}}, lifetime: context.Background()}
	j := journal.Journal{Step: state.StepStage, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r1", Node: "db2"}}}
	if err := j.Save(h.opts.StateDir, time.Now()); err != nil {
		t.Fatal(err)
	}
	refused := func(want string) {
		t.Helper()
		_, err := h.Begin(t.Context(), watchdog.RebuildPlan{})
		var refusal *model.Refusal
		if !errors.As(err, &refusal) || refusal.Guard != "lease" || !strings.Contains(refusal.Reason, want) {
			t.Errorf("refused with %v, want %q", err, want)
		}
	}
	refused("see its journal")
	if h.running.Load() != nil {
		t.Error("a refused rebuild counts as running")
	}
	interrupted, err := rebuild.LoadInterrupted(&h.opts, nil)
	if err != nil {
		t.Fatal(err)
	}
	h.running.Store(interrupted)
	refused("rebuild r1 of db2 is in progress")
}

// TestBeginAndStopIfIdleExcludeEachOther races the two. Either the rebuild continues, or the sidecar stops and the
// rebuild has not begun.
func TestBeginAndStopIfIdleExcludeEachOther(t *testing.T) {
	o := rebuild.Options{Options: preflight.Options{Instance: mysqld.Instance{Logger: slog.New(slog.DiscardHandler)}}}
	for range 1000 {
		h := &Healer{Current: &Current{}, jobEnded: make(chan struct{}, 1)}
		h.lifetime, h.stop = context.WithCancelCause(t.Context())
		r, err := rebuild.New(&o, nil, watchdog.RebuildPlan{})
		if err != nil {
			t.Fatal(err)
		}
		began := make(chan error)
		go func() { began <- h.claim(r) }()
		stopped := h.StopIfIdle()
		switch err := <-began; {
		case stopped && !errors.Is(err, rebuild.ErrStopping), !stopped && (err != nil || h.lifetime.Err() != nil):
			t.Fatalf("stopped %v, and the rebuild: %v", stopped, err)
		}
		h.unclaim(r)
		if !h.StopIfIdle() {
			t.Fatal("an idle healer does not stop")
		}
	}
}

// noopLeases is a lease service with no lease, which accepts every release.
type noopLeases struct{ model.Leases }

func (noopLeases) ReleaseByToken(context.Context, uint64, model.Record) error { return nil }

func (noopLeases) State() model.ConsensusState { return model.ConsensusState{} }

func TestEndedRebuildIsReportedAndNoLongerInProgress(t *testing.T) {
	var reported model.Record
	h := &Healer{Current: &Current{}, jobEnded: make(chan struct{}, 1), lifetime: t.Context(), opts: rebuild.Options{
		Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}}, Leases: noopLeases{},
		Failpoint: func(string) {}, OnStep: func(state.Step, time.Duration) {}, OnFinished: func(rec model.Record) { reported = rec },
	}}
	j := journal.Journal{Step: state.StepStage, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r1", Outcome: model.Failed}}}
	if err := j.Save(h.opts.StateDir, time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := h.Resume(); err != nil {
		t.Fatal(err)
	}
	h.jobs.Wait()
	if reported.Outcome != model.Failed || h.Last().ID != "r1" || h.Progress() != nil {
		t.Errorf("reported %+v, last %+v, in progress %+v", reported, h.Last(), h.Progress())
	}
	if left, err := journal.Load(h.opts.StateDir); left != nil || err != nil {
		t.Errorf("the journal is left: %+v, %v", left, err)
	}
}

func TestCancelOfAPendingCloneAfterAWipe(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	h := &Healer{Current: &Current{}, jobEnded: make(chan struct{}, 1), lifetime: t.Context(), pendingID: "r1", opts: rebuild.Options{
		Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}}, Leases: noopLeases{},
		Failpoint: func(string) {}, OnStep: func(state.Step, time.Duration) {}, OnFinished: func(model.Record) {},
	}}

	live := filepath.Join(t.TempDir(), "mysql")
	check(os.MkdirAll(filepath.Join(live, "mysql"), 0o750))
	check(os.WriteFile(filepath.Join(live, "ibdata1"), nil, 0o600))
	staging, err := datadir.StagingAreaFor(live, "")
	check(err)
	check(staging.Prepare())
	placeholder, err := swap.CreatePlaceholder(staging, nil, "wiped", nil)
	check(err)
	check(statedir.Store(mysqld.WipeMarkerPath(h.opts.StateDir), mysqld.WipeMarker{Placeholder: placeholder}))

	j := journal.Journal{Step: state.StepStage, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r1", Outcome: model.Cancelled, CopyPending: true}}}
	check(j.Save(h.opts.StateDir, time.Now()))
	check(journal.Suspend(h.opts.StateDir))

	_, err = h.Cancel("ann")
	h.jobs.Wait()
	if err == nil || !strings.Contains(err.Error(), "too late to keep the data") {
		t.Errorf("got %v", err)
	}
}
