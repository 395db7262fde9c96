package journal

import (
	"testing"

	"resilver/healing/datadir"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// TestNext: every place where a process can die has its answer, and mysqld may
// start only on data that are whole.
func TestNext(t *testing.T) {
	const (
		yes = true
		no  = false
	)
	for _, c := range []struct {
		name  string
		j     *Journal
		wiped datadir.State
		want  Next
		may   bool
	}{
		{"no rebuild", nil, datadir.NotYet, Nothing, yes},
		{"before the first step", &Journal{}, datadir.NotYet, DropCopy, yes},
		{"copying", &Journal{Step: state.StepStage}, datadir.NotYet, DropCopy, yes},
		{"repairing", &Journal{Step: state.StepRepair}, datadir.NotYet, DropCopy, yes},
		{"rehearsed", &Journal{Step: state.StepRehearse, Done: true}, datadir.NotYet, DropCopy, yes},
		{"stopping", &Journal{Step: state.StepStop}, datadir.NotYet, GoBack, no},
		{"waiting to stop", &Journal{Step: state.StepStop, Waits: true}, datadir.NotYet, DropCopy, yes},
		{"stopped", &Journal{Step: state.StepStop, Done: true}, datadir.NotYet, FinishSwap, no},
		{"swapping", &Journal{Step: state.StepSwap}, datadir.NotYet, FinishSwap, no},
		{"swapped", &Journal{Step: state.StepSwap, Done: true}, datadir.NotYet, FinishSwap, no},
		{"starting", &Journal{Step: state.StepStart}, datadir.NotYet, GoForward, yes},
		{"verifying", &Journal{Step: state.StepVerify}, datadir.NotYet, GoForward, yes},
		{"going back from stop", &Journal{Step: state.StepStop, Back: true}, datadir.NotYet, GoBack, yes},
		{"going back from start", &Journal{Step: state.StepStart, Back: true}, datadir.NotYet, GoBack, yes},
		{"ended", &Journal{Step: state.StepSettle, Record: watchdog.Record{Outcome: watchdog.Failed}}, datadir.NotYet, Settle, yes},
		{"a drill's copy", &Journal{Step: state.StepKeep, Record: watchdog.Record{Trigger: state.TriggerBackup}}, datadir.NotYet, DropCopy, yes},
		{"a rollback begins", &Journal{Step: state.StepPreflight, Record: watchdog.Record{Trigger: state.TriggerRollback}}, datadir.NotYet, DropCopy, yes},
		{"wiping", &Journal{Step: state.StepWipe, WipeFirst: true}, datadir.NotYet, GoBack, no},
		{"wiped, not noted", &Journal{Step: state.StepWipe, WipeFirst: true}, datadir.Done, AwaitCopy, no},
		{"wiped", &Journal{Step: state.StepWipe, WipeFirst: true, Bare: true, Done: true}, datadir.Done, DropCopy, no},
		{"copying to a node without data", &Journal{Step: state.StepStage, Bare: true}, datadir.Done, DropCopy, no},
		{"back to no data", &Journal{Step: state.StepStart, Bare: true, Back: true}, datadir.Done, GoBack, no},
		{"new data where there were none", &Journal{Step: state.StepStart, Bare: true}, datadir.Done, GoForward, yes},
	} {
		next := c.j.next(c.wiped)
		if next != c.want {
			t.Errorf("%s: %q is next, want %q", c.name, next, c.want)
		}
		if may := c.j.mayStart(next); may != c.may {
			t.Errorf("%s: mysqld may start: %t, want %t", c.name, may, c.may)
		}
	}
}

// TestNextAfterAReboot: what the journal tells by itself is known although the
// device of a wiped datadir has another number.
func TestNextAfterAReboot(t *testing.T) {
	dir := t.TempDir()
	live, err := datadir.RefOf(dir)
	if err != nil {
		t.Fatal(err)
	}
	live.Dev++
	j := Journal{Step: state.StepWipe, WipeFirst: true, Live: live, Placeholder: datadir.Ref{Path: dir, Dev: live.Dev, Ino: 1}}
	if next, err := j.Next(); err == nil {
		t.Errorf("%q is next, although it is not known what is live", next)
	}
	j.Back = true
	if may, err := j.MayStart(); !may || err != nil {
		t.Errorf("the old server may start: %t, %v", may, err)
	}
	j.Record.Outcome = watchdog.Cancelled
	if next, err := j.Next(); next != Settle || err != nil {
		t.Errorf("%q is next, %v, want %q", next, err, Settle)
	}
}
