package rebuild

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/journal/journaltest"
	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// TestSettleIsAStep: journal, status and metric show it like any other; what
// the rebuild ended in stays known, also to a process that settles again.
func TestSettleIsAStep(t *testing.T) {
	var timed []state.Step
	var seen []*journal.Journal
	o := &Options{}
	r := &Rebuild{o: o, life: context.Background(), lease: released, log: slog.New(slog.DiscardHandler), j: journal.Journal{Step: state.StepStage, Label: journal.Label{Record: watchdog.Record{ID: "r1", Outcome: watchdog.Failed}}}}
	*o = Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}, Ended: func(watchdog.Record) {}, Stepped: func(s state.Step, _ time.Duration) { timed = append(timed, s) }, Failpoint: func(point string) {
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
			t.Errorf("the journal says step %q, done %t, stood %q", j.Step, j.Done, j.EndedIn)
		}
	}
	if want := []state.Step{state.StepSettle, state.StepSettle}; !slices.Equal(timed, want) {
		t.Errorf("timed %v", timed)
	}
	if left, err := journal.Load(o.StateDir); left != nil || err != nil {
		t.Errorf("the journal is left: %+v, %v", left, err)
	}
}

// TestSettleRemovesOnlyItsOwnCopy: a directory at new that the journal does
// not know yet was made by this rebuild where it ended in stage; before that it
// may be old data, and stays.
func TestSettleRemovesOnlyItsOwnCopy(t *testing.T) {
	for step, goes := range map[state.Step]bool{state.StepPreflight: false, state.StepQuarantine: false, state.StepStage: true} {
		f := journaltest.New(t, step, false)
		f.J.Staged, f.J.Record.Outcome = datadir.Ref{}, watchdog.Cancelled
		place, err := datadir.PlaceFor(f.J.Live.Path, "")
		f.Do(t, err)
		o := &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: f.State, Logger: slog.New(slog.DiscardHandler)}}, Ended: func(watchdog.Record) {}, Stepped: func(state.Step, time.Duration) {}, Failpoint: func(string) {}}
		r := &Rebuild{o: o, life: context.Background(), lease: released, place: place, log: o.Logger, j: *f.J}
		r.settle()
		_, err = os.Stat(filepath.Join(place.Root, datadir.NameNew))
		if gone := errors.Is(err, fs.ErrNotExist); gone != goes {
			t.Errorf("ended in %s: gone %t, want %t", step, gone, goes)
		}
	}
}

// releasing is a lease that looks around when it is released.
type releasing struct {
	watchdog.Lease
	look func() error
}

func (l releasing) Release(context.Context, watchdog.Record) error { return l.look() }

var released = releasing{look: func() error { return nil }}

// TestDrillReleasesBeforeItTidies: nobody waits for the lease while the copy of
// a drill is removed; its journal, and with it the node, is held until it is
// gone, also by a process that takes it up after the release.
func TestDrillReleasesBeforeItTidies(t *testing.T) {
	for trigger, first := range map[string]bool{state.TriggerDrill: true, state.TriggerBackup: true, state.TriggerAuto: false} {
		f := journaltest.New(t, state.StepRehearse, true)
		f.J.Record.Trigger, f.J.Record.Outcome = trigger, watchdog.Cancelled
		place, err := datadir.PlaceFor(f.J.Live.Path, "")
		f.Do(t, err)
		life, die := context.WithCancel(t.Context())
		o := &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: f.State, Logger: slog.New(slog.DiscardHandler)}}, Ended: func(watchdog.Record) {}, Stepped: func(state.Step, time.Duration) {}, Failpoint: func(string) {}}
		r := &Rebuild{o: o, life: life, place: place, log: o.Logger, j: *f.J}
		r.lease = releasing{look: func() error {
			if _, err := os.Stat(f.J.Staged.Path); (err == nil) != first {
				t.Errorf("%s: released with the copy: %v", trigger, err)
			}
			if f.Load(t) == nil {
				t.Errorf("%s: released without a journal", trigger)
			}
			if first {
				die()
				return errors.New("the process ends")
			}
			return nil
		}}
		r.settle()
		if first { // and the next one finds the lease released
			if left := f.Load(t); left == nil || left.Step != state.StepSettle {
				t.Fatalf("%s: the journal is %+v", trigger, left)
			}
			r = &Rebuild{o: o, life: t.Context(), lease: released, place: place, log: o.Logger, j: *f.Load(t)}
			r.settle()
		}
		if _, err := os.Stat(f.J.Staged.Path); !errors.Is(err, fs.ErrNotExist) || f.Load(t) != nil {
			t.Errorf("%s: not tidied: %v", trigger, err)
		}
		die()
	}
}
