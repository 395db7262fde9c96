package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// remembered is all that is known of a server.
type remembered struct{ is mysqld.Last }

func (r remembered) Last() (mysqld.Last, error) { return r.is, nil }

// lone is the view of a node that sees nobody.
type lone struct{ watchdog.Cluster }

func (lone) View() state.View { return state.View{Self: "db1"} }

// unasked is a lease machine that knows nothing.
type unasked struct{ watchdog.Leases }

func (unasked) Confirm(context.Context) error { return nil }

func (unasked) State() watchdog.LeaseState { return watchdog.LeaseState{} }

// TestCancelledWhileTheGuardsAreAsked: the record names who cancelled, not a
// guard that could not be asked any more.
func TestCancelledWhileTheGuardsAreAsked(t *testing.T) {
	server, err := replica.Open(replica.Options{Socket: filepath.Join(t.TempDir(), "none.sock"), User: "resilver", Timeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Disconnect() //nolint:errcheck // it never connected
	o := &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Server: mysqld.Live{Server: server}, Known: remembered{}}, Policy: anyPolicy}, Cluster: lone{}, Leases: unasked{}}
	ctx, cancel := context.WithCancelCause(t.Context())
	by := fmt.Errorf("%w by root", errCancelled)
	cancel(by)
	err = (&Rebuild{o: o, survey: &survey.Survey{Options: o.Options}}).ask(ctx, watchdog.UnderLease, allFacts)
	if err != by { //nolint:errorlint // this very error, and nothing around it
		t.Errorf("ended with %v, want %v", err, by)
	}
}

// TestWhatIsCharged: a rebuild that was given up before a copy was begun gives
// its charge back, and so does one whose sidecar was told to end; one whose sidecar
// died never.
func TestWhatIsCharged(t *testing.T) {
	for _, c := range []struct {
		step      state.Step
		err       error
		untouched bool
	}{
		{"", errCancelled, true},
		{state.StepPreflight, errCancelled, true},
		{state.StepQuarantine, ErrStopping, true},
		{state.StepRepair, errCancelled, true},
		{state.StepStage, errCancelled, false},
		{state.StepStage, fmt.Errorf("the copy broke off (%w)", ErrTold), true},
		{state.StepStage, ErrStopping, false}, // for a fault of its own
		{state.StepStage, endf(errCancelled, "%w", errChanged), true},
		{state.StepPreflight, errDied, false},
		{"", errors.New("something else"), false},
	} {
		r := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}}, log: slog.New(slog.DiscardHandler), j: journal.Journal{Step: c.step}}
		r.conclude(c.err)
		if r.j.Record.Untouched != c.untouched {
			t.Errorf("%v at step %q: untouched %t", c.err, c.step, r.j.Record.Untouched)
		}
	}
}
