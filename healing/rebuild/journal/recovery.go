package journal

import (
	"slices"

	"resilver/watchdog/state"
)

// RecoveryAction is what is left to do of a rebuild whose process, or machine, went away.
type RecoveryAction string

// The answers. In FinishSwap, Revert and AwaitCopy no mysqld may start before it is
// done, or begun. Their texts are logged when a rebuild is resumed.
const (
	NoAction    RecoveryAction = "nothing"  // no rebuild is under way
	Finalize    RecoveryAction = "settle"   // its outcome is known: tidy up, and release the lease
	DropCopy    RecoveryAction = "drop"     // the live data were never touched; the copy goes, unless it is finished
	Revert      RecoveryAction = "go back"  // the old server is to serve again
	FinishSwap  RecoveryAction = "exchange" // every check has passed: what is left of the swap, maybe nothing, is done
	RollForward RecoveryAction = "go on"    // the new data are live, and the steps after the swap follow
	AwaitCopy   RecoveryAction = "refill"   // the data were removed: the next rebuild brings others
)

// beforeStop says that the journal stands in a step in which the live server is
// left alone.
func (j *Journal) beforeStop() bool {
	steps := state.Steps() // without wipe, which is as far back
	return slices.Index(steps, j.Step) < slices.Index(steps, state.StepStop)
}

// RecoveryAction tells it from the journal alone.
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
	case j.Record.IsDrill(), j.beforeStop():
		return DropCopy
	case j.At(state.StepStop, state.StepSwap):
		return FinishSwap
	}
	return RollForward
}

// MayStart says whether mysqld may start on what lies in the datadir's place now, unless that
// has the marker.
func (j *Journal) MayStart() bool {
	switch j.RecoveryAction() {
	case NoAction, Finalize, RollForward:
		return true
	case DropCopy:
		return !j.Wiped
	case Revert:
		return j.Reverting && !j.Wiped // until it has begun, the marker may not be there yet
	}
	return false
}
