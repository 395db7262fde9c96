package boot

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestStartGuardRefusesIfTheJournalIsUnreadable(t *testing.T) {
	for _, text := range []string{"{", `{"version": 99}`, `{}`} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "journal.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if StartGuard(dir, "") == nil {
			t.Errorf("%s: mysqld may start", text)
		}
	}
}

// TestStartGuardRefusesBetweenStopAndStart also checks that a marker in the datadir forbids the start regardless of the
// journal.
func TestStartGuardRefusesBetweenStopAndStart(t *testing.T) {
	for _, c := range []struct {
		name     string
		journal  *journal.Journal
		marked   bool
		mayStart bool
	}{
		{"no rebuild", nil, false, true},
		{"no rebuild, but marked", nil, true, false},
		{"staging", &journal.Journal{Step: state.StepStage}, false, true},
		{"test-started", &journal.Journal{Step: state.StepTestStart, Done: true}, false, true},
		{"stopping", &journal.Journal{Step: state.StepStop}, false, false},
		{"stopped", &journal.Journal{Step: state.StepStop, Done: true}, false, false},
		{"swapping", &journal.Journal{Step: state.StepSwap}, false, false},
		{"swapped", &journal.Journal{Step: state.StepSwap, Done: true}, false, false},
		{"starting", &journal.Journal{Step: state.StepStart}, false, true},
		{"starting, still marked", &journal.Journal{Step: state.StepStart}, true, false},
		{"stop reverted", &journal.Journal{Step: state.StepStop, SwapState: journal.SwapState{Reverting: true}}, false, true},
		{"ended", &journal.Journal{Step: state.StepStop, CopyInfo: journal.CopyInfo{Record: model.Record{Outcome: model.Cancelled}}}, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			state, live := t.TempDir(), t.TempDir()
			if err := (&mysqld.LastSeen{Datadir: live}).Save(state); err != nil {
				t.Fatal(err)
			}
			if c.journal != nil {
				c.journal.Live.Path = live
				if err := c.journal.Save(state, time.Now()); err != nil {
					t.Fatal(err)
				}
			}
			if c.marked {
				if err := datadir.MarkNoStart(live, "rebuild r1"); err != nil {
					t.Fatal(err)
				}
			}
			if err := StartGuard(state, ""); (err == nil) != c.mayStart {
				t.Errorf("may start: %t, want %t: %v", err == nil, c.mayStart, err)
			}
		})
	}
}

func TestStartGuardAllowsAStartWithoutAStateDirectory(t *testing.T) {
	if err := StartGuard(filepath.Join(t.TempDir(), "never made"), ""); err != nil {
		t.Errorf("a server that resilver never saw may not start: %v", err)
	}
}

// TestStartGuardFindsTheMarkerWithoutAState covers a state directory that is lost during a swap. The datadir is then
// known from mysqld's command line.
func TestStartGuardFindsTheMarkerWithoutAState(t *testing.T) {
	live := t.TempDir()
	if err := datadir.MarkNoStart(live, "rebuild r1"); err != nil {
		t.Fatal(err)
	}
	if err := StartGuard(t.TempDir(), live); err == nil {
		t.Error("mysqld may start on a marked datadir")
	}
}
