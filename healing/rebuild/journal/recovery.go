package journal

import (
	"slices"

	"resilver/watchdog/state"
)

// Next is what is left to do of a rebuild whose process, or machine, went away.
type Next string

// The answers. In FinishSwap, GoBack and AwaitCopy no mysqld may start before it is
// done, or begun. Their texts are logged when a rebuild is resumed.
const (
	Nothing    Next = "nothing"  // no rebuild is under way
	Settle     Next = "settle"   // its outcome is known: tidy up, and release the lease
	DropCopy   Next = "drop"     // the live data were never touched; the copy goes, unless it is finished
	GoBack     Next = "go back"  // the old server is to serve again
	FinishSwap Next = "exchange" // every check has passed: what is left of the swap, maybe nothing, is done
	GoForward  Next = "go on"    // the new data are live, and the steps after the swap follow
	AwaitCopy  Next = "refill"   // the data were removed: the next rebuild brings others
)

// beforeStop says that the journal stands in a step in which the live server is
// left alone.
func (j *Journal) beforeStop() bool {
	steps := state.Steps() // without wipe, which is as far back
	return slices.Index(steps, j.Step) < slices.Index(steps, state.StepStop)
}

// Next tells it from the journal alone.
func (j *Journal) Next() Next {
	switch {
	case j == nil:
		return Nothing
	case j.Record.Outcome != "":
		return Settle
	case j.At(state.StepWipe) && !j.Done && (j.Renames.Placed || j.Bare):
		return AwaitCopy
	case j.Rewind != nil && j.Rewind.Begun:
		return GoForward
	case j.Untouched && !j.Done && !j.Back:
		return DropCopy
	case j.Back, j.At(state.StepWipe, state.StepStop) && !j.Done:
		return GoBack
	case j.Record.Drill(), j.beforeStop():
		return DropCopy
	case j.At(state.StepStop, state.StepSwap):
		return FinishSwap
	}
	return GoForward
}

// MayStart says whether mysqld may start on what lies in the datadir's place now, unless that
// has the marker.
func (j *Journal) MayStart() bool {
	switch j.Next() {
	case Nothing, Settle, GoForward:
		return true
	case DropCopy:
		return !j.Bare
	case GoBack:
		return j.Back && !j.Bare // until it has begun, the marker may not be there yet
	}
	return false
}
