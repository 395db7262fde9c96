package journal

import (
	"testing"

	"resilver/healing/node/swap"
	"resilver/watchdog/model"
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
		name string
		j    *Journal
		want Next
		may  bool
	}{
		{"no rebuild", nil, Nothing, yes},
		{"before the first step", &Journal{}, DropCopy, yes},
		{"copying", &Journal{Step: state.StepStage}, DropCopy, yes},
		{"repairing", &Journal{Step: state.StepRepair}, DropCopy, yes},
		{"rehearsed", &Journal{Step: state.StepRehearse, Done: true}, DropCopy, yes},
		{"stopping", &Journal{Step: state.StepStop}, GoBack, no},
		{"waiting to stop", &Journal{Step: state.StepStop, Placing: Placing{Untouched: true}}, DropCopy, yes},
		{"stopped", &Journal{Step: state.StepStop, Done: true}, FinishSwap, no},
		{"swapping", &Journal{Step: state.StepSwap}, FinishSwap, no},
		{"swapped", &Journal{Step: state.StepSwap, Done: true}, FinishSwap, no},
		{"starting", &Journal{Step: state.StepStart}, GoForward, yes},
		{"verifying", &Journal{Step: state.StepVerify}, GoForward, yes},
		{"going back from stop", &Journal{Step: state.StepStop, Placing: Placing{Back: true}}, GoBack, yes},
		{"going back from start", &Journal{Step: state.StepStart, Placing: Placing{Back: true}}, GoBack, yes},
		{"ended", &Journal{Step: state.StepSettle, Label: Label{Record: model.Record{Outcome: model.Failed}}}, Settle, yes},
		{"a drill's copy", &Journal{Step: state.StepKeep, Label: Label{Record: model.Record{Trigger: state.TriggerBackup}}}, DropCopy, yes},
		{"a rollback begins", &Journal{Step: state.StepPreflight, Label: Label{Record: model.Record{Trigger: state.TriggerRollback}}}, DropCopy, yes},
		{"wiping", &Journal{Step: state.StepWipe, Label: Label{Order: Order{WipeFirst: true}}}, GoBack, no},
		{"its data are going", &Journal{Step: state.StepWipe, Label: Label{Order: Order{WipeFirst: true}}, Placing: Placing{Renames: swap.List{Placed: true}}}, AwaitCopy, no},
		{"wiped", &Journal{Step: state.StepWipe, Done: true, Label: Label{Order: Order{WipeFirst: true}, Replaced: Replaced{Bare: true}}}, DropCopy, no},
		{"copying to a node without data", &Journal{Step: state.StepStage, Label: Label{Replaced: Replaced{Bare: true}}}, DropCopy, no},
		{"back to no data", &Journal{Step: state.StepStart, Label: Label{Replaced: Replaced{Bare: true}}, Placing: Placing{Back: true}}, GoBack, no},
		{"new data where there were none", &Journal{Step: state.StepStart, Label: Label{Replaced: Replaced{Bare: true}}}, GoForward, yes},
	} {
		next := c.j.Next()
		if next != c.want {
			t.Errorf("%s: %q is next, want %q", c.name, next, c.want)
		}
		if may := c.j.MayStart(); may != c.may {
			t.Errorf("%s: mysqld may start: %t, want %t", c.name, may, c.may)
		}
	}
}
