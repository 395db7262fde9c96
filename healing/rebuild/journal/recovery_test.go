package journal

import (
	"testing"

	"resilver/healing/node/swap"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestRecoveryActionForEveryStep also checks that mysqld may start only on complete data.
func TestRecoveryActionForEveryStep(t *testing.T) {
	const (
		yes = true
		no  = false
	)
	for _, c := range []struct {
		name     string
		j        *Journal
		want     RecoveryAction
		mayStart bool
	}{
		{"no rebuild", nil, NoAction, yes},
		{"before the first step", &Journal{}, DropCopy, yes},
		{"copying", &Journal{Step: state.StepStage}, DropCopy, yes},
		{"repairing", &Journal{Step: state.StepRepair}, DropCopy, yes},
		{"test-started", &Journal{Step: state.StepTestStart, Done: true}, DropCopy, yes},
		{"stopping", &Journal{Step: state.StepStop}, Revert, no},
		{"waiting to stop", &Journal{Step: state.StepStop, SwapState: SwapState{Untouched: true}}, DropCopy, yes},
		{"stopped", &Journal{Step: state.StepStop, Done: true}, FinishSwap, no},
		{"swapping", &Journal{Step: state.StepSwap}, FinishSwap, no},
		{"swapped", &Journal{Step: state.StepSwap, Done: true}, FinishSwap, no},
		{"starting", &Journal{Step: state.StepStart}, RollForward, yes},
		{"verifying", &Journal{Step: state.StepVerify}, RollForward, yes},
		{"reverting from stop", &Journal{Step: state.StepStop, SwapState: SwapState{Reverting: true}}, Revert, yes},
		{"reverting from start", &Journal{Step: state.StepStart, SwapState: SwapState{Reverting: true}}, Revert, yes},
		{"ended", &Journal{Step: state.StepSettle, CopyInfo: CopyInfo{Record: model.Record{Outcome: model.Failed}}}, Finalize, yes},
		{"saving a backup", &Journal{Step: state.StepKeep, CopyInfo: CopyInfo{Record: model.Record{Trigger: state.TriggerBackup}}}, DropCopy, yes},
		{"a rollback begins", &Journal{Step: state.StepPreflight, CopyInfo: CopyInfo{Record: model.Record{Trigger: state.TriggerRollback}}}, DropCopy, yes},
		{"wiping", &Journal{Step: state.StepWipe, CopyInfo: CopyInfo{Request: Request{WipeFirst: true}}}, Revert, no},
		{"removing the wiped data", &Journal{Step: state.StepWipe, CopyInfo: CopyInfo{Request: Request{WipeFirst: true}}, SwapState: SwapState{Renames: swap.RenamePlan{Completed: true}}}, AwaitCopy, no},
		{"wiped", &Journal{Step: state.StepWipe, Done: true, CopyInfo: CopyInfo{Request: Request{WipeFirst: true}, OldServer: OldServer{Wiped: true}}}, DropCopy, no},
		{"copying to a node without data", &Journal{Step: state.StepStage, CopyInfo: CopyInfo{OldServer: OldServer{Wiped: true}}}, DropCopy, no},
		{"reverting to a wiped datadir", &Journal{Step: state.StepStart, CopyInfo: CopyInfo{OldServer: OldServer{Wiped: true}}, SwapState: SwapState{Reverting: true}}, Revert, no},
		{"starting the clone on a wiped node", &Journal{Step: state.StepStart, CopyInfo: CopyInfo{OldServer: OldServer{Wiped: true}}}, RollForward, yes},
	} {
		next := c.j.RecoveryAction()
		if next != c.want {
			t.Errorf("%s: %q is next, want %q", c.name, next, c.want)
		}
		if mayStart := c.j.MayStart(); mayStart != c.mayStart {
			t.Errorf("%s: mysqld may start: %t, want %t", c.name, mayStart, c.mayStart)
		}
	}
}
