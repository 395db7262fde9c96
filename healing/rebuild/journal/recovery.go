package journal

import (
	"slices"

	"resilver/watchdog/state"
)

// RecoveryAction is what remains to be done for a rebuild whose sidecar or host crashed.
type RecoveryAction string

// The recovery actions. mysqld must not start until FinishSwap or AwaitCopy is done, or Revert has
// begun. The values are logged when a rebuild is resumed.
const (
	NoAction    RecoveryAction = "nothing"  // no rebuild is in progress
	Finalize    RecoveryAction = "settle"   // the outcome is known: clean up and release the lease
	DropCopy    RecoveryAction = "drop"     // the live data is untouched: delete the clone unless it is finished
	Revert      RecoveryAction = "go back"  // put the old server back into service
	FinishSwap  RecoveryAction = "exchange" // all checks have passed: perform any remaining renames
	RollForward RecoveryAction = "go on"    // the new data is live: run the steps after the swap
	AwaitCopy   RecoveryAction = "refill"   // the data was wiped: wait for the next rebuild
)

// beforeStop reports whether the current step comes before the stop step, which stops the live server for the datadir
// swap.
func (j *Journal) beforeStop() bool {
	steps := state.Steps() // omits the wipe step, whose index of -1 also counts as before stop
	return slices.Index(steps, j.Step) < slices.Index(steps, state.StepStop)
}

// RecoveryAction returns what remains to be done for the rebuild after a crash, judging by the journal alone. j may be
// nil. The first matching case wins.
func (j *Journal) RecoveryAction() RecoveryAction {
	switch {
	case j == nil:
		return NoAction
	case j.Record.Outcome != "":
		return Finalize
	case j.At(state.StepWipe) && !j.Done && (j.Renames.Completed || j.Wiped):
		return AwaitCopy
	case j.Flashback != nil && j.Flashback.Begun:
		return RollForward
	case j.Untouched && !j.Done && !j.Reverting:
		return DropCopy
	case j.Reverting, j.At(state.StepWipe, state.StepStop) && !j.Done:
		return Revert
	case !j.Record.Kind().ChangesServer(), j.beforeStop():
		return DropCopy
	case j.At(state.StepStop, state.StepSwap):
		return FinishSwap
	}
	return RollForward
}

// MayStart reports whether the journal, which may be nil, allows mysqld to start on the current datadir.
// A no-start marker in the datadir can still forbid it.
func (j *Journal) MayStart() bool {
	switch j.RecoveryAction() {
	case NoAction, Finalize, RollForward:
		return true
	case DropCopy:
		return !j.Wiped
	case Revert:
		return j.Reverting && !j.Wiped // before the revert begins, the no-start marker may be missing
	}
	return false
}
